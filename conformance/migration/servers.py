"""The servers of the drill: RocketMQ's name server, a DLedger group, and a Trireme group in the same cluster."""

import pathlib
import subprocess
import urllib.request

from suite import install, reference, remoting
from suite.binary import ROOT
from suite.clients import CACHE, DEPENDENCY_PLUGIN, maven, tool
from suite.waiting import wait_for

VERSION = "4.9.7"
OLD, NEW = "broker-old", "broker-a"
NODES = range(3)
START_TIMEOUT_S = 180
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
    done = LIBRARIES.parent / "prepared"
    if not done.exists():
        LIBRARIES.mkdir(parents=True, exist_ok=True)
        command = [*maven(), f"-Dserver.version={VERSION}", f"-DoutputDirectory={LIBRARIES}", DEPENDENCY_PLUGIN]
        install.run(f"RocketMQ {VERSION}", command, LIBRARIES.parent / "install.log", ROOT / "conformance" / "reference")
        done.touch()


def wait_until_ready(url: str) -> None:
    """Waits for a readiness endpoint to return 200."""
    wait_for(url, lambda: urllib.request.urlopen(url, timeout=2).status == 200, START_TIMEOUT_S)


class Servers:
    """All server processes, on consecutive ports from `first_port`."""

    def __init__(self, trireme: pathlib.Path, directory: pathlib.Path, first_port: int) -> None:
        self.trireme, self.directory, self.first_port = trireme, directory, first_port
        self.namesrv = f"127.0.0.1:{first_port}"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def start_old(self) -> None:
        """Starts the name server and the DLedger group, and waits for a leader."""
        self.start_java("namesrv", "namesrv.NamesrvStartup", {"listenPort": self.first_port})
        for node in NODES:
            store = self.directory / f"{OLD}-n{node}" / "store"
            self.start_java(f"{OLD}-n{node}", "broker.BrokerStartup", {
                **self.node_properties(OLD, node, self.first_port + 10),
                "storePathCommitLog": store / "commitlog",
                "mappedFileSizeCommitLog": 64 << 20,
                "diskMaxUsedSpaceRatio": 95,
                # The default of 60 s would only make the drill longer.
                "transactionCheckInterval": 10_000,
            })
        wait_for("a leader of the DLedger group", lambda: self.leader(OLD), START_TIMEOUT_S)

    def start_new(self) -> None:
        """Starts the Trireme group from the shipped samples, and waits until every node is ready."""
        for node in NODES:
            properties = self.node_properties(NEW, node, self.first_port + 50)
            http_port = self.first_port + 90 + node
            properties = {**properties, "httpPort": http_port, "grpcServerPort": 0}
            overrides = [f"--set={name}={value}" for name, value in properties.items()]
            self.start(f"{NEW}-n{node}", [str(self.trireme), "broker", "-c", str(ROOT / "conf" / f"{NEW}-n{node}.conf"), *overrides])
        for node in NODES:
            wait_until_ready(f"http://127.0.0.1:{self.first_port + 90 + node}/readyz")
        wait_for("a leader of the Trireme group", lambda: self.leader(NEW), START_TIMEOUT_S)

    def node_properties(self, group: str, node: int, first_port: int) -> dict[str, object]:
        """The properties that both brokers spell alike."""
        return {
            "brokerClusterName": "DefaultCluster",
            "brokerName": group,
            "brokerIP1": "127.0.0.1",
            "listenPort": first_port + 10 * node,
            "namesrvAddr": self.namesrv,
            "storePathRootDir": self.directory / f"{group}-n{node}" / "store",
            "autoCreateTopicEnable": "false",
            "enableDLegerCommitLog": "true",
            "dLegerGroup": group,
            "dLegerPeers": ";".join(f"n{peer}-127.0.0.1:{first_port + 10 * peer + 5}" for peer in NODES),
            "dLegerSelfId": f"n{node}",
        }

    def start_java(self, name: str, main: str, properties: dict[str, object]) -> None:
        """Starts one of RocketMQ's servers."""
        home = self.directory / name
        (home / "conf").mkdir(parents=True)
        for role in ("namesrv", "broker"):
            (home / "conf" / f"logback_{role}.xml").write_text(LOGBACK)
        conf = home / "conf" / "server.conf"
        conf.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
        opens = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in OPENED_PACKAGES]
        self.start(name, [tool("java"), "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", *opens, f"-Duser.home={home}",
                          "-cp", f"{LIBRARIES}/*", f"org.apache.rocketmq.{main}", "-c", str(conf)])

    def start(self, name: str, command: list[str]) -> None:
        """Starts a process with its own home directory and log."""
        self.processes[name] = reference.launch(command, self.directory / name, self.directory / f"{name}.log")

    def leader(self, group: str) -> str:
        """The address that the name server lists as the group's master; raises KeyError if there is none."""
        cluster = remoting.read_lenient(remoting.call(self.namesrv, remoting.GET_BROKER_CLUSTER_INFO))
        return str(cluster["brokerAddrTable"][group]["brokerAddrs"][remoting.MASTER])

    def stop_old(self) -> None:
        """Shuts the DLedger group down cleanly."""
        old = [self.processes.pop(f"{OLD}-n{node}") for node in NODES]
        for process in old:
            process.terminate()
        try:
            for process in old:
                process.wait(START_TIMEOUT_S)
        finally:
            for process in old:
                process.kill()

    def kill(self) -> None:
        """Ends whatever still runs."""
        for process in self.processes.values():
            process.kill()
            process.wait()
