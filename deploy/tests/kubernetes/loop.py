"""A background thread whose failure fails the test."""

import threading
from collections.abc import Callable

STOP_TIMEOUT_S = 120


class Loop:
    """Calls `step` at an interval until it is stopped, or until `step` raises an exception."""

    def __init__(self, step: Callable[[], None], interval_s: float = 0.2) -> None:
        self.stopping = threading.Event()
        self.error: Exception | None = None
        self.thread = threading.Thread(target=self.run, args=(step, interval_s), daemon=True)
        self.thread.start()

    def run(self, step: Callable[[], None], interval_s: float) -> None:
        """The thread's body."""
        try:
            while not self.stopping.wait(interval_s):
                step()
        except Exception as error:  # noqa: BLE001 - `check` raises it in the test's thread
            self.error = error

    def check(self) -> None:
        """Raises RuntimeError if the loop has failed."""
        if self.error:
            raise RuntimeError("a background thread failed") from self.error

    def stop(self) -> None:
        """Waits for the current step, and then calls `check`."""
        self.stopping.set()
        self.thread.join(STOP_TIMEOUT_S)
        self.check()
