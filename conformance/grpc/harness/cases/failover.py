"""Nodes are killed or hang under load. Nothing that was acknowledged may be lost, and each message group keeps its order."""

import contextlib
import signal
from collections.abc import Iterator

from servers.cluster import Node

from ..case import Case
from ..clients import Connection
from ..lite_load import LiteLoad
from ..load import Load
from ..message import expect
from ..scenario import Scenario
from ..sdk import Feature

KILLS = 3
# SDKs wait 1 s after a failed receive. One that has dropped its queues waits for up to 5 s.
RECEIVE_LAG_MAX_S = 2.5


def follower_killed(scenario: Scenario) -> None:
    """Clients that were given only a follower's address continue without it."""
    follower = scenario.cluster.follower()
    scenario.connection = Connection(follower.grpc)
    load = Load(scenario)
    follower.kill()
    load.wait_until_flowing()
    load.finish()


def leader_kills(scenario: Scenario) -> None:
    """Kills the leader three times. Each one stays down until the load flows without it, on lite topics too."""
    lite = LiteLoad(scenario) if Feature.LITE in scenario.sdk.features else None
    load = Load(scenario)
    if lite:
        lite.wait_until_flowing()
    for _ in range(KILLS):
        scenario.cluster.heal()
        scenario.cluster.leader().kill()
        load.wait_until_flowing()
        if lite:
            lite.expect_recovery()
    load.finish()
    if lite:
        lite.finish()


def leader_kills_one_address(scenario: Scenario) -> None:
    """The same through the endpoint that `trireme up` prints."""
    scenario.connection = Connection(scenario.cluster.address)
    leader_kills(scenario)


@contextlib.contextmanager
def paused(node: Node) -> Iterator[None]:
    """The node hangs, with its connections open."""
    node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


def move_leadership_off(scenario: Scenario, node: Node) -> Node:
    """Makes `node` a follower, and returns the leader."""
    other = next(other for other in scenario.cluster.nodes if other is not node)
    scenario.cluster.admin("transferLeader", "--to", other.id)
    return other


def expect_receives_to_resume_with_sends(scenario: Scenario) -> None:
    """Compares the two pauses, since a busy machine lengthens both."""
    sends, receives = scenario.figures["sends"], scenario.figures["receives"]
    expect(receives <= sends + RECEIVE_LAG_MAX_S, f"receives paused for {receives:.1f} s, but sends for only {sends:.1f} s")


def leader_hangs(scenario: Scenario) -> None:
    """The leader hangs while it has the proxy's clients."""
    scenario.connection = Connection(scenario.cluster.address)
    load = Load(scenario, busy_consumers=5)
    with paused(scenario.cluster.leader()):
        load.wait_until_flowing()
    load.finish()
    expect_receives_to_resume_with_sends(scenario)


def follower_hangs(scenario: Scenario) -> None:
    """A follower hangs while it has the proxy's clients."""
    scenario.connection = Connection(scenario.cluster.address)
    load, node = Load(scenario), scenario.cluster.leader()
    move_leadership_off(scenario, node)
    with paused(node):
        load.wait_until_flowing()
    load.finish()
    expect_receives_to_resume_with_sends(scenario)


def routed_follower_hangs(scenario: Scenario) -> None:
    """The first node in the route hangs. Clients that were given the leader's address continue at their next refresh."""
    node = scenario.cluster.nodes[0]
    scenario.connection = Connection(move_leadership_off(scenario, node).grpc)
    load = Load(scenario)
    with paused(node):
        load.wait_until_flowing()
    load.finish()


CASES = [
    Case("follower-killed", follower_killed, is_exclusive=True, is_slow=True, has_faults=True),
    Case("leader-kills", leader_kills, needs=(Feature.ENDPOINT_LIST,), is_exclusive=True, has_faults=True),
    Case("leader-kills-one-address", leader_kills_one_address, is_exclusive=True, is_slow=True, has_faults=True),
    Case("leader-hangs", leader_hangs, is_exclusive=True, is_slow=True, has_faults=True),
    Case("follower-hangs", follower_hangs, is_exclusive=True, is_slow=True, has_faults=True),
    Case("routed-follower-hangs", routed_follower_hangs, is_exclusive=True, is_slow=True, has_faults=True),
]
