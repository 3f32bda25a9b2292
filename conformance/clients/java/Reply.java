import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.RequestCallback;
import org.apache.rocketmq.client.utils.MessageUtil;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;

/** Checks of request-reply messaging, before and after the leader is killed. */
final class Reply extends Checks {
    private static final int REQUESTS = 20;
    private static final int REPLY_WITHIN_MS = 10_000;
    private static final int SYSTEM_ERROR = 1;

    private final String topic;
    private final DefaultMQProducer requester;
    private final DefaultMQProducer replier;
    private final DefaultMQPushConsumer consumer;

    Reply(String namesrv, String topic, String group, int pollMs) throws MQClientException {
        this.topic = topic;
        this.requester = newProducer(namesrv, group + "-requesters", pollMs);
        this.replier = newProducer(namesrv, group + "-repliers", pollMs);
        this.consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        consumer.setPollNameServerInterval(pollMs);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            for (MessageExt message : messages) {
                answer(message);
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }

    private static DefaultMQProducer newProducer(String namesrv, String group, int pollMs) throws MQClientException {
        DefaultMQProducer made = new DefaultMQProducer(group);
        made.setNamesrvAddr(namesrv);
        made.setInstanceName(group);
        made.setPollNameServerInterval(pollMs);
        made.start();
        return made;
    }

    void run() throws IOException {
        check("first-request", () -> await("the first reply", this::isAnswered));
        check("requests", this::requests);
        check("request-with-callback", this::withCallback);
        check("requester-gone", this::requesterGone);
        killLeader();
        Client.waitForLine("KILLED");
        check("request-after-a-kill", () -> await("a reply after the kill", this::isAnswered));
        check("requests-after-a-kill", this::requests);
        requester.shutdown();
        replier.shutdown();
        consumer.shutdown();
    }

    private void answer(MessageExt message) {
        try {
            replier.send(MessageUtil.createReplyMessage(message, bytes("re: " + text(message))));
        } catch (Exception error) {
            // The request was sent just before the kill, and its sender has stopped waiting.
            System.err.println("no reply to " + text(message) + ": " + oneLine(error));
        }
    }

    private boolean isAnswered() {
        try {
            requester.request(new Message(topic, bytes("early")), 3_000);
            return true;
        } catch (Exception error) {
            System.err.println("no reply yet: " + oneLine(error));
            return false;
        }
    }

    private void requests() throws Exception {
        for (int number = 0; number < REQUESTS; number++) {
            Message reply = requester.request(new Message(topic, bytes("question " + number)), REPLY_WITHIN_MS);
            expect(text(reply).equals("re: question " + number), "a reply to another question: " + text(reply));
        }
    }

    private void withCallback() throws Exception {
        CompletableFuture<Message> replied = new CompletableFuture<>();
        requester.request(new Message(topic, bytes("later")), new RequestCallback() {
            @Override
            public void onSuccess(Message message) {
                // The client calls this without a message once the request is sent.
                if (message != null) {
                    replied.complete(message);
                }
            }

            @Override
            public void onException(Throwable error) {
                replied.completeExceptionally(error);
            }
        }, REPLY_WITHIN_MS);
        expect(text(replied.get(WITHIN_S, TimeUnit.SECONDS)).equals("re: later"), "another reply");
    }

    /** Checks that a reply fails quickly if the requester is gone. */
    private void requesterGone() throws Exception {
        MessageExt request = new MessageExt();
        request.setTopic(topic);
        MessageAccessor.putProperty(request, MessageConst.PROPERTY_CLUSTER, cluster());
        MessageAccessor.putProperty(request, MessageConst.PROPERTY_CORRELATION_ID, "long-ago");
        MessageAccessor.putProperty(request, MessageConst.PROPERTY_MESSAGE_REPLY_TO_CLIENT, "nobody@1");
        MessageAccessor.putProperty(request, MessageConst.PROPERTY_MESSAGE_TTL, "3000");
        try {
            replier.send(MessageUtil.createReplyMessage(request, bytes("anybody there?")));
            expect(false, "a reply to nobody was taken");
        } catch (MQClientException failed) {
            expect(failed.getCause() instanceof MQBrokerException, oneLine(failed));
            MQBrokerException refused = (MQBrokerException) failed.getCause();
            expect(refused.getResponseCode() == SYSTEM_ERROR && refused.getMessage().contains("not found"), oneLine(refused));
        }
    }

    /** Returns the cluster name that the broker added to a request. */
    private String cluster() throws Exception {
        Message reply = requester.request(new Message(topic, bytes("where")), REPLY_WITHIN_MS);
        String replyTopic = reply.getTopic();
        return replyTopic.substring(0, replyTopic.length() - "_REPLY_TOPIC".length());
    }

    private static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    private static String text(Message message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }

    private static String oneLine(Throwable error) {
        return Client.oneLine(error);
    }
}
