import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** What the Java and Spring programs share. It is compiled against both of their SDK versions. */
abstract class GrpcProgram extends Program {
    final Map<String, Transaction> transactions = new ConcurrentHashMap<>();
    final Map<Long, MessageView> unacknowledged = new ConcurrentHashMap<>();

    @Override
    Map<String, Object> execute(String op, Fields command) throws Exception {
        switch (op) {
            case "commit":
                transactions.remove(command.text("transaction")).commit();
                return DONE;
            case "rollback":
                transactions.remove(command.text("transaction")).rollback();
                return DONE;
            default:
                return super.execute(op, command);
        }
    }

    /** The reply to `receive`. */
    final Map<String, Object> received(List<MessageView> views) {
        List<Map<String, Object>> messages = new ArrayList<>();
        for (MessageView view : views) {
            Map<String, Object> message = describe(view);
            unacknowledged.put((Long) message.get("delivery"), view);
            messages.add(message);
        }
        return Map.of("messages", messages);
    }

    final MessageView delivery(Fields command) {
        return unacknowledged.get(command.number("delivery"));
    }

    final ConsumeResult consume(String client, MessageView view) {
        return result(deliver(client, describe(view)));
    }

    ConsumeResult result(Fields verdict) {
        return verdict.flag("ok") ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE;
    }

    final TransactionResolution check(String client, MessageView view) {
        write(Map.of("event", "check", "client", client, "message_id", view.getMessageId().toString()));
        switch (view.getProperties().getOrDefault("check", "")) {
            case "commit":
                return TransactionResolution.COMMIT;
            case "rollback":
                return TransactionResolution.ROLLBACK;
            default:
                return TransactionResolution.UNKNOWN;
        }
    }

    Map<String, Object> describe(MessageView view) {
        ByteBuffer buffer = view.getBody();
        byte[] body = new byte[buffer.remaining()];
        buffer.get(body);
        Map<String, Object> message = new HashMap<>();
        message.put("delivery", lastDelivery.incrementAndGet());
        message.put("message_id", view.getMessageId().toString());
        message.put("attempt", view.getDeliveryAttempt());
        message.put("topic", view.getTopic());
        message.put("body", Base64.getEncoder().encodeToString(body));
        message.put("keys", new ArrayList<>(view.getKeys()));
        message.put("properties", view.getProperties());
        message.put("tag", view.getTag().orElse(null));
        message.put("message_group", view.getMessageGroup().orElse(null));
        message.put("deliver_at_ms", view.getDeliveryTimestamp().orElse(null));
        return message;
    }
}
