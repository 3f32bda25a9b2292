import ch.qos.logback.classic.Level;
import ch.qos.logback.classic.Logger;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import org.apache.rocketmq.client.annotation.RocketMQMessageListener;
import org.apache.rocketmq.client.annotation.RocketMQTransactionListener;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;
import org.apache.rocketmq.client.autoconfigure.RocketMQAutoConfiguration;
import org.apache.rocketmq.client.common.Pair;
import org.apache.rocketmq.client.core.RocketMQClientTemplate;
import org.apache.rocketmq.client.core.RocketMQListener;
import org.apache.rocketmq.client.core.RocketMQTransactionChecker;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.Banner;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.logging.LoggingSystem;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;

/** Drives the Spring Boot starter. Each client is an application of its own, configured by properties and annotations. */
public final class SpringProgram extends GrpcProgram {
    private static final SpringProgram PROGRAM = new SpringProgram();

    @ImportAutoConfiguration(RocketMQAutoConfiguration.class)
    static class Application {
    }

    @RocketMQTransactionListener
    static class Checker implements RocketMQTransactionChecker {
        @Value("${client}")
        private String client;

        @Override
        public TransactionResolution check(MessageView view) {
            return PROGRAM.check(client, view);
        }
    }

    @RocketMQMessageListener(consumerGroup = "${rocketmq.push-consumer.consumer-group}")
    static class TagListener implements RocketMQListener {
        @Value("${client}")
        private String client;

        @Override
        public ConsumeResult consume(MessageView view) {
            return PROGRAM.consume(client, view);
        }
    }

    /** A class of its own, because the starter does not resolve placeholders in the filter type. */
    @RocketMQMessageListener(consumerGroup = "${rocketmq.push-consumer.consumer-group}", filterExpressionType = "sql92")
    static class SqlListener extends TagListener {
    }

    public static void main(String[] args) throws Exception {
        // Each application would otherwise reconfigure Logback, which is not thread-safe.
        System.setProperty(LoggingSystem.SYSTEM_PROPERTY, LoggingSystem.NONE);
        ((Logger) LoggerFactory.getLogger(Logger.ROOT_LOGGER_NAME)).setLevel(Level.INFO);
        PROGRAM.serve();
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
                return send(template(command), command.object("message"));
            case "prepare":
                return prepare(template(command), command);
            case "receive":
                return received(template(command).receive((int) command.number("max"), command.millis("invisible_ms")));
            case "ack":
                template(command).ack(delivery(command));
                return DONE;
            case "change_invisible":
                template(command).getSimpleConsumer().changeInvisibleDuration(delivery(command), command.millis("invisible_ms"));
                return DONE;
            default:
                return super.execute(op, command);
        }
    }

    private RocketMQClientTemplate template(Fields command) {
        return client(command, ConfigurableApplicationContext.class).getBean(RocketMQClientTemplate.class);
    }

    private static ConfigurableApplicationContext producer(Fields command) {
        Map<String, Object> settings = Map.of("topic", command.list("topics").get(0));
        Class<?>[] beans = command.flag("transactional") ? new Class<?>[] {Checker.class} : new Class<?>[0];
        ConfigurableApplicationContext context = start(command, "producer", settings, beans);
        // The template would otherwise connect on first use.
        context.getBean(RocketMQClientTemplate.class).getProducer();
        return context;
    }

    private static ConfigurableApplicationContext simple(Fields command) {
        Map<String, Object> settings = subscription(command);
        settings.put("filter-expression-type", isSql(command) ? "sql92" : "tag");
        settings.put("await-duration", command.millis("await_ms").toSeconds());
        ConfigurableApplicationContext context = start(command, "simple-consumer", settings);
        context.getBean(RocketMQClientTemplate.class).getSimpleConsumer();
        return context;
    }

    private static ConfigurableApplicationContext push(Fields command) {
        return start(command, "push-consumer", subscription(command), isSql(command) ? SqlListener.class : TagListener.class);
    }

    private static boolean isSql(Fields command) {
        return command.text("filter_type").equals("sql");
    }

    private static Map<String, Object> subscription(Fields command) {
        return new HashMap<>(Map.of("consumer-group", command.text("group"), "topic", command.text("topic"), "tag", command.text("filter")));
    }

    private static ConfigurableApplicationContext start(Fields command, String role, Map<String, Object> settings, Class<?>... beans) {
        String prefix = "rocketmq." + role + ".";
        Map<String, Object> properties = new HashMap<>();
        properties.put("client", command.text("client"));
        properties.put(prefix + "endpoints", command.text("endpoints"));
        if (command.has("access_key")) {
            properties.put(prefix + "access-key", command.text("access_key"));
            properties.put(prefix + "secret-key", command.text("secret_key"));
        }
        settings.forEach((name, value) -> properties.put(prefix + name, value));
        return new SpringApplicationBuilder(Application.class).sources(beans).properties(properties).bannerMode(Banner.Mode.OFF).run();
    }

    private static Map<String, Object> send(RocketMQClientTemplate template, Fields fields) throws Exception {
        Duration delay = fields.has("deliver_at_ms") ? fields.millis("deliver_at_ms").minusMillis(System.currentTimeMillis()) : null;
        // The synchronous methods only log a failure and return null, which would hide its cause.
        return receipt(template.asyncSend(destination(fields), message(fields), delay, fields.text("message_group"), null).get());
    }

    private Map<String, Object> prepare(RocketMQClientTemplate template, Fields command) {
        Fields fields = command.object("message");
        Pair<SendReceipt, Transaction> sent = template.sendTransactionMessage(destination(fields), message(fields));
        transactions.put(command.text("transaction"), sent.getTransaction());
        return receipt(sent.getSendReceipt());
    }

    private static String destination(Fields fields) {
        return fields.has("tag") ? fields.text("topic") + ":" + fields.text("tag") : fields.text("topic");
    }

    private static Message<byte[]> message(Fields fields) {
        MessageBuilder<byte[]> builder = MessageBuilder.withPayload(fields.bytes("body")).copyHeaders(fields.map("properties"));
        if (!fields.list("keys").isEmpty()) {
            // The starter also sends every header as a user property, so the unprefixed name, which is reserved, cannot be used.
            builder.setHeader("rocketmq_KEYS", String.join(" ", fields.list("keys")));
        }
        return builder.build();
    }

    private static Map<String, Object> receipt(SendReceipt receipt) {
        return Map.of("message_id", receipt.getMessageId().toString());
    }
}
