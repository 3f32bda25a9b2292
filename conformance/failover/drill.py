"""The course of a drill: warm up, inject one fault after another, and wait for the last deliveries."""

import time
import typing

from servers.cluster import Cluster

from .faults import FAULTS
from .history import History, Window
from .load import MEMBERS, Load

# Outlasts the 30 s after which clients refresh their routes and repeat their heartbeats.
DURATION_S = 32
SHORT_DURATION_S = 8
WAIT_LIMIT_S = 2.0
# Not a measurement: it only distinguishes a slow machine from a client that waits for its 30 s timeout.
SHORT_WAIT_LIMIT_S = 20.0
# Longer than any client timeout, route refresh, pop lease or check-back interval, also when two of them add up.
TIMEOUT_S = 150
POLL_INTERVAL_S = 0.25
# A window begins this long before its fault, to include the messages that are in flight.
IN_FLIGHT_S = 0.5

Condition = typing.Callable[[History], bool]


class Drill:
    """One cluster under load."""

    def __init__(self, cluster: Cluster, loads: list[Load]) -> None:
        self.cluster, self.loads = cluster, loads

    def wait_for_all(self, condition: Condition) -> list[str]:
        """Waits until the condition has held for every workload; returns the names of those for which it timed out."""
        pending = {f"{load.client.name} {name}": history for load in self.loads for name, history in load.histories.items()}
        deadline = time.monotonic() + TIMEOUT_S
        while pending and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL_S)
            for load in self.loads:
                load.update()
            pending = {name: history for name, history in pending.items() if not condition(history)}
        return list(pending)

    def wait_until_flowing(self, since: float, members: int, when: str) -> None:
        """Waits for messages sent after `since` to arrive in every workload; raises RuntimeError if they do not."""
        stalled = self.wait_for_all(lambda history: history.is_flowing(since, members))
        if stalled:
            raise RuntimeError(f"no steady flow to {members} or more consumers within {TIMEOUT_S} s {when}: {', '.join(stalled)}")

    def run(self, faults: list[str], duration_s: float) -> list[Window]:
        """Injects the faults in turn. The windows have no gaps, so the return of a node is judged as well."""
        started = time.monotonic()
        self.wait_until_flowing(started, MEMBERS, "of the start")
        # Once more, because the rebalance of a consumer that started late may have stalled a workload that had passed.
        self.wait_until_flowing(time.monotonic(), MEMBERS, "of the start")
        print(f"warmed up in {time.monotonic() - started:.0f} s", flush=True)
        windows: list[Window] = []
        for fault in faults:
            fault_at = time.monotonic()
            start = windows[-1].end if windows else fault_at - IN_FLIGHT_S
            print(f"{fault}: {FAULTS[fault].__doc__}", flush=True)
            with FAULTS[fault](self.cluster):
                self.wait_until_flowing(fault_at + duration_s, 1, f"of the fault `{fault}`")
            self.wait_until_flowing(time.monotonic(), MEMBERS, f"of the repair of `{fault}`")
            windows.append(Window(start, fault_at, time.monotonic() - IN_FLIGHT_S))
        # Whatever is still missing after this wait is reported as lost.
        self.wait_for_all(lambda history: not history.undelivered(windows[0].start, windows[-1].end))
        return windows
