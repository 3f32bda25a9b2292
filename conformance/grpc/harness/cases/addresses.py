"""The addresses through which a client can reach the cluster."""

import random

from servers.cluster import SECOND_GROUP
from servers.process import TIMEOUT_S
from suite import remoting
from suite.waiting import wait_for

from ..case import Case
from ..clients import Connection
from ..message import Message, check_order, expect
from ..relay import Relay
from ..scenario import Scenario

BODY_BYTES = 32 << 10
SECOND_GROUP_PORT_SHIFT = 100


def round_trip(scenario: Scenario, endpoints: str) -> list[Message]:
    """Sends and consumes, with `endpoints` as the only address that the clients are given."""
    scenario.create_topic("NORMAL")
    scenario.connection = Connection(endpoints)
    consumers, producer = scenario.consumers(), scenario.producer()
    messages = [producer.send(scenario.message(f"m{number}", body=random.randbytes(BODY_BYTES))).message for number in range(8)]
    scenario.expect_deliveries(consumers, messages)
    return messages


def one_address(scenario: Scenario) -> None:
    """The endpoint that `trireme up` prints."""
    round_trip(scenario, scenario.cluster.address)


def mapped_port(scenario: Scenario) -> None:
    """A port that leads to a follower. The routes must not lead the clients past it."""
    relay = Relay(scenario.cluster.follower().grpc)
    scenario.cleanup.callback(relay.close)
    body_bytes = sum(len(message.body) for message in round_trip(scenario, relay.address))
    consumers = len(scenario.clients) - 1
    expect(relay.bytes["up"] > body_bytes, f"sends bypassed the port, which carried {relay.bytes}")
    expect(relay.bytes["down"] > body_bytes * consumers, f"receives bypassed the port, which carried {relay.bytes}")


def two_groups(scenario: Scenario) -> None:
    """Clients that know one node of one group use a topic on two groups, and message groups keep their order."""
    cluster = scenario.cluster
    # Later cases share the name server, which would report the group as missing.
    scenario.cleanup.callback(cluster.admin, "retireGroup", "-b", SECOND_GROUP)
    scenario.cleanup.callback(wait_for, "the second group to leave", lambda: len(remoting.masters(cluster.namesrv)) == 1, TIMEOUT_S)
    scenario.cleanup.enter_context(cluster.other_group(scenario.name, SECOND_GROUP_PORT_SHIFT))
    scenario.create_topic()
    scenario.connection = Connection(scenario.cluster.follower().grpc)
    consumers, producer = scenario.consumers(is_fifo=True), scenario.producer()
    plain = [scenario.message(f"plain{number}") for number in range(16)]
    ordered = [scenario.message(f"fifo{number}", message_group=f"order-{number % 8}") for number in range(32)]
    for message in [*plain, *ordered]:
        producer.send(message)
    queues = scenario.cluster.query("topicStatus", "-t", scenario.name)["queues"]
    used = {queue["brokerName"] for queue in queues if queue["maxOffset"]}
    expect(len(used) == 2, f"only {used} stored messages")
    scenario.expect_deliveries(consumers, [*plain, *ordered])
    for consumer in consumers:
        check_order(ordered, consumer.deliveries)


CASES = [
    Case("one-address", one_address),
    Case("mapped-port", mapped_port),
    Case("two-groups", two_groups, is_exclusive=True, is_slow=True),
]
