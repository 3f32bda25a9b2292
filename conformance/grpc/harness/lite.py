"""Steps that the cases of lite topics share. A label such as `a.2` stands for a message of the lite topic `a`."""

import contextlib
import re
from collections.abc import Iterator, Sequence

from suite import remoting

from .attempts import is_overload
from .clients import Consumer, Handler, LiteSubscription, Producer, PushConsumer, SimpleConsumer
from .message import Delivery, Failure, Message, check_deliveries, check_order, expect, first_deliveries
from .program import Json, SdkError
from .scenario import RETRY_POLICY, Inconclusive, Scenario
from .sdk import Feature

EXCLUSIVE = "+lite.sub.model=Exclusive"
WILDCARD = "+lite.sub.wildcard=true"
GET_PARENT_TOPIC_INFO = 200075
GET_LITE_TOPIC_INFO = 200076
# Outlasts a listener that a case holds up.
LONG_LEASE_MS = 600_000


def group(scenario: Scenario, *attributes: str, is_fifo: bool = False, retries: int = 16,
          invisible_ms: int = LONG_LEASE_MS) -> LiteSubscription:
    """Creates a consumer group that is bound to the scenario's topic, and retries every second."""
    name = scenario.unique("group")
    scenario.cluster.change("updateSubGroup", "-g", name, "-o", str(is_fifo).lower(), "-r", str(retries), "-p", RETRY_POLICY,
                            "--attributes", ",".join([f"+lite.bind.topic={scenario.name}", *attributes]))
    return LiteSubscription(name, scenario.name, invisible_ms=invisible_ms)


def push(scenario: Scenario, subscription: LiteSubscription, *names: str, handler: Handler = lambda _: True) -> PushConsumer:
    """Starts a push consumer of these lite topics."""
    consumer = scenario.push(subscription, handler)
    for name in names:
        consumer.subscribe(name)
    return consumer


def simple(scenario: Scenario, subscription: LiteSubscription, *names: str) -> SimpleConsumer:
    """Starts a simple consumer of these lite topics."""
    consumer = scenario.simple(subscription)

    def subscribe() -> bool:
        try:
            for name in names:
                consumer.subscribe(name)
        except SdkError as error:
            # Python's consumer starts without waiting for its settings.
            if "exceed quota: 0" in str(error):
                return False
            raise
        return True

    scenario.wait(f"{consumer.name} to learn its quota", subscribe)
    return consumer


def consumers(scenario: Scenario, names: Sequence[str], *attributes: str) -> list[Consumer]:
    """Starts one running consumer of each kind that the SDK has, each in a new group."""
    started: list[Consumer] = [push(scenario, group(scenario, *attributes), *names)]
    if Feature.LITE_SIMPLE in scenario.sdk.features:
        started.append(simple(scenario, group(scenario, *attributes), *names).run())
    return started


def labels(names: Sequence[str], numbers: range) -> list[str]:
    """Labels that take turns between the names."""
    return [f"{name}.{number}" for number in numbers for name in names]


def send(scenario: Scenario, producer: Producer, *labels: str) -> list[Message]:
    """Sends the messages one after another. The cases count offsets, so a copy from a retry of the SDK ends the attempt."""

    def stored() -> int:
        return int(scenario.cluster.query("topicStatus", "-t", scenario.name)["total"]["messages"])

    before = stored()
    sent = [producer.send(scenario.message(label, lite_topic=label.rpartition(".")[0])).message for label in labels]
    if stored() > before + len(sent):
        raise Inconclusive("a message was stored twice")
    return sent


def merged(members: Sequence[Consumer]) -> list[Delivery]:
    """The deliveries to the members of one group, in order of arrival."""
    return sorted((delivery for member in members for delivery in list(member.deliveries)), key=lambda delivery: delivery.at)


def wait_for_arrival(scenario: Scenario, members: Sequence[Consumer], awaited: set[str]) -> None:
    """Waits until each message has reached one of the members."""

    def missing() -> set[str]:
        return awaited.difference(*(member.labels() for member in members))

    try:
        scenario.wait(f"{len(awaited)} messages in {members[0].subscription.group}", lambda: not missing())
    except Failure as failure:
        raise Failure(f"{sorted(missing())[:10]} did not arrive: {failure}") from None


def expect_streams(scenario: Scenario, members: Sequence[Consumer], sent: Sequence[Message], lag: int = 0) -> None:
    """Fails unless the members of one group consume exactly these messages, in order, at the offsets that end their labels."""
    wait_for_arrival(scenario, members, {message.label for message in sent})
    scenario.wait_until_consumed(members[0], lag)
    deliveries = merged(members)
    check_deliveries(sent, deliveries)
    check_order(sent, deliveries)
    for delivery in first_deliveries(deliveries):
        label, offset = delivery.message.label, delivery.queue_offset
        expect(offset is None or label.endswith(f".{offset}"), f"{label} has the queue offset {offset}")


def expect_history(members: Sequence[Consumer], name: str, expected: Sequence[str]) -> None:
    """Fails unless these are all the deliveries of a lite topic, including repeats."""
    seen = [delivery.message.label for delivery in merged(members) if delivery.message.lite_topic == name]
    expect(seen == list(expected), f"{' and '.join(member.name for member in members)} saw {seen}, expected {list(expected)}")


@contextlib.contextmanager
def refused(what: str, reason: str) -> Iterator[None]:
    """Fails unless the SDK reports an error that matches the pattern `reason`."""
    try:
        yield
    except SdkError as error:
        if is_overload(error) and not re.search(reason, str(error), re.IGNORECASE):
            raise
        expect(re.search(reason, str(error), re.IGNORECASE), f"{what} was refused for another reason: {error}")
    else:
        raise Failure(f"{what} was not refused")


def ask_leader(scenario: Scenario, code: int, **fields: str) -> Json:
    """Makes one of mqadmin's requests."""
    return dict(remoting.read_lenient(remoting.call(scenario.cluster.leader().remoting, code, fields)))


def subscribers(scenario: Scenario, name: str) -> int:
    """How many clients subscribe to a lite topic."""
    info = scenario.wait("the leader", lambda: ask_leader(scenario, GET_LITE_TOPIC_INFO, parentTopic=scenario.name, liteTopic=name))
    return len(info.get("subscriber") or ())
