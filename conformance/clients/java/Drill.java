import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.List;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * One workload of the failover and migration drills, with default settings. conformance/README.md describes
 * the workloads.
 */
final class Drill implements TransactionListener {
    private static final int KEYS = 8;
    private static final int ROLLED_BACK = 3;
    private static final int UNDECIDED = 7;
    private static final int RETRIED = 5;
    private static final int TEN_SECONDS_DELAY_LEVEL = 3;

    private final String namesrv;
    private final String workload;
    /** Also the name of the consumer group. */
    private final String topic;

    Drill(String namesrv, String prefix, String workload) {
        this.namesrv = namesrv;
        this.workload = workload;
        this.topic = prefix + "-" + workload;
    }

    DefaultMQPushConsumer newConsumer() throws MQClientException, ReflectiveOperationException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(topic);
        consumer.setNamesrvAddr(namesrv);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        if (workload.equals("pop")) {
            // By reflection, because this file is also compiled against 4.9.
            DefaultMQPushConsumer.class.getMethod("setClientRebalance", boolean.class).invoke(consumer, false);
        }
        if (workload.equals("orderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                report(messages);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                MessageExt first = messages.get(0);
                if (workload.equals("retry") && numberOf(first) % 10 == RETRIED && first.getReconsumeTimes() == 0) {
                    return ConsumeConcurrentlyStatus.RECONSUME_LATER;
                }
                report(messages);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        return consumer;
    }

    private void report(List<MessageExt> messages) {
        for (MessageExt message : messages) {
            Client.say("RECV", numberOf(message), workload, message.getBrokerName(), message.getQueueId(), message.getQueueOffset());
            if (workload.equals("pop") && message.getProperty("POP_CK") == null) {
                Client.say("BAD", numberOf(message), workload, "pulled instead of popped");
            }
        }
    }

    /**
     * Sends until the process exits, pausing while the file WORKLOAD.pause exists. Pass null as
     * {@code retries} for the library's default.
     */
    void startProducer(int intervalMs, String retries) throws MQClientException {
        DefaultMQProducer producer = workload.equals("transaction") ? newTransactionProducer() : new DefaultMQProducer(topic + "-p");
        producer.setNamesrvAddr(namesrv);
        if (retries != null) {
            producer.setRetryTimesWhenSendFailed(Integer.parseInt(retries));
        }
        producer.start();
        new Thread(() -> {
            try {
                for (int number = 0; ; TimeUnit.MILLISECONDS.sleep(intervalMs)) {
                    if (!Files.exists(Paths.get(workload + ".pause")) && trySend(producer, number)) {
                        number++;
                    }
                }
            } catch (InterruptedException ending) {
                Thread.currentThread().interrupt();
            }
        }).start();
    }

    private TransactionMQProducer newTransactionProducer() {
        TransactionMQProducer producer = new TransactionMQProducer(topic + "-p");
        producer.setTransactionListener(this);
        return producer;
    }

    private boolean trySend(DefaultMQProducer producer, int number) {
        Client.say("TRY", number, workload);
        try {
            SendStatus status = send(producer, number).getSendStatus();
            Client.say(status == SendStatus.SEND_OK ? "ACK" : "FAIL", number, workload, status);
            return status == SendStatus.SEND_OK;
        } catch (Exception error) {
            Client.say("FAIL", number, workload, Client.oneLine(error));
            return false;
        }
    }

    private SendResult send(DefaultMQProducer producer, int number) throws Exception {
        Message message = new Message(topic, String.valueOf(number).getBytes(StandardCharsets.UTF_8));
        switch (workload) {
            case "orderly":
                return producer.send(message, new SelectMessageQueueByHash(), number % KEYS);
            case "transaction":
                return producer.sendMessageInTransaction(message, null);
            case "delayed":
                message.setDelayTimeLevel(TEN_SECONDS_DELAY_LEVEL);
                return producer.send(message);
            default:
                return producer.send(message);
        }
    }

    private static int numberOf(Message message) {
        return Integer.parseInt(new String(message.getBody(), StandardCharsets.UTF_8));
    }

    private static LocalTransactionState decide(Message message) {
        return numberOf(message) % 10 == ROLLED_BACK ? LocalTransactionState.ROLLBACK_MESSAGE : LocalTransactionState.COMMIT_MESSAGE;
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
        return numberOf(message) % 10 == UNDECIDED ? LocalTransactionState.UNKNOW : decide(message);
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        return decide(message);
    }
}
