"""Load from stock clients, with the failover drill's programs and its checks."""

import contextlib
import time

from failover.history import History, Limits, Result, Window
from failover.load import MEMBERS, Load
from suite.clients import choose
from suite.waiting import WaitedTooLong, wait_for

from .tools import scratch

CLIENTS = ["java-5.5.0", "go"]
# Longer than any client timeout, route refresh or pop lease, also when two of them add up.
TIMEOUT_S = 150


class StockLoad:
    """Producers and consumers of each library. Each workload sends ten messages per second to a topic of its own."""

    def __init__(self, clients: list[str] | None = None, workloads: tuple[str, ...] = ("plain", "orderly")) -> None:
        self.loads = [Load(client, groups=1) for client in choose(clients or CLIENTS)]
        for load in self.loads:
            load.histories = {name: history for name, history in load.histories.items() if name in workloads}
        self.started_at = 0.0

    def topics(self) -> list[str]:
        """The topics that must exist before `start`."""
        return [f"{load.prefix}-{workload}" for load in self.loads for workload in load.histories]

    def start(self, namesrv: str, retries: bool = True) -> None:
        """Starts the clients, and waits until messages flow. Without `retries`, every failed attempt is a failed send."""
        directory = scratch("clients")
        for load in self.loads:
            load.start(namesrv, directory, retries)
        self.wait_until_flowing(MEMBERS)
        self.started_at = time.monotonic()

    def wait_until_flowing(self, members: int = 1) -> None:
        """Waits until, in every workload, messages that were sent after this call have been delivered."""
        since = time.monotonic()
        for load in self.loads:
            for name, history in load.histories.items():
                def is_flowing(load: Load = load, history: History = history) -> bool:
                    load.update()
                    return history.is_flowing(since, members)
                wait_for(f"messages to flow for {load.client.name} {name}", is_flowing, TIMEOUT_S)

    def finish(self) -> dict[str, Result]:
        """Waits for the last deliveries, stops the clients, and returns each workload's figures since `start`."""
        window = Window(self.started_at, self.started_at, time.monotonic())
        self.wait_until_flowing()

        def is_delivered() -> bool:
            for load in self.loads:
                load.update()
            return not any(history.undelivered(window.start, window.end) for load in self.loads for history in load.histories.values())

        # Whatever is still missing afterwards is reported as lost.
        with contextlib.suppress(WaitedTooLong):
            wait_for("the last deliveries", is_delivered, TIMEOUT_S)
        self.kill()
        return {f"{load.client.name} {name}": history.evaluate(window) for load in self.loads for name, history in load.histories.items()}

    def kill(self) -> None:
        """Stops the clients."""
        for load in self.loads:
            load.kill()


def violations(results: dict[str, Result]) -> list[str]:
    """One line for each loss, reordering, failed send and duplicate."""
    limits = Limits(wait_s=None, allows_failed_sends=False, allows_duplicates=False)
    return [f"{name}: {violation}" for name, result in results.items() for violation in result.violations(limits)]
