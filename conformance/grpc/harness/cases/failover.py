"""Nodes are killed under load. Nothing that was acknowledged may be lost, and each message group keeps its order."""

from ..case import Case
from ..clients import Connection
from ..load import Load
from ..scenario import Scenario
from ..sdk import Feature

KILLS = 3


def follower_killed(scenario: Scenario) -> None:
    """Clients that were given only a follower's address continue without it."""
    follower = scenario.cluster.follower()
    scenario.connection = Connection(follower.grpc)
    load = Load(scenario)
    follower.kill()
    load.wait_until_flowing()
    load.finish()


def leader_kills(scenario: Scenario) -> None:
    """Kills the leader three times. Each one stays down until the load flows without it."""
    load = Load(scenario)
    for _ in range(KILLS):
        scenario.cluster.heal()
        scenario.cluster.leader().kill()
        load.wait_until_flowing()
    load.finish()


def leader_kills_one_address(scenario: Scenario) -> None:
    """The same through the endpoint that `trireme up` prints."""
    scenario.connection = Connection(scenario.cluster.address)
    leader_kills(scenario)


CASES = [
    Case("follower-killed", follower_killed, is_exclusive=True, is_slow=True, has_faults=True),
    Case("leader-kills", leader_kills, needs=(Feature.ENDPOINT_LIST,), is_exclusive=True, has_faults=True),
    Case("leader-kills-one-address", leader_kills_one_address, is_exclusive=True, is_slow=True, has_faults=True),
]
