"""How the drill configures RocketMQ's name server, its brokers, and the Trireme group that joins their cluster."""

import pathlib
import signal

from servers.cluster import Cluster
from servers.process import Process, is_ready
from suite import install, reference
from suite.binary import ROOT
from suite.clients import CACHE, DEPENDENCY_PLUGIN, maven, tool
from suite.waiting import wait_for

VERSION = "4.9.7"
OLD, NEW = "broker-old", "broker-a"
NODES = range(3)
START_TIMEOUT_S = 180
# On a busy machine, RocketMQ's default of 200 ms rejects sends without any move.
SEND_WAIT_MS = 3_000
LIBRARIES = CACHE / f"reference-{VERSION}" / "lib"
# RocketMQ 4 predates the Java module system.
OPENED_PACKAGES = ("java.lang", "java.nio", "jdk.internal.ref", "sun.nio.ch")
LOGBACK = """\
<configuration>
  <appender name="out" class="ch.qos.logback.core.ConsoleAppender"><encoder><pattern>%d %p %m%n</pattern></encoder></appender>
  <root level="WARN"><appender-ref ref="out"/></root>
</configuration>
"""


def fetch_rocketmq() -> None:
    """Downloads RocketMQ's servers unless they are cached."""
    reference.prepare()
    done = LIBRARIES.parent / "prepared"
    if not done.exists():
        LIBRARIES.mkdir(parents=True, exist_ok=True)
        command = [*maven(), f"-Dserver.version={VERSION}", f"-DoutputDirectory={LIBRARIES}", DEPENDENCY_PLUGIN]
        install.run(f"RocketMQ {VERSION}", command, LIBRARIES.parent / "install.log", ROOT / "conformance" / "reference")
        done.touch()


def start_dledger(cluster: Cluster, first_port: int, **settings: object) -> list[Process]:
    """Starts the name server and the DLedger group; returns the group's nodes once it has a leader."""
    start_java(cluster, "namesrv", "namesrv.NamesrvStartup", {"listenPort": first_port})
    cluster.namesrv = f"127.0.0.1:{first_port}"
    nodes = [start_java(cluster, f"{OLD}-n{node}", "broker.BrokerStartup", {
        **node_properties(cluster, OLD, node, first_port + 10),
        "storePathCommitLog": cluster.directory / f"{OLD}-n{node}" / "store" / "commitlog",
        "mappedFileSizeCommitLog": 64 << 20,
        "diskMaxUsedSpaceRatio": 95,
        "waitTimeMillsInSendQueue": SEND_WAIT_MS,
        # The default of 60 s would only make the drill longer.
        "transactionCheckInterval": 10_000,
        **settings,
    }) for node in NODES]
    wait_for("a leader of the DLedger group", lambda: cluster.master(OLD), START_TIMEOUT_S)
    return nodes


def start_master_and_slave(cluster: Cluster, first_port: int, libraries: pathlib.Path = reference.LIBRARIES,
                           **settings: object) -> list[Process]:
    """Starts RocketMQ 5's name server, and a master and a slave that store users."""
    start_java(cluster, "namesrv", "namesrv.NamesrvStartup", {"listenPort": first_port}, reference.LIBRARIES)
    cluster.namesrv = f"127.0.0.1:{first_port}"
    nodes = [start_java(cluster, f"{OLD}-n{node}", "broker.BrokerStartup", {
        **node_properties(cluster, OLD, node, first_port + 10),
        "enableDLegerCommitLog": "false",
        "brokerId": node,
        "brokerRole": role,
        "brokerIP2": "127.0.0.1",
        "haListenPort": first_port + 11 + 10 * node,
        "mappedFileSizeCommitLog": 64 << 20,
        "diskMaxUsedSpaceRatio": 95,
        "waitTimeMillsInSendQueue": SEND_WAIT_MS,
        "transactionCheckInterval": 10_000,
        "recallMessageEnable": "true",
        "enableMixedMessageType": "true",
        **{f"{step}MetadataProvider": f"org.apache.rocketmq.auth.{step}.provider.Local{step.title()}MetadataProvider"
           for step in ("authentication", "authorization")},
        **settings,
    }, libraries) for node, role in enumerate(("ASYNC_MASTER", "SLAVE"))]
    wait_for("RocketMQ's master", lambda: cluster.master(OLD), START_TIMEOUT_S)
    return nodes


def stop_old(nodes: list[Process]) -> None:
    """Shuts RocketMQ's brokers down cleanly."""
    for node in nodes:
        node.send_signal(signal.SIGTERM)
    for node in nodes:
        node.wait(START_TIMEOUT_S)


def start_new(cluster: Cluster, first_port: int, **settings: object) -> list[Process]:
    """Starts the Trireme group from the shipped samples, as the manual does, and waits until every node is ready."""
    http_ports = [first_port + 90 + node for node in NODES]
    nodes = []
    for node in NODES:
        properties = {**node_properties(cluster, NEW, node, first_port + 50), "httpPort": http_ports[node],
                      "grpcServerPort": first_port + 95 + node, **settings}
        overrides = [f"--set={name}={value}" for name, value in properties.items()]
        command = [cluster.trireme, "broker", "-c", ROOT / "conf" / f"{NEW}-n{node}.conf", *overrides]
        nodes.append(cluster.spawn(f"{NEW}-n{node}", ["env", f"ROCKETMQ_HOME={cluster.directory}", *command]))
    wait_for("the Trireme nodes", lambda: all(is_ready(f"127.0.0.1:{port}") for port in http_ports), START_TIMEOUT_S)
    if properties["namesrvAddr"]:
        wait_for("a leader of the Trireme group", lambda: cluster.master(str(properties["brokerName"])), START_TIMEOUT_S)
    return nodes


def node_index(address: str, first_port: int) -> int:
    """The number, within its group, of the node at an address."""
    return (int(address.rpartition(":")[2]) - first_port - 10) // 10 % 4


def node_properties(cluster: Cluster, group: str, node: int, first_port: int) -> dict[str, object]:
    """The properties that both brokers spell alike."""
    return {
        "brokerClusterName": "DefaultCluster",
        "brokerName": group,
        "brokerIP1": "127.0.0.1",
        "listenPort": first_port + 10 * node,
        "namesrvAddr": cluster.namesrv,
        "storePathRootDir": cluster.directory / f"{group}-n{node}" / "store",
        "autoCreateTopicEnable": "false",
        "enableDLegerCommitLog": "true",
        "dLegerGroup": group,
        "dLegerPeers": ";".join(f"n{peer}-127.0.0.1:{first_port + 10 * peer + 5}" for peer in NODES),
        "dLegerSelfId": f"n{node}",
    }


def start_java(cluster: Cluster, name: str, main: str, properties: dict[str, object], libraries: pathlib.Path = LIBRARIES) -> Process:
    """Starts one of RocketMQ's servers."""
    home = cluster.directory / name
    for role in ("namesrv", "broker"):
        cluster.write(f"{name}/conf/logback_{role}.xml", LOGBACK)
    opens = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in OPENED_PACKAGES]
    return cluster.spawn(name, ["env", f"ROCKETMQ_HOME={home}", tool("java"), "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
                                *opens, f"-Duser.home={home}", "-cp", f"{libraries}/*", f"org.apache.rocketmq.{main}",
                                "-c", cluster.write_properties(name, properties)])
