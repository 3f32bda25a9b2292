package org.apache.rocketmq.namesrv;

import org.apache.rocketmq.common.namesrv.NamesrvConfig;
import org.apache.rocketmq.remoting.netty.NettyServerConfig;

/** Shadows the in-process name server on the class path, and reports the port in the property `trireme.namesrvPort`. */
public class NamesrvController {
    private final NettyServerConfig server;

    public NamesrvController(NamesrvConfig config, NettyServerConfig server) {
        server.setListenPort(Integer.getInteger("trireme.namesrvPort"));
        this.server = server;
    }

    public boolean initialize() {
        return true;
    }

    public void start() {
    }

    public NettyServerConfig getNettyServerConfig() {
        return server;
    }
}
