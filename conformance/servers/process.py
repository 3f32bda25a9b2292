"""Server processes, and an owner that kills them."""

import contextlib
import dataclasses
import os
import pathlib
import signal
import subprocess
import urllib.request
from collections.abc import Mapping, Sequence

from suite.group import ANSWER_WITHIN_S, address_of
from suite.waiting import wait_for

TIMEOUT_S = 120


def is_ready(http: str) -> bool:
    """Whether `/readyz` at this address returns 200. Raises OSError, which means "not yet" to `wait_for`."""
    with urllib.request.urlopen(f"http://{address_of(http)}/readyz", timeout=ANSWER_WITHIN_S) as response:
        return response.status == 200


@dataclasses.dataclass
class Process:
    """A server process that can be signalled and started again. `pid` is given if `trireme up` started it first."""

    command: Sequence[object]
    log: pathlib.Path
    http: str = ""
    pid: int | None = None
    cwd: pathlib.Path | None = None
    env: Mapping[str, str] | None = dataclasses.field(default=None, repr=False)
    child: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Starts the process without waiting for it."""
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(list(map(str, self.command)), cwd=self.cwd, env=self.env,
                                          stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.pid = self.child.pid

    def send_signal(self, number: signal.Signals) -> None:
        """Sends a signal to the running process."""
        assert self.pid is not None
        os.kill(self.pid, number)

    def stop(self, number: signal.Signals) -> None:
        """Sends a signal, and waits for the process to exit."""
        self.send_signal(number)
        self.wait()

    def wait(self, timeout_s: float = TIMEOUT_S) -> None:
        """Waits for the process to exit."""
        wait_for(f"process {self.pid} to exit (log: {self.log})", self.has_exited, timeout_s)
        self.pid = None

    def has_exited(self) -> bool:
        """Whether the process is gone."""
        if self.pid is None:
            return True
        if self.child:
            return self.child.poll() is not None
        try:
            os.kill(self.pid, 0)
        except ProcessLookupError:
            return True
        return False

    def wait_until_ready(self) -> None:
        """Waits for `/readyz` to return 200."""
        wait_for(f"{self.http}/readyz (log: {self.log})", lambda: is_ready(self.http), TIMEOUT_S)

    def kill(self) -> None:
        """Ends the process if it still runs."""
        if not self.has_exited():
            with contextlib.suppress(ProcessLookupError):
                self.stop(signal.SIGKILL)


class Processes(contextlib.ExitStack):
    """Processes with their files in one directory. Leaving the context kills them, the newest first."""

    def __init__(self, directory: pathlib.Path) -> None:
        super().__init__()
        self.directory = directory

    def spawn(self, name: str, command: Sequence[object], http: str = "", cwd: pathlib.Path | None = None,
              env: Mapping[str, str] | None = None) -> Process:
        """Starts a process that logs to NAME.log."""
        process = Process(command, self.directory / f"{name}.log", http, cwd=cwd or self.directory, env=env)
        self.callback(process.kill)
        process.start()
        return process

    def write(self, name: str, text: str) -> pathlib.Path:
        """Writes a file that only this user can read, because it may hold a secret."""
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(mode=0o600)
        path.write_text(text)
        return path

    def write_properties(self, name: str, properties: Mapping[str, object]) -> pathlib.Path:
        """Writes NAME.conf."""
        return self.write(f"{name}.conf", "".join(f"{key}={value}\n" for key, value in properties.items()))
