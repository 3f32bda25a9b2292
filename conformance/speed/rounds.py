"""Alternating rounds. Only one setup runs at a time, and each round starts it on empty stores, except for RocketMQ."""

import contextlib
import functools
import pathlib
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from .binaries import Builds
from .generator import generate
from .group import TriremeGroup
from .grpc_floor import measure_grpc_floor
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


class Rounds(contextlib.ExitStack):
    """The rounds of one section."""

    def __init__(self, builds: Builds, directory: pathlib.Path) -> None:
        super().__init__()
        self.builds, self.directory = builds, directory

    @functools.cached_property
    def rocketmq(self) -> RocketMqGroup:
        """It takes minutes to warm up, so all rounds share it."""
        return RocketMqGroup(self.enter_context(Servers(self.directory)), self.builds)

    @contextlib.contextmanager
    def running(self, setup: Setup) -> Iterator[tuple[Servers, Callable[[Load, float], Sample | None]]]:
        """Yields the servers, and the function that measures a load on them."""
        if setup.system is System.ROCKETMQ:
            with self.rocketmq.resumed():
                yield self.rocketmq.servers, self.rocketmq.measure
            return
        with Servers(self.directory) as servers:
            if setup.system is System.BASELINE:
                yield servers, functools.partial(generate, [self.builds.current, "bench", "floor", "--json", "--dir", servers.directory])
            elif setup.system is System.GRPC_BASELINE:
                yield servers, functools.partial(measure_grpc_floor, servers, self.builds)
            elif setup.system is System.NATS:
                yield servers, NatsCluster(servers).measure
            else:
                yield servers, TriremeGroup(servers, self.builds, setup).measure

    def run(self, cases: Sequence[Case], number: int, seconds: float) -> dict[Case, Sample]:
        samples = {}
        for setup, loads in schedule(cases, number, self.builds.old is not None):
            with self.running(setup) as (servers, measure):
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
