"""Ends every process that a run has started, even if pytest or one of its workers dies before its teardown."""

import contextlib
import ctypes
import os
import pathlib
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import NoReturn

from suite.waiting import WaitedTooLong, wait_for

PR_SET_CHILD_SUBREAPER = 36
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
# For the whole run, including builds.
RUN_TIMEOUT_S = 4 * 3600
TEARDOWN_TIMEOUT_S = 10
KILL_TIMEOUT_S = 60


class Stopped(BaseException):
    """A signal, or the run's deadline, has ended the run."""

    def __init__(self, number: int) -> None:
        super().__init__(f"not finished within {RUN_TIMEOUT_S} s" if number == signal.SIGALRM else "interrupted")
        self.status = 128 + number


@contextlib.contextmanager
def supervised() -> Iterator[None]:
    """Raises `Stopped` on a signal, and kills all descendants afterward. Only Linux lets us adopt and find them."""
    def ignore_signals() -> None:
        signal.alarm(0)
        for number in STOP_SIGNALS:
            signal.signal(number, signal.SIG_IGN)

    def stop(number: int, _frame: object) -> NoReturn:
        ignore_signals()
        raise Stopped(number)

    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    for number in (*STOP_SIGNALS, signal.SIGALRM):
        # `nohup` must keep its effect.
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, stop)
    signal.alarm(RUN_TIMEOUT_S)
    try:
        yield
    finally:
        ignore_signals()
        wait_for("the remaining processes to exit", lambda: not kill_children(), KILL_TIMEOUT_S)


def call(command: Sequence[str], environment: Mapping[str, str]) -> int:
    """Runs a command inside `supervised`, and returns its status. If the run is stopped, the command gets one SIGINT."""
    process = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, process_group=0)

    def has_exited() -> bool:
        if (status := reap().get(process.pid)) is not None:
            process.returncode = status
        return process.returncode is not None

    try:
        while not has_exited():
            time.sleep(0.05)
    except Stopped:
        with contextlib.suppress(ProcessLookupError, WaitedTooLong):
            os.killpg(process.pid, signal.SIGINT)
            wait_for("the teardown", has_exited, TEARDOWN_TIMEOUT_S)
        raise
    finally:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGKILL)
    return process.returncode


def reap() -> dict[int, int]:
    """Collects the children that have exited, adopted ones included; returns their statuses by process id."""
    statuses = {}
    with contextlib.suppress(ChildProcessError):
        while (exited := os.waitpid(-1, os.WNOHANG))[0]:
            statuses[exited[0]] = os.waitstatus_to_exitcode(exited[1])
    return statuses


def kill_children() -> int:
    """Kills this process's children, whose own children it then adopts. Returns how many there were."""
    reap()
    killed = 0
    for stat in pathlib.Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            _state, parent, *_ = stat.read_bytes().rpartition(b")")[2].split()
            if int(parent) == os.getpid():
                os.kill(int(stat.parent.name), signal.SIGKILL)
                killed += 1
    return killed
