"""Samples the memory, open files and disk use of the processes that are never killed, and judges whether they level off."""

import collections
import concurrent.futures
import contextlib
import os
import pathlib
import statistics
import threading
import time
from collections.abc import Iterator, Sequence

from .deployment import Deployment
from .machines import DISK_BYTES
from .streams import RETENTION_MINUTES

MEMORY, FILES, DISK = "memory (MiB)", "open files", "disk (MiB)"
INTERVAL_S = 5
# The first third of a run is left for warming up, and must cover two retention times.
JUDGED_FROM_MINUTES = 3 * 2 * RETENTION_MINUTES
# A level may rise by this share or by its slack, whichever is more.
GROWTH_MAX = 0.1
SLACK = {MEMORY: 2, FILES: 8, DISK: 2}
# A disk that has filled up is level too.
DISK_MAX_MIB = DISK_BYTES // 2 >> 20

# By process and resource.
Samples = dict[tuple[str, str], list[float]]


def levels(samples: Sequence[float]) -> list[float]:
    """The median of each third of the run, which ignores the peaks during faults."""
    return [statistics.median(samples[len(samples) * third // 3:len(samples) * (third + 1) // 3]) for third in range(3)]


def levels_off(resource: str, samples: Sequence[float]) -> bool:
    """Whether the last third is no higher than the second, within the tolerance."""
    _, second, last = levels(samples)
    if resource == DISK and last > DISK_MAX_MIB:
        return False
    return last - second <= max(GROWTH_MAX * second, SLACK[resource])


def measure(deployment: Deployment) -> Iterator[tuple[str, str, float]]:
    """Yields a process, a resource and its current use."""
    spared = [group.spared for group in deployment.groups]
    others = [process for name, process in deployment.processes.copy().items() if not name.startswith("broker")]
    for process in [*(node.process for node in spared), *others]:
        # A process that has exited fails another check.
        with contextlib.suppress(OSError, IndexError):
            status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
            yield process.log.stem, MEMORY, int(status.split("RssAnon:")[1].split()[0]) / 1024
            yield process.log.stem, FILES, len(os.listdir(f"/proc/{process.pid}/fd"))
    for node in spared:
        yield node.process.log.stem, DISK, node.machine.used_bytes() / (1 << 20)


@contextlib.contextmanager
def sampling(deployment: Deployment) -> Iterator[Samples]:
    """Collects samples for the duration, and also writes them to `resources.csv`."""
    samples: Samples = collections.defaultdict(list)
    done = threading.Event()

    def sample() -> None:
        with (deployment.directory / "resources.csv").open("w", buffering=1) as table:
            while not done.wait(INTERVAL_S):
                for process, resource, value in measure(deployment):
                    samples[process, resource].append(value)
                    table.write(f"{time.strftime('%H:%M:%S')},{process},{resource},{value:.1f}\n")

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        sampler = pool.submit(sample)
        try:
            yield samples
        finally:
            done.set()
            sampler.result()
