"""Alternating rounds. Only one setup runs at a time, and each round starts it on empty stores."""

import functools
import pathlib
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from .binaries import Builds
from .generator import generate
from .group import TriremeGroup
from .model import BenchmarkError, Case, Load, Sample, Setup, System
from .nats import NatsCluster
from .processes import Servers
from .rocketmq import RocketMqGroup

T = TypeVar("T")


def rotated(items: Sequence[T], steps: int) -> list[T]:
    first = steps % len(items)
    return [*items[first:], *items[:first]]


def schedule(cases: Sequence[Case], number: int, has_old: bool) -> Iterator[tuple[Setup, list[Load]]]:
    """The order of round `number`. The two builds stay next to each other, so that the machine drifts little between them."""
    for setup in rotated(list(dict.fromkeys(case.setup for case in cases)), number):
        loads = rotated([case.load for case in cases if case.setup == setup], number)
        variants = [setup, setup.old()] if has_old and setup.system is System.TRIREME else [setup]
        for variant in rotated(variants, number):
            yield variant, loads


def start(setup: Setup, servers: Servers, builds: Builds) -> Callable[[Load, float], Sample | None]:
    """Starts the servers, and returns the function that measures a load on them."""
    if setup.system is System.BASELINE:
        return functools.partial(generate, [builds.current, "bench", "floor", "--json", "--dir", servers.directory])
    if setup.system is System.NATS:
        return NatsCluster(servers).measure
    if setup.system is System.ROCKETMQ:
        return RocketMqGroup(servers, builds).measure
    return TriremeGroup(servers, builds, setup).measure


def run_round(cases: Sequence[Case], number: int, builds: Builds, seconds: float, directory: pathlib.Path) -> dict[Case, Sample]:
    samples = {}
    for setup, loads in schedule(cases, number, builds.old is not None):
        with Servers(directory) as servers:
            measure = start(setup, servers, builds)
            for load in loads:
                case = Case(load, setup)
                try:
                    if sample := measure(load, seconds * load.length):
                        samples[case] = sample
                    servers.check()
                except (BenchmarkError, OSError) as error:
                    # A server's exit explains more than the failures that it causes.
                    servers.check()
                    raise BenchmarkError(f"{setup.system}, {case.title}: {error}") from error
    return samples
