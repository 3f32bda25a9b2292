"""One drill with all selected clients, judged for each fault, client and workload."""

import dataclasses

import pytest
from runner.fixtures import selected_parameters
from runner.installs import MAVEN, install_client, locked
from suite import reference
from suite.clients import CLIENTS, choose

from .drill import DURATION_S, SHORT_DURATION_S, SHORT_WAIT_LIMIT_S, WAIT_LIMIT_S, Drill
from .faults import DEFAULT_FAULTS, PROXY_FAULTS
from .history import Limits
from .load import Load, workloads_of
from .setups import set_up

pytestmark = pytest.mark.xdist_group("failover")


def faults_of(options):
    return options.fault or DEFAULT_FAULTS


def groups_of(options):
    return 2 if options.two_groups else 1


def limits_of(options, fault):
    """What clients may notice of this fault in this setup."""
    if options.setup != "proxy" or fault in PROXY_FAULTS:
        return Limits(wait_s=None, allows_failed_sends=(options.setup, fault) != ("direct", "rolling"), allows_duplicates=True)
    return Limits(wait_s=SHORT_WAIT_LIMIT_S if options.short else WAIT_LIMIT_S, allows_failed_sends=False, allows_duplicates=options.short)


def pytest_generate_tests(metafunc):
    options = metafunc.config.option
    metafunc.parametrize(("step", "fault", "client", "workload"), [
        pytest.param(step, fault, client.name, workload, id=f"{fault}-{client.name}-{workload}", marks=pytest.mark.client(name=client.name))
        for step, fault in enumerate(faults_of(options))
        for client in CLIENTS if not client.is_ours
        for workload in workloads_of(client, groups_of(options))])


@pytest.fixture(scope="module")
def drill(request, new_cluster):
    """The load of each client, and the window of each fault."""
    options = request.config.option
    faults, groups = faults_of(options), groups_of(options)
    loads = [Load(install_client(client), groups) for client in choose({test["client"] for test in selected_parameters(request)})]
    if options.java_namesrv:
        with locked(MAVEN):
            reference.prepare()
    with new_cluster("failover") as cluster:
        namesrv = set_up(cluster, options.setup, options.set, options.java_namesrv, groups)
        for load in loads:
            load.create_topics(cluster.namesrv)
        for load in loads:
            cluster.callback(load.kill)
            load.start(namesrv, cluster.directory, retries=set(faults) != {"rolling"})
        windows = Drill(cluster, loads).run(faults, SHORT_DURATION_S if options.short else DURATION_S)
        yield {load.client.name: load for load in loads}, windows


def test_workload(drill, step, fault, client, workload, pytestconfig, record_property):
    loads, windows = drill
    result = loads[client].histories[workload].evaluate(windows[step])
    line = (f"| {client} | {workload} | {result.sent} | {len(result.failures)} | {result.slowest_send_s:.2f} s "
            f"| {result.longest_wait_s:.2f} s | {result.leased} | {len(result.lost)} | {result.duplicates} | {result.redeliveries} |")
    record_property("failover", (step, fault, line))
    if loads[client].is_library_bug(result.failures):
        record_property("failover note", f"{fault}, {client}, {workload}: its sends failed on the library's own lock; see docs/clients.md")
        result = dataclasses.replace(result, failures=[])
    if violations := result.violations(limits_of(pytestconfig.option, fault)):
        pytest.fail("; ".join(violations), pytrace=False)
