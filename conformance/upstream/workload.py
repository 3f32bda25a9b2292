"""A workload with known totals: one topic, a consumer group that keeps up, and one that has stopped."""

from runner.installs import install_client
from servers.cluster import Cluster
from suite import remoting
from suite.clients import choose
from suite.program import Program
from suite.waiting import wait_for

TOPIC = "orders"
ONLINE_GROUP = "shipping"
STOPPED_GROUP = "billing"
# This producer stays connected, and sends to a topic of the same name.
IDLE_PRODUCER = "audit"
CONSUMED_BY_STOPPED_GROUP = 40
WITHIN_S = 120


class Workload:
    """Drives the Java conformance client. Message N has the key `key-N`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.client = install_client(*choose(["java-5.3.3"]))
        self.namesrv = cluster.group.namesrv()
        # Unique keys, by message number.
        self.message_ids: dict[int, str] = {}
        for topic in (TOPIC, IDLE_PRODUCER):
            remoting.create_topic(self.namesrv, topic)
            wait_for("the topic's route", lambda name=topic: remoting.route(self.namesrv, name), WITHIN_S)
        self.start("send", IDLE_PRODUCER, {"topic": IDLE_PRODUCER, "sync": 1, "interval-ms": 3_600_000})
        self.online = self.start("push", ONLINE_GROUP, {})
        stopped = self.start("push", STOPPED_GROUP, {})
        self.send(CONSUMED_BY_STOPPED_GROUP)
        self.await_delivery(stopped)
        if not stopped.stop(WITHIN_S):
            raise RuntimeError(f"the consumer of {STOPPED_GROUP} did not shut down")

    @property
    def sent(self) -> int:
        """How many messages the topic holds."""
        return len(self.message_ids)

    @property
    def lag(self) -> int:
        """How many of them the stopped group has not consumed."""
        return self.sent - CONSUMED_BY_STOPPED_GROUP

    def send(self, count: int) -> None:
        """Sends more messages, and waits until the online group has them."""
        producer = self.start("send", "shop", {"first": self.sent, "sync": count})
        if not producer.wait_end(WITHIN_S) or len(producer.of("ACK")) != count:
            raise RuntimeError(f"{len(producer.of('ACK'))} of {count} sends were acknowledged")
        self.message_ids |= {ack.number: ack.words[0] for ack in producer.of("ACK")}
        self.await_delivery(self.online)

    def await_delivery(self, consumer: Program) -> None:
        """Waits until a consumer has received every message."""
        wait_for(f"delivery to {consumer.label}", lambda: len({event.number for event in consumer.of("RECV")}) == self.sent, WITHIN_S)

    def start(self, role: str, group: str, options: dict[str, object]) -> Program:
        """Starts a client program."""
        home = self.cluster.directory / group
        command = self.client.command(role, {"namesrv": self.namesrv, "topic": TOPIC, "group": group, **options}, home)
        program = Program(role, group, command, self.client.environment(home), home, home.with_suffix(".log"))
        self.cluster.callback(program.kill)
        return program
