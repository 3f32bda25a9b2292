"""RocketMQ's own name server and a DLedger group of three brokers."""

import contextlib
import dataclasses
import itertools
import os
import signal
from collections.abc import Iterator

from suite.clients import CACHE, DEPENDENCY_PLUGIN, HERE, maven, tool
from suite.remoting import masters

from .binaries import BUILD_TIMEOUT_S, Builds
from .generator import generate
from .group import NAME, NODES, PORT_STRIDE, SEGMENT_BYTES
from .model import TOPIC, BenchmarkError, Load, Sample
from .processes import HOST, Servers, free_ports, run

VERSION = "5.5.0"
LIBRARIES = CACHE / "speed" / f"rocketmq-{VERSION}"
# On two cores, the optimizing compilers of three brokers take a third of the CPU time for many minutes, so they are off.
JAVA_OPTIONS = ("-Xms1g", "-Xmx2g", "-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=256m", "-XX:+UseParallelGC")
# Entries are replicated in batches, no send is rejected for having waited, and the timer wheel is not scanned every second.
TUNING = {"enableBatchPush": "true", "brokerFastFailureEnable": "false", "timerFlushIntervalMs": 3_600_000}
WARMUP_S = 30
# A new consumer group takes this long to get going.
LEAD_IN_S = 4


def install() -> None:
    """Fetches the servers. Maven skips what is up to date."""
    run(*maven(), "-f", HERE / "reference" / "pom.xml", f"-Dserver.version={VERSION}", f"-DoutputDirectory={LIBRARIES}", DEPENDENCY_PLUGIN,
        timeout_s=BUILD_TIMEOUT_S)


class RocketMqGroup:
    """A group that prefers one leader. DLedger acknowledges entries before it syncs them."""

    def __init__(self, servers: Servers, builds: Builds) -> None:
        self.servers, self.builds = servers, builds
        self.is_warm = False
        self.addresses: list[str] = []
        self.ports = iter(free_ports((1 + 3 * NODES) * PORT_STRIDE)[PORT_STRIDE - 1::PORT_STRIDE])
        port = next(self.ports)
        self.namesrv = f"{HOST}:{port}"
        self.start("namesrv", "namesrv.NamesrvStartup", listenPort=port)
        peers = ";".join(f"n{number}-{HOST}:{port}" for number, port in enumerate(itertools.islice(self.ports, NODES)))
        self.pids = [self.start_broker(f"n{number}", peers) for number in range(NODES)]
        servers.wait_for("RocketMQ's leader", lambda: masters(self.namesrv))

    def start(self, name: str, main: str, **properties: object) -> int:
        home = self.servers.directory
        return self.servers.start(
            name, tool("java"), *JAVA_OPTIONS, f"-Duser.home={home}", f"-Drocketmq.home.dir={home}", "-cp", LIBRARIES / "*",
            f"org.apache.rocketmq.{main}", "-c", self.servers.write_properties(name, {"bindAddress": HOST, **properties}))

    def start_broker(self, name: str, peers: str) -> int:
        store, port = self.servers.directory / name, next(self.ports)
        self.addresses.append(f"{HOST}:{port}")
        return self.start(
            name, "broker.BrokerStartup", brokerClusterName=NAME, brokerName=NAME, namesrvAddr=self.namesrv, brokerIP1=HOST,
            listenPort=port, haListenPort=next(self.ports), storePathRootDir=store, storePathCommitLog=store / "commitlog",
            mappedFileSizeCommitLog=SEGMENT_BYTES, enableDLegerCommitLog="true", dLegerGroup=NAME, dLegerPeers=peers, dLegerSelfId=name,
            preferredLeaderId="n0", **TUNING)

    @contextlib.contextmanager
    def resumed(self) -> Iterator[None]:
        """Lets the brokers run for one turn. In between, they keep their compiled code and use no CPU time."""
        self.send_signal(signal.SIGCONT)
        self.servers.wait_for("RocketMQ's preferred leader", self.is_serving)
        yield
        self.send_signal(signal.SIGSTOP)

    def send_signal(self, number: int) -> None:
        for pid in self.pids:
            os.kill(pid, number)

    def is_serving(self) -> bool:
        with contextlib.suppress(BenchmarkError):
            return bool(self.bench(Load(8, 1), 1)) and masters(self.namesrv) == self.addresses[:1]
        return False

    def measure(self, load: Load, seconds: float) -> Sample:
        if not self.is_warm:
            for ack in ("pop", "fifo", "pull"):
                # A cold broker fails requests.
                with contextlib.suppress(BenchmarkError):
                    self.bench(dataclasses.replace(load, ack=ack), WARMUP_S)
            self.is_warm = True
        return self.bench(load, seconds)

    def bench(self, load: Load, seconds: float) -> Sample:
        # This takes precedence over the user's file.
        home = self.servers.write("conf/tools.yml", "tls: false\n").parents[1]
        command = [self.builds.current, "bench", "--json", "-n", self.namesrv, "--topic", TOPIC]
        return generate(command, load, seconds, self.pids, warmup_s=LEAD_IN_S, ROCKETMQ_HOME=str(home))
