import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Checks of ordered consumption by two group members, while leaders are killed and members join and leave.
 */
final class Ordered extends Checks {
    private static final int KEYS = 8;
    private static final long PAUSE_MS = 5;

    private final String namesrv;
    private final String topic;
    private final String group;
    private final DefaultMQProducer producer;

    Ordered(String namesrv, String topic, String group) throws MQClientException {
        this.namesrv = namesrv;
        this.topic = topic;
        this.group = group;
        this.producer = new DefaultMQProducer(group + "-p");
        producer.setNamesrvAddr(namesrv);
        producer.setPollNameServerInterval(1_000);
        producer.start();
    }

    void run() {
        check("in-order", () -> story("calm", -1));
        check("in-order-killed", () -> story("killed", 200));
        producer.shutdown();
    }

    /** The highest offset delivered from a queue, and the member that is consuming from it. */
    private static final class Seen {
        private String owner;
        private long highest = -1;

        /**
         * Records the start of a delivery. Returns a description of the violation, or null if there is none.
         */
        synchronized String begin(String member, long offset) {
            if (owner != null) {
                return offset + " is given to " + member + " while " + owner + " has the queue";
            }
            owner = member;
            if (offset > highest + 1) {
                return offset + " comes after " + highest;
            }
            highest = Math.max(highest, offset);
            return null;
        }

        synchronized void end() {
            owner = null;
        }

        synchronized long highest() {
            return highest;
        }
    }

    private DefaultMQPushConsumer member(String name, String ofTopic, String instance, Map<Integer, Seen> queues,
            ConcurrentLinkedQueue<String> wrong) throws MQClientException {
        DefaultMQPushConsumer made = new DefaultMQPushConsumer(group + "-" + name);
        made.setNamesrvAddr(namesrv);
        made.setInstanceName(name + instance);
        made.setPollNameServerInterval(1_000);
        made.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        made.setConsumeMessageBatchMaxSize(1);
        made.subscribe(ofTopic, "*");
        made.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            MessageExt message = messages.get(0);
            Seen seen = queues.computeIfAbsent(message.getQueueId(), id -> new Seen());
            String complaint = seen.begin(instance, message.getQueueOffset());
            if (complaint != null) {
                wrong.add("queue " + message.getQueueId() + ": " + complaint);
            }
            try {
                TimeUnit.MILLISECONDS.sleep(1); // widen the window for detecting a second owner
            } catch (InterruptedException stopped) {
                Thread.currentThread().interrupt();
            }
            seen.end();
            return ConsumeOrderlyStatus.SUCCESS;
        });
        made.start();
        return made;
    }

    private void story(String name, int killAt) throws Exception {
        String ofTopic = topic + "-" + name;
        Map<Integer, Long> ends = new ConcurrentHashMap<>();
        send(ofTopic, 0, ends);
        Map<Integer, Seen> queues = new ConcurrentHashMap<>();
        ConcurrentLinkedQueue<String> wrong = new ConcurrentLinkedQueue<>();
        DefaultMQPushConsumer first = member(name, ofTopic, "a", queues, wrong);
        DefaultMQPushConsumer second = member(name, ofTopic, "b", queues, wrong);
        try {
            for (int number = 1; number < 800; number++) {
                if (number == killAt) {
                    killLeader();
                }
                if (number == 400) {
                    second.shutdown();
                }
                if (number == 600) {
                    second = member(name, ofTopic, "c", queues, wrong);
                }
                send(ofTopic, number, ends);
                TimeUnit.MILLISECONDS.sleep(PAUSE_MS);
            }
            await("all of it", () -> !wrong.isEmpty() || ends.entrySet().stream().allMatch(
                end -> queues.containsKey(end.getKey()) && queues.get(end.getKey()).highest() >= end.getValue()));
        } finally {
            first.shutdown();
            second.shutdown();
        }
        expect(wrong.isEmpty(), String.valueOf(wrong.peek()));
    }

    /** Sends a message, retrying until it is acknowledged, since the group may have no leader. */
    private void send(String toTopic, int number, Map<Integer, Long> ends) throws Exception {
        Message message = new Message(toTopic, String.valueOf(number).getBytes(StandardCharsets.UTF_8));
        long giveUpAt = System.nanoTime() + TimeUnit.SECONDS.toNanos(WITHIN_S);
        while (true) {
            try {
                SendResult sent = producer.send(message, (queues, of, key) -> queues.get((Integer) key % queues.size()), number % KEYS);
                if (sent.getSendStatus() == SendStatus.SEND_OK) {
                    ends.merge(sent.getMessageQueue().getQueueId(), sent.getQueueOffset(), Math::max);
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
}
