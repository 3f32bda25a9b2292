"""Child processes that never outlive the benchmark, and their ports and directories."""

import contextlib
import os
import pathlib
import random
import signal
import socket
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeVar

from suite.waiting import wait_for

from .model import BenchmarkError

HOST = "127.0.0.1"
TIMEOUT_S = 60
# Clear of all default ports, and of the ephemeral range, where an outgoing connection could take one.
PORTS = range(12_000, 20_000)
# These would change how the servers and the load generator are configured.
IGNORED_VARIABLES = ("TRIREME_", "ROCKETMQ_", "NAMESRV_", "JAVA_", "JDK_JAVA_", "_JAVA_")

T = TypeVar("T")


@contextlib.contextmanager
def child(command: Sequence[object], output: Any = subprocess.PIPE, **variables: str) -> Iterator[subprocess.Popen[str]]:
    """Starts a command, and kills its process group afterward. If we are killed first, the kernel kills the command."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(IGNORED_VARIABLES)}
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *map(str, command)], stdin=subprocess.DEVNULL, stdout=output, stderr=output,
                          text=True, errors="replace", env=inherited | variables, start_new_session=True) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait(TIMEOUT_S)


def last_line(text: str) -> str:
    return text.strip().rpartition("\n")[2] or "no output"


def finish(name: str, process: subprocess.Popen[str], timeout_s: float = TIMEOUT_S) -> str:
    """Waits for a child to succeed, and returns its output."""
    try:
        output, errors = process.communicate(timeout=timeout_s)
    except subprocess.TimeoutExpired:
        raise BenchmarkError(f"{name} did not finish within {timeout_s} s") from None
    if process.returncode:
        raise BenchmarkError(f"{name} exited with status {process.returncode}: {last_line(output or errors)}")
    return output.strip()


def run(*command: object, timeout_s: float = TIMEOUT_S, **variables: str) -> str:
    """Runs a command, and returns its output."""
    with child(command, **variables) as process:
        return finish(str(command[0]), process, timeout_s)


def free_ports(count: int) -> range:
    """Consecutive ports that are free now."""
    for first in random.sample(PORTS[:-count], 100):
        ports = range(first, first + count)
        with contextlib.suppress(OSError):
            for port in ports:
                socket.create_server((HOST, port)).close()
            return ports
    raise BenchmarkError(f"found no {count} consecutive free ports from {PORTS.start} to {PORTS.stop}")


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        probe.settimeout(TIMEOUT_S)
        return probe.connect_ex((HOST, port)) == 0


class Servers(contextlib.ExitStack):
    """Servers with a fresh directory. Leaving the context kills them and deletes it."""

    def __init__(self, parent: pathlib.Path) -> None:
        super().__init__()
        self.directory = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(dir=parent)))
        self.processes: dict[str, subprocess.Popen[str]] = {}

    def start(self, name: str, *command: object) -> int:
        """Starts a server, and returns its process id."""
        with open(self.directory / f"{name}.log", "wb") as log:
            self.processes[name] = self.enter_context(child(command, log))
        return self.processes[name].pid

    def write(self, name: str, text: str) -> pathlib.Path:
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(mode=0o600)
        path.write_text(text)
        return path

    def check(self) -> None:
        """Raises an error if a server has exited."""
        for name, process in self.processes.items():
            if process.poll() is not None:
                log = (self.directory / f"{name}.log").read_text(errors="replace")
                raise BenchmarkError(f"{name} exited with status {process.returncode}: {last_line(log)}")

    def wait_for(self, what: str, condition: Callable[[], T | None]) -> T:
        """Waits for a true value, but no longer than the servers run."""
        def poll() -> T | None:
            self.check()
            return condition()

        return wait_for(what, poll, TIMEOUT_S)
