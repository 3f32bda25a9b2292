"""Migrations under load, judged for each workload."""

import contextlib

import pytest
from runner.installs import MAVEN, install_client, locked
from suite.clients import choose
from suite.waiting import WaitedTooLong, wait_for

from .brokers import NEW, OLD, fetch_rocketmq, start_dledger, start_master_and_slave
from .load import WORKLOADS, Load, violations
from .procedure import TIMEOUT_S, Procedure

pytestmark = pytest.mark.xdist_group("migration")


@pytest.mark.parametrize(("name", "start_old", "client_name", "workloads", "has_kills"), [
    pytest.param("dledger", start_dledger, "java-4.9.8", WORKLOADS, True, id="dledger"),
    pytest.param("master", start_master_and_slave, "java-5.3.3", (*WORKLOADS, "pop"), False, id="master"),
])
def test_move(new_cluster, pytestconfig, record_property, *, name, start_old, client_name, workloads, has_kills):
    client, first_port = install_client(*choose([client_name])), pytestconfig.option.first_port
    with locked(MAVEN):
        fetch_rocketmq()
    with new_cluster(f"migration-{name}") as cluster:
        procedure = Procedure(cluster)
        procedure.log("start RocketMQ and the load")
        old_nodes = start_old(cluster, first_port)
        procedure.create_topics(workloads)
        load = Load(client, cluster.namesrv, cluster.directory / "client", workloads)
        cluster.callback(load.program.kill)
        procedure.run(load, old_nodes, first_port, has_kills)
        procedure.log("stop the producers and wait for the last messages")
        load.stop_producers()
        # The checks below report what is still missing.
        with contextlib.suppress(WaitedTooLong):
            wait_for("every acknowledged message", load.is_complete, TIMEOUT_S)
        found = []
        for workload, history in load.histories.items():
            brokers = [delivery.position.broker for delivery in history.first_delivery.values()]
            record_property("migration", f"| {name}, {workload} | {len(history.acked)} | {len(history.failures)} | {brokers.count(OLD)} "
                                         f"| {brokers.count(NEW)} | {len(history.deliveries) - len(brokers)} |")
            found += [f"{workload}: {text}" for text in violations(history, procedure.killed_at)[:5]]
        if found:
            pytest.fail("; ".join(found), pytrace=False)
