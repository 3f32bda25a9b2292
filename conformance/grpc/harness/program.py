"""A running SDK program: commands go to its standard input, and replies and events come from its standard output."""

import concurrent.futures
import itertools
import json
import os
import pathlib
import subprocess
import threading
import time
from collections.abc import Callable
from typing import Any

from .sdk import Sdk

Json = dict[str, Any]

# Keeps message bodies from filling the transcript.
TRANSCRIPT_LINE_MAX = 1000


class SdkError(Exception):
    """A call of the SDK failed."""


class ProgramError(Exception):
    """The program exited, or did not reply."""


class Program:
    """One process, shared by concurrent cases. It logs to `stderr.log` and `transcript.log` in its directory."""

    def __init__(self, sdk: Sdk, directory: pathlib.Path, deadline_s: float) -> None:
        self.sdk, self.deadline_s = sdk, deadline_s
        # By client name. Listeners see events in order, and must not block or send commands.
        self.listeners: dict[str, Callable[[Json], None]] = {}
        self._ids = itertools.count(1)
        self._pending: dict[int, concurrent.futures.Future[Json]] = {}
        self._input_lock = threading.Lock()
        directory.mkdir(parents=True, exist_ok=True)
        self._transcript = (directory / "transcript.log").open("ab", buffering=0)
        environment = {**os.environ, "HOME": str(directory), **sdk.environment}
        with (directory / "stderr.log").open("ab") as log:
            self._process = subprocess.Popen(sdk.command(sdk, directory), cwd=directory, env=environment,
                                             stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    @property
    def is_running(self) -> bool:
        """Whether it has not exited."""
        return self._process.poll() is None

    def call(self, op: str, **fields: object) -> Json:
        """Runs a command and returns its reply. Raises `SdkError` or `ProgramError`."""
        try:
            reply = self.submit(op, **fields).result(self.deadline_s)
        except concurrent.futures.TimeoutError:
            raise ProgramError(f"{op}: no reply within {self.deadline_s:.0f} s") from None
        if reply.get("error") is not None:
            raise SdkError(f"{op}: {reply['error']}")
        return reply

    def submit(self, op: str, **fields: object) -> concurrent.futures.Future[Json]:
        """Starts a command without waiting for it. Fields that are `None` are left out."""
        assert self._process.stdin
        command_id, reply = next(self._ids), concurrent.futures.Future[Json]()
        self._pending[command_id] = reply
        line = json.dumps({"id": command_id, "op": op, **without_none(fields)}).encode() + b"\n"
        self._record(b">", line)
        try:
            with self._input_lock:
                self._process.stdin.write(line)
                self._process.stdin.flush()
        except OSError:
            self._fail(command_id)
        return reply

    def kill(self) -> None:
        """Ends the process and all of its clients."""
        self._process.kill()
        self._reader.join()

    def _read(self) -> None:
        assert self._process.stdout
        for line in self._process.stdout:
            self._record(b"<", line)
            try:
                parsed = json.loads(line)
            except ValueError:
                continue
            if isinstance(parsed, dict):
                self._dispatch(parsed)
        self._process.wait()
        for command_id in list(self._pending):
            self._fail(command_id)

    def _dispatch(self, line: Json) -> None:
        if "event" in line:
            if listener := self.listeners.get(line["client"]):
                listener(line)
        elif reply := self._pending.pop(line.get("id", 0), None):
            reply.set_result(line)

    def _fail(self, command_id: int) -> None:
        if reply := self._pending.pop(command_id, None):
            reply.set_exception(ProgramError(f"the program exited with status {self._process.wait()}"))

    def _record(self, direction: bytes, line: bytes) -> None:
        self._transcript.write(b"%.3f %s %s\n" % (time.time(), direction, line.rstrip()[:TRANSCRIPT_LINE_MAX]))


def without_none(fields: Json) -> Json:
    """The fields that have a value."""
    return {name: value for name, value in fields.items() if value is not None}
