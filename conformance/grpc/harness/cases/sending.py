"""The kinds of message that a producer can send."""

import math
import random
import time

from ..case import Case
from ..clients import Consumer, Subscription
from ..message import Sent, check_order, expect, first_deliveries
from ..program import SdkError
from ..scenario import QUEUES, Inconclusive, Scenario
from ..sdk import Feature

LARGE_BODY_BYTES = 1 << 20
DELAY_S = 3
HOUR_MS = 3_600_000


def due_in(seconds: int) -> int:
    """A delivery time in whole seconds, which is all that some SDKs can express."""
    return (math.ceil(time.time()) + seconds) * 1000


def expect_ids(consumer: Consumer, sent: list[Sent]) -> None:
    """Fails unless each message arrived under the id in its receipt."""
    arrived = {(delivery.message.label, delivery.message_id) for delivery in consumer.deliveries}
    for receipt in sent:
        expect((receipt.message.label, receipt.message_id) in arrived, f"{receipt.message.label} did not arrive as {receipt.message_id}")


def normal(scenario: Scenario) -> None:
    """Small, bare and large messages reach each kind of consumer."""
    scenario.create_topic("NORMAL")
    consumers, producer = scenario.consumers(), scenario.producer()
    messages = [scenario.message(f"m{number}") for number in range(20)]
    messages.append(scenario.message("bare", tag=None, keys=(), body=b"\0"))
    messages.append(scenario.message("large", body=random.randbytes(LARGE_BODY_BYTES)))
    sent = [producer.send(message) for message in messages]
    scenario.expect_deliveries(consumers, messages)
    for consumer in consumers:
        expect_ids(consumer, sent)


def batch(scenario: Scenario) -> None:
    """Each message of a batch gets its own receipt, and arrives on its own."""
    scenario.create_topic("NORMAL")
    consumer = scenario.simple().run()
    messages = [scenario.message(f"m{number}") for number in range(10)]
    sent = scenario.producer().send_batch(messages)
    scenario.expect_deliveries([consumer], messages)
    expect_ids(consumer, sent)


def fifo(scenario: Scenario) -> None:
    """Message groups keep their order."""
    scenario.create_topic("FIFO")
    consumers, producer = scenario.consumers(is_fifo=True), scenario.producer()
    messages = [scenario.message(f"m{number}", message_group=f"order-{number % 5}") for number in range(40)]
    for message in messages:
        producer.send(message)
    scenario.expect_deliveries(consumers, messages)
    for consumer in consumers:
        check_order(messages, consumer.deliveries)


def delayed(scenario: Scenario) -> None:
    """A delayed message arrives, not early, and shows its delivery time."""
    scenario.create_topic("DELAY")
    consumers, producer = scenario.consumers(), scenario.producer()
    due_ms = due_in(DELAY_S)
    message = producer.send(scenario.message("delayed", deliver_at_ms=due_ms)).message
    scenario.expect_deliveries(consumers, [message])
    for consumer in consumers:
        # The Spring template takes a delay rather than a time, which can only make the time later.
        shown_ms = consumer.deliveries[0].message.deliver_at_ms
        expect(shown_ms and 0 <= shown_ms - due_ms < HOUR_MS, f"sent delivery time {due_ms}, got {shown_ms}")


def recall(scenario: Scenario) -> None:
    """A recalled message does not arrive, although one that is due later does."""
    scenario.create_topic("DELAY")
    consumer, producer = scenario.simple().run(), scenario.producer()
    due_ms = due_in(2 * DELAY_S)
    recalled = producer.send(scenario.message("recalled", deliver_at_ms=due_ms))
    expect(recalled.recall_handle, "the receipt has no recall handle")
    try:
        producer.recall(recalled)
    except SdkError:
        if time.time() * 1000 >= due_ms:
            raise Inconclusive("the message was due before it could be recalled") from None
        raise
    kept = producer.send(scenario.message("kept", deliver_at_ms=due_ms + 1000))
    scenario.expect_deliveries([consumer], [kept.message])


def priority(scenario: Scenario) -> None:
    """A backlog is delivered from the highest priority to the lowest."""
    scenario.create_topic("PRIORITY")
    producer = scenario.producer()
    messages = [producer.send(scenario.message(f"m{number}", priority=number % QUEUES)).message for number in range(3 * QUEUES)]
    consumer = scenario.simple()
    while len(consumer.labels()) < len(messages):
        consumer.ack(scenario.next_delivery(consumer, HOUR_MS))
    scenario.expect_deliveries([consumer], messages)
    priorities = {message.label: message.priority or 0 for message in messages}
    arrived = [priorities[delivery.message.label] for delivery in first_deliveries(consumer.deliveries)]
    expect(arrived == sorted(arrived, reverse=True), f"priorities arrived as {arrived}")


def expect_outcomes(scenario: Scenario, consumer: Consumer, committed: Sent, rolled_back: Sent) -> None:
    """Fails unless the broker rolls one message back and delivers only the other."""
    scenario.wait("the rollback", lambda: scenario.explain(rolled_back.message_id)["state"]["kind"] == "rolledBack")
    scenario.expect_deliveries([consumer], [committed.message])


def transactions(scenario: Scenario) -> None:
    """A message is hidden until its producer commits it, and for good if it rolls back."""
    scenario.create_topic("TRANSACTION")
    consumer, producer = scenario.simple().run(), scenario.producer(transactional=True)
    committed, rolled_back = (producer.prepare(scenario.message(label)) for label in ("committed", "rolled-back"))
    state = scenario.wait("the half message", lambda: scenario.explain(committed.message_id))["state"]["kind"]
    expect(state == "half" and not consumer.deliveries, f"before its commit, the message is {state}")
    producer.end(rolled_back, "rollback")
    producer.end(committed, "commit")
    expect_outcomes(scenario, consumer, committed, rolled_back)


def check_back(scenario: Scenario) -> None:
    """The checker decides the transactions that their producer leaves open, and is asked again while it cannot."""
    scenario.create_topic("TRANSACTION")
    consumer, producer = scenario.simple().run(), scenario.producer(transactional=True)
    messages = [scenario.message(answer, {"check": answer}) for answer in ("commit", "rollback", "unknown")]
    committed, rolled_back, undecided = map(producer.prepare, messages)
    scenario.wait("a second check-back", lambda: producer.checked.count(undecided.message_id) >= 2)
    expect_outcomes(scenario, consumer, committed, rolled_back)
    producer.end(undecided, "commit")
    scenario.expect_deliveries([consumer], [committed.message, undecided.message])


def auto_create(scenario: Scenario) -> None:
    """Clients start on a topic and a group that do not exist, and the topic accepts any kind of message."""
    consumer, producer = scenario.simple(Subscription(scenario.unique("group"), scenario.name)).run(), scenario.producer()
    messages = [scenario.message("normal"), scenario.message("fifo", message_group="order"),
                scenario.message("delayed", deliver_at_ms=due_in(1))]
    for message in messages:
        producer.send(message)
    scenario.expect_deliveries([consumer], messages)


CASES = [
    Case("normal", normal),
    Case("batch", batch, needs=(Feature.BATCH,)),
    Case("fifo", fifo),
    Case("delayed", delayed),
    Case("recall", recall, needs=(Feature.RECALL,)),
    Case("priority", priority, needs=(Feature.PRIORITY,)),
    Case("transactions", transactions, needs=(Feature.TRANSACTIONS,)),
    Case("check-back", check_back, needs=(Feature.TRANSACTIONS,)),
    Case("auto-create", auto_create),
]
