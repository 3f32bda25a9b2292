"""Builds and drives the Spring Cloud Stream application in `stream/`."""

import dataclasses
import os
import pathlib

from runner.installs import MAVEN, locked
from servers.cluster import Cluster
from suite import install
from suite.clients import DEPENDENCY_PLUGIN, maven, tool
from suite.program import Program
from suite.waiting import wait_for

SOURCE = pathlib.Path(__file__).resolve().parent / "stream"
TIMEOUT_S = 120
# These JVMs are too short-lived to gain from the optimizing compiler.
QUICK_START = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]


@dataclasses.dataclass(frozen=True)
class Delivery:
    """A message that a consumer has processed. `at` is in monotonic seconds."""

    at: float
    number: int
    topic: str
    text: str
    customer: str
    queue: str


def build(home: pathlib.Path) -> str:
    """Compiles the application in `home`, and returns its class path."""
    home.mkdir()
    log, class_path = home / "install.log", f"{home}/classes:{SOURCE}:{home}/lib/*"
    with locked(MAVEN):
        install.run("Spring Cloud Stream", [*maven(), f"-DoutputDirectory={home}/lib", DEPENDENCY_PLUGIN], log, SOURCE,
                    MAVEN_OPTS=" ".join([*QUICK_START, os.environ.get("MAVEN_OPTS", "")]))
    javac = [tool("javac"), *(f"-J{option}" for option in QUICK_START), "-proc:none",
             "-cp", class_path, "-d", home / "classes", "Application.java"]
    install.run("Spring Cloud Stream", javac, log, SOURCE)
    return class_path


class Application:
    """The running application, which ends with its cluster."""

    def __init__(self, cluster: Cluster) -> None:
        home = cluster.directory / "application"
        command = [tool("java"), "-Xmx256m", *QUICK_START, "-Dfile.encoding=UTF-8",
                   "-Dstdout.encoding=UTF-8", f"-Duser.home={home}", "-cp", build(home), "stream.Application",
                   f"--spring.cloud.stream.rocketmq.binder.name-server={cluster.namesrv}"]
        self.program = Program("stream", "stream", command, None, home, home.with_suffix(".log"))
        cluster.callback(self.program.kill)
        assert self.program.wait_ready(TIMEOUT_S), f"the application did not start; see {self.program.log}.lines"

    def send(self, topic: str, number: int, text: str = "order", **headers: object) -> None:
        """Sends one message, and waits for its acknowledgment."""
        sent = len(self.program.of("ACK"))
        line = " ".join([f"{topic}-out-0", str(number), text, *(f"{name}={value}" for name, value in headers.items())])
        stdin = self.program.process.stdin
        assert stdin is not None
        stdin.write(f"{line}\n".encode())
        stdin.flush()
        is_acked = self.program.wait_until(lambda events: sum(event.kind == "ACK" for event in events) > sent, TIMEOUT_S)
        assert is_acked, f"no acknowledgment for `{line}`; see {self.program.log}"

    def received(self, topic: str, count: int) -> list[Delivery]:
        """Waits for `count` different messages of a topic, and returns the first delivery of each, in order."""
        first: dict[int, Delivery] = {}

        def has_all() -> bool:
            for event in self.program.of("RECV"):
                delivery = Delivery(event.at, event.number, *event.words)
                if delivery.topic == topic:
                    first.setdefault(delivery.number, delivery)
            return len(first) >= count

        wait_for(f"{count} messages of {topic}", has_all, TIMEOUT_S)
        return list(first.values())
