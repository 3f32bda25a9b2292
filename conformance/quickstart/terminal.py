"""Commands as somebody types them into a terminal, and what comes back."""

import os
import pathlib
import signal
import subprocess
from collections.abc import Mapping

from suite.waiting import wait_for

LINES_SHOWN = 20


class Terminal:
    """A shell that runs commands one after the other, and stops at the first that fails."""

    def __init__(self, commands: str, home: pathlib.Path, programs: pathlib.Path, variables: Mapping[str, str]) -> None:
        """Starts them in the directory `home`, with `programs` on the path and `variables` in the environment."""
        self.log = home / f"terminal-{len(list(home.glob('terminal-*')))}.log"
        environment = dict(os.environ, PATH=f"{programs}:{os.environ['PATH']}", **variables)
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                ["bash", "-ec", commands],
                cwd=home,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )

    def wait_for(self, text: str, times: int, within_s: float) -> None:
        """Waits until it has shown `text` in so many different lines; raises RuntimeError if it ends before."""

        def shown() -> bool:
            has_ended = self.process.poll() is not None
            lines = self.log.read_text(errors="replace").splitlines()
            if len({line for line in lines if text in line}) >= times:
                return True
            if has_ended:
                last = "\n    ".join(lines[-LINES_SHOWN:])
                raise RuntimeError(f"ended with {self.process.returncode} before {text!r} came:\n    {last}")
            return False

        wait_for(f"{times} lines with {text!r}", shown, within_s)

    def wait_for_end(self, within_s: float) -> None:
        """Waits until all commands are done; raises RuntimeError if one failed or goes on."""
        wait_for("the end of the last command", lambda: self.process.poll() is not None, within_s)
        if self.process.returncode:
            raise RuntimeError(f"the last command ended with {self.process.returncode}: {self.log}")

    def close(self) -> None:
        """Ends all that it started."""
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
