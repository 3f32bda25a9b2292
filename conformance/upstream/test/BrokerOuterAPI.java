package org.apache.rocketmq.broker.out;

/** Shadows the in-process broker's name server client, which every test refreshes before it starts. */
public class BrokerOuterAPI {
    public void refreshMetadata() {
    }
}
