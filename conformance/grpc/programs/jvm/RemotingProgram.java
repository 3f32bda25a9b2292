import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.compression.CompressionType;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;

/**
 * Drives the remoting client, for the cases in which messages cross between the protocols. Its `endpoints` is a name
 * server, and `producer` also takes the `compression` to use for large bodies. A group whose name ends in `-broadcast` broadcasts.
 */
public final class RemotingProgram extends Program {
    /** This client is not under test, and a cold JVM on a busy machine exceeds its default of 3 s. */
    private static final int TIMEOUT_MS = 30_000;

    private static final class Producer extends DefaultMQProducer implements AutoCloseable {
        Producer(RPCHook hook) {
            super(hook);
        }

        @Override
        public void close() {
            shutdown();
        }
    }

    public static void main(String[] args) throws Exception {
        new RemotingProgram().serve();
    }

    @Override
    Map<String, Object> execute(String op, Fields command) throws Exception {
        switch (op) {
            case "producer":
                return register(command, producer(command));
            case "push":
                return register(command, push(command)::shutdown);
            case "send":
                return Map.of("message_id", client(command, Producer.class).send(message(command.object("message"))).getMsgId());
            default:
                return super.execute(op, command);
        }
    }

    private static RPCHook hook(Fields command) {
        return command.has("access_key")
            ? new AclClientRPCHook(new SessionCredentials(command.text("access_key"), command.text("secret_key"))) : null;
    }

    private static Producer producer(Fields command) throws Exception {
        Producer producer = new Producer(hook(command));
        producer.setProducerGroup(command.text("client"));
        producer.setNamesrvAddr(command.text("endpoints"));
        producer.setMqClientApiTimeout(TIMEOUT_MS);
        producer.setSendMsgTimeout(TIMEOUT_MS);
        if (command.has("compression")) {
            producer.setCompressType(CompressionType.of(command.text("compression")));
        }
        producer.start();
        return producer;
    }

    private DefaultMQPushConsumer push(Fields command) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(hook(command));
        consumer.setConsumerGroup(command.text("group"));
        if (command.text("group").endsWith("-broadcast")) {
            consumer.setMessageModel(MessageModel.BROADCASTING);
        }
        consumer.setClientRebalance(!command.text("group").endsWith("-pop"));
        consumer.setNamesrvAddr(command.text("endpoints"));
        consumer.setMqClientApiTimeout(TIMEOUT_MS);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(command.text("topic"), command.text("filter"));
        consumer.registerMessageListener((MessageListenerConcurrently) (batch, context) ->
            deliver(command.text("client"), describe(batch.get(0))).flag("ok")
                ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        consumer.start();
        return consumer;
    }

    private static Message message(Fields fields) {
        Message message = new Message(fields.text("topic"), fields.text("tag"), fields.bytes("body"));
        message.setKeys(fields.list("keys"));
        fields.map("properties").forEach(message::putUserProperty);
        if (fields.has("deliver_at_ms")) {
            message.setDeliverTimeMs(fields.number("deliver_at_ms"));
        }
        return message;
    }

    private Map<String, Object> describe(MessageExt received) {
        Map<String, Object> message = new HashMap<>();
        message.put("delivery", lastDelivery.incrementAndGet());
        message.put("message_id", received.getMsgId());
        message.put("attempt", received.getReconsumeTimes() + 1);
        message.put("topic", received.getTopic());
        message.put("body", Base64.getEncoder().encodeToString(received.getBody()));
        message.put("keys", received.getKeys() == null ? List.of() : List.of(received.getKeys().split(MessageConst.KEY_SEPARATOR)));
        message.put("properties", received.getProperties());
        message.put("tag", received.getTags());
        message.put("message_group", received.getProperty(MessageConst.PROPERTY_SHARDING_KEY));
        message.put("deliver_at_ms", received.getDeliverTimeMs() == 0 ? null : received.getDeliverTimeMs());
        return message;
    }
}
