"""The faults and their schedule. Each fault checks that it took effect, and undoes itself."""

import contextlib
import dataclasses
import random
import shutil
import signal
import time
from collections.abc import Callable, Iterator, Sequence

from servers.process import TIMEOUT_S
from suite.waiting import wait_for

from .deployment import Deployment, report, stop
from .group import Group, Node
from .machines import HUB

LENGTH_S = (3, 20)
CALM_S = 5


@dataclasses.dataclass
class Target:
    """Where a fault strikes, and for how long. `victim` is never the spared node."""

    deployment: Deployment
    group: Group
    victim: Node
    length_s: float

    def make_leader(self, node: Node) -> None:
        """Transfers leadership, unless the node has it."""
        if self.group.leader() is not node:
            self.deployment.admin("transferLeader", "-g", self.group.name, "--to", node.id)

    def kill(self, nodes: Sequence[Node]) -> None:
        """Kills nodes, and starts them again later."""
        for node in nodes:
            stop(node.process, signal.SIGKILL)
        time.sleep(self.length_s)
        for node in nodes:
            node.process.start()

    def fill(self, nodes: Sequence[Node]) -> None:
        """Keeps disks full until each node has reported that, and then leaves them so for the fault's length."""
        unaware = set(nodes)

        def have_noticed() -> bool:
            for node in nodes:
                node.machine.fill()
            unaware.difference_update([node for node in unaware if node.status()["diskFull"]])
            return not unaware

        with contextlib.ExitStack() as disks:
            for node in nodes:
                disks.enter_context(node.machine.full_disk())
            wait_for("the nodes to report full disks", have_noticed, TIMEOUT_S, every_s=0.2)
            time.sleep(self.length_s)

    def start_new_node(self) -> str:
        """Returns it as NAME=ADDRESS."""
        node = self.deployment.add_node(self.group)
        self.deployment.start_node(self.group, node, joins=True)
        node.status()
        return f"{node.id}={node.peer}"

    def change_members(self, *words: str) -> None:
        """Runs a change to its end."""
        self.deployment.admin(*words, "-g", self.group.name, "--wait", str(TIMEOUT_S))

    def retire_victim(self) -> None:
        """Takes a removed member's machine away, and updates the others' files."""
        self.group.nodes.remove(self.victim)
        if self.victim.process.pid:
            stop(self.victim.process)
        self.victim.machine.close()
        for node in self.group.nodes:
            self.deployment.configure(self.group, node)
        assert set(self.group.leader().status()["voters"]) == {node.id for node in self.group.nodes}


def kill_leader(target: Target) -> None:
    target.make_leader(target.victim)
    target.kill([target.victim])


def kill_majority(target: Target) -> None:
    target.kill(target.group.expendable)


def pause_leader(target: Target) -> None:
    leader = target.victim
    target.make_leader(leader)
    leader.process.send_signal(signal.SIGSTOP)
    try:
        time.sleep(target.length_s)
        target.group.leader(without=leader)
    finally:
        leader.process.send_signal(signal.SIGCONT)


def cut_leader_from_peers(target: Target) -> None:
    leader = target.group.leader()
    with leader.machine.cut_off([node.machine.address for node in target.group.others(leader)]):
        time.sleep(target.length_s)
        target.group.leader(without=leader)


def cut_leader_from_hub(target: Target) -> None:
    """It keeps its peers, but loses the proxy, the name servers, the backup and the bucket."""
    with target.group.leader().machine.cut_off([HUB]):
        time.sleep(target.length_s)


def cut_one_link(target: Target) -> None:
    leader = target.group.leader()
    with leader.machine.cut_off([target.group.others(leader)[0].machine.address]):
        time.sleep(target.length_s)


def fill_leader_disk(target: Target) -> None:
    target.make_leader(target.victim)
    target.fill([target.victim])


def fill_majority_disks(target: Target) -> None:
    target.fill(target.group.expendable)


def replace_disk(target: Target) -> None:
    stop(target.victim.process, signal.SIGKILL)
    shutil.rmtree(target.victim.machine.disk / "store")
    target.victim.process.start()


def replace_dead_member(target: Target) -> None:
    stop(target.victim.process, signal.SIGKILL)
    target.change_members("replaceMember", target.victim.id, "--with", target.start_new_node())
    target.retire_victim()


def add_and_remove_member(target: Target) -> None:
    target.change_members("addMember", target.start_new_node())
    target.change_members("removeMember", target.victim.id)
    target.retire_victim()


FAULTS: list[Callable[[Target], None]] = [
    kill_leader, kill_majority, pause_leader, cut_leader_from_peers, cut_leader_from_hub, cut_one_link,
    fill_leader_disk, fill_majority_disks, replace_disk, replace_dead_member, add_and_remove_member]


def inject(deployment: Deployment, seed: int, duration_s: float) -> Iterator[str]:
    """Runs shuffled rounds of all faults, at least one round, and yields each fault's name once the groups have recovered from it."""
    chance, deadline, is_first_round = random.Random(seed), time.monotonic() + duration_s, True
    while True:
        for fault in chance.sample(FAULTS, len(FAULTS)):
            if not is_first_round and time.monotonic() > deadline:
                return
            group = chance.choice(deployment.groups)
            target = Target(deployment, group, chance.choice(group.expendable), chance.uniform(*LENGTH_S))
            report(f"{fault.__name__} in {group.name}: leader {group.leader().id}, victim {target.victim.id}, {target.length_s:.0f} s")
            fault(target)
            deployment.wait_until_healthy()
            yield fault.__name__
            # A leak in the leader's work shows only if the spared node does its share of it.
            if chance.random() < 0.5:
                target.make_leader(group.spared)
            time.sleep(CALM_S)
        is_first_round = False
