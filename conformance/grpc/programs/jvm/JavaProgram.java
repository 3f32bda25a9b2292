import java.util.HashMap;
import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.ProducerBuilder;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;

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
                return register(command, simple(command));
            case "push":
                return register(command, push(command));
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
        return message;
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
