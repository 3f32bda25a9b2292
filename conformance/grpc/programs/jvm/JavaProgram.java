import java.util.HashMap;
import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.ConsumeResultSuspend;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.LitePushConsumer;
import org.apache.rocketmq.client.apis.consumer.LiteSimpleConsumer;
import org.apache.rocketmq.client.apis.consumer.OffsetOption;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.ProducerBuilder;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.java.message.MessageViewImpl;

/** Drives rocketmq-client-java. */
public final class JavaProgram extends GrpcProgram {
    private final ClientServiceProvider provider = ClientServiceProvider.loadService();

    public static void main(String[] args) throws Exception {
        new JavaProgram().serve();
    }

    @Override
    Map<String, Object> execute(String op, Fields command) throws Exception {
        switch (op) {
            case "producer":
                return register(command, producer(command));
            case "simple":
                return register(command, command.flag("lite") ? liteSimple(command) : simple(command));
            case "push":
                return register(command, command.flag("lite") ? litePush(command) : push(command));
            case "subscribe_lite":
                return subscribeLite(command);
            case "unsubscribe_lite":
                return unsubscribeLite(command);
            case "lite_topics":
                return Map.of("lite_topics", client(command, LitePushConsumer.class).getLiteTopicSet());
            case "send":
                return receipt(client(command, Producer.class).send(message(command.object("message"))));
            case "prepare":
                return prepare(client(command, Producer.class), command);
            case "recall":
                client(command, Producer.class).recallMessage(command.text("topic"), command.text("recall_handle"));
                return DONE;
            case "receive":
                return received(client(command, SimpleConsumer.class).receive((int) command.number("max"), command.millis("invisible_ms")));
            case "ack":
                client(command, SimpleConsumer.class).ack(delivery(command));
                return DONE;
            case "change_invisible":
                client(command, SimpleConsumer.class).changeInvisibleDuration(delivery(command), command.millis("invisible_ms"));
                return DONE;
            default:
                return super.execute(op, command);
        }
    }

    @Override
    Map<String, Object> describe(MessageView view) {
        Map<String, Object> message = super.describe(view);
        message.put("priority", view.getPriority().orElse(null));
        message.put("lite_topic", view.getLiteTopic().orElse(null));
        message.put("queue_offset", ((MessageViewImpl) view).getOffset());
        return message;
    }

    @Override
    ConsumeResult result(Fields verdict) {
        return verdict.has("suspend_ms") ? ConsumeResultSuspend.of(verdict.millis("suspend_ms")) : super.result(verdict);
    }

    private Producer producer(Fields command) throws ClientException {
        ProducerBuilder builder = provider.newProducerBuilder()
            .setClientConfiguration(configuration(command))
            .setTopics(command.list("topics").toArray(new String[0]));
        if (command.flag("transactional")) {
            builder.setTransactionChecker(view -> check(command.text("client"), view));
        }
        return builder.build();
    }

    private SimpleConsumer simple(Fields command) throws ClientException {
        return provider.newSimpleConsumerBuilder()
            .setClientConfiguration(configuration(command))
            .setConsumerGroup(command.text("group"))
            .setSubscriptionExpressions(subscription(command))
            .setAwaitDuration(command.millis("await_ms"))
            .build();
    }

    private PushConsumer push(Fields command) throws ClientException {
        return provider.newPushConsumerBuilder()
            .setClientConfiguration(configuration(command))
            .setConsumerGroup(command.text("group"))
            .setSubscriptionExpressions(subscription(command))
            .setMessageListener(view -> consume(command.text("client"), view))
            .build();
    }

    /** The result is also a `SimpleConsumer`, which `receive`, `ack` and `change_invisible` rely on. */
    private LiteSimpleConsumer liteSimple(Fields command) throws ClientException {
        return provider.newLiteSimpleConsumerBuilder()
            .setClientConfiguration(configuration(command))
            .setConsumerGroup(command.text("group"))
            .bindTopic(command.text("topic"))
            .setAwaitDuration(command.millis("await_ms"))
            .build();
    }

    private LitePushConsumer litePush(Fields command) throws ClientException {
        return provider.newLitePushConsumerBuilder()
            .setClientConfiguration(configuration(command))
            .setConsumerGroup(command.text("group"))
            .bindTopic(command.text("topic"))
            .setMessageListener(view -> consume(command.text("client"), view))
            .build();
    }

    private Map<String, Object> subscribeLite(Fields command) throws ClientException {
        OffsetOption start = command.has("start") ? offsetOption(command) : null;
        if (client(command, Object.class) instanceof LitePushConsumer) {
            client(command, LitePushConsumer.class).subscribeLite(command.text("lite_topic"), start);
        } else {
            client(command, LiteSimpleConsumer.class).subscribeLite(command.text("lite_topic"), start);
        }
        return DONE;
    }

    private Map<String, Object> unsubscribeLite(Fields command) throws ClientException {
        if (client(command, Object.class) instanceof LitePushConsumer) {
            client(command, LitePushConsumer.class).unsubscribeLite(command.text("lite_topic"));
        } else {
            client(command, LiteSimpleConsumer.class).unsubscribeLite(command.text("lite_topic"));
        }
        return DONE;
    }

    private static OffsetOption offsetOption(Fields command) {
        switch (command.text("start")) {
            case "last":
                return OffsetOption.LAST_OFFSET;
            case "min":
                return OffsetOption.MIN_OFFSET;
            case "max":
                return OffsetOption.MAX_OFFSET;
            case "offset":
                return OffsetOption.ofOffset(command.number("value"));
            case "tail_n":
                return OffsetOption.ofTailN(command.number("value"));
            case "timestamp":
                return OffsetOption.ofTimestamp(command.number("value"));
            default:
                throw new IllegalArgumentException(command.text("start"));
        }
    }

    private Map<String, Object> prepare(Producer producer, Fields command) throws ClientException {
        Transaction transaction = producer.beginTransaction();
        transactions.put(command.text("transaction"), transaction);
        return receipt(producer.send(message(command.object("message")), transaction));
    }

    private Message message(Fields fields) {
        MessageBuilder builder = provider.newMessageBuilder()
            .setTopic(fields.text("topic"))
            .setBody(fields.bytes("body"))
            .setKeys(fields.list("keys").toArray(new String[0]));
        fields.map("properties").forEach(builder::addProperty);
        if (fields.has("tag")) {
            builder.setTag(fields.text("tag"));
        }
        if (fields.has("message_group")) {
            builder.setMessageGroup(fields.text("message_group"));
        }
        if (fields.has("deliver_at_ms")) {
            builder.setDeliveryTimestamp(fields.number("deliver_at_ms"));
        }
        if (fields.has("lite_topic")) {
            builder.setLiteTopic(fields.text("lite_topic"));
        }
        if (fields.has("priority")) {
            builder.setPriority((int) fields.number("priority"));
        }
        return builder.build();
    }

    private static Map<String, Object> receipt(SendReceipt receipt) {
        Map<String, Object> reply = new HashMap<>();
        reply.put("message_id", receipt.getMessageId().toString());
        reply.put("recall_handle", receipt.getRecallHandle());
        return reply;
    }

    private static ClientConfiguration configuration(Fields command) {
        ClientConfigurationBuilder builder = ClientConfiguration.newBuilder().setEndpoints(command.text("endpoints"));
        if (command.has("access_key")) {
            builder.setCredentialProvider(new StaticSessionCredentialsProvider(command.text("access_key"), command.text("secret_key")));
        }
        return builder.build();
    }

    private static Map<String, FilterExpression> subscription(Fields command) {
        FilterExpressionType type = command.text("filter_type").equals("sql") ? FilterExpressionType.SQL92 : FilterExpressionType.TAG;
        return Map.of(command.text("topic"), new FilterExpression(command.text("filter"), type));
    }
}
