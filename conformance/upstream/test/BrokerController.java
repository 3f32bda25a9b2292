package org.apache.rocketmq.broker;

import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.broker.out.BrokerOuterAPI;
import org.apache.rocketmq.common.BrokerConfig;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.netty.NettyServerConfig;
import org.apache.rocketmq.store.config.MessageStoreConfig;

/**
 * Shadows the in-process broker on the class path: each instance refers to the next Trireme group in the property
 * `trireme.groups` (`name=address,...`). A test that uses the broker's internals fails with NoSuchMethodError.
 */
public class BrokerController {
    private static final AtomicInteger INSTANCES = new AtomicInteger();

    private final BrokerConfig config;
    private final String address;

    public BrokerController(BrokerConfig config, NettyServerConfig server, NettyClientConfig client, MessageStoreConfig store) {
        String[] group = System.getProperty("trireme.groups").split(",")[INSTANCES.getAndIncrement()].split("=");
        config.setBrokerClusterName(System.getProperty("trireme.cluster"));
        config.setBrokerName(group[0]);
        this.config = config;
        this.address = group[1];
    }

    public boolean initialize() {
        return true;
    }

    public void start() {
    }

    /** Changes to it do not reach Trireme. */
    public BrokerConfig getBrokerConfig() {
        return config;
    }

    /** The group's address in topic routes. */
    public String getBrokerAddr() {
        return address;
    }

    public BrokerOuterAPI getBrokerOuterAPI() {
        return new BrokerOuterAPI();
    }
}
