"""What every `run` command does once it has translated its arguments for pytest. Needs only the standard library."""

import json
import os
import pathlib
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Sequence

from suite.binary import ROOT, find_trireme
from suite.install import NotInstalled
from suite.waiting import WaitedTooLong

from .counts import Counts
from .installs import install_tools
from .supervisor import Stopped, call, supervised


def flags(**values: object) -> list[str]:
    """Options for pytest. True is a switch, a list repeats its option, and False and None are left out."""
    return [f"--{name.replace('_', '-')}" + ("" if each is True else f"={each}") for name, value in values.items()
            for each in (value if isinstance(value, list) else [value]) if each is not None and each is not False]


def select(*conditions: str, **markers: Iterable[str] | None) -> list[str]:
    """Selects the tests that meet all conditions, and have one of the given names in each marker. No names means any."""
    choices = [" or ".join(f"{marker}(name={name!r})" for name in names or ()) for marker, names in markers.items()]
    return ["-m", " and ".join(f"({term})" for term in [*conditions, *choices] if term)]


def workers(jobs: int) -> list[str]:
    """Runs that many tests at once."""
    return [f"--numprocesses={jobs}"] if jobs > 1 else []


def build_trireme() -> list[str]:
    """Builds the binary once for all workers, unless $TRIREME names one; returns the option that passes it on."""
    trireme = find_trireme()
    if not shutil.which(trireme):
        raise NotInstalled(f"{trireme} is not an executable file")
    return flags(trireme=trireme)


def run_pytest(suite: str, arguments: Sequence[object], keep: bool = False, prepare: Callable[[], list[str]] = build_trireme) -> int:
    """Runs pytest, prints the closing line, and returns the exit status. `prepare` runs first, and returns more arguments."""
    directory = pathlib.Path(tempfile.mkdtemp(prefix=f"trireme-{suite}-"))
    counts_file = directory / "counts.json"
    try:
        with supervised():
            command = [install_tools("test"), "-m", "pytest", "-c", ROOT / "pyproject.toml", "--verbose", "--no-header",
                       *flags(basetemp=directory / "logs", counts=counts_file, keep=keep), *prepare(), *arguments]
            status = 1 if call(list(map(str, command)), {**os.environ, "TMPDIR": str(directory), "PYTHONUNBUFFERED": "1"}) else 0
    except (Stopped, NotInstalled, WaitedTooLong, OSError, subprocess.SubprocessError, SystemExit) as error:
        print(f"\nFAIL: {error}")
        status = error.status if isinstance(error, Stopped) else 1
    counts = Counts(**json.loads(counts_file.read_text())) if counts_file.exists() else Counts()
    if not counts.failed and (status or not counts.passed):
        print("FAIL: the run did not finish" if counts.passed else "FAIL: no test ran to its end")
        counts.failed = 1
    counts_file.unlink(missing_ok=True)
    if (counts.failed or keep) and any(directory.iterdir()):
        print(f"logs: {directory}")
    else:
        shutil.rmtree(directory, ignore_errors=True)
    print(f"\n{counts}", flush=True)
    return status or (1 if counts.failed else 0)
