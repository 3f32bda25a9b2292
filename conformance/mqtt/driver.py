"""Builds and drives the client programs in `java/`."""

import pathlib
import subprocess

from servers.cluster import Cluster
from suite.clients import tool
from suite.program import Event, Program

SOURCE = pathlib.Path(__file__).resolve().parent / "java"
TIMEOUT_S = 60
SMALL_JVM = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]

# A message's number and its MQTT topic.
Message = tuple[int, str]


class CommandFailed(ValueError):
    """The client reported an error. As a `ValueError`, it means "not yet" to `wait_for`."""


class Driver:
    """One JVM with a publisher and any number of subscribers. It ends with its cluster."""

    def __init__(self, cluster: Cluster, main: str, libraries: pathlib.Path, *arguments: str) -> None:
        home = cluster.directory / main.lower()
        class_path = f"{home}:{libraries}/*"
        subprocess.run([tool("javac"), *(f"-J{option}" for option in SMALL_JVM), "-proc:none", "-cp", class_path, "-d", home,
                        "Driver.java", f"{main}.java"], cwd=SOURCE, check=True, timeout=TIMEOUT_S)
        command = [tool("java"), *SMALL_JVM, f"-Duser.home={home}", "-cp", class_path, main, *arguments]
        self.program = Program(main, main, command, None, home, home.with_suffix(".log"))
        cluster.callback(self.program.kill)
        self.name, self.number = main.lower(), 0

    def call(self, *words: str) -> int:
        """Runs one command of `Driver.java`, and returns its number."""
        self.number += 1
        start, stdin = len(self.program.events), self.program.process.stdin
        assert stdin is not None
        stdin.write(f"{self.number} {' '.join(words)}\n".encode())
        stdin.flush()

        def answers(events: list[Event]) -> list[Event]:
            return [event for event in events[start:] if event.kind != "RECV" and event.number == self.number]

        assert self.program.wait_until(answers, TIMEOUT_S), f"no answer to {words}; see {self.program.log}"
        [answer] = answers(self.program.events)
        if answer.kind != "ACK":
            raise CommandFailed(" ".join(answer.words))
        return self.number

    def publish(self, topic: str, count: int = 1) -> list[Message]:
        """Publishes messages, each once the previous one is acknowledged."""
        return [(self.call("publish", topic), topic) for _ in range(count)]

    def received(self, client: str) -> list[Message]:
        """A client's deliveries so far, without those of failed publishes, whose outcome is unknown."""
        unknown = {event.number for event in self.program.of("FAIL")}
        return [(event.number, event.words[1]) for event in self.program.of("RECV")
                if event.words[0] == client and event.number not in unknown]

    def expect(self, client: str, messages: list[Message], within_s: int = TIMEOUT_S) -> None:
        """Checks that a client receives these messages in order, and no others. QoS 1 allows duplicates."""
        self.program.wait_until(lambda _: set(messages) <= set(self.received(client)), within_s)
        received = list(dict.fromkeys(self.received(client)))
        assert received == messages, f"{client} is missing {sorted(set(messages) - set(received))}, and received {received}"
