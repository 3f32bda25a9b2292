"""The procedure of docs/migrating.md, with the same `trireme admin` commands."""

import json
import time
import typing

from servers.cluster import Cluster
from servers.process import Process
from suite.waiting import wait_for

from .brokers import NEW, OLD, start_new, stop_old
from .load import ORDERED, WORKLOADS, Load, topic_of

QUEUES = "4"
TIMEOUT_S = 300
POLL_INTERVAL_S = 1
# Clients refresh their routes every 30 s.
QUIET_S = 35
UNORDERED = tuple(workload for workload in WORKLOADS if workload != ORDERED)


class Procedure:
    """The operator's steps. Each one returns when the manual says to continue."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.started_at = time.monotonic()

    def log(self, step: str) -> None:
        """Prints the progress."""
        print(f"{time.monotonic() - self.started_at:4.0f} s  {step}", flush=True)

    def admin(self, *words: str) -> typing.Any:
        """Runs a verb and returns its JSON output; raises ValueError if it fails."""
        return json.loads(self.cluster.run("admin", *words, "--json", timeout_s=TIMEOUT_S))

    def wait_until(self, what: str, condition: typing.Callable[[], bool]) -> None:
        """Polls a condition that runs commands, slowly enough to leave the servers some CPU."""
        def poll() -> bool:
            time.sleep(POLL_INTERVAL_S)
            return condition()
        wait_for(what, poll, TIMEOUT_S)

    def master(self, broker: str) -> str:
        """A group's leader, which leaves the routes briefly if its lease lapses on a busy machine."""
        return str(wait_for(f"the leader of {broker}", lambda: self.cluster.master(broker), TIMEOUT_S))

    def create_topics(self, broker: str, perm: str) -> None:
        """Creates every consumer group and topic on one broker group."""
        leader = self.master(broker)
        for topic in map(topic_of, WORKLOADS):
            self.admin("updateSubGroup", "-b", leader, "-g", topic)
            self.admin("updateTopic", "-b", leader, "-t", topic, "-r", QUEUES, "-w", QUEUES, "-p", perm)

    def queues(self, broker: str, *words: str) -> list[dict[str, typing.Any]]:
        """The rows of a verb's queue table that belong to one broker group."""
        return [row for row in self.admin(*words)["queues"] if row["brokerName"] == broker]

    def wait_for_consumers(self) -> None:
        """Waits until a consumer owns each new queue."""
        def is_assigned(topic: str) -> bool:
            rows = self.queues(NEW, "consumerProgress", "-g", topic, "-t", topic, "-s", "true")
            return len(rows) == int(QUEUES) and all(row["clientId"] for row in rows)
        self.wait_until("a consumer on each new queue", lambda: all(is_assigned(topic_of(workload)) for workload in WORKLOADS))

    def switch(self, workloads: tuple[str, ...], source: str, target: str) -> None:
        """Opens the target's queues for producers, then closes the source's."""
        for topic in map(topic_of, workloads):
            self.admin("updateTopicPerm", "-b", self.master(target), "-t", topic, "-p", "6")
            self.admin("updateTopicPerm", "-b", self.master(source), "-t", topic, "-p", "4")

    def drain(self, workloads: tuple[str, ...], broker: str) -> None:
        """Waits until the broker's queues, retry topics included, have stopped growing and have no lag."""
        last_ends: list[int] = []
        changed_at = time.monotonic()

        def is_drained() -> bool:
            nonlocal last_ends, changed_at
            rows = [row for workload in workloads for row in self.queues(broker, "consumerProgress", "-g", topic_of(workload))]
            ends = sorted(row["brokerOffset"] for row in rows)
            if ends != last_ends:
                last_ends, changed_at = ends, time.monotonic()
            return bool(rows) and time.monotonic() - changed_at >= QUIET_S and not any(row["diff"] for row in rows)
        self.wait_until(f"{broker} to drain", is_drained)

    def wait_for_traffic(self, load: Load, broker: str, workloads: tuple[str, ...] = WORKLOADS) -> None:
        """Waits until messages that are sent from now on arrive through the broker."""
        since = time.monotonic()
        self.wait_until(f"messages through {broker}", lambda: load.has_delivered(broker, since, workloads))

    def run(self, load: Load, old_nodes: list[Process], first_port: int) -> None:
        """Moves all topics, with one rollback on the way, and stops the old group."""
        self.wait_for_traffic(load, OLD)
        self.log("join the cluster")
        start_new(self.cluster, first_port)
        self.log("create the groups and the read-only topics")
        self.create_topics(NEW, perm="4")
        self.wait_for_consumers()
        self.log("move the unordered topics")
        self.switch(UNORDERED, OLD, NEW)
        self.wait_for_traffic(load, NEW, UNORDERED)
        self.log("roll back")
        self.switch(UNORDERED, NEW, OLD)
        self.drain(UNORDERED, NEW)
        self.log("move them again; pause the ordered topic's producer")
        self.switch(UNORDERED, OLD, NEW)
        load.set_paused(ORDERED, True)
        self.switch((ORDERED,), OLD, NEW)
        self.drain((ORDERED,), OLD)
        self.log("resume the ordered topic's producer")
        load.set_paused(ORDERED, False)
        self.drain(WORKLOADS, OLD)
        self.log("stop the DLedger group")
        stop_old(old_nodes)
        self.wait_for_traffic(load, NEW)
