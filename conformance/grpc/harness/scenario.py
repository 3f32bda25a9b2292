"""What a case works with: a cluster, the programs, and topics, groups and clients of its own."""

import contextlib
import itertools
import json
import pathlib
import threading
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from servers.cluster import Cluster
from suite import remoting
from suite.waiting import WaitedTooLong, wait_for

from .clients import Client, Connection, Consumer, Handler, Producer, PushConsumer, SimpleConsumer, Subscription
from .message import Delivery, Failure, Message, check_deliveries
from .program import Json, Program, ProgramError
from .sdk import Feature, Sdk

T = TypeVar("T")
C = TypeVar("C", bound=Client)

QUEUES = 4
# Many conditions run `trireme admin`.
LOOK_EVERY_S = 0.25
# Some SDKs only understand whole seconds.
RETRY_POLICY = json.dumps({"type": "CUSTOMIZED", "customizedRetryPolicy": {"next": [1000] * 18}})


class Inconclusive(Exception):
    """The machine was too slow for the case to show anything. The runner tries it again."""


class Programs:
    """The programs of one run, each started on first use and again if it has exited."""

    def __init__(self, directory: pathlib.Path, deadline_s: float) -> None:
        self.directory, self.deadline_s = directory, deadline_s
        self._running: dict[str, Program] = {}
        self._lock = threading.Lock()
        self._is_killed = False

    def of(self, sdk: Sdk) -> Program:
        """The program of an SDK."""
        with self._lock:
            if self._is_killed:
                raise ProgramError("the run has ended")
            if sdk.name not in self._running or not self._running[sdk.name].is_running:
                self._running[sdk.name] = Program(sdk, self.directory / sdk.name, self.deadline_s)
            return self._running[sdk.name]

    def kill(self) -> None:
        """Ends them all, and keeps cases that are still running from starting more."""
        with self._lock:
            self._is_killed = True
        while self._running:
            self._running.popitem()[1].kill()


class Scenario:
    """One attempt at one case. Its topic has the same name as it, and its other names begin with that."""

    def __init__(self, name: str, sdk: Sdk, cluster: Cluster, programs: Programs, push_lease_s: int) -> None:
        self.name, self.sdk, self.cluster, self.programs = name, sdk, cluster, programs
        self.push_lease_s = push_lease_s
        has_list = Feature.ENDPOINT_LIST in sdk.features
        # What new clients use. A case may replace it.
        self.connection = Connection(";".join(node.grpc for node in cluster.nodes) if has_list else cluster.address)
        self.cleanup = contextlib.ExitStack()
        # Measurements for the report, in seconds.
        self.figures: dict[str, float] = {}
        # Why steps had to be repeated. With any, the closing line counts the case as retried.
        self.retries: list[str] = []
        self.clients: list[Client] = []
        self._numbers = itertools.count(1)

    def unique(self, kind: str) -> str:
        """A new name for a client, a group or a user."""
        return f"{self.name}-{kind}{next(self._numbers)}"

    def create_topic(self, message_type: str | None = None, queues: int = QUEUES) -> None:
        """Creates the topic on every group, and waits for its route."""
        attributes = ["-a", f"+message.type={message_type}"] if message_type else []
        self.cluster.change("updateTopic", "-t", self.name, "-r", str(queues), "-w", str(queues), *attributes)
        namesrv = self.cluster.namesrv
        self.wait("the route", lambda: len(remoting.route(namesrv, self.name)["queueDatas"]) == len(remoting.masters(namesrv)))

    def subscription(self, expression: str = "*", filter_type: str = "tag", is_fifo: bool = False, retries: int = 16) -> Subscription:
        """Creates a consumer group that retries every second, and subscribes it to the topic."""
        group = self.unique("group")
        self.cluster.change("updateSubGroup", "-g", group, "-o", str(is_fifo).lower(), "-r", str(retries), "-p", RETRY_POLICY)
        return Subscription(group, self.name, expression, filter_type)

    def message(self, label: str, properties: dict[str, str] | None = None, **fields: Any) -> Message:
        """A message with a tag, two keys, and text and bytes that a careless conversion would damage."""
        defaults = {"body": f"{label} 消息 𝄞".encode() + bytes(range(256)), "tag": "TagA", "keys": (f"key-{label}", "订单")}
        return Message(self.name, properties={"label": label, "city": "杭州 = 𝄞", **(properties or {})}, **{**defaults, **fields})

    def producer(self, **options: object) -> Producer:
        """Starts a producer for the topic."""
        return self.adopt(Producer(self.programs.of(self.sdk), self.unique("producer"), self.connection, self.name, **options))

    def simple(self, subscription: Subscription | None = None) -> SimpleConsumer:
        """Starts a simple consumer, by default in a new group."""
        subscription = subscription or self.subscription()
        return self.adopt(SimpleConsumer(self.programs.of(self.sdk), self.unique("simple"), self.connection, subscription))

    def push(self, subscription: Subscription | None = None, handler: Handler = lambda _: True) -> PushConsumer:
        """Starts a push consumer, by default in a new group."""
        subscription = subscription or self.subscription()
        return self.adopt(PushConsumer(self.programs.of(self.sdk), self.unique("push"), self.connection, subscription, handler))

    def consumers(self, **subscription: Any) -> list[Consumer]:
        """Starts one running consumer of each kind that the SDK has, each in a new group."""
        consumers: list[Consumer] = [self.simple(self.subscription(**subscription)).run()]
        if Feature.PUSH in self.sdk.features:
            consumers.append(self.push(self.subscription(**subscription)))
        return consumers

    def adopt(self, client: C) -> C:
        """Closes the client when the case ends."""
        self.clients.append(client)
        self.cleanup.callback(client.abandon)
        return client

    def wait(self, what: str, look: Callable[[], T | None], extra_s: float = 0) -> T:
        """Returns the first true value of `look()`. `extra_s` is how long that must take even on a fast machine."""

        def look_while_running() -> T | None:
            if not all(client.program.is_running for client in self.clients):
                raise ProgramError(f"the program exited while the case waited for {what}")
            return look()

        try:
            found: T = wait_for(what, look_while_running, self.programs.deadline_s + extra_s, LOOK_EVERY_S)
        except WaitedTooLong as error:
            errors = "".join(f"; {client.name} last failed with {client.errors[-1]}" for client in self.clients if client.errors)
            raise Failure(f"{error}{errors}") from None
        return found

    def next_delivery(self, consumer: SimpleConsumer, invisible_ms: int) -> Delivery:
        """Polls until one message arrives."""
        return self.wait(f"a message at {consumer.name}", lambda: consumer.receive(1, invisible_ms))[0]

    def wait_until_consumed(self, consumer: Consumer, lag: int = 0) -> None:
        """Waits until the consumer's group has only `lag` messages that are undelivered or unacknowledged."""
        words = ("consumerProgress", "-g", consumer.subscription.group, "-t", self.name)
        self.wait(f"the lag of {consumer.subscription.group} to reach {lag}", lambda: self.cluster.query(*words)["total"]["diffTotal"] == lag)

    def expect_deliveries(self, consumers: Sequence[Consumer], sent: Sequence[Message]) -> None:
        """Fails unless each consumer receives and acknowledges exactly these messages, intact."""
        for consumer in consumers:
            self.wait_for_arrival(consumer, {message.label for message in sent})
            self.wait_until_consumed(consumer)
            check_deliveries(sent, consumer.deliveries)

    def explain(self, message_id: str) -> Json:
        """What `trireme admin why` knows about a message."""
        groups = self.cluster.query("why", message_id, "-t", self.name)["brokerGroups"]
        return next(message for group in groups for message in group["messages"])

    def wait_for_arrival(self, consumer: Consumer, labels: set[str]) -> None:
        """Waits until the consumer has received these messages."""
        try:
            self.wait(f"{len(labels)} messages at {consumer.name}", lambda: labels <= consumer.labels())
        except Failure as failure:
            raise Failure(f"{sorted(labels - consumer.labels())[:10]} did not arrive: {failure}") from None
