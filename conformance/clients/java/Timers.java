import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Checks of timer messages. Each must be delivered once and never early, even if the leader dies while it is
 * pending. A recalled message must not be delivered. Clients before 5.0 lack the timer methods, so they are
 * called by reflection.
 */
final class Timers extends Checks {
    private static final int COUNT = 60;
    private static final int MESSAGE_ILLEGAL = 13;
    private static final int ILLEGAL_OPERATION = 604;
    /** How long to wait before concluding that a message will not be delivered. */
    private static final long GRACE_MS = 2_000;

    private final String topic;
    private final DefaultMQProducer producer;
    private final DefaultMQPushConsumer consumer;
    private final ConcurrentLinkedQueue<MessageExt> kept = new ConcurrentLinkedQueue<>();

    Timers(String namesrv, String topic, String group) throws Exception {
        this.topic = topic;
        producer = new DefaultMQProducer(group + "-p");
        producer.setNamesrvAddr(namesrv);
        producer.setSendMsgTimeout(5_000);
        producer.setRetryTimesWhenSendFailed(20);
        producer.start();
        producer.send(new Message(topic, "first 0".getBytes(StandardCharsets.UTF_8)));
        consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            kept.addAll(messages);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        await("the first message", () -> !kept.isEmpty());
    }

    void run() {
        check("delays-and-times", this::delaysAndTimes);
        check("too-far", this::tooFar);
        if (canRecall()) {
            check("recall", this::recall);
        }
        check("leader-killed-while-they-wait", this::leaderKilled);
        consumer.shutdown();
        producer.shutdown();
    }

    /** Builds a timer message whose body is {@code NAME DUE}. */
    private Message message(String name, String method, long value, long dueMs) throws Exception {
        Message message = new Message(topic, (name + " " + dueMs).getBytes(StandardCharsets.UTF_8));
        Message.class.getMethod(method, long.class).invoke(message, value);
        return message;
    }

    private Message delayed(String name, long delayMs) throws Exception {
        return message(name, "setDelayTimeMs", delayMs, System.currentTimeMillis() + delayMs);
    }

    private SendResult send(Message message) throws Exception {
        SendResult result = producer.send(message);
        expect(result.getSendStatus() == SendStatus.SEND_OK, "status " + result.getSendStatus());
        return result;
    }

    /** Maps each body to the times at which it was stored in its queue. */
    private Map<String, List<Long>> came(String prefix) {
        Map<String, List<Long>> came = new TreeMap<>();
        for (MessageExt message : kept) {
            String body = new String(message.getBody(), StandardCharsets.UTF_8);
            if (body.startsWith(prefix)) {
                came.computeIfAbsent(body, name -> new ArrayList<>()).add(message.getStoreTimestamp());
            }
        }
        return came;
    }

    private void allCame(String prefix, int count) throws Exception {
        await(count + " messages", () -> came(prefix).size() >= count);
        came(prefix).forEach((body, storedMs) -> {
            long dueMs = Long.parseLong(body.substring(body.lastIndexOf(' ') + 1));
            expect(storedMs.size() == 1, body + " came " + storedMs.size() + " times");
            expect(storedMs.get(0) >= dueMs, body + " came at " + storedMs.get(0));
        });
    }

    private void delaysAndTimes() throws Exception {
        for (int n = 0; n < 20; n++) {
            long delayMs = 100 + n % 7 * 400;
            long dueMs = System.currentTimeMillis() + delayMs;
            send(n % 2 == 0 ? message("plain-" + n, "setDeliverTimeMs", dueMs, dueMs) : delayed("plain-" + n, delayMs));
        }
        long dueMs = System.currentTimeMillis() + 1_000;
        send(message("plain-sec", "setDelayTimeSec", 1, dueMs));
        allCame("plain-", 21);
    }

    private void tooFar() throws Exception {
        for (long delayMs : new long[] {TimeUnit.DAYS.toMillis(3) + 60_000, Long.MAX_VALUE}) {
            try {
                producer.send(message("too-far", "setDelayTimeMs", delayMs, 0));
            } catch (MQBrokerException refused) {
                expect(refused.getResponseCode() == MESSAGE_ILLEGAL, "code " + refused.getResponseCode());
                continue;
            }
            throw new AssertionError("a delay of " + delayMs + " ms was taken");
        }
    }

    private static boolean canRecall() {
        try {
            DefaultMQProducer.class.getMethod("recallMessage", String.class, String.class);
            return true;
        } catch (NoSuchMethodException older) {
            return false;
        }
    }

    private void recall(SendResult sent) throws Exception {
        Object handle = SendResult.class.getMethod("getRecallHandle").invoke(sent);
        DefaultMQProducer.class.getMethod("recallMessage", String.class, String.class).invoke(producer, topic, handle);
    }

    private void recall() throws Exception {
        recall(send(delayed("recalled", 1_500)));
        SendResult late = send(delayed("kept", 1_500));
        allCame("kept", 1);
        try {
            recall(late);
            throw new AssertionError("recalled after it came");
        } catch (InvocationTargetException error) {
            expect(error.getCause() instanceof MQBrokerException, Client.oneLine(error.getCause()));
            int code = ((MQBrokerException) error.getCause()).getResponseCode();
            expect(code == ILLEGAL_OPERATION, "code " + code);
        }
        TimeUnit.MILLISECONDS.sleep(GRACE_MS);
        expect(came("recalled").isEmpty(), "it was recalled, and came");
    }

    private void leaderKilled() throws Exception {
        for (int n = 0; n < COUNT; n++) {
            send(delayed("killed-" + n, 1_000 + n * 100));
        }
        killLeader();
        allCame("killed-", COUNT);
        TimeUnit.MILLISECONDS.sleep(GRACE_MS);
        allCame("killed-", COUNT);
    }
}
