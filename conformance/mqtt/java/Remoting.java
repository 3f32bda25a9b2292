import java.util.*;
import java.util.concurrent.*;
import org.apache.rocketmq.client.consumer.*;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.exception.OffsetNotFoundException;
import org.apache.rocketmq.client.impl.factory.MQClientInstance;
import org.apache.rocketmq.client.producer.*;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.*;
import org.apache.rocketmq.remoting.protocol.header.*;

/**
 * Light queues through the stock remoting client. The modes `clean` and `persistent` send rocketmq-mqtt's requests, and
 * `push` and `pull` consume as RocketMQ's examples do. Arguments: the name server, the parent topic and the wildcard filters.
 */
public class Remoting extends Driver {
    private static final String NAMES = "INNER_MULTI_DISPATCH", OFFSETS = "INNER_MULTI_QUEUE_OFFSET", ORIGIN = "originMqttTopic";
    private static final int BATCH = 32, TIMEOUT_MS = 3000, RETRY_MS = 100;

    private final DefaultMQProducer producer = new DefaultMQProducer("GID_LMQ_SEND");
    private final DefaultMQPullConsumer puller = new DefaultMQPullConsumer("CID_RMQ_SYS_LMQ_PULL");
    private final ScheduledExecutorService sessionThread = Executors.newSingleThreadScheduledExecutor();
    private final Map<String, Session> sessions = new ConcurrentHashMap<>();
    private final String namesrv, parent, broker;
    private final String[] wildcards;
    private final MQClientInstance instance;

    Remoting(String namesrv, String parent, String[] wildcards) throws Exception {
        this.namesrv = namesrv;
        this.parent = parent;
        this.wildcards = wildcards;
        producer.setNamesrvAddr(namesrv);
        producer.setRetryTimesWhenSendFailed(0);
        producer.start();
        broker = producer.fetchPublishMessageQueues(parent).get(0).getBrokerName();
        instance = start(puller);
    }

    public static void main(String[] args) throws Exception {
        new Remoting(args[0], args[1], args[2].split(",")).run();
    }

    @Override
    void publish(String topic, byte[] payload) throws Exception {
        var names = new StringJoiner(",").add(lightQueue(topic));
        for (String filter : wildcards) {
            if (topic.matches(filter.replace("+", "[^/]+").replace("#", ".*"))) {
                names.add(lightQueue(filter));
            }
        }
        var message = new Message(parent, "MQTT_COMMON", payload);
        message.getProperties().putAll(Map.of(NAMES, names.toString(), ORIGIN, topic));
        producer.send(message);
        sessions.values().forEach(sessionThread::execute);
    }

    @Override
    void subscribe(String client, String filter, String mode) throws Exception {
        var queue = new MessageQueue(lightQueue(filter), broker, 0);
        switch (mode) {
            case "push" -> push(client, queue);
            case "pull" -> pull(client, queue);
            default -> {
                sessions.put(client, new Session(client, queue, mode.equals("persistent")));
                sessionThread.execute(sessions.get(client));
            }
        }
    }

    @Override
    void disconnect(String client) throws Exception {
        sessionThread.submit(() -> sessions.remove(client)).get();
    }

    private static String lightQueue(String filter) {
        return "%LMQ%" + filter.replace('/', '%') + "%";
    }

    private static void report(String client, List<MessageExt> messages) {
        messages.forEach(message -> report(client, message.getProperty(ORIGIN), message.getBody()));
    }

    /** A light queue has no route, so the consumer learns the broker's address from the parent's. */
    private MQClientInstance start(DefaultMQPullConsumer consumer) throws Exception {
        consumer.setNamesrvAddr(namesrv);
        consumer.setRegisterTopics(Set.of(parent));
        consumer.start();
        var started = consumer.getDefaultMQPullConsumerImpl().getRebalanceImpl().getmQClientFactory();
        started.updateTopicRouteInfoFromNameServer(parent);
        return started;
    }

    private void pull(String group, MessageQueue queue) throws Exception {
        var consumer = new DefaultMQPullConsumer(group);
        start(consumer);
        new Thread(() -> {
            try {
                for (long offset = consumer.minOffset(queue); ; ) {
                    PullResult result = consumer.pullBlockIfNotFound(queue, "*", offset, BATCH);
                    report(group, Objects.requireNonNullElse(result.getMsgFoundList(), List.of()));
                    offset = result.getNextBeginOffset();
                }
            } catch (Exception error) {
                error.printStackTrace();
            }
        }).start();
    }

    private void push(String group, MessageQueue queue) throws Exception {
        var consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        // One thread keeps the reports in order.
        consumer.setConsumeThreadMin(1);
        consumer.subscribe(queue.getTopic(), "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            report(group, messages);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        var started = consumer.getDefaultMQPushConsumerImpl().getmQClientFactory();
        started.updateTopicRouteInfoFromNameServer(parent);
        started.getTopicRouteTable().put(queue.getTopic(), started.getTopicRouteTable().get(parent));
        consumer.getDefaultMQPushConsumerImpl().updateTopicSubscribeInfo(queue.getTopic(), Set.of(queue));
        started.doRebalance();
    }

    /** Like the gateway, a session takes its offset from the messages, and after a short batch waits for the next publish. */
    private class Session implements Runnable {
        private final String client;
        private final MessageQueue queue;
        private final boolean isPersistent;
        private long offset;

        Session(String client, MessageQueue queue, boolean isPersistent) throws Exception {
            this.client = client;
            this.queue = queue;
            this.isPersistent = isPersistent;
            offset = isPersistent ? loadOffset() : puller.maxOffset(queue);
        }

        @Override
        public void run() {
            if (sessions.get(client) != this) {
                return;
            }
            try {
                while (pullBatch()) {}
                if (isPersistent) {
                    storeOffset();
                }
            } catch (Exception error) {
                System.err.println(client + ": " + error);
                sessionThread.schedule(this, RETRY_MS, TimeUnit.MILLISECONDS);
            }
        }

        /** Returns whether to pull again at once. */
        private boolean pullBatch() throws Exception {
            PullResult result = puller.pull(queue, "*", offset, BATCH, TIMEOUT_MS);
            if (result.getPullStatus() == PullStatus.OFFSET_ILLEGAL) {
                offset = result.getNextBeginOffset();
                return true;
            }
            List<MessageExt> messages = Objects.requireNonNullElse(result.getMsgFoundList(), List.of());
            for (MessageExt message : messages) {
                int position = List.of(message.getProperty(NAMES).split(",")).indexOf(queue.getTopic());
                offset = Long.parseLong(message.getProperty(OFFSETS).split(",")[position]) + 1;
            }
            report(client, messages);
            return messages.size() == BATCH;
        }

        private long loadOffset() throws Exception {
            var header = new QueryConsumerOffsetRequestHeader();
            header.setConsumerGroup("%LMQ%" + client);
            header.setTopic(queue.getTopic());
            header.setQueueId(0);
            try {
                return instance.getMQClientAPIImpl().queryConsumerOffset(instance.findBrokerAddressInPublish(broker), header, TIMEOUT_MS);
            } catch (OffsetNotFoundException error) {
                return puller.maxOffset(queue);
            }
        }

        private void storeOffset() throws Exception {
            var header = new UpdateConsumerOffsetRequestHeader();
            header.setConsumerGroup("%LMQ%" + client);
            header.setTopic(queue.getTopic());
            header.setQueueId(0);
            header.setCommitOffset(offset);
            instance.getMQClientAPIImpl().updateConsumerOffset(instance.findBrokerAddressInPublish(broker), header, TIMEOUT_MS);
        }
    }
}
