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
from typing import TypeVar

from servers.process import Process, Processes
from suite.waiting import wait_for

from .model import BenchmarkError

HOST = "127.0.0.1"
TIMEOUT_S = 60
# Clear of all default ports, and of the ephemeral range, where an outgoing connection could take one.
PORTS = range(12_000, 20_000)
# These would change how the servers and the load generator are configured.
IGNORED_VARIABLES = ("TRIREME_", "ROCKETMQ_", "NAMESRV_", "JAVA_", "JDK_JAVA_", "_JAVA_")
DIES_WITH_PARENT = ("setpriv", "--pdeathsig", "KILL")

T = TypeVar("T")


def inherited_variables() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith(IGNORED_VARIABLES)}


@contextlib.contextmanager
def child(command: Sequence[object], **variables: str) -> Iterator[subprocess.Popen[str]]:
    """Starts a command, and kills its process group afterward. If we are killed first, the kernel kills the command."""
    with subprocess.Popen([*DIES_WITH_PARENT, *map(str, command)], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                          text=True, errors="replace", env=inherited_variables() | variables, start_new_session=True) as process:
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


class Servers(Processes):
    """Servers with a fresh directory. Leaving the context kills them and deletes it."""

    def __init__(self, parent: pathlib.Path) -> None:
        directory = tempfile.TemporaryDirectory(dir=parent)
        super().__init__(pathlib.Path(directory.name))
        self.callback(directory.cleanup)
        self.processes: dict[str, Process] = {}

    def start(self, name: str, *command: object) -> int:
        """Starts a server, and returns its process id. The scheduler may share time by session, so each gets its own."""
        process = self.processes[name] = self.spawn(name, ["setsid", *DIES_WITH_PARENT, *command], env=inherited_variables())
        assert process.pid
        return process.pid

    def check(self) -> None:
        """Raises an error if a server has exited."""
        for name, process in self.processes.items():
            if process.child and process.has_exited():
                log = process.log.read_text(errors="replace")
                raise BenchmarkError(f"{name} exited with status {process.child.returncode}: {last_line(log)}")

    def wait_for(self, what: str, condition: Callable[[], T | None]) -> T:
        """Waits for a true value, but no longer than the servers run."""
        def poll() -> T | None:
            self.check()
            return condition()

        return wait_for(what, poll, TIMEOUT_S)
