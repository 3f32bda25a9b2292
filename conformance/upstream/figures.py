"""Compares what an admin tool shows with a known workload, before and after the leader is killed."""

import pathlib
import time

from cluster import Cluster
from suite.group import UP_WITHIN_S
from suite.waiting import wait_for
from viewers import Dashboard, Exporter, Figure, Mqadmin, Nodes
from workload import Workload

# Offsets are committed every 5 s, rates are sampled every 10 s, and the tools cache what they read.
SETTLED_WITHIN_S = 75
POLL_S = 1


def compare(figures: list[Figure]) -> list[bool]:
    """Reads each figure until it is correct or their common deadline has passed, and prints it."""
    deadline = None
    shown: dict[str, object] = {}
    pending = figures
    while True:
        for figure in pending:
            try:
                shown[figure.name] = figure.read()
            except (OSError, ValueError, LookupError, TypeError) as error:
                shown[figure.name] = error
        pending = [figure for figure in pending if shown[figure.name] != figure.expected]
        # The first round does not count, because it includes the tool's warm-up.
        deadline = deadline or time.monotonic() + SETTLED_WITHIN_S
        if not pending or time.monotonic() > deadline:
            break
        time.sleep(POLL_S)
    for figure in figures:
        verdict = f"FAILED, expected {figure.expected}" if figure in pending else "ok"
        print(f"  {figure.name}: {shown[figure.name]!r:.300}  {verdict}", flush=True)
    return [figure not in pending for figure in figures]


def run(kind: str, module: pathlib.Path, cluster: Cluster) -> tuple[int, int]:
    """Returns how many figures were correct and wrong."""
    group = cluster.group.start()
    viewer: Dashboard | Exporter | Mqadmin
    if kind == "dashboard":
        viewer = Dashboard(cluster, module)
    elif kind == "exporter":
        viewer = Exporter(cluster, module)
    else:
        viewer = Mqadmin(cluster)
    load = Workload(cluster)
    running = sorted(node["remoting"] for node in group.state()["nodes"])
    results: list[bool] = []
    for title in ("with three nodes", "after the leader is killed"):
        if results:
            running.remove(group.kill_leader()["remoting"])
        leader = wait_for("a leader", group.leader, UP_WITHIN_S)["remoting"]
        load.send(24)
        print(f"{title}; the route names {', '.join(cluster.route_addresses().values())}", flush=True)
        results += compare(list(viewer.figures(load, Nodes(leader, running))))
    return results.count(True), results.count(False)
