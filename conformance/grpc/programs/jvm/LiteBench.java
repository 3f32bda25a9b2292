import java.nio.ByteBuffer;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.LitePushConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;

/**
 * The load of the lite topic benchmark, on the first `names` lite topics of `topic`. `send` sends a message to each.
 * `subscribe` starts push consumers and waits for a message of each. `relay` is a `send` that also waits for those
 * consumers. Each replies with the time that it took.
 */
public final class LiteBench extends Program {
    /** The default quota of a client. */
    private static final int NAMES_PER_CONSUMER = 2000;

    private final ClientServiceProvider provider = ClientServiceProvider.loadService();
    private final ExecutorService pool = Executors.newCachedThreadPool();
    private final Set<String> seen = ConcurrentHashMap.newKeySet();
    private final Semaphore arrivals = new Semaphore(0);
    private volatile long round;

    public static void main(String[] args) throws Exception {
        new LiteBench().serve();
    }

    @Override
    Map<String, Object> execute(String op, Fields command) throws Exception {
        int names = (int) command.number("names");
        switch (op) {
            case "send":
                return send(command, names, 0);
            case "relay":
                return send(command, names, names);
            case "subscribe":
                return subscribe(command, names);
            default:
                return super.execute(op, command);
        }
    }

    private Map<String, Object> send(Fields command, int names, int awaited) throws Exception {
        String topic = command.text("topic");
        byte[] body = ByteBuffer.allocate((int) command.number("size")).putLong(++round).array();
        try (Producer producer = provider.newProducerBuilder().setClientConfiguration(Bench.configuration(command)).setTopics(topic).build()) {
            Bench.Window window = new Bench.Window(command);
            for (int number = 0; number < names; number++) {
                window.acquire();
                window.releaseAfter(producer.sendAsync(
                    provider.newMessageBuilder().setTopic(topic).setLiteTopic(name(number)).setBody(body).build()));
            }
            return finish(window, awaited);
        }
    }

    /** Fills one consumer after another, since the SDK's full set, 30 s after its start, can undo a subscription in flight. */
    private Map<String, Object> subscribe(Fields command, int names) throws Exception {
        Bench.Window window = new Bench.Window(command);
        for (int first = 0; first < names; first += NAMES_PER_CONSUMER) {
            LitePushConsumer consumer = provider.newLitePushConsumerBuilder()
                .setClientConfiguration(Bench.configuration(command))
                .setConsumerGroup(command.text("topic"))
                .bindTopic(command.text("topic"))
                .setConsumptionThreadCount(1)
                .setMessageListener(this::count)
                .build();
            for (int number = first; number < Math.min(names, first + NAMES_PER_CONSUMER); number++) {
                window.acquire();
                window.releaseAfter(subscribeAsync(consumer, name(number)));
            }
        }
        return finish(window, names);
    }

    private CompletableFuture<Void> subscribeAsync(LitePushConsumer consumer, String name) {
        return CompletableFuture.runAsync(() -> {
            try {
                consumer.subscribeLite(name);
            } catch (ClientException error) {
                throw new CompletionException(error);
            }
        }, pool);
    }

    /** Counts each message once. Its body begins with the number of its round. */
    private ConsumeResult count(MessageView view) {
        if (seen.add(view.getBody().getLong() + " " + view.getLiteTopic().orElseThrow())) {
            arrivals.release();
        }
        return ConsumeResult.SUCCESS;
    }

    private Map<String, Object> finish(Bench.Window window, int awaited) throws Exception {
        window.finish();
        arrivals.acquire(awaited);
        return window.elapsed();
    }

    private static String name(int number) {
        return "session-" + number;
    }
}
