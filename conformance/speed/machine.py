"""What Linux reports about the hardware and about the CPU usage of processes."""

import contextlib
import os
import pathlib
import platform
import re
import time
from collections.abc import Sequence

from .model import Sample
from .processes import last_line, run

GIB = 1 << 30
CPUCLOCK_SCHED = 2


def file_system(directory: pathlib.Path) -> str:
    return last_line(run("df", "--output=fstype", directory))


def describe(directory: pathlib.Path) -> str:
    """The processors, the memory, the kernel, and the file system of `directory`."""
    model = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / GIB
    return (f"{len(os.sched_getaffinity(0))} cores ({model[1] if model else platform.machine()}), {memory_gib:.0f} GiB of memory, "
            f"{file_system(directory)}, Linux {platform.release().partition('-')[0]}")


def steal_seconds() -> float:
    """The time that a virtual machine's average processor has waited for its host."""
    return int(pathlib.Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK") / (os.cpu_count() or 1)


def cpu_seconds(pids: Sequence[int]) -> float:
    """The CPU time of all threads, to the nanosecond. The clock ids are those of `clock_getcpuclockid`, which Python lacks."""
    return sum(time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED) for pid in pids)


def context_switches(pids: Sequence[int]) -> dict[str, int]:
    """Voluntary and involuntary switches by thread, since a thread's count vanishes when it exits."""
    counts = {}
    for pid in pids:
        for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                counts[thread.name] = sum(map(int, re.findall(r"ctxt_switches:\s*(\d+)", (thread / "status").read_text())))
    return counts


def observe(brokers: Sequence[int], proxies: Sequence[int], start: float, seconds: float) -> Sample:
    """The usage during a window that begins at `start` on the monotonic clock."""
    watched = {name: pids for name, pids in (("cpu_percent", brokers), ("proxy_cpu_percent", proxies)) if pids}
    time.sleep(max(0, start - time.monotonic()))
    started, before = time.monotonic(), {name: cpu_seconds(pids) for name, pids in watched.items()}
    switches, steal = context_switches(brokers), steal_seconds()
    time.sleep(max(0, started + seconds - time.monotonic()))
    elapsed = time.monotonic() - started
    sample = {name: 100 * (cpu_seconds(pids) - before[name]) / elapsed for name, pids in watched.items()}
    sample["steal_percent"] = 100 * (steal_seconds() - steal) / elapsed
    if brokers:
        sample["switches_per_s"] = sum(count - switches.get(thread, 0) for thread, count in context_switches(brokers).items()) / elapsed
    return sample
