"""Configures and starts an unmodified distribution of rocketmq-mqtt."""

import os
import pathlib

from servers.cluster import Cluster
from suite.clients import tool
from suite.waiting import wait_for

from .driver import SMALL_JVM, TIMEOUT_S, Driver

FIRST_PORT = 10_000
USER, SECRET = "device", "device-secret"


def start_gateway(cluster: Cluster, distribution: pathlib.Path, parent: str, wildcards: str) -> Driver:
    """Follows the steps of its README, and returns Paho clients once messages flow."""
    mqtt, websocket, rpc, meta, metrics = (FIRST_PORT + cluster.port_offset + step for step in range(5))
    topics = {"eventNotifyRetryTopic": "event-retry", "clientRetryTopic": "client-retry"}
    for topic in topics.values():
        cluster.change("updateTopic", "-t", topic)
    for key, value in {"LMQ_CONNECT_NODES": "127.0.0.1", "ALL_FIRST_TOPICS": parent, parent: wildcards}.items():
        cluster.admin("updateKvConfig", "-s", "LMQ", "-k", key, "-v", value)

    home, meta_address = cluster.directory / "gateway", f"127.0.0.1:{meta}"
    cluster.write_properties("gateway/meta", {"metaPort": meta, "selfAddress": meta_address, "membersAddress": meta_address})
    cluster.write_properties("gateway/connect", {"mqttPort": mqtt, "mqttWsPort": websocket, "rpcListenPort": rpc,
                                                 "enablePrometheus": "true", "exporterPort": metrics})
    cluster.write_properties("gateway/service", {"NAMESRV_ADDR": cluster.namesrv, "metaAddr": meta_address, "csRpcPort": rpc,
                                                 "username": USER, "secretKey": SECRET, **topics})
    java = [tool(os.environ.get("ROCKETMQ_MQTT_JAVA", "java")), *SMALL_JVM, f"-Djava.io.tmpdir={home}",
            "-cp", f"{home}:{distribution}/conf:{distribution}/lib/*"]
    for server in ("meta", "cs"):
        cluster.spawn(f"gateway/{server}", [*java, f"-Duser.home={home / server}", f"org.apache.rocketmq.mqtt.{server}.starter.Startup"])

    # It listens before it is initialized, and a client that connects in between makes its start fail.
    wait_for(f"the gateway to initialize (logs: {home})", lambda: "start rocketmq mqtt" in (home / "cs.log").read_text(), 2 * TIMEOUT_S)

    # The distribution includes Paho for its examples.
    driver = Driver(cluster, "Paho", distribution / "lib", f"tcp://127.0.0.1:{mqtt}", USER, SECRET)
    probe = f"{parent}/probe"
    wait_for(f"the gateway to start (logs: {home})", lambda: driver.publish(probe), 2 * TIMEOUT_S, every_s=1)
    driver.call("subscribe", "probe", probe, "clean")
    wait_for("the gateway to deliver", lambda: driver.publish(probe) and driver.received("probe"), TIMEOUT_S, every_s=1)
    return driver
