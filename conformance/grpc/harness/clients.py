"""Producers and consumers, as handles on the clients inside a program."""

import concurrent.futures
import dataclasses
import threading
import time
from collections.abc import Callable, Sequence

from .message import Delivery, Message, Sent
from .program import Json, Program, ProgramError, SdkError

# The least that RocketMQ's proxy accepts for each.
AWAIT_MS = 5_000
INVISIBLE_MS = 10_000
RECEIVE_MAX = 32
RETRY_PAUSE_S = 0.05
ACK_RETRY_S = 5


@dataclasses.dataclass(frozen=True)
class Suspend:
    """A listener's result that postpones a lite topic."""

    duration_ms: int


# Decides whether a push consumer's listener succeeds. It may block.
Handler = Callable[[Delivery], bool | Suspend]


@dataclasses.dataclass(frozen=True)
class Connection:
    """Where a client connects, and as whom."""

    endpoints: str
    access_key: str | None = None
    secret_key: str | None = None


@dataclasses.dataclass(frozen=True)
class Subscription:
    """What a consumer reads."""

    group: str
    topic: str
    filter: str = "*"
    filter_type: str = "tag"


@dataclasses.dataclass(frozen=True)
class LiteSubscription(Subscription):
    """Binds a lite consumer to a parent topic."""

    lite: bool = True
    # The lease of Go's push consumer, which nothing renews.
    invisible_ms: int = INVISIBLE_MS


class Client:
    """One client of the SDK."""

    def __init__(self, program: Program, name: str) -> None:
        self.program, self.name = program, name
        # Failures of the calls that it makes in the background.
        self.errors: list[SdkError | ProgramError] = []
        self.closed = threading.Event()

    def call(self, op: str, **fields: object) -> Json:
        """Runs a command on this client."""
        return self.program.call(op, client=self.name, **fields)

    def close(self) -> None:
        """Shuts it down, and waits for that."""
        self.closed.set()
        self.call("close")

    def abandon(self) -> None:
        """Starts to shut it down. A consumer may need the rest of its long poll for that."""
        if not self.closed.is_set():
            self.closed.set()
            self.program.submit("close", client=self.name)


class Producer(Client):
    """A producer. `checked` collects the message ids that its transaction checker was asked about."""

    def __init__(self, program: Program, name: str, connection: Connection, topic: str, **options: object) -> None:
        super().__init__(program, name)
        self.checked: list[str] = []
        program.listeners[name] = lambda event: self.checked.append(event["message_id"])
        self.call("producer", **dataclasses.asdict(connection), **{"topics": [topic], "transactional": False, **options})

    def send(self, message: Message) -> Sent:
        """Sends one message."""
        return receipt(message, self.call("send", message=message.to_json()))

    def send_batch(self, messages: Sequence[Message]) -> list[Sent]:
        """Sends several messages in one request."""
        receipts = self.call("send_batch", messages=[message.to_json() for message in messages])["receipts"]
        return [receipt(message, fields) for message, fields in zip(messages, receipts, strict=True)]

    def prepare(self, message: Message) -> Sent:
        """Sends a message in a new transaction."""
        return receipt(message, self.call("prepare", message=message.to_json(), transaction=f"{self.name}-{message.label}"))

    def end(self, sent: Sent, outcome: str) -> None:
        """Ends the transaction of `sent` with `commit` or `rollback`."""
        self.call(outcome, transaction=f"{self.name}-{sent.message.label}")

    def recall(self, sent: Sent) -> None:
        """Cancels a delayed message."""
        self.call("recall", topic=sent.message.topic, recall_handle=sent.recall_handle)


def receipt(message: Message, fields: Json) -> Sent:
    """Reads the reply to a send."""
    return Sent(message, fields["message_id"], fields.get("recall_handle"))


class Consumer(Client):
    """A consumer. `deliveries` collects everything that it receives, in order of arrival."""

    def __init__(self, program: Program, name: str, subscription: Subscription) -> None:
        super().__init__(program, name)
        self.subscription = subscription
        self.deliveries: list[Delivery] = []

    def subscribe(self, lite_topic: str, start: str | None = None, value: int | None = None) -> None:
        """Adds a lite topic. `start` names an offset option, and `value` is its argument."""
        self.call("subscribe_lite", lite_topic=lite_topic, start=start, value=value)

    def unsubscribe(self, lite_topic: str) -> None:
        """Removes a lite topic."""
        self.call("unsubscribe_lite", lite_topic=lite_topic)

    def labels(self) -> set[str]:
        """The messages that have arrived so far."""
        return {delivery.message.label for delivery in list(self.deliveries)}

    def attempts(self, label: str) -> list[int]:
        """The attempt number of each delivery of a message."""
        return [delivery.attempt for delivery in list(self.deliveries) if delivery.message.label == label]


class PushConsumer(Consumer):
    """A push consumer whose listener asks `handler`."""

    def __init__(self, program: Program, name: str, connection: Connection, subscription: Subscription, handler: Handler) -> None:
        super().__init__(program, name, subscription)
        self._handler = handler
        program.listeners[name] = self._on_message
        self.call("push", **dataclasses.asdict(connection), **dataclasses.asdict(subscription))

    def _on_message(self, event: Json) -> None:
        delivery = Delivery.from_json(event["message"])
        self.deliveries.append(delivery)
        threading.Thread(target=self._settle, args=(delivery,), daemon=True).start()

    def _settle(self, delivery: Delivery) -> None:
        result = self._handler(delivery)
        suspend_ms = result.duration_ms if isinstance(result, Suspend) else None
        self.program.submit("settle", delivery=delivery.number, ok=result is True, suspend_ms=suspend_ms)


class SimpleConsumer(Consumer):
    """A simple consumer, driven either by the case or, after `run`, by a thread."""

    def __init__(self, program: Program, name: str, connection: Connection, subscription: Subscription) -> None:
        super().__init__(program, name, subscription)
        self.call("simple", **dataclasses.asdict(connection), **dataclasses.asdict(subscription), await_ms=AWAIT_MS)

    def receive(self, count: int = RECEIVE_MAX, invisible_ms: int = INVISIBLE_MS) -> list[Delivery]:
        """Polls once."""
        deliveries = [Delivery.from_json(fields) for fields in self.call("receive", max=count, invisible_ms=invisible_ms)["messages"]]
        self.deliveries += deliveries
        return deliveries

    def ack(self, delivery: Delivery) -> None:
        """Acknowledges a message."""
        self.call("ack", delivery=delivery.number)

    def change_invisible(self, delivery: Delivery, invisible_ms: int) -> None:
        """Changes when a message is redelivered."""
        self.call("change_invisible", delivery=delivery.number, invisible_ms=invisible_ms)

    def run(self) -> "SimpleConsumer":
        """Receives and acknowledges in the background until it is closed, as an application would."""
        threading.Thread(target=self._consume, daemon=True).start()
        return self

    def _consume(self) -> None:
        while not self.closed.is_set() and self.program.is_running:
            try:
                self._ack_all(self.receive())
            except (SdkError, ProgramError) as error:
                self._pause_after(error)

    def _ack_all(self, deliveries: list[Delivery]) -> None:
        # Concurrently, so that a slow disk does not make the consumer fall behind.
        with concurrent.futures.ThreadPoolExecutor(RECEIVE_MAX) as pool:
            list(pool.map(self._ack_with_retries, deliveries))

    def _ack_with_retries(self, delivery: Delivery) -> None:
        deadline = time.monotonic() + ACK_RETRY_S
        while time.monotonic() < deadline and not self.closed.is_set():
            try:
                return self.ack(delivery)
            except SdkError as error:
                self._pause_after(error)

    def _pause_after(self, error: SdkError | ProgramError) -> None:
        if not self.closed.is_set():
            self.errors.append(error)
        self.closed.wait(RETRY_PAUSE_S)
