import java.time.Duration;
import java.util.Arrays;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Semaphore;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.message.MessageId;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;

/**
 * The load of the benchmark. `send` and `consume` each move `messages` messages with at most `in_flight` requests
 * outstanding, and reply with the time they took. Any failed request fails the command.
 */
public final class Bench extends Program {
    private static final int BATCH = 32;
    private static final Duration INVISIBLE = Duration.ofMinutes(5);

    private final ClientServiceProvider provider = ClientServiceProvider.loadService();

    public static void main(String[] args) throws Exception {
        new Bench().serve();
    }

    @Override
    Map<String, Object> execute(String op, Fields command) throws Exception {
        switch (op) {
            case "send":
                return send(command);
            case "consume":
                return consume(command);
            default:
                return super.execute(op, command);
        }
    }

    private Map<String, Object> send(Fields command) throws Exception {
        String topic = command.text("topic");
        byte[] body = new byte[(int) command.number("size")];
        Arrays.fill(body, (byte) 'x');
        Message message = provider.newMessageBuilder().setTopic(topic).setBody(body).build();
        try (Producer producer = provider.newProducerBuilder().setClientConfiguration(configuration(command)).setTopics(topic).build()) {
            Window window = new Window(command);
            for (long sent = 0; sent < command.number("messages"); sent++) {
                window.acquire();
                window.releaseAfter(producer.sendAsync(message));
            }
            return window.finish();
        }
    }

    private Map<String, Object> consume(Fields command) throws Exception {
        try (SimpleConsumer consumer = provider.newSimpleConsumerBuilder()
            .setClientConfiguration(configuration(command))
            .setConsumerGroup(command.text("topic"))
            .setSubscriptionExpressions(Map.of(command.text("topic"), FilterExpression.SUB_ALL))
            .setAwaitDuration(Duration.ofSeconds(5))
            .build()) {
            Window window = new Window(command);
            Set<MessageId> seen = new HashSet<>();
            while (seen.size() < command.number("messages")) {
                for (MessageView view : consumer.receive(BATCH, INVISIBLE)) {
                    seen.add(view.getMessageId());
                    window.acquire();
                    window.releaseAfter(consumer.ackAsync(view));
                }
            }
            return window.finish();
        }
    }

    static ClientConfiguration configuration(Fields command) {
        // A cold JVM on a small machine can exceed the default of 3 s.
        return ClientConfiguration.newBuilder().setEndpoints(command.text("endpoints")).setRequestTimeout(Duration.ofSeconds(30)).build();
    }

    /** Bounds the requests in flight, and times them as a whole. */
    static final class Window {
        private final int size;
        private final Semaphore free;
        private final long startNanos = System.nanoTime();
        private volatile Throwable failure;

        Window(Fields command) {
            size = (int) command.number("in_flight");
            free = new Semaphore(size);
        }

        void acquire() throws Exception {
            free.acquire();
            throwIfFailed();
        }

        void releaseAfter(CompletableFuture<?> request) {
            request.whenComplete((result, error) -> {
                if (error != null) {
                    failure = error;
                }
                free.release();
            });
        }

        Map<String, Object> finish() throws Exception {
            free.acquire(size);
            throwIfFailed();
            return elapsed();
        }

        Map<String, Object> elapsed() {
            return Map.of("seconds", (System.nanoTime() - startNanos) / 1e9);
        }

        private void throwIfFailed() throws ExecutionException {
            if (failure != null) {
                throw new ExecutionException(failure);
            }
        }
    }
}
