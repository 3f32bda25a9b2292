"""Lite topics: sending, order, leases, retries and expiry."""

import copy
import threading
import time

from .. import lite
from ..case import Case
from ..clients import INVISIBLE_MS, Connection, SimpleConsumer, Suspend
from ..message import Delivery, expect
from ..scenario import Scenario
from ..sdk import Feature
from ..sdks.python import PYTHON
from .access import stay_at_follower
from .consuming import expect_attempts, expect_dead_letter, expect_no_copies
from .sending import HOUR_MS

NAME_MAX = 64
SUSPEND_MS = 1000
EXPIRATION_S = 60
ILLEGAL_LITE_TOPIC = "40020"
INVALID_RECEIPT_HANDLE = "40013"
# An SDK may compare the type with the route's before it sends.
WRONG_TYPE = "40014|not match"


def validation(scenario: Scenario) -> None:
    """A send needs a valid name and a parent of type LITE. One that is refused stores nothing."""
    normal = copy.copy(scenario)
    normal.name += "-normal"
    normal.create_topic("NORMAL")
    scenario.create_topic("LITE")
    producer = scenario.producer()
    for name in ("n" * (NAME_MAX + 1), "a$b", "a,b"):
        with lite.refused(f"the name {name}", ILLEGAL_LITE_TOPIC):
            producer.send(scenario.message("m", lite_topic=name))
    with lite.refused("a message without a name", WRONG_TYPE):
        producer.send(scenario.message("m"))
    with lite.refused("a name in a normal topic", WRONG_TYPE):
        producer.send(normal.message("m", lite_topic="a"))
    for topic in (scenario.name, normal.name):
        expect(scenario.cluster.query("topicStatus", "-t", topic)["total"]["messages"] == 0, f"{topic} stored a refused message")


def order(scenario: Scenario) -> None:
    """Each lite topic keeps its order and counts offsets from 0, including what was sent before the subscription."""
    scenario.create_topic("LITE")
    names, producer = ("session_A-1", "session_A-10", "n" * NAME_MAX), scenario.producer()
    sent = lite.send(scenario, producer, *lite.labels(names[:2], range(4)))
    lite.send(scenario, producer, "unsubscribed.0")
    consumers = lite.consumers(scenario, names)
    # An SDK's next full set would make up for a subscription that had no effect.
    expect(lite.subscribers(scenario, names[0]) == len(consumers), f"not every consumer subscribes to {names[0]}")
    for consumer in consumers:
        lite.expect_streams(scenario, [consumer], sent)
    # These have to wake a long poll, and the last name is new.
    sent += lite.send(scenario, producer, *lite.labels(names[:2], range(4, 8)), *lite.labels(names[2:], range(4)))
    for consumer in consumers:
        lite.expect_streams(scenario, [consumer], sent)


def at_follower(scenario: Scenario) -> None:
    """`lite-order`, with every call at a follower."""
    stay_at_follower(scenario)
    order(scenario)


def through_proxy(scenario: Scenario) -> None:
    """`lite-order` through `trireme proxy`."""
    scenario.connection = Connection(scenario.cluster.address)
    order(scenario)


def blocked(scenario: Scenario) -> None:
    """A message in the listener holds up its own lite topic and no other, although they share the parent's only queue."""
    scenario.create_topic("LITE", queues=1)
    producer, release = scenario.producer(), threading.Event()
    scenario.cleanup.callback(release.set)
    sent = lite.send(scenario, producer, "a.0", "a.1")
    consumer = lite.push(scenario, lite.group(scenario), "a", "b", handler=lambda each: each.message.label != "a.0" or release.wait())
    scenario.wait_for_arrival(consumer, {"a.0"})
    sent += lite.send(scenario, producer, "a.2", "b.0", "b.1", "b.2")
    scenario.wait_for_arrival(consumer, {"b.2"})
    lite.expect_history([consumer], "a", ["a.0"])
    release.set()
    lite.expect_streams(scenario, [consumer], sent)


def dead_letter(scenario: Scenario) -> None:
    """A failing message is retried and becomes a dead letter. Its lite topic then continues, in a FIFO group or any other."""
    scenario.create_topic("LITE")
    producer = scenario.producer()
    receipts = [producer.send(scenario.message(label, lite_topic="a")) for label in ("a.0", "a.1", "a.2")]
    expect_no_copies(scenario, len(receipts))
    plain, fifo = (lite.push(scenario, lite.group(scenario, is_fifo=is_fifo, retries=2), "a",
                             handler=lambda delivery: delivery.message.label != "a.1") for is_fifo in (False, True))
    for consumer in (plain, fifo):
        scenario.wait_for_arrival(consumer, {"a.2"})
        expect_dead_letter(scenario, consumer.subscription.group, receipts[1])
    # Its offset shows that the dead letters added nothing to the lite topic.
    sent = [receipt.message for receipt in receipts] + lite.send(scenario, producer, "a.3")
    for consumer in (plain, fifo):
        lite.expect_streams(scenario, [consumer], sent)
        lite.expect_history([consumer], "a", ["a.0", "a.1", "a.1", "a.1", "a.2", "a.3"])
        expect_attempts(consumer, "a.2", 1)
    expect_attempts(plain, "a.1", 3)
    # Python does not count the retries of a FIFO listener.
    if scenario.sdk is not PYTHON:
        expect_attempts(fifo, "a.1", 3)


def suspend(scenario: Scenario) -> None:
    """A listener postpones a lite topic twice. That costs no attempt, so it works in a group without retries."""
    scenario.create_topic("LITE")
    sent, results = lite.send(scenario, scenario.producer(), "a.0", "a.1"), iter([Suspend(SUSPEND_MS)] * 2)
    consumer = lite.push(scenario, lite.group(scenario, retries=0), "a", handler=lambda _: next(results, True))
    lite.expect_streams(scenario, [consumer], sent)
    lite.expect_history([consumer], "a", ["a.0", "a.0", "a.0", "a.1"])
    expect(consumer.attempts("a.0") == [1, 1, 1], f"a.0 was delivered with attempts {consumer.attempts('a.0')}")
    waited_ms = (consumer.deliveries[2].at - consumer.deliveries[0].at) * 1000
    # The broker's clock counts whole milliseconds.
    expect(waited_ms >= 2 * (SUSPEND_MS - 1), f"two suspensions took only {waited_ms:.0f} ms")


def expect_batch(scenario: Scenario, consumer: SimpleConsumer, invisible_ms: int, *labels: str) -> dict[str, Delivery]:
    """Fails unless the next batch has exactly these messages, and returns it by label."""
    batch = scenario.wait(f"a batch at {consumer.name}", lambda: consumer.receive(invisible_ms=invisible_ms))
    got = sorted(delivery.message.label for delivery in batch)
    expect(got == sorted(labels), f"the batch has {got}, expected {sorted(labels)}")
    return {delivery.message.label: delivery for delivery in batch}


def simple(scenario: Scenario) -> None:
    """A batch mixes lite topics. When its lease ends, old handles fail, and a name returns singly from its first unacknowledged message."""
    scenario.create_topic("LITE")
    labels = lite.labels("ab", range(3))
    sent, consumer = lite.send(scenario, scenario.producer(), *labels), lite.simple(scenario, lite.group(scenario), "a", "b")
    asked_at = time.time()
    first = expect_batch(scenario, consumer, INVISIBLE_MS, *labels)
    for label in ("a.0", "a.2", "b.2", "b.0", "b.1"):
        consumer.ack(first[label])
    second = expect_batch(scenario, consumer, HOUR_MS, "a.1")["a.1"]
    waited_s = second.at - asked_at
    expect(waited_s >= INVISIBLE_MS / 1000, f"redelivered after only {waited_s:.1f} s")
    with lite.refused("an old handle", INVALID_RECEIPT_HANDLE):
        consumer.ack(first["a.1"])
    consumer.change_invisible(second, 2 * HOUR_MS)
    consumer.ack(second)
    consumer.ack(expect_batch(scenario, consumer, HOUR_MS, "a.2")["a.2"])
    lite.expect_streams(scenario, [consumer], sent)
    expect_attempts(consumer, "a.1", 2)


def expiry(scenario: Scenario) -> None:
    """A lite topic disappears a minute after its last send, read or not. It restarts at offset 0, and keeps its subscribers."""
    scenario.create_topic("LITE")
    scenario.cluster.change("updateTopic", "-t", scenario.name, "-a", f"+lite.topic.expiration={EXPIRATION_S // 60}")
    scenario.cluster.change("updateBrokerConfig", "-k", "minLiteTTl", "-v", "0")
    producer, group = scenario.producer(), lite.group(scenario, lite.EXCLUSIVE)
    # The wait also covers two of each client's full sets, in which Node and Python go on listing a name that they lost.
    evicted, consumer = lite.push(scenario, group, "read"), lite.push(scenario, group, "read")
    busy = lite.send(scenario, producer, "busy.0")
    began = time.time()
    lite.expect_streams(scenario, [consumer], lite.send(scenario, producer, "read.0", "read.1", "unread.0", "unread.1")[:2])

    def only_busy_is_left() -> bool:
        if time.time() - began > len(busy) * EXPIRATION_S / 4:
            busy.extend(lite.send(scenario, producer, f"busy.{len(busy)}"))
        return bool(lite.ask_leader(scenario, lite.GET_PARENT_TOPIC_INFO, topic=scenario.name)["liteTopicCount"] <= 1)

    scenario.wait("the idle lite topics to expire", only_busy_is_left, extra_s=EXPIRATION_S)
    expect(time.time() - began >= EXPIRATION_S, f"they expired after only {time.time() - began:.0f} s")
    consumer.deliveries.clear()
    sent = [producer.send(scenario.message(f"new-{name}.0", lite_topic=name)).message for name in ("read", "unread")]
    expect(lite.subscribers(scenario, "read") == 1, "the expired lite topic does not have exactly one subscriber")
    consumer.subscribe("unread")
    consumer.subscribe("busy")
    lite.expect_streams(scenario, [consumer], sent + busy)
    lite.expect_history([evicted], "read", [])


LONG_CASES = [
    Case("lite-expiry", expiry, needs=(Feature.LITE,), is_slow=True),
    Case("lite-simple", simple, needs=(Feature.LITE_SIMPLE,)),
]
CASES = [
    Case("lite-dead-letter", dead_letter, needs=(Feature.LITE,)),
    Case("lite-suspend", suspend, needs=(Feature.LITE_SUSPEND,)),
    Case("lite-validation", validation, needs=(Feature.LITE,)),
    Case("lite-order", order, needs=(Feature.LITE,)),
    Case("lite-follower", at_follower, needs=(Feature.LITE,), is_slow=True),
    Case("lite-proxy", through_proxy, needs=(Feature.LITE,), is_slow=True),
    Case("lite-blocked", blocked, needs=(Feature.LITE,)),
]
