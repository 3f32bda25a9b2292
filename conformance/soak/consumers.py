"""Starts a reader's consumers, which write to its ledger."""

import dataclasses

from failover.history import KEYS
from harness.clients import INVISIBLE_MS, RECEIVE_MAX, Connection, LiteSubscription, PushConsumer, SimpleConsumer, Subscription
from harness.message import Delivery
from harness.program import Program

from .ledger import Ledger
from .streams import REMOTING


@dataclasses.dataclass(frozen=True)
class RemotingSubscription(Subscription):
    """The further options of `SoakProgram.java`."""

    mode: str = "push"
    max_retries: int | None = None
    light_queues: tuple[str, ...] = ()


def record(ledger: Ledger, delivery: Delivery) -> bool:
    """A listener that succeeds."""
    label = delivery.message.label
    ledger.record(int(label) if label.isdigit() else -1, delivery.message.body, delivery.at)
    return True


class RecordingSimpleConsumer(SimpleConsumer):
    """A simple consumer with a ledger."""

    ledger: Ledger

    def receive(self, count: int = RECEIVE_MAX, invisible_ms: int = INVISIBLE_MS) -> list[Delivery]:
        self.deliveries.clear()
        return [delivery for delivery in super().receive(count, invisible_ms) if record(self.ledger, delivery)]


class ForgetfulPushConsumer(PushConsumer):
    """A push consumer that does not keep the bodies of a whole run."""

    def _settle(self, delivery: Delivery) -> None:
        self.deliveries.clear()
        super()._settle(delivery)


def consume(program: Program, connection: Connection, ledger: Ledger) -> None:
    """The consumers run until the program ends."""
    stream, reader = ledger.stream, ledger.reader
    name, group, keys = f"{stream.name}-{reader.name}", stream.group(reader), tuple(map(stream.key, range(KEYS)))
    fields = (group, stream.topic, reader.filter, reader.filter_type)
    subscription = LiteSubscription(*fields) if reader.mode in ("lite", "wildcard") else Subscription(*fields)
    if reader.client == REMOTING:
        subscription = RemotingSubscription(*fields, reader.mode, 1 if reader.rejects else None, keys)
    if reader.mode == "simple":
        simple = RecordingSimpleConsumer(program, name, connection, subscription)
        simple.ledger = ledger
        simple.run()
        return

    def listen(delivery: Delivery) -> bool:
        return not reader.rejects and not (reader.retries and delivery.attempt == 1) and record(ledger, delivery)

    consumer = ForgetfulPushConsumer(program, name, connection, subscription, listen)
    if reader.mode == "lite":
        for key in keys:
            consumer.subscribe(key)
    if reader.rejects:
        letters = Subscription(f"{group}-letters", f"%DLQ%{group}")
        ForgetfulPushConsumer(program, f"{name}-letters", connection, letters, lambda letter: record(ledger, letter))
