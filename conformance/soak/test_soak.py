"""The checks of one run, in order: the last ones stop the clients and the backups."""

import collections
import dataclasses
import json
import re
import time

import pytest
from harness.clients import Connection, Producer
from harness.program import SdkError
from suite import remoting
from suite.waiting import wait_for

from . import catalog, resources, restore
from .consumers import consume
from .faults import FAULTS
from .ledger import STALL_MAX_S, Ledger
from .load import Load, wait_for_deliveries
from .scenario import Soak
from .streams import REMOTING, RETENTION_MINUTES, STREAMS

KEPT = [stream for stream in STREAMS if stream.retention == "forever"]
EXPIRY_SLACK_S = 30
ALARM_TIMEOUT_S = 60


@pytest.fixture(scope="module")
def soak(new_cluster, pytestconfig):
    with new_cluster("soak") as cluster:
        print()
        soak = Soak(cluster)
        soak.start()
        soak.upgrade()
        soak.endure(pytestconfig.option.seed, pytestconfig.option.minutes)
        yield soak


@pytest.fixture(scope="module")
def restored(soak):
    """Nothing may change during the comparison, so this ends expiry and the clients first."""
    for stream in STREAMS:
        catalog.end_expiry(soak.deployment, stream)
    soak.load.close()
    return restore.restore(soak.deployment)


def test_the_groups_recover_from_every_fault(soak, record_property):
    for row in sorted(soak.faults.items()):
        record_property("totals", row)
    if soak.fault_error:
        pytest.fail(soak.fault_error, pytrace=False)
    assert set(soak.faults) == {fault.__name__ for fault in FAULTS}


@pytest.mark.parametrize(("stream", "reader"), [(stream.name, reader.name) for stream in STREAMS for reader in stream.readers])
def test_deliveries(soak, stream, reader, record_property):
    ledger, sends = soak.load.ledgers[stream, reader], soak.load.sends[stream]
    record_property("deliveries", (f"{stream}-{reader}", len(sends.acked), len(sends.tried) - len(sends.acked), len(ledger.arrived),
                                   ledger.repeats, f"{max(ledger.waits_s().values(), default=0):.0f} s"))
    problems = ledger.violations() + ledger.stalls(soak.load.stopped_at)
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize("resource", resources.SLACK)
def test_resources_level_off(soak, resource, record_property):
    series = {process: samples for (process, kind), samples in soak.samples.items() if kind == resource}
    for process, samples in series.items():
        record_property("resources", (process, resource, *(f"{level:.1f}" for level in resources.levels(samples))))
    if soak.fault_minutes < resources.JUDGED_FROM_MINUTES:
        pytest.skip(f"needs {resources.JUDGED_FROM_MINUTES} minutes")
    assert series
    assert not [process for process, samples in series.items() if not resources.levels_off(resource, samples)]


def test_nothing_stays_pending(soak):
    def is_idle():
        for group in soak.deployment.groups:
            status = group.leader().status()
            if pending := {name: status[name] for name in ("halfMessages", "pendingTimers", "leases") if status[name]}:
                raise ValueError(f"{group.name} has {pending}")
        return True

    wait_for("transactions, timers and leases to end", is_idle, STALL_MAX_S, every_s=1)


def test_no_alarm_remains(soak):
    """`health --wait` passes despite warnings, such as the one that stops the deletion of objects."""
    def is_quiet():
        nodes = [node for group in soak.deployment.groups for node in group.nodes]
        if alarms := [alarm for node in nodes for alarm in json.loads(node.get("/status"))["alarms"]]:
            raise ValueError(alarms)
        return True

    wait_for("the alarms to end", is_quiet, ALARM_TIMEOUT_S, every_s=1)


def test_tls_and_access_control_are_enforced(soak):
    stream = STREAMS[0]
    connection = soak.load.connection(stream, REMOTING, "consumer")
    with pytest.raises(SdkError, match="CODE: 16"):
        Producer(soak.load.programs[REMOTING], "unauthorized", connection, stream.topic).send(stream.message(-1, 0))
    for address in [connection.endpoints, *(node.remoting for group in soak.deployment.groups for node in group.nodes)]:
        with pytest.raises(ConnectionError):
            remoting.route(address, stream.topic)


def test_topics_expire(soak):
    horizon = time.time() - 60 * RETENTION_MINUTES - EXPIRY_SLACK_S
    due = [stream for stream in STREAMS if stream not in KEPT and soak.load.sends[stream.name].tried[0] < horizon]
    if not due:
        pytest.skip("no message is old enough")
    for stream in due:
        for oldest in soak.deployment.admin("tail", "-t", stream.topic, "--from-beginning", "-e", "-c", "1", "--json").splitlines():
            assert json.loads(oldest)["storeTimestampMs"] / 1000 > horizon, stream.topic


@pytest.mark.parametrize("stream", KEPT, ids=lambda stream: stream.name)
def test_a_late_reader_gets_everything_from_the_bucket(soak, stream):
    for group in soak.deployment.groups:
        leader = group.leader()
        status = leader.status()
        assert status["commitlog"]["min"] > soak.log_ends[group.name], "the oldest messages are still in the log"
        assert status["bucket"]["storedBytes"] and leader.bucket_reads()
    ledger = soak.load.add_reader(stream, dataclasses.replace(stream.readers[0], name="late"))
    wait_for_deliveries([ledger])
    assert ledger.violations() == []


def test_the_restore_matches(soak, restored, record_property):
    deployment = soak.deployment
    live = restore.read_contents(deployment.cluster, {group.name: group.leader().remoting for group in deployment.groups})
    counts = collections.Counter(kind for kind, *_ in live)
    for kind, count in counts.items():
        record_property("totals", (f"{kind}s compared with the restore", count))
    assert set(counts) == {"topic", "group", "offset", "lite offset", "user", "rule", "message"}
    assert counts["message"] >= sum(len(soak.load.sends[stream.name].acked) for stream in KEPT)
    found = restore.differences(live, restore.read_contents(*restored))
    if found:
        pytest.fail("\n".join([f"{len(found)} differences", *found[:10]]))


def test_clients_can_read_the_restore(soak, restored):
    ledgers = [Ledger(soak.load.sends[stream.name], dataclasses.replace(stream.readers[0], name="restored")) for stream in KEPT]
    with Load(soak.deployment) as load:
        for ledger in ledgers:
            consume(load.programs[REMOTING], Connection(restored[0].namesrv, "consumer", catalog.PASSWORD), ledger)
        wait_for_deliveries(ledgers)
    assert [line for ledger in ledgers for line in ledger.violations()] == []


def test_the_backups_never_had_a_gap(soak):
    """`backup list` forgets a gap once it is pruned, so this reads the logs."""
    for group in soak.deployment.groups:
        assert not re.findall(r".*\b(?:gap|new chain)\b.*", soak.deployment.processes[f"backup-{group.name}"].log.read_text())


def test_nothing_crashed(soak):
    assert not soak.deployment.exited()
    assert not [name for name, process in soak.deployment.processes.items() if b"panicked" in process.log.read_bytes()]
    for producer in soak.load.producers:
        producer.result()
