"""Lite topics: subscriptions, start offsets, and how the members of a group share names."""

import threading
import time

from .. import lite
from ..case import Case
from ..message import expect
from ..scenario import Scenario
from ..sdk import Feature
from ..sdks.jvm import JAVA
from .access import stay_at_follower


def unsubscribe(scenario: Scenario) -> None:
    """Nothing arrives from a lite topic after `unsubscribe`. A later subscription continues at the group's offset."""
    scenario.create_topic("LITE")
    producer, consumers = scenario.producer(), lite.consumers(scenario, "ab")
    sent = lite.send(scenario, producer, "a.0")
    for consumer in consumers:
        lite.expect_streams(scenario, [consumer], sent)
        consumer.unsubscribe("a")
    missed = lite.send(scenario, producer, "a.1")
    sent += lite.send(scenario, producer, "b.0", "b.1")
    for consumer in consumers:
        # The lag still covers a lite topic that the group has read.
        lite.expect_streams(scenario, [consumer], sent, lag=len(missed))
        consumer.subscribe("a")
        lite.expect_streams(scenario, [consumer], sent + missed)
        lite.expect_history([consumer], "a", ["a.0", "a.1"])


def start_offsets(scenario: Scenario) -> None:
    """Each offset option of a lite subscription, in a new group and in one that has consumed three of four messages."""
    scenario.create_topic("LITE")
    # Each lite topic is named after its option. The values are the first offsets that the two groups must get.
    firsts = {"last": (0, 3), "min": (0, 0), "max": (4, 4), "offset": (1, 1), "tail_n": (0, 1), "timestamp": (2, 2)}
    names, producer = list(firsts), scenario.producer()
    new, old = lite.push(scenario, lite.group(scenario)), lite.push(scenario, lite.group(scenario), *names)
    sent = lite.send(scenario, producer, *lite.labels(names, range(2)))
    values = {"offset": 1, "tail_n": 2, "timestamp": int(time.time() * 1000) + 1}
    lite.expect_streams(scenario, [old], sent)
    sent += lite.send(scenario, producer, *lite.labels(names, range(2, 3)))
    lite.expect_streams(scenario, [old], sent)
    for name in names:
        old.unsubscribe(name)
    old.deliveries.clear()
    sent += lite.send(scenario, producer, *lite.labels(names, range(3, 4)))
    for consumer in (new, old):
        for name in names:
            consumer.subscribe(name, start=name, value=values.get(name))
    sent += lite.send(scenario, producer, *lite.labels(names, range(4, 5)))
    for column, consumer in enumerate((new, old)):
        expected = {label for name in names for label in lite.labels([name], range(firsts[name][column], 5))}
        lite.expect_streams(scenario, [consumer], [message for message in sent if message.label in expected])


def shared(scenario: Scenario) -> None:
    """In a shared group, one subscriber of a lite topic gets each message, in order. The other continues when one leaves."""
    scenario.create_topic("LITE")
    producer, group = scenario.producer(), lite.group(scenario)
    members = [lite.push(scenario, group, "a", own) for own in "xy"]
    sent = lite.send(scenario, producer, "x.0", "y.0")
    lite.expect_streams(scenario, members, sent)
    lite.expect_history(members[:1], "x", ["x.0"])
    lite.expect_history(members[1:], "y", ["y.0"])
    sent += lite.send(scenario, producer, *lite.labels("a", range(12)))
    lite.expect_streams(scenario, members, sent)
    members[1].unsubscribe("a")
    sent += lite.send(scenario, producer, "a.12")
    scenario.wait_for_arrival(members[0], {"a.12"})
    lite.expect_streams(scenario, members, sent)
    lite.expect_history(members, "a", lite.labels("a", range(13)))


def exclusive(scenario: Scenario) -> None:
    """A new subscriber evicts one at a follower, and waits for its open lease. Only a new subscription takes the name back."""
    scenario.create_topic("LITE")
    producer, group, release = scenario.producer(), lite.group(scenario, lite.EXCLUSIVE), threading.Event()
    scenario.cleanup.callback(release.set)
    new = lite.push(scenario, group, "n")
    stay_at_follower(scenario)
    old = lite.push(scenario, group, "a", handler=lambda _: release.wait())
    sent = lite.send(scenario, producer, "a.0")
    scenario.wait_for_arrival(old, {"a.0"})
    new.subscribe("a")
    sent += lite.send(scenario, producer, "a.1", "n.0", "n.1")
    scenario.wait_for_arrival(new, {"n.1"})
    lite.expect_history([new], "a", [])
    # Go does not show its names, and Node and Python ignore the notification.
    if scenario.sdk is JAVA:
        scenario.wait("the notification", lambda: not old.call("lite_topics")["lite_topics"])
    release.set()
    old.subscribe("o")
    sent += lite.send(scenario, producer, "a.2", "a.3", "o.0")
    lite.expect_streams(scenario, [old, new], sent)
    expect(lite.subscribers(scenario, "a") == 1, "the lite topic does not have exactly one subscriber")
    old.unsubscribe("a")
    old.subscribe("a")
    lite.expect_streams(scenario, [old, new], sent + lite.send(scenario, producer, "a.4"))
    lite.expect_history([old], "a", ["a.0", "a.4"])
    lite.expect_history([new], "a", ["a.1", "a.2", "a.3"])


def wildcard(scenario: Scenario) -> None:
    """A wildcard group consumes every lite topic of its parent, old or new, and refuses to subscribe to one."""
    scenario.create_topic("LITE")
    producer = scenario.producer()
    sent = lite.send(scenario, producer, *lite.labels("ab", range(2)))
    consumers = lite.consumers(scenario, (), lite.WILDCARD)
    for consumer in consumers:
        lite.expect_streams(scenario, [consumer], sent)
        with lite.refused("a named subscription", "wildcard|not supported"):
            consumer.subscribe("a")
    sent += lite.send(scenario, producer, "a.2", *lite.labels("cd", range(2)))
    for consumer in consumers:
        lite.expect_streams(scenario, [consumer], sent)


def quota(scenario: Scenario) -> None:
    """A client can hold only its group's quota of lite topics. Go leaves that check to the broker."""
    scenario.create_topic("LITE")
    consumer = lite.push(scenario, lite.group(scenario, "+lite.sub.client.quota=2"), "a", "b")
    with lite.refused("a third subscription", "quota"):
        consumer.subscribe("c")
    consumer.subscribe("a")
    sent = lite.send(scenario, scenario.producer(), "c.0", "a.0", "b.0")
    lite.expect_streams(scenario, [consumer], sent[1:])
    consumer.unsubscribe("a")
    consumer.subscribe("c")
    lite.expect_streams(scenario, [consumer], sent)


CASES = [
    Case("lite-start", start_offsets, needs=(Feature.LITE_START,)),
    Case("lite-unsubscribe", unsubscribe, needs=(Feature.LITE,)),
    Case("lite-shared", shared, needs=(Feature.LITE,)),
    Case("lite-exclusive", exclusive, needs=(Feature.LITE,)),
    Case("lite-wildcard", wildcard, needs=(Feature.LITE,)),
    Case("lite-quota", quota, needs=(Feature.LITE,)),
]
