import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.netty.NettyRemotingClient;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;

/** Checks of pop consumption: the push consumer in pop mode, and raw requests across a leader failure. */
final class Popping extends Checks {
    private static final int MAKE_TOPIC = 17;
    private static final int GET_ROUTE = 105;
    private static final int SET_REQUEST_MODE = 401;
    private static final int POP = 200050;
    private static final int ACK = 200051;
    private static final int NOTHING = 210;
    private static final int COUNT = 200;
    private static final long CALL_MS = 5_000;
    private static final long INVISIBLE_MS = 5_000;
    private static final String HANDLE = "POP_CK";
    private static final Pattern LEADER = Pattern.compile("[{,]\"?0\"?:\"([^\"]+)\"");

    private final String namesrv;
    private final String topic;
    private final String group;
    private final NettyRemotingClient remoting = new NettyRemotingClient(new NettyClientConfig());
    private DefaultMQProducer producer;

    Popping(String namesrv, String topic, String group) {
        this.namesrv = namesrv;
        this.topic = topic;
        this.group = group;
    }

    void run() throws Exception {
        remoting.start();
        producer = new DefaultMQProducer(group + "-producers");
        producer.setNamesrvAddr(namesrv);
        producer.start();
        check("pop_push", () -> push("push", false));
        check("pop_push_failover", () -> push("push-failover", true));
        check("pop_acknowledged_once", this::acknowledged);
        if (hasPriorities()) {
            check("pop_by_priority", this::byPriority);
        }
        producer.shutdown();
        remoting.shutdown();
    }

    /** Checks that every message arrives by pop, and that those that fail once are redelivered. */
    private void push(String name, boolean kills) throws Exception {
        String fresh = topic + "-" + name;
        String popping = group + "-" + name;
        send(fresh, 0, 1);
        setPopMode(fresh, popping);
        Map<Integer, Integer> times = new ConcurrentHashMap<>();
        Set<Integer> pulled = ConcurrentHashMap.newKeySet();
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(popping);
        consumer.setNamesrvAddr(namesrv);
        consumer.setInstanceName(name);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        set(consumer, "setClientRebalance", boolean.class, false);
        set(consumer, "setPopInvisibleTime", long.class, INVISIBLE_MS);
        consumer.subscribe(fresh, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            boolean fails = false;
            for (MessageExt message : messages) {
                int number = Integer.parseInt(new String(message.getBody()));
                if (message.getProperty(HANDLE) == null || !message.getTopic().equals(fresh)) {
                    pulled.add(number);
                }
                fails |= times.merge(number, 1, Integer::sum) == 1 && number % 50 == 7;
            }
            return fails ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        try {
            send(fresh, 1, COUNT / 2);
            if (kills) {
                killLeader();
            }
            send(fresh, COUNT / 2, COUNT);
            await("all of it", () -> times.size() == COUNT);
            await("what failed", () -> times.get(7) > 1 && times.get(57) > 1 && times.get(157) > 1);
        } finally {
            consumer.shutdown();
        }
        expect(pulled.isEmpty(), "not popped: " + pulled);
    }

    /** Checks that an acknowledged message is never redelivered, even by a new leader. */
    private void acknowledged() throws Exception {
        String fresh = topic + "-raw";
        send(fresh, 0, COUNT);
        Set<Integer> done = ConcurrentHashMap.newKeySet();
        // The leader may commit an ack and die before it responds. Such a message may or may not be
        // redelivered.
        Set<Integer> unknown = ConcurrentHashMap.newKeySet();
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(WITHIN_S);
        long quietSince = 0;
        boolean killed = false;
        // Continue until no message has arrived for longer than the invisible time.
        while (done.size() + unknown.size() < COUNT || System.currentTimeMillis() - quietSince < 2 * INVISIBLE_MS) {
            expect(System.nanoTime() < deadline, "only " + done.size() + " are done");
            List<MessageExt> messages = pop(fresh);
            for (MessageExt message : messages) {
                int number = Integer.parseInt(new String(message.getBody()));
                expect(!done.contains(number), number + " was acknowledged, and comes again");
                unknown.remove(number);
                // Leave some messages unacknowledged on first delivery.
                if (number % 20 != 3 || message.getReconsumeTimes() > 0) {
                    (ack(message) ? done : unknown).add(number);
                }
            }
            if (!messages.isEmpty()) {
                quietSince = System.currentTimeMillis();
            }
            if (!killed && done.size() > COUNT / 3) {
                killed = true;
                killLeader();
            }
        }
        // Only one ack is in flight at a time, and only one leader is killed.
        expect(unknown.size() <= 1, "not acknowledged, and do not come again: " + unknown);
    }

    /** Whether this client supports priorities, which were added in 5.4. */
    private static boolean hasPriorities() {
        return Arrays.stream(Message.class.getMethods()).anyMatch(method -> method.getName().equals("setPriority"));
    }

    /** Checks that the highest priority is delivered first, regardless of send order. */
    private void byPriority() throws Exception {
        String fresh = topic + "-priority";
        send(fresh, 0, 1);
        Map<String, ?> header = Map.of("topic", fresh, "defaultTopic", "TBW102", "readQueueNums", 4, "writeQueueNums", 4, "perm", 6,
            "topicFilterType", "SINGLE_TAG", "topicSysFlag", 0, "order", false, "attributes", "+message.type=PRIORITY");
        RemotingCommand made = ask(fresh, MAKE_TOPIC, header, null);
        expect(made != null && made.getCode() == 0, "the topic has no priorities: " + made);
        await("the first message", () -> pop(fresh).stream().anyMatch(this::ack));
        for (int priority : new int[] {1, 0, 3, 2}) {
            Message message = new Message(fresh, String.valueOf(priority).getBytes());
            Message.class.getMethod("setPriority", int.class).invoke(message, priority);
            producer.send(message);
        }
        List<String> bodies = new ArrayList<>();
        await("messages by priority", () -> {
            pop(fresh).forEach(message -> bodies.add(new String(message.getBody())));
            return bodies.size() == 4;
        });
        expect(bodies.equals(List.of("3", "2", "1", "0")), "popped as " + bodies);
    }

    private List<MessageExt> pop(String of) {
        Map<String, Object> header = new HashMap<>(Map.of("consumerGroup", group + "-raw", "topic", of, "queueId", -1, "maxMsgNums", 8,
            "invisibleTime", INVISIBLE_MS, "pollTime", 1_000, "bornTime", System.currentTimeMillis(), "initMode", 0, "order", false));
        RemotingCommand answer = ask(of, POP, header, null);
        if (answer == null || answer.getCode() != 0) {
            pause(answer != null && answer.getCode() == NOTHING ? 0 : 100);
            return List.of();
        }
        List<MessageExt> messages = MessageDecoder.decodes(ByteBuffer.wrap(answer.getBody()));
        Map<String, String> starts = new HashMap<>();
        for (String item : answer.getExtFields().get("startOffsetInfo").split(";")) {
            String[] words = item.split(" ");
            starts.put(words[0] + "@" + words[1], words[2]);
        }
        for (MessageExt message : messages) {
            if (message.getProperty(HANDLE) == null) {
                String handle = String.join(" ", starts.get("0@" + message.getQueueId()), answer.getExtFields().get("popTime"),
                    answer.getExtFields().get("invisibleTime"), answer.getExtFields().get("reviveQid"), "0", "broker",
                    String.valueOf(message.getQueueId()), String.valueOf(message.getQueueOffset()));
                message.getProperties().put(HANDLE, handle);
            }
        }
        return messages;
    }

    private boolean ack(MessageExt message) {
        RemotingCommand answer = ask(message.getTopic(), ACK, Map.of("consumerGroup", group + "-raw", "topic", message.getTopic(),
            "queueId", message.getQueueId(), "offset", message.getQueueOffset(), "extraInfo", message.getProperty(HANDLE)), null);
        return answer != null && answer.getCode() == 0;
    }

    private void setPopMode(String of, String popping) throws Exception {
        String body = "{\"consumerGroup\":\"" + popping + "\",\"mode\":\"POP\",\"popShareQueueNum\":0,\"topic\":\"" + of + "\"}";
        RemotingCommand answer = ask(of, SET_REQUEST_MODE, Map.of(), body);
        expect(answer != null && answer.getCode() == 0, "the mode is not set: " + answer);
    }

    /** Sends a request to the leader. Returns null if there is no response. */
    private RemotingCommand ask(String of, int code, Map<String, ?> header, String body) {
        try {
            RemotingCommand route = remoting.invokeSync(namesrv.split(";")[0], command(GET_ROUTE, Map.of("topic", of), null), CALL_MS);
            Matcher leader = LEADER.matcher(new String(route.getBody()));
            return leader.find() ? remoting.invokeSync(leader.group(1), command(code, header, body), CALL_MS) : null;
        } catch (Exception gone) {
            return null;
        }
    }

    private static RemotingCommand command(int code, Map<String, ?> header, String body) {
        RemotingCommand command = RemotingCommand.createRequestCommand(code, null);
        HashMap<String, String> fields = new HashMap<>();
        header.forEach((name, value) -> fields.put(name, String.valueOf(value)));
        command.setExtFields(fields);
        command.setBody(body == null ? null : body.getBytes());
        return command;
    }

    private void send(String to, int from, int end) throws InterruptedException {
        List<Integer> left = new ArrayList<>();
        for (int number = from; number < end; number++) {
            left.add(number);
        }
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(WITHIN_S);
        while (!left.isEmpty()) {
            try {
                producer.send(new Message(to, String.valueOf(left.get(0)).getBytes()));
                left.remove(0);
            } catch (Exception again) {
                expect(System.nanoTime() < deadline, "not sent: " + Client.oneLine(again));
                pause(100);
            }
        }
    }

    private static void pause(long ms) {
        try {
            TimeUnit.MILLISECONDS.sleep(ms);
        } catch (InterruptedException ended) {
            Thread.currentThread().interrupt();
        }
    }

    /** Clients before 5.0 do not have these settings. */
    private static void set(DefaultMQPushConsumer consumer, String setter, Class<?> type, Object value) throws Exception {
        DefaultMQPushConsumer.class.getMethod(setter, type).invoke(consumer, value);
    }
}
