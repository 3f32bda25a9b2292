"""Compares what an admin tool shows with a known workload, before and after the leader is killed."""

import time

import pytest
from suite.group import UP_WITHIN_S
from suite.waiting import wait_for

from .routes import route_addresses
from .viewers import Dashboard, Exporter, Mqadmin, Nodes
from .workload import Workload

# Offsets are committed every 5 s, rates are sampled every 10 s, and the tools cache what they read.
SETTLED_WITHIN_S = 75
POLL_S = 1


def read_until_settled(figures):
    """Reads each figure until it is correct or their common deadline has passed; returns the last values by name."""
    deadline = None
    shown = {}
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
            return shown
        time.sleep(POLL_S)


@pytest.mark.counts_subtests
@pytest.mark.parametrize("kind", [pytest.param(kind, marks=pytest.mark.case(name=kind)) for kind in ("dashboard", "exporter", "mqadmin")])
def test_figures(request, cluster, kind, subtests):
    group = cluster.up(restart=False)
    if kind == "mqadmin":
        viewer = Mqadmin(cluster)
    else:
        viewer = {"dashboard": Dashboard, "exporter": Exporter}[kind](cluster, request.getfixturevalue("module"))
    load = Workload(cluster)
    running = sorted(node["remoting"] for node in group.state()["nodes"])
    for title, kills_leader in (("with three nodes", False), ("after the leader is killed", True)):
        if kills_leader:
            running.remove(group.kill_leader()["remoting"])
        leader = wait_for("a leader", group.leader, UP_WITHIN_S)["remoting"]
        load.send(24)
        print(f"\n{title}; the route names {', '.join(route_addresses(cluster).values())}", flush=True)
        figures = list(viewer.figures(load, Nodes(leader, running)))
        shown = read_until_settled(figures)
        for figure in figures:
            verdict = "ok" if shown[figure.name] == figure.expected else f"FAILED, expected {figure.expected}"
            print(f"  {figure.name}: {shown[figure.name]!r:.300}  {verdict}")
            with subtests.test(f"{figure.name}, {title}"):
                assert shown[figure.name] == figure.expected
