import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import org.eclipse.paho.client.mqttv3.IMqttDeliveryToken;
import org.eclipse.paho.client.mqttv3.MqttCallback;
import org.eclipse.paho.client.mqttv3.MqttClient;
import org.eclipse.paho.client.mqttv3.MqttConnectOptions;
import org.eclipse.paho.client.mqttv3.MqttMessage;
import org.eclipse.paho.client.mqttv3.persist.MemoryPersistence;

/** MQTT clients at QoS 1. Arguments: the gateway's URL, its user name and its secret key. */
public class Paho extends Driver {
    private static final int QOS = 1, PUBLISH_TIMEOUT_MS = 5000;

    private final Map<String, MqttClient> subscribers = new HashMap<>();
    private final String url, user, secret;
    private MqttClient publisher;

    Paho(String url, String user, String secret) {
        this.url = url;
        this.user = user;
        this.secret = secret;
    }

    public static void main(String[] args) {
        new Paho(args[0], args[1], args[2]).run();
    }

    @Override
    void publish(String topic, byte[] payload) throws Exception {
        if (publisher == null || !publisher.isConnected()) {
            publisher = connect("publisher", true);
            // The gateway never answers a publish whose send has failed.
            publisher.setTimeToWait(PUBLISH_TIMEOUT_MS);
        }
        publisher.publish(topic, payload, QOS, false);
    }

    @Override
    void subscribe(String client, String filter, String mode) throws Exception {
        subscribers.put(client, connect(client, mode.equals("clean")));
        subscribers.get(client).subscribe(filter, QOS);
    }

    @Override
    void disconnect(String client) throws Exception {
        subscribers.remove(client).disconnect();
    }

    private MqttClient connect(String id, boolean isClean) throws Exception {
        Mac signer = Mac.getInstance("HmacSHA1");
        signer.init(new SecretKeySpec(secret.getBytes(UTF_8), "HmacSHA1"));
        var options = new MqttConnectOptions();
        options.setUserName(user);
        options.setPassword(Base64.getEncoder().encodeToString(signer.doFinal(id.getBytes(UTF_8))).toCharArray());
        options.setCleanSession(isClean);
        var client = new MqttClient(url, id, new MemoryPersistence());
        // A subscription's own listener would hide messages that do not match its filter.
        client.setCallback(new MqttCallback() {
            public void messageArrived(String topic, MqttMessage message) {
                report(id, topic, message.getPayload());
            }

            public void connectionLost(Throwable cause) {
                System.err.println(id + ": " + cause);
            }

            public void deliveryComplete(IMqttDeliveryToken token) {}
        });
        client.connect(options);
        return client;
    }
}
