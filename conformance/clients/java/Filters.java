import java.nio.charset.StandardCharsets;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Checks of SQL92 filters on message properties. */
final class Filters extends Checks {
    private static final int SUBSCRIPTION_PARSE_FAILED = 23;
    private static final String SQL = "city = '上海' AND (number BETWEEN 10 AND 19 OR number IN ('30', '31')) AND gone IS NULL";
    private static final Set<Integer> WANTED = IntStream.of(10, 12, 14, 16, 18, 30).boxed().collect(Collectors.toSet());
    /** A held pull must return this soon after a matching message is sent, well before it times out. */
    private static final long SOON_MS = 3_000;

    private final String namesrv;
    private final String topic;
    private final String group;
    private final DefaultMQProducer producer;

    Filters(String namesrv, String topic, String group) throws MQClientException {
        this.namesrv = namesrv;
        this.topic = topic;
        this.group = group;
        this.producer = new DefaultMQProducer(group + "-p");
        producer.setNamesrvAddr(namesrv);
        producer.start();
    }

    void run() {
        check("sql", this::sql);
        check("sql-refused", this::refused);
        check("sql-pull", this::pull);
        check("sql-retry", this::retry);
        check("sql-waits", this::waits);
        check("sql-killed", this::killed);
        producer.shutdown();
    }

    /** Sends a message, retrying until it is acknowledged, since the group may have no leader. */
    private void send(String toTopic, int number) throws Exception {
        Message message = new Message(toTopic, "TagA", String.valueOf(number).getBytes(StandardCharsets.UTF_8));
        message.putUserProperty("number", String.valueOf(number));
        message.putUserProperty("city", number % 2 == 0 ? "上海" : "杭州");
        long giveUpAt = System.nanoTime() + TimeUnit.SECONDS.toNanos(WITHIN_S);
        while (true) {
            try {
                if (producer.send(message).getSendStatus() == SendStatus.SEND_OK) {
                    return;
                }
            } catch (Exception error) {
                if (System.nanoTime() > giveUpAt) {
                    throw error;
                }
            }
            TimeUnit.MILLISECONDS.sleep(50);
        }
    }

    private static int numberOf(MessageExt message) {
        return Integer.parseInt(new String(message.getBody(), StandardCharsets.UTF_8));
    }

    private DefaultMQPushConsumer consumer(String name, String ofTopic, String sql, MessageListenerConcurrently listener)
            throws MQClientException {
        DefaultMQPushConsumer made = new DefaultMQPushConsumer(group + "-" + name);
        made.setNamesrvAddr(namesrv);
        made.setInstanceName(name);
        made.setPollNameServerInterval(1_000);
        made.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        made.subscribe(ofTopic, MessageSelector.bySql(sql));
        made.registerMessageListener(listener);
        return made;
    }

    private DefaultMQPushConsumer keeping(String name, String ofTopic, String sql, Set<Integer> kept) throws MQClientException {
        return consumer(name, ofTopic, sql, (messages, context) -> {
            messages.forEach(message -> kept.add(numberOf(message)));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
    }

    private void sql() throws Exception {
        for (int number = 0; number < 40; number++) {
            send(topic, number);
        }
        Set<Integer> kept = new ConcurrentSkipListSet<>();
        DefaultMQPushConsumer consumer = keeping("sql", topic, SQL, kept);
        consumer.start();
        try {
            await("all that fit", () -> kept.containsAll(WANTED));
        } finally {
            consumer.shutdown();
        }
        expect(kept.equals(WANTED), "received " + kept);
    }

    private void refused() throws Exception {
        DefaultMQPushConsumer consumer = keeping("refused", topic, "number BETWEEN 9 AND 1", new TreeSet<>());
        try {
            consumer.start();
        } catch (MQClientException error) {
            expect(error.getResponseCode() == SUBSCRIPTION_PARSE_FAILED, "code " + error.getResponseCode());
            expect(String.valueOf(error.getErrorMessage()).contains("left value(9)"), error.getErrorMessage());
            return;
        } finally {
            consumer.shutdown();
        }
        throw new AssertionError("it was taken");
    }

    /** The pull consumer sends the expression with each request. */
    @SuppressWarnings("deprecation")
    private void pull() throws Exception {
        DefaultMQPullConsumer consumer = new DefaultMQPullConsumer(group + "-pull");
        consumer.setNamesrvAddr(namesrv);
        consumer.setHeartbeatBrokerInterval(1_000);
        consumer.start();
        Set<Integer> kept = new TreeSet<>();
        try {
            Set<MessageQueue> queues = consumer.fetchSubscribeMessageQueues(topic);
            await("a heartbeat: before it the client takes the broker for an old one", () -> isNew(consumer, queues.iterator().next()));
            for (MessageQueue queue : queues) {
                long end = consumer.maxOffset(queue);
                for (long next = 0; next < end;) {
                    PullResult result = consumer.pull(queue, MessageSelector.bySql(SQL), next, 32);
                    if (result.getPullStatus() == PullStatus.FOUND) {
                        result.getMsgFoundList().forEach(message -> kept.add(numberOf(message)));
                    }
                    expect(result.getNextBeginOffset() > next, "it stands still at " + next);
                    next = result.getNextBeginOffset();
                }
            }
        } finally {
            consumer.shutdown();
        }
        expect(kept.equals(WANTED), "pulled " + kept);
    }

    private static boolean isNew(DefaultMQPullConsumer consumer, MessageQueue queue) {
        try {
            consumer.pull(queue, MessageSelector.bySql(SQL), 0, 1);
            return true;
        } catch (MQClientException error) {
            expect(String.valueOf(error.getMessage()).contains("does not upgrade"), Client.oneLine(error));
            return false;
        } catch (Exception error) {
            throw new AssertionError(Client.oneLine(error));
        }
    }

    /** A message that fails once is redelivered through the retry topic, which is not filtered. */
    private void retry() throws Exception {
        Set<Integer> again = new ConcurrentSkipListSet<>();
        DefaultMQPushConsumer consumer = consumer("retry", topic, "number = 17", (messages, context) -> {
            context.setDelayLevelWhenNextConsume(1);
            if (messages.get(0).getReconsumeTimes() == 0) {
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            messages.forEach(message -> again.add(numberOf(message)));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        try {
            await("the message again", () -> again.contains(17));
        } finally {
            consumer.shutdown();
        }
    }

    /** A held pull ignores messages that do not match, and returns with the first one that does. */
    private void waits() throws Exception {
        String quiet = topic + "-quiet";
        send(quiet, 1);
        Set<Integer> kept = new ConcurrentSkipListSet<>();
        DefaultMQPushConsumer consumer = keeping("waits", quiet, "city = '上海'", kept);
        consumer.start();
        try {
            send(quiet, 100);
            await("the first", () -> kept.contains(100));
            for (int number = 1; number < 60; number += 2) {
                send(quiet, number);
            }
            for (int number = 102; number < 120; number += 2) {
                int wanted = number;
                long sent = System.nanoTime();
                send(quiet, number);
                await("number " + number, () -> kept.contains(wanted));
                long tookMs = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - sent);
                expect(tookMs < SOON_MS, "it took " + tookMs + " ms");
            }
        } finally {
            consumer.shutdown();
        }
        expect(kept.stream().allMatch(number -> number % 2 == 0), "received " + kept);
    }

    /** Kills the leader during the sends. The new leader must apply the same filter. */
    private void killed() throws Exception {
        String story = topic + "-killed";
        send(story, 0);
        Set<Integer> kept = new ConcurrentSkipListSet<>();
        DefaultMQPushConsumer consumer = keeping("killed", story, "city = '上海' AND number >= 0", kept);
        consumer.start();
        try {
            await("the first", () -> kept.contains(0));
            for (int number = 1; number < 600; number++) {
                if (number == 200) {
                    killLeader();
                }
                send(story, number);
                TimeUnit.MILLISECONDS.sleep(5);
            }
            await("all that fit", () -> kept.size() >= 300);
        } finally {
            consumer.shutdown();
        }
        Set<Integer> wanted = IntStream.range(0, 300).mapToObj(half -> half * 2).collect(Collectors.toSet());
        expect(kept.equals(wanted), "received " + kept);
    }
}
