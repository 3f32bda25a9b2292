"""Messages as the runner sends and receives them, and the checks that compare the two."""

import base64
import dataclasses
import time
from collections.abc import Iterable, Sequence

from .program import Json, without_none


class Failure(Exception):
    """A case saw something that it must not."""


def expect(condition: object, complaint: str) -> None:
    """Fails the case unless `condition` holds."""
    if not condition:
        raise Failure(complaint)


@dataclasses.dataclass(frozen=True)
class Message:
    """A message. Its `label` property identifies it within a case, however often it is sent."""

    topic: str
    body: bytes
    keys: tuple[str, ...]
    properties: dict[str, str]
    tag: str | None = None
    message_group: str | None = None
    deliver_at_ms: int | None = None
    priority: int | None = None
    lite_topic: str | None = None

    @property
    def label(self) -> str:
        """Its name within the case."""
        return self.properties.get("label", "(no label)")

    @property
    def stream(self) -> str | None:
        """The message group or lite topic within which it is ordered."""
        return self.message_group or self.lite_topic

    def to_json(self) -> Json:
        """Its form in a command."""
        return without_none({**dataclasses.asdict(self), "body": base64.b64encode(self.body).decode()})

    @classmethod
    def from_json(cls, fields: Json) -> "Message":
        """Reads its form in a reply or an event. Some SDKs report an absent value as empty or zero."""
        optional = {name: fields.get(name) or None for name in ("tag", "message_group", "deliver_at_ms", "priority", "lite_topic")}
        keys, properties = tuple(fields.get("keys") or ()), fields.get("properties") or {}
        return cls(fields["topic"], base64.b64decode(fields["body"]), keys, properties, **optional)


@dataclasses.dataclass(frozen=True)
class Sent:
    """A message that the broker acknowledged."""

    message: Message
    message_id: str
    recall_handle: str | None = None


@dataclasses.dataclass(frozen=True)
class Delivery:
    """One arrival of a message at a consumer."""

    message: Message
    message_id: str
    attempt: int
    # The program's number for it, used to acknowledge it.
    number: int
    # When the runner saw it, in seconds since the epoch.
    at: float
    # Not every SDK exposes it.
    queue_offset: int | None = None

    @classmethod
    def from_json(cls, fields: Json) -> "Delivery":
        """Reads a delivery that has just arrived."""
        return cls(Message.from_json(fields), fields["message_id"], fields["attempt"], fields["delivery"], time.time(),
                   fields.get("queue_offset"))


def first_deliveries(deliveries: Iterable[Delivery]) -> list[Delivery]:
    """Drops the repeats, which at-least-once delivery allows."""
    first: dict[str, Delivery] = {}
    for delivery in deliveries:
        first.setdefault(delivery.message.label, delivery)
    return list(first.values())


def check_content(sent: Message, got: Message) -> None:
    """Fails unless `got` has everything that `sent` had. SDKs and the broker may add properties."""
    expect(got.body == sent.body, f"{sent.label}: sent {len(sent.body)} bytes {sent.body[:20]!r}, got {len(got.body)} {got.body[:20]!r}")
    pairs = {
        "topic": (sent.topic, got.topic),
        "tag": (sent.tag, got.tag),
        "keys": (sorted(sent.keys), sorted(got.keys)),
        "properties": (sent.properties, {name: got.properties.get(name) for name in sent.properties}),
        "message group": (sent.message_group, got.message_group),
        "lite topic": (sent.lite_topic, got.lite_topic),
    }
    for name, (expected, actual) in pairs.items():
        expect(actual == expected, f"{sent.label}: sent {name} {expected!r}, got {actual!r}")


def check_deliveries(sent: Sequence[Message], deliveries: Sequence[Delivery]) -> None:
    """Fails unless exactly the messages in `sent` arrived, intact and not early."""
    by_label = {message.label: message for message in sent}
    arrived = {delivery.message.label for delivery in deliveries}
    expect(arrived <= by_label.keys(), f"unexpected messages: {sorted(arrived - by_label.keys())[:10]}")
    expect(arrived >= by_label.keys(), f"missing messages: {sorted(by_label.keys() - arrived)[:10]}")
    for delivery in deliveries:
        message = by_label[delivery.message.label]
        check_content(message, delivery.message)
        early_ms = (message.deliver_at_ms or 0) - delivery.at * 1000
        expect(early_ms <= 1, f"{message.label} arrived {early_ms:.0f} ms early")


def check_order(sent: Sequence[Message], deliveries: Sequence[Delivery]) -> None:
    """Fails unless each message group or lite topic first arrived in the order of `sent`."""
    arrived = [delivery.message for delivery in first_deliveries(deliveries)]
    for stream in {message.stream for message in sent}:
        expected, actual = ([message.label for message in messages if message.stream == stream] for messages in (sent, arrived))
        for wanted, got in zip(expected, actual):
            expect(got == wanted, f"{stream}: {got} arrived before {wanted}")
