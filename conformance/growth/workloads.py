"""The ways in which a group grows."""

import asyncio
import dataclasses
import json
import struct
import time
from collections.abc import Awaitable, Callable, Iterable

from speed.group import TriremeGroup
from speed.model import TOPIC, BenchmarkError
from speed.processes import run
from suite.remoting import UPDATE_AND_CREATE_TOPIC

from .client import Client

POP_MESSAGE = 200050
# Requests in flight, and connections that are being opened.
CONCURRENCY = 8
BENCH_RATE = 20_000
HOUR_S = 3_600


async def for_each(numbers: Iterable[int], step: Callable[[int], Awaitable[None]], concurrency: int = CONCURRENCY) -> None:
    remaining = iter(numbers)

    async def work() -> None:
        for number in remaining:
            await step(number)

    await asyncio.gather(*(work() for _ in range(concurrency)))


async def create_topics(_group: TriremeGroup, leader: str, size: int) -> None:
    """One at a time, as the tools do."""
    client = await Client.connect(leader)
    for number in range(size):
        await client.call(UPDATE_AND_CREATE_TOPIC, {"topic": f"topic-{number}", "defaultTopic": "TBW102", "readQueueNums": 8,
                                                    "writeQueueNums": 8, "perm": 6, "topicFilterType": "SINGLE_TAG", "order": "false"})
    client.transport.close()


def send(group: TriremeGroup, leader: str, size: int, *options: str) -> None:
    """Stores at least `size` small messages."""
    while size > 0:
        seconds = max(size / BENCH_RATE, 0.1)
        report = run(group.binary, "bench", "--json", "-n", group.namesrv, f"--addr={leader}", f"--topic={TOPIC}", "--size=16",
                     f"--rate={BENCH_RATE}", "--warmup=0", f"--duration={seconds}", *options, timeout_s=seconds + 60,
                     ROCKETMQ_HOME=group.tools_home(uses_tls=False))
        size -= json.loads(report)["sends"]["messages"]


async def send_timers(group: TriremeGroup, leader: str, size: int) -> None:
    await asyncio.to_thread(send, group, leader, size, f"--delay={HOUR_S}")


async def lease_messages(group: TriremeGroup, leader: str, size: int) -> None:
    """Pops messages for an hour, in 100 consumer groups, and acknowledges none."""
    await asyncio.to_thread(send, group, leader, size // 100)
    client = await Client.connect(leader)

    async def lease(number: int) -> None:
        leased = 0
        while leased < size // 100:
            units = await client.call(POP_MESSAGE, {
                "consumerGroup": f"group-{number}", "topic": TOPIC, "queueId": -1, "maxMsgNums": 32, "invisibleTime": HOUR_S * 1000,
                "pollTime": 0, "bornTime": time.time_ns() // 1_000_000, "initMode": 0, "expType": "TAG", "exp": "*"})
            if not units:
                raise BenchmarkError(f"a pop returned nothing after {leased} messages")
            at = 0
            while at < len(units):
                at, leased = at + struct.unpack_from(">I", units, at)[0], leased + 1

    await for_each(range(100), lease)
    client.transport.close()


@dataclasses.dataclass(frozen=True)
class Workload:
    """What to store, and which clients to connect, for a size."""

    title: str
    large_size: int
    store: Callable[[TriremeGroup, str, int], Awaitable[None]] | None = None
    # Each item is one connection, with its consumer groups.
    clients: Callable[[int], list[list[str]]] = lambda _size: [["consumers"]] * 10 + [[]] * 90


WORKLOADS = {
    "topics": Workload("Topics", 10_000, store=create_topics),
    "groups": Workload("Consumer groups", 10_000, clients=lambda size: [
        [f"group-{number}" for number in range(first, min(first + 10, size))] for first in range(0, size, 10)]),
    "members": Workload("Members of one group", 2_000, clients=lambda size: [["consumers"]] * size),
    "connections": Workload("Connections", 10_000, clients=lambda size: [[]] * size),
    "timers": Workload("Pending timers", 1_000_000, store=send_timers),
    "leases": Workload("Pending leases", 1_000_000, store=lease_messages),
}
