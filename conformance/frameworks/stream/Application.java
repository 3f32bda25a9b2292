package stream;

import java.nio.charset.StandardCharsets;
import java.util.Scanner;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.stream.function.StreamBridge;
import org.springframework.context.annotation.Bean;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;

/**
 * A Spring Cloud Stream application with one consumer per topic.
 *
 * <p>Each input line, {@code BINDING NUMBER TEXT [HEADER=VALUE]...}, sends an order. It prints
 * {@code ACK NUMBER} for each send, and {@code RECV NUMBER TOPIC TEXT CUSTOMER QUEUE} for each delivery.
 */
@SpringBootApplication
public class Application {
    /** Spring's default {@code maxAttempts}. Only the broker can deliver a message more often. */
    private static final int LOCAL_ATTEMPTS = 3;

    public record Order(int number, String text) {}

    public static void main(String[] args) {
        try (var context = SpringApplication.run(Application.class, args)) {
            var bridge = context.getBean(StreamBridge.class);
            System.out.println("READY");
            var input = new Scanner(System.in, StandardCharsets.UTF_8);
            while (input.hasNextLine()) {
                send(bridge, input.nextLine().split(" "));
            }
        }
    }

    private static void send(StreamBridge bridge, String[] words) {
        var message = MessageBuilder.withPayload(new Order(Integer.parseInt(words[1]), words[2]));
        for (int i = 3; i < words.length; i++) {
            String[] header = words[i].split("=", 2);
            message.setHeader(header[0], header[1]);
        }
        System.out.println((bridge.send(words[0], message.build()) ? "ACK " : "FAIL ") + words[1]);
    }

    private static void report(Message<Order> message) {
        var order = message.getPayload();
        var headers = message.getHeaders();
        System.out.println("RECV %d %s %s %s %s".formatted(order.number(), headers.get("ROCKET_MQ_TOPIC"),
            order.text(), headers.get("customer"), headers.get("ROCKET_MQ_QUEUE_ID")));
    }

    @Bean
    Consumer<Message<Order>> plain() {
        return Application::report;
    }

    @Bean
    Consumer<Message<Order>> tags() {
        return Application::report;
    }

    @Bean
    Consumer<Message<Order>> delay() {
        return Application::report;
    }

    @Bean
    Consumer<Message<Order>> ordered() {
        return Application::report;
    }

    @Bean
    Consumer<Message<Order>> retry() {
        return failingAtFirst();
    }

    @Bean
    Consumer<Message<Order>> dead() {
        return failingAtFirst();
    }

    private static Consumer<Message<Order>> failingAtFirst() {
        var attempts = new AtomicInteger();
        return message -> {
            if (attempts.incrementAndGet() <= LOCAL_ATTEMPTS) {
                throw new IllegalStateException("failing on purpose");
            }
            report(message);
        };
    }
}
