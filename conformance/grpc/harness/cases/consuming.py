"""Filters, redelivery, lease renewal and dead letters."""

import dataclasses
import json
import threading
import time

from servers.process import Processes

from ..case import Case
from ..clients import INVISIBLE_MS, Connection, Consumer, Subscription
from ..message import Message, Sent, check_content, check_deliveries, expect
from ..nginx import start_nginx
from ..scenario import Inconclusive, Scenario
from ..sdk import Feature
from .sending import HOUR_MS, due_in


def expect_filtered(scenario: Scenario, expression: str, filter_type: str, rejected: list[Message], accepted: list[Message]) -> None:
    """Fails unless each kind of consumer receives only `accepted`."""
    scenario.create_topic("NORMAL")
    consumers, producer = scenario.consumers(expression=expression, filter_type=filter_type), scenario.producer()
    for message in [*rejected, *accepted]:
        producer.send(message)
    scenario.expect_deliveries(consumers, accepted)


def tags(scenario: Scenario) -> None:
    """A tag filter, including a tag whose hash equals that of a subscribed one."""
    rejected = [scenario.message(f"tag-{tag}", tag=tag) for tag in ("TagB", "BB", None)]
    expect_filtered(scenario, "Aa||TagC", "tag", rejected, [scenario.message(f"tag-{tag}", tag=tag) for tag in ("Aa", "TagC")])


def sql(scenario: Scenario) -> None:
    """A SQL92 filter on a property and the tag."""
    messages = [scenario.message(f"m{number}", {"amount": str(number)}) for number in range(10)]
    rejected = [*messages[:7], scenario.message("no-amount"), scenario.message("other-tag", {"amount": "9"}, tag="TagB")]
    expect_filtered(scenario, "amount > 6 AND TAGS = 'TagA'", "sql", rejected, messages[7:])


def expect_attempts(consumer: Consumer, label: str, count: int) -> None:
    """Fails unless the message was delivered `count` times, numbered from 1."""
    attempts = consumer.attempts(label)
    expect(attempts == list(range(1, count + 1)), f"{label} was delivered with attempts {attempts}, expected 1 to {count}")


def send_one(scenario: Scenario, message: Message) -> Sent:
    """Sends the topic's first message, and makes sure that the SDK did not time out and store it twice."""
    sent = scenario.producer().send(message)
    expect_no_copies(scenario, 1)
    return sent


def expect_no_copies(scenario: Scenario, count: int) -> None:
    """Gives up on this attempt if the topic has more than `count` messages, since the case counts deliveries."""
    if scenario.cluster.query("topicStatus", "-t", scenario.name)["total"]["messages"] > count:
        raise Inconclusive("a message was stored twice")


def redelivery(scenario: Scenario) -> None:
    """A message that a simple consumer does not acknowledge returns after its invisible time."""
    scenario.create_topic("NORMAL")
    message, consumer = send_one(scenario, scenario.message("m")).message, scenario.simple()
    asked_at = time.time()
    scenario.next_delivery(consumer, INVISIBLE_MS)
    second = scenario.next_delivery(consumer, HOUR_MS)
    expect(second.at - asked_at >= INVISIBLE_MS / 1000, f"redelivered after only {second.at - asked_at:.1f} s")
    consumer.ack(second)
    scenario.expect_deliveries([consumer], [message])
    expect_attempts(consumer, "m", 2)


def change_invisible(scenario: Scenario) -> None:
    """A simple consumer shortens a lease to get a message again, then changes it again and acknowledges."""
    scenario.create_topic("NORMAL")
    message, consumer = send_one(scenario, scenario.message("m")).message, scenario.simple()
    consumer.change_invisible(scenario.next_delivery(consumer, HOUR_MS), 1000)
    second = scenario.next_delivery(consumer, HOUR_MS)
    consumer.change_invisible(second, 2 * HOUR_MS)
    consumer.ack(second)
    scenario.expect_deliveries([consumer], [message])
    expect_attempts(consumer, "m", 2)


def retries(scenario: Scenario) -> None:
    """A push consumer gets a message again until its listener succeeds."""
    scenario.create_topic("NORMAL")
    message = send_one(scenario, scenario.message("m")).message
    consumer = scenario.push(handler=lambda delivery: delivery.attempt >= 3)
    scenario.wait("the third attempt", lambda: len(consumer.deliveries) >= 3)
    scenario.expect_deliveries([consumer], [message])
    expect_attempts(consumer, "m", 3)


def expect_dead_letter(scenario: Scenario, group: str, sent: Sent) -> None:
    """Fails unless `sent` becomes the group's only dead letter, and the SDK can read it from the dead-letter topic."""
    listing = scenario.wait("the dead letter", lambda: scenario.cluster.admin("deadLetters", "list", "-g", group, "--json").splitlines())
    ids = {json.loads(line)["msgId"] for line in listing}
    expect(ids == {sent.message_id}, f"the dead letters are {ids}, expected {sent.message_id}")
    reader = scenario.simple(Subscription(scenario.unique("group"), f"%DLQ%{group}"))
    letter = scenario.next_delivery(reader, HOUR_MS)
    reader.ack(letter)
    # SDKs differ in which of the two topics they report.
    check_content(dataclasses.replace(sent.message, topic=letter.message.topic), letter.message)


def dead_letter(scenario: Scenario) -> None:
    """A message that a push consumer fails on every attempt becomes a dead letter."""
    scenario.create_topic("NORMAL")
    sent = send_one(scenario, scenario.message("m"))
    consumer = scenario.push(scenario.subscription(retries=2), lambda _: False)
    scenario.wait("the last attempt", lambda: len(consumer.deliveries) >= 3)
    expect_dead_letter(scenario, consumer.subscription.group, sent)
    expect_attempts(consumer, "m", 3)


def dead_letter_simple(scenario: Scenario) -> None:
    """A message that a simple consumer never acknowledges becomes a dead letter."""
    scenario.create_topic("NORMAL")
    sent = send_one(scenario, scenario.message("m"))
    consumer = scenario.simple(scenario.subscription(retries=0))
    scenario.next_delivery(consumer, INVISIBLE_MS)
    consumer.run()
    expect_dead_letter(scenario, consumer.subscription.group, sent)
    expect_attempts(consumer, "m", 1)


def dead_letter_fifo(scenario: Scenario) -> None:
    """A failing FIFO message holds up its message group until it becomes a dead letter."""
    scenario.create_topic("FIFO")
    producer = scenario.producer()
    sent = [producer.send(scenario.message(label, message_group="order")) for label in ("first", "failing", "last")]
    expect_no_copies(scenario, len(sent))
    consumer = scenario.push(scenario.subscription(is_fifo=True, retries=2), lambda delivery: delivery.message.label != "failing")
    scenario.expect_deliveries([consumer], [receipt.message for receipt in sent])
    labels = [delivery.message.label for delivery in consumer.deliveries]
    expect(labels == ["first", "failing", "failing", "failing", "last"], f"the listener saw {labels}")
    expect_dead_letter(scenario, consumer.subscription.group, sent[1])


def renewal(scenario: Scenario) -> None:
    """A listener keeps a message for longer than one lease. It is not redelivered, and can still be acknowledged."""
    scenario.create_topic()
    held, release = send_one(scenario, scenario.message("held")).message, threading.Event()
    scenario.cleanup.callback(release.set)
    consumer = scenario.push(handler=lambda delivery: delivery.message.label != "held" or release.wait())
    scenario.wait("the first delivery", lambda: consumer.deliveries)
    # This message is the clock: by the time it arrives, a lease that was not renewed has ended.
    hold_s = scenario.push_lease_s + 5
    clock = scenario.producer().send(scenario.message("clock", deliver_at_ms=due_in(hold_s))).message
    scenario.wait("the delayed message", lambda: "clock" in consumer.labels(), extra_s=hold_s)
    release.set()
    scenario.wait_until_consumed(consumer)
    check_deliveries([held, clock], consumer.deliveries)
    expect_attempts(consumer, "held", 1)


def nginx(scenario: Scenario) -> None:
    """`renewal` behind nginx, which closes the connection of each receive."""
    processes = scenario.cleanup.enter_context(Processes(scenario.cluster.directory / scenario.name))
    has_tls = scenario.sdk.name.startswith(("java", "spring", "go"))
    scenario.connection = Connection(start_nginx(processes, [node.grpc for node in scenario.cluster.nodes], has_tls))
    renewal(scenario)


def trimmed(scenario: Scenario) -> None:
    """A new group on a topic that retention has trimmed receives everything that is sent after its first message."""
    expect(bool(scenario.cluster.group.trimmed_topics), "the group has no trimmed topic left")
    scenario.name = scenario.cluster.group.trimmed_topics.pop()
    producer = scenario.producer()
    for number in range(16):
        producer.send(scenario.message(f"before-{number}"))
    consumer = scenario.simple()
    consumer.ack(scenario.next_delivery(consumer, HOUR_MS))
    labels = {producer.send(scenario.message(f"after-{number}")).message.label for number in range(32)}
    scenario.wait_for_arrival(consumer.run(), labels)


CASES = [
    Case("renewal", renewal, needs=(Feature.PUSH,)),
    Case("nginx", nginx, needs=(Feature.PUSH,)),
    Case("tags", tags),
    Case("trimmed", trimmed),
    Case("sql", sql, needs=(Feature.SQL,)),
    Case("redelivery", redelivery),
    Case("change-invisible", change_invisible, needs=(Feature.CHANGE_INVISIBLE,)),
    Case("retries", retries, needs=(Feature.PUSH,)),
    Case("dead-letter", dead_letter, needs=(Feature.PUSH,)),
    Case("dead-letter-simple", dead_letter_simple),
    Case("dead-letter-fifo", dead_letter_fifo, needs=(Feature.PUSH,)),
]
