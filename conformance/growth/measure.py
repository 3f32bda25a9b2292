"""One measurement: grow a fresh group, kill its leader, and reconnect every client."""

import asyncio
import contextlib
import dataclasses
import pathlib
import re
import signal
import time
import urllib.request
from collections.abc import Sequence

from speed.group import Node, TriremeGroup
from speed.machine import cpu_seconds
from speed.model import TOPIC, BenchmarkError
from speed.processes import HOST, TIMEOUT_S
from suite.group import read_json
from suite.remoting import Refused, call, masters

from .client import Client
from .workloads import Workload, for_each

SEND_MESSAGE_V2 = 310
# The servers are quiet once they use less of a core than this, for longer than a large group's notifications pause.
QUIET_CPU, QUIET_S = 0.25, 2.5


@dataclasses.dataclass(frozen=True)
class Figures:
    """CPU times are those of all servers. Memory is the leader's anonymous memory."""

    grow_cpu_s: float
    memory_mib: float
    failover_ms: float
    reconnect_cpu_s: float
    leave_cpu_s: float
    pause_ms: float
    extra_elections: float


def anonymous_mib(pid: int) -> float:
    return int(re.findall(r"RssAnon:\s*(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[0]) / 1024


def longest_pause_ms(node: Node) -> float:
    """NaN for a build without the metric."""
    with urllib.request.urlopen(f"http://{HOST}:{node.http}/metrics", timeout=TIMEOUT_S) as response:
        found = re.search(rb"^rocketmq_raft_longest_pause_milliseconds\S* (\d+)", response.read(), re.MULTILINE)
    return float(found[1] if found else "nan")


def term(node: Node) -> int:
    return int(read_json(f"http://{HOST}:{node.http}/leader?local=true")["term"])


async def cpu_when_quiet(pids: Sequence[int]) -> float:
    """The CPU time used so far, once the servers have finished their work and been quiet for QUIET_S."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        before = cpu_seconds(pids)
        await asyncio.sleep(QUIET_S)
        if (after := cpu_seconds(pids)) - before < QUIET_CPU * QUIET_S:
            return after
    raise BenchmarkError(f"the servers are still busy after {TIMEOUT_S} s")


async def connect(address: str, groups: list[list[str]]) -> list[Client]:
    clients = []

    async def join(number: int) -> None:
        clients.append(client := await Client.connect(address))
        await client.heartbeat(number, groups[number])

    await for_each(range(len(groups)), join, concurrency=64)
    return clients


def fail_over(group: TriremeGroup, leader: Node) -> float:
    """Kills the leader, and returns the time until the one that the name server lists next has stored a message."""
    fields = {"a": "producers", "b": TOPIC, "c": "TBW102", "d": "8", "e": "0", "f": "0", "g": "0", "h": "0"}
    started = time.monotonic()
    group.servers.processes.pop(leader.name).send_signal(signal.SIGKILL)
    while time.monotonic() < started + TIMEOUT_S:
        for address in set(masters(group.namesrv)) - {f"{HOST}:{leader.remoting}"}:
            with contextlib.suppress(Refused, OSError):
                call(address, SEND_MESSAGE_V2, fields, b"probe")
                return 1000 * (time.monotonic() - started)
        time.sleep(0.002)
    raise BenchmarkError(f"no leader within {TIMEOUT_S} s")


async def measure(group: TriremeGroup, workload: Workload, size: int) -> Figures:
    def pids() -> list[int]:
        return [process.pid for process in group.servers.processes.values() if process.pid]

    leader = group.servers.wait_for("a leader", group.leader)
    first_term, address, start = term(leader), f"{HOST}:{leader.remoting}", cpu_seconds(pids())
    if workload.store:
        await workload.store(group, address, size)
    await connect(address, workload.clients(size))
    grow_cpu_s = await cpu_when_quiet(pids()) - start
    leader = group.servers.wait_for("a leader", group.leader)
    memory_mib, pause_ms = anonymous_mib(group.pids[group.nodes.index(leader)]), longest_pause_ms(leader)
    elections = term(leader) - first_term

    failover_ms = fail_over(group, leader)
    group.nodes.remove(leader)
    leader = group.servers.wait_for("a leader", group.leader)
    first_term, start = term(leader), cpu_seconds(pids())
    clients = await connect(f"{HOST}:{leader.remoting}", workload.clients(size))
    reconnect_cpu_s = await cpu_when_quiet(pids()) - start

    start = cpu_seconds(pids())
    for client in clients:
        client.transport.close()
    leave_cpu_s = await cpu_when_quiet(pids()) - start
    return Figures(grow_cpu_s, memory_mib, failover_ms, reconnect_cpu_s, leave_cpu_s, max(pause_ms, longest_pause_ms(leader)),
                   elections + term(leader) - first_term)
