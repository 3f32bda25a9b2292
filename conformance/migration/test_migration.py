"""One migration under load, judged for each workload."""

import contextlib

import pytest
from runner.installs import MAVEN, install_client, locked
from suite.clients import choose
from suite.waiting import WaitedTooLong, wait_for

from .brokers import NEW, OLD, fetch_rocketmq, start_old
from .load import WORKLOADS, Load, violations
from .procedure import TIMEOUT_S, Procedure

pytestmark = pytest.mark.xdist_group("migration")


@pytest.fixture(scope="module")
def histories(new_cluster, pytestconfig):
    client, first_port = install_client(*choose(["java-4.9.8"])), pytestconfig.option.first_port
    with locked(MAVEN):
        fetch_rocketmq()
    with new_cluster("migration") as cluster:
        procedure = Procedure(cluster)
        procedure.log("start RocketMQ and the load")
        old_nodes = start_old(cluster, first_port)
        procedure.create_topics(OLD, perm="6")
        load = Load(client, cluster.namesrv, cluster.directory / "client")
        cluster.callback(load.program.kill)
        procedure.run(load, old_nodes, first_port)
        procedure.log("stop the producers and wait for the last messages")
        for workload in WORKLOADS:
            load.set_paused(workload, True)
        # The tests report what is still missing.
        with contextlib.suppress(WaitedTooLong):
            wait_for("every acknowledged message", load.is_complete, TIMEOUT_S)
        yield load.histories


@pytest.mark.parametrize("workload", WORKLOADS)
def test_workload(histories, workload, record_property):
    history = histories[workload]
    brokers = [delivery.position.broker for delivery in history.first_delivery.values()]
    record_property("migration", f"| {workload} | {len(history.acked)} | {len(history.failures)} | {brokers.count(OLD)} "
                                 f"| {brokers.count(NEW)} | {len(history.deliveries) - len(brokers)} |")
    if found := violations(history):
        pytest.fail("; ".join(found[:5]), pytrace=False)
