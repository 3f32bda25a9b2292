import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.rocketmq.client.QueryResult;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.trace.TraceContext;
import org.apache.rocketmq.client.trace.TraceDataEncoder;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Checks of the client's message tracing. Trace records are looked up by message ID, as in mqadmin
 * queryMsgTraceById.
 */
final class Trace extends Checks {
    private static final String TRACE_TOPIC = "RMQ_SYS_TRACE_TOPIC";
    private static final int MOST = 32;

    private final String namesrv;
    private final String topic;
    private final String group;

    Trace(String namesrv, String topic, String group) {
        this.namesrv = namesrv;
        this.topic = topic;
        this.group = group;
    }

    void run() {
        check("trace", () -> traced(TRACE_TOPIC, null));
        check("trace-topic-of-its-own", () -> traced(topic + "-trace", topic + "-trace"));
    }

    private void traced(String traceTopic, String custom) throws Exception {
        String name = group + (custom == null ? "" : "-custom");
        DefaultMQProducer producer = new DefaultMQProducer(name + "-p", true, custom);
        producer.setNamesrvAddr(namesrv);
        producer.start();
        DefaultMQPushConsumer consumer = newConsumer(name, custom);
        try {
            String id = producer.send(new Message(topic, "traced", "a".getBytes())).getMsgId();
            AtomicReference<Set<String>> noted = new AtomicReference<>(Set.of());
            await("the notes of producer and consumer, with only " + noted,
                () -> noted.updateAndGet(before -> notes(producer, traceTopic, id)).containsAll(List.of("Pub", "SubBefore", "SubAfter")));
        } finally {
            producer.shutdown();
            consumer.shutdown();
        }
    }

    private DefaultMQPushConsumer newConsumer(String name, String custom) throws MQClientException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(name, true, custom);
        consumer.setNamesrvAddr(namesrv);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "traced");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
            ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
        consumer.start();
        return consumer;
    }

    /** Returns the types of the trace records for a message. */
    private static Set<String> notes(DefaultMQProducer producer, String traceTopic, String id) {
        Set<String> kinds = new HashSet<>();
        try {
            QueryResult found = producer.queryMessage(traceTopic, id, MOST, 0, Long.MAX_VALUE);
            for (MessageExt message : found.getMessageList()) {
                for (TraceContext note : TraceDataEncoder.decoderFromTraceDataString(new String(message.getBody()))) {
                    if (note.getTraceBeans().stream().anyMatch(bean -> id.equals(bean.getMsgId()))) {
                        kinds.add(note.getTraceType().name());
                    }
                }
            }
        } catch (MQClientException | InterruptedException notYet) {
            System.err.println("no trace yet: " + Client.oneLine(notYet));
        }
        return kinds;
    }
}
