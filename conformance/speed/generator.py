"""One run of a load generator. All generators take the options of `trireme bench`, and print its JSON report."""

import json
import os
import time
from collections.abc import Sequence
from typing import Any

from .machine import observe
from .model import BODY_BYTES, BenchmarkError, Load, Sample
from .processes import child, finish

WARMUP_S = 0.3
# How far the producers of a pipeline may get ahead of its acknowledgments.
BACKLOG = 1000


def parse_report(report: dict[str, Any], load: Load) -> Sample:
    """The figures of a run in which nothing failed."""
    sample: Sample = {}
    for kind in ("sends", "reads") if load.groups else ("sends",):
        figures = report[kind]
        if figures["errors"] or not figures["messages"]:
            raise BenchmarkError(f"{kind} failed: {figures['errors'] or 'none completed'}")
        sample |= {f"{kind}_per_s": figures["messagesPerSecond"], f"{kind}_p50_ms": figures["p50Ms"], f"{kind}_p99_ms": figures["p99Ms"]}
    return sample


def generate(command: Sequence[object], load: Load, seconds: float, brokers: Sequence[int] = (), proxies: Sequence[int] = (),
             warmup_s: float = WARMUP_S, **variables: str) -> Sample:
    """Runs the load, and measures the CPU time of the given processes after its warm-up."""
    options = {"connections": load.connections, "in-flight": load.in_flight, "size": BODY_BYTES, "warmup": warmup_s, "duration": seconds,
               "rate": load.rate, "readers": min(load.groups, 1), "groups": load.groups, "ack": load.ack, "backlog": load.ack and BACKLOG,
               "batch": load.batch}
    # Otherwise this run would pay for earlier writes and deletions.
    os.sync()
    with child([*command, *(f"--{name}={value}" for name, value in options.items() if value)], **variables) as process:
        # This window precedes the generator's by its startup time, so we divide rates rather than totals.
        sample = observe(brokers, proxies, time.monotonic() + warmup_s, seconds)
        sample |= parse_report(json.loads(finish("the load generator", process)), load)
    for name in ("cpu", "proxy_cpu"):
        if f"{name}_percent" in sample:
            sample[f"{name}_us"] = sample[f"{name}_percent"] / 100 * 1e6 / sample["sends_per_s"]
    return sample
