import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;

/** Drives the remoting client with its default timeouts and retries, in every mode of sending and consuming. */
public final class SoakProgram extends Program implements TransactionListener {
    private static final int PULL_BATCH = 32;
    private static final int PULL_PAUSE_MS = 100;

    private final Map<String, TransactionMQProducer> producers = new ConcurrentHashMap<>();

    public static void main(String[] args) throws Exception {
        new SoakProgram().serve();
    }

    @Override
    Map<String, Object> execute(String op, Fields command) throws Exception {
        switch (op) {
            case "producer":
                producers.put(command.text("client"), producer(command));
                return DONE;
            case "push":
                return register(command, "light".equals(command.text("mode")) ? pullLightQueues(command) : push(command));
            case "send":
            case "send_batch":
            case "transact":
                SendResult result = send(op, producers.get(command.text("client")), command);
                if (result.getSendStatus() != SendStatus.SEND_OK) {
                    throw new IllegalStateException(result.toString());
                }
                return Map.of("message_id", result.getMsgId(), "place", place(result.getMessageQueue(), result.getQueueOffset()));
            default:
                return super.execute(op, command);
        }
    }

    private static RPCHook hook(Fields command) {
        return new AclClientRPCHook(new SessionCredentials(command.text("access_key"), command.text("secret_key")));
    }

    /** For the transcript, to trace a lost message. */
    private static String place(MessageQueue queue, long queueOffset) {
        return queue.getBrokerName() + "/" + queue.getQueueId() + "@" + queueOffset;
    }

    private TransactionMQProducer producer(Fields command) throws Exception {
        TransactionMQProducer producer = new TransactionMQProducer(command.text("client"), hook(command));
        producer.setNamesrvAddr(command.text("endpoints"));
        producer.setTransactionListener(this);
        producer.start();
        return producer;
    }

    private static SendResult send(String op, TransactionMQProducer producer, Fields command) throws Exception {
        if (op.equals("send_batch")) {
            List<Message> batch = new ArrayList<>();
            for (int index = 0; index < command.number("count"); index++) {
                batch.add(message(command.object("message" + index)));
            }
            return producer.send(batch);
        }
        Fields fields = command.object("message");
        if (op.equals("transact")) {
            return producer.sendMessageInTransaction(message(fields), command.flag("undecided"));
        }
        return fields.has("message_group")
            ? producer.send(message(fields), new SelectMessageQueueByHash(), fields.text("message_group")) : producer.send(message(fields));
    }

    private static Message message(Fields fields) {
        Message message = new Message(fields.text("topic"), fields.text("tag"), fields.bytes("body"));
        message.setKeys(fields.list("keys"));
        fields.map("properties").forEach(message::putUserProperty);
        if (fields.has("deliver_at_ms")) {
            message.setDeliverTimeMs(fields.number("deliver_at_ms"));
        }
        if (fields.has("delay_level")) {
            message.setDelayTimeLevel((int) fields.number("delay_level"));
        }
        return message;
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object isUndecided) {
        return (Boolean) isUndecided ? LocalTransactionState.UNKNOW : decide(message);
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        return decide(message);
    }

    private static LocalTransactionState decide(Message message) {
        boolean commits = message.getProperty("check").equals("commit");
        return commits ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.ROLLBACK_MESSAGE;
    }

    private AutoCloseable push(Fields command) throws Exception {
        String mode = command.text("mode");
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(command.text("group"), hook(command));
        consumer.setNamesrvAddr(command.text("endpoints"));
        consumer.setInstanceName(command.text("client"));
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setMessageModel("broadcast".equals(mode) ? MessageModel.BROADCASTING : MessageModel.CLUSTERING);
        consumer.setClientRebalance(!"pop".equals(mode));
        if (command.has("max_retries")) {
            consumer.setMaxReconsumeTimes((int) command.number("max_retries"));
        }
        if (command.text("filter_type").equals("sql")) {
            consumer.subscribe(command.text("topic"), MessageSelector.bySql(command.text("filter")));
        } else {
            consumer.subscribe(command.text("topic"), command.text("filter"));
        }
        if ("orderly".equals(mode)) {
            consumer.registerMessageListener((MessageListenerOrderly) (batch, context) ->
                consume(command, batch.get(0)) ? ConsumeOrderlyStatus.SUCCESS : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (batch, context) ->
                consume(command, batch.get(0)) ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        }
        consumer.start();
        return consumer::shutdown;
    }

    /** A light queue has no route, so the consumer takes the broker from its parent's. */
    private AutoCloseable pullLightQueues(Fields command) throws Exception {
        DefaultMQPullConsumer consumer = new DefaultMQPullConsumer(command.text("group"), hook(command));
        consumer.setNamesrvAddr(command.text("endpoints"));
        consumer.setRegisterTopics(Set.of(command.text("topic")));
        consumer.start();
        String broker = consumer.fetchSubscribeMessageQueues(command.text("topic")).iterator().next().getBrokerName();
        var threads = Executors.newScheduledThreadPool(command.list("light_queues").size());
        for (String name : command.list("light_queues")) {
            AtomicLong offset = new AtomicLong();
            threads.scheduleWithFixedDelay(() -> {
                try {
                    PullResult result = consumer.pullBlockIfNotFound(new MessageQueue(name, broker, 0), "*", offset.get(), PULL_BATCH);
                    Objects.requireNonNullElse(result.getMsgFoundList(), List.<MessageExt>of()).forEach(found -> consume(command, found));
                    offset.set(result.getNextBeginOffset());
                } catch (Exception error) {
                    System.err.println(name + ": " + error);
                }
            }, 0, PULL_PAUSE_MS, TimeUnit.MILLISECONDS);
        }
        return () -> {
            threads.shutdownNow();
            consumer.shutdown();
        };
    }

    private boolean consume(Fields command, MessageExt received) {
        if ("pop".equals(command.text("mode")) && received.getProperty("POP_CK") == null) {
            throw new IllegalStateException("pulled instead of popped");
        }
        MessageQueue queue = new MessageQueue(received.getTopic(), received.getBrokerName(), received.getQueueId());
        return deliver(command.text("client"), Map.of(
            "delivery", lastDelivery.incrementAndGet(),
            "message_id", received.getMsgId(),
            "attempt", received.getReconsumeTimes() + 1,
            "topic", received.getTopic(),
            "place", place(queue, received.getQueueOffset()),
            "body", Base64.getEncoder().encodeToString(received.getBody()),
            "properties", Map.of("label", String.valueOf(received.getProperty("label"))))).flag("ok");
    }
}
