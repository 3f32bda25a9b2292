import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Checks of transactional messages. Of every four messages, one is committed immediately and one is rolled
 * back. The other two stay undecided, and on check-back one is committed and the other rolled back. A
 * transaction that failed to begin is rolled back on check-back.
 */
final class Transactions extends Checks implements TransactionListener {
    private static final int COUNT = 40;
    private static final int COUNT_WITH_KILL = 400;
    private static final int KILL_AT = 100;
    private static final int INTERVAL_MS = 20;
    private static final String TAG = "transaction";

    private final String namesrv;
    private final String topic;
    private final String group;
    /** Messages whose half message was acknowledged. */
    private final Set<Integer> begun = ConcurrentHashMap.newKeySet();
    /** The number of check-backs for each message. */
    private final Map<Integer, Integer> asked = new ConcurrentHashMap<>();
    /** The queue positions at which each message was received. */
    private final Map<Integer, Set<String>> received = new ConcurrentHashMap<>();

    Transactions(String namesrv, String topic, String group) {
        this.namesrv = namesrv;
        this.topic = topic;
        this.group = group;
    }

    void run() throws MQClientException {
        TransactionMQProducer producer = new TransactionMQProducer(group + "-p");
        producer.setNamesrvAddr(namesrv);
        producer.setTransactionListener(this);
        // If the client resent a half message, the copy would be a second transaction that the application
        // never began.
        producer.setRetryTimesWhenSendFailed(0);
        producer.setSendMsgTimeout(10_000);
        producer.setHeartbeatBrokerInterval(2_000);
        producer.setPollNameServerInterval(1_000);
        producer.start();
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        consumer.setPollNameServerInterval(1_000);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, TAG);
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(this::receive);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        check("commit-rollback-and-questions", () -> {
            // Create the topic, and let the client fetch its route.
            await("a first message", () -> isSent(producer));
            consumer.start();
            transact(producer, 0, COUNT);
        });
        check("leader-killed", () -> transact(producer, COUNT, COUNT + COUNT_WITH_KILL));
        producer.shutdown();
        consumer.shutdown();
    }

    private void transact(TransactionMQProducer producer, int first, int end) throws InterruptedException {
        for (int number = first; number < end; number++) {
            if (number == COUNT + KILL_AT) {
                killLeader();
            }
            try {
                producer.sendMessageInTransaction(messageOf(number), number);
            } catch (MQClientException outage) {
                // The transaction counts as not begun, whether or not its half message was stored.
            }
            TimeUnit.MILLISECONDS.sleep(INTERVAL_MS);
        }
        long count = IntStream.range(first, end).filter(begun::contains).count();
        expect(count > (end - first) / 2, "only " + count + " were begun");
        settled(first, end);
    }

    private boolean isSent(TransactionMQProducer producer) {
        try {
            return producer.send(new Message(topic, "first", "first".getBytes())).getSendStatus() == SendStatus.SEND_OK;
        } catch (Exception notYet) {
            return false;
        }
    }

    private Message messageOf(int number) {
        Message message = new Message(topic, TAG, "key-" + number, ("事务 " + number).getBytes());
        message.putUserProperty("number", String.valueOf(number));
        return message;
    }

    private static int numberOf(Message message) {
        return Integer.parseInt(message.getUserProperty("number"));
    }

    private static boolean isCommitted(int number) {
        return number % 4 == 0 || number % 4 == 2;
    }

    private static boolean isDecidedLater(int number) {
        return number % 4 >= 2;
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
        int number = (Integer) argument;
        begun.add(number);
        return isDecidedLater(number) ? LocalTransactionState.UNKNOW : decisionOn(number);
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        int number = numberOf(message);
        asked.merge(number, 1, Integer::sum);
        return begun.contains(number) ? decisionOn(number) : LocalTransactionState.ROLLBACK_MESSAGE;
    }

    private static LocalTransactionState decisionOn(int number) {
        return isCommitted(number) ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.ROLLBACK_MESSAGE;
    }

    private void receive(MessageExt message) {
        String place = message.getQueueId() + "/" + message.getQueueOffset();
        received.computeIfAbsent(numberOf(message), number -> ConcurrentHashMap.newKeySet()).add(place);
    }

    /** Waits until every committed message has arrived and every undecided one has been checked back. */
    private void settled(int first, int end) throws InterruptedException {
        List<Integer> committed = IntStream.range(first, end).filter(Transactions::isCommitted).boxed()
            .filter(begun::contains).collect(Collectors.toList());
        List<Integer> later = IntStream.range(first, end).filter(Transactions::isDecidedLater).boxed()
            .filter(begun::contains).collect(Collectors.toList());
        await("questions", () -> asked.keySet().containsAll(later));
        await("committed messages", () -> received.keySet().containsAll(committed));
        Map<Integer, Set<String>> wrong = new HashMap<>(received);
        wrong.entrySet().removeIf(entry ->
            begun.contains(entry.getKey()) && isCommitted(entry.getKey()) && entry.getValue().size() == 1);
        expect(wrong.isEmpty(), "doubled, or rolled back and received: " + wrong);
    }
}
