"""RocketMQ's own name server, one broker and a proxy, set up for lite topics."""

import json
import pathlib

from servers.process import TIMEOUT_S, Process, Processes
from suite import remoting
from suite.waiting import wait_for

from . import reference
from .sdk import Sdk
from .sdks import jvm

VERSION = "5.5.1"
CLUSTER = "DefaultCluster"
HOST = "127.0.0.1"
NAMESRV_PORT, BROKER_PORT = 9886, 10911
# No minimum, so that the resident memory follows the load.
HEAP = ("-Xmx2g",)
# The default store maps a file for each lite topic, and the default limits are too low for a benchmark. In particular,
# a client with more ready names than `maxClientEventCount` waits 10 s or more for the rest.
LITE_SETTINGS = {"enableLmq": "true", "enableMultiDispatch": "true", "storeType": "defaultRocksDB", "maxLmqConsumeQueueNum": 10_000_000,
                 "maxLiteSubscriptionCount": 10_000_000, "maxClientEventCount": 10_000}


def server(name: str, main: str) -> Sdk:
    """One of RocketMQ's servers."""

    def install(sdk: Sdk) -> None:
        jvm.download(sdk, f"rocketmq-{name}", VERSION)

    return Sdk(f"standalone-{name}", f"RocketMQ {name} {VERSION}", frozenset(), install,
               lambda sdk, home: jvm.java(sdk, home, main, [*HEAP, f"-Drocketmq.home.dir={home}"]), directory="jvm")


NAMESRV = server("namesrv", "org.apache.rocketmq.namesrv.NamesrvStartup")
BROKER = server("broker", "org.apache.rocketmq.broker.BrokerStartup")
PROXY = server("proxy", reference.MAIN)


class Standalone(Processes):
    """The three servers. The broker has no replicas, because DLedger does not support lite topics."""

    def __init__(self, directory: pathlib.Path, port_offset: int) -> None:
        super().__init__(directory)
        self.port_offset = port_offset
        self.namesrv, self.grpc = (f"{HOST}:{port + port_offset}" for port in (NAMESRV_PORT, reference.GRPC_PORT))

    def start(self) -> list[Process]:
        """Installs and starts them, and returns the broker and the proxy."""
        for each in (NAMESRV, BROKER, PROXY):
            each.prepare()
        home, offset = self.directory, self.port_offset
        conf = self.write_properties("namesrv", {"bindAddress": HOST, "listenPort": NAMESRV_PORT + offset})
        self.spawn("namesrv", [*NAMESRV.command(NAMESRV, home), "-c", conf])
        wait_for("RocketMQ's name server", lambda: not remoting.masters(self.namesrv), TIMEOUT_S)
        conf = self.write_properties("broker", {
            "brokerClusterName": CLUSTER, "brokerName": "broker-a", "namesrvAddr": self.namesrv, "bindAddress": HOST, "brokerIP1": HOST,
            "listenPort": BROKER_PORT + offset, "haListenPort": BROKER_PORT + offset + 1, "flushDiskType": "SYNC_FLUSH",
            "brokerFastFailureEnable": "false", "timerWheelEnable": "false", **LITE_SETTINGS})
        broker = self.spawn("broker", [*BROKER.command(BROKER, home), "-c", conf])
        wait_for(f"RocketMQ's broker (log: {broker.log})", lambda: remoting.masters(self.namesrv), TIMEOUT_S)
        conf = self.write("proxy.json", json.dumps({
            "rocketMQClusterName": CLUSTER, "namesrvAddr": self.namesrv, "proxyMode": "CLUSTER",
            "grpcServerPort": reference.GRPC_PORT + offset, "remotingListenPort": reference.REMOTING_PORT + offset}))
        proxy = Process(["env", f"RMQ_PROXY_HOME={home}", *PROXY.command(PROXY, home), "-pc", conf], home / "proxy.log")
        self.callback(proxy.kill)
        reference.start(proxy, proxy.log, print)
        return [broker, proxy]
