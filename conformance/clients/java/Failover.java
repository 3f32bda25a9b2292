import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.message.Message;

/**
 * Starts an async send at a fixed interval, regardless of the outcome of earlier sends. For each acknowledged
 * send, it prints the start and end as wall-clock microseconds. cluster-tests/examples/failover.rs runs it
 * with three arguments: name server, interval in milliseconds, and topic.
 */
public final class Failover {
    private static final int ROUTE_POLL_MS = 10;
    /**
     * Effectively disables heartbeats. The client refreshes routes on its heartbeat thread, which blocks for
     * 3 s on a hung broker. Whether that happens during a round is down to chance and says nothing about the
     * brokers.
     */
    private static final int HEARTBEAT_MS = 3_600_000;

    public static void main(String[] words) throws Exception {
        long everyNs = TimeUnit.MILLISECONDS.toNanos(Long.parseLong(words[1]));
        DefaultMQProducer producer = new DefaultMQProducer("failover_producers");
        producer.setNamesrvAddr(words[0]);
        producer.setPollNameServerInterval(ROUTE_POLL_MS);
        producer.setHeartbeatBrokerInterval(HEARTBEAT_MS);
        producer.start();
        byte[] body = "x".repeat(100).getBytes(StandardCharsets.UTF_8);
        long next = System.nanoTime();
        // The parent process stops this program by writing to its stdin.
        while (System.in.available() == 0) {
            long begun = nowUs();
            try {
                producer.send(new Message(words[2], body), new SendCallback() {
                    @Override
                    public void onSuccess(SendResult result) {
                        System.out.println(begun + " " + nowUs());
                    }

                    @Override
                    public void onException(Throwable error) {
                        System.out.println("failed");
                    }
                });
            } catch (Exception error) {
                System.out.println("failed");
            }
            next += everyNs;
            LockSupport.parkNanos(next - System.nanoTime());
        }
        producer.shutdown();
    }

    private static long nowUs() {
        Instant now = Instant.now();
        return TimeUnit.SECONDS.toMicros(now.getEpochSecond()) + now.getNano() / 1_000;
    }
}
