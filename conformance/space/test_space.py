"""A group on small disks, with default settings apart from the size of its segments."""

import contextlib
import json
import shlex
import shutil
import threading
import time

import pytest
from bucket.steps import BODY_BYTES, DISK_BYTES, QUEUES, SETTINGS, TIMEOUT_S, TOPIC, body_of, limit_disks
from harness.clients import Connection, PushConsumer, SimpleConsumer, Subscription
from harness.program import Program
from harness.sdks import jvm
from migration.raw import COMMIT, call, send
from runner.installs import MAVEN, locked
from suite.remoting import Refused
from suite.waiting import wait_for

GROUPS = ["push", "push-pop", "grpc"]
DISK_MESSAGES = DISK_BYTES // BODY_BYTES
# How far the slowest consumer may be behind, and still count as keeping up.
LAG_MAX = DISK_MESSAGES // 4
# Archiving the log frees a little space, so the first refusals do not last.
SETTLE_S = 5


@pytest.fixture
def cluster(new_cluster):
    with new_cluster("space") as cluster:
        limit_disks(cluster)
        cluster.start(SETTINGS)
        cluster.change("updateTopic", "-t", TOPIC, "-r", str(QUEUES), "-w", str(QUEUES))
        for group in GROUPS:
            cluster.change("updateSubGroup", "-g", group)
            for queue in range(QUEUES):
                call(cluster.leader().remoting, COMMIT, consumerGroup=group, topic=TOPIC, queueId=queue, commitOffset=0)
        cluster.change("setConsumeMode", "-t", TOPIC, "-g", "push-pop", "-m", "POP")
        log_plans(cluster)
        yield cluster


def log_plans(cluster):
    cluster.admin("logLevel", "info,broker_core::storage::space=debug", "-a", cluster.leader().process.http)


def consume(cluster, group, handler=None):
    sdk = jvm.SDKS[0] if group == "grpc" else jvm.REMOTING
    with locked(MAVEN):
        sdk.prepare()
    program = Program(sdk, cluster.directory / group, TIMEOUT_S)
    cluster.callback(program.kill)
    arguments = (program, group, Connection(cluster.address if group == "grpc" else cluster.namesrv), Subscription(group, TOPIC))
    if group == "grpc" and not handler:
        return SimpleConsumer(*arguments).run()
    return PushConsumer(*arguments, handler or (lambda _: True))


def try_send(address, number):
    """Returns the refusal, if there is one."""
    try:
        send(address, TOPIC, body_of(str(number)), queue_id=number % QUEUES, label=number, UNIQ_KEY=f"{number:032X}")
    except Refused as refusal:
        return str(refusal)
    return None


def fail_over(cluster):
    """Returns the new leader's address."""
    cluster.leader().kill()
    cluster.heal()
    log_plans(cluster)
    return cluster.leader().remoting


def wait_for_messages(consumers, count):
    wait_for(f"{count} messages at every consumer", lambda: all(len(consumer.labels()) >= count for consumer in consumers), TIMEOUT_S)


def keep_busy(cluster, consumers, numbers):
    """Sends as fast as the consumers keep up, and kills the leader twice. No send may be refused."""
    address = cluster.leader().remoting
    for number in numbers:
        if number in (numbers[len(numbers) // 3], numbers[2 * len(numbers) // 3]):
            address = fail_over(cluster)
        if number % 16 == 0:
            wait_for_messages(consumers, number - LAG_MAX)
        assert try_send(address, number) is None, f"send {number}"
    wait_for_messages(consumers, numbers.stop)
    assert all(consumer.labels() == set(map(str, range(numbers.stop))) for consumer in consumers)


def fill(cluster):
    """Sends until a refusal lasts. Returns the number of messages, and that refusal."""
    address, count, accepted_at = cluster.leader().remoting, 0, time.monotonic()
    while not (refusal := try_send(address, count)) or time.monotonic() < accepted_at + SETTLE_S:
        if refusal:
            time.sleep(0.1)
        else:
            count, accepted_at = count + 1, time.monotonic()
        assert count < DISK_MESSAGES
    return count, refusal


def test_a_group_whose_consumers_keep_up_writes_ten_times_its_disks_without_a_refusal(cluster):
    keep_busy(cluster, [consume(cluster, group) for group in GROUPS], range(10 * DISK_MESSAGES))


def test_a_blocked_group_loses_nothing_and_recovers_once_its_consumers_catch_up(cluster):
    count, refusal = fill(cluster)
    assert count > DISK_MESSAGES // 2 and all(name in refusal for name in [f"topic {TOPIC} holds", *GROUPS])
    fail_over(cluster)
    wait_for("the alarm", lambda: f"topic {TOPIC} holds" in str(cluster.leader().status()["alarms"]), TIMEOUT_S)
    usage = json.loads(cluster.admin("usage", "-t", TOPIC, "--json"))[0]
    assert (usage["topics"][0]["unreadMessages"], sorted(usage["topics"][0]["unreadBy"])) == (count, sorted(GROUPS))
    assert "skipAccumulatedMessage" in cluster.admin("usage")

    consumers = [consume(cluster, group) for group in GROUPS]
    wait_for_messages(consumers, count)
    wait_for("the alarms to end", lambda: not cluster.leader().status()["alarms"], TIMEOUT_S)
    keep_busy(cluster, consumers, range(count, count + DISK_MESSAGES))


def bench(cluster, seconds, *options):
    """Sends through the proxy as fast as a pull consumer keeps up. Fails if a send does."""
    output = cluster.run("bench", "-t", "busy", "-q", str(QUEUES), "-s", "16384", "-d", str(seconds), "--warmup", "0", "--readers", "1",
                         "--ack", "pull", "--backlog", "150", "--json", *options)
    assert json.loads(output)["sends"]["errors"] == {}


def test_many_concurrent_sends_wait_for_space_also_while_the_old_leader_stays_down(cluster):
    bench(cluster, 8, "-c", "8", "-f", "8")
    cluster.leader().kill()
    bench(cluster, 8, "-c", "8", "-f", "8")


def test_a_node_without_room_for_a_segment_replaces_its_log(cluster):
    bench(cluster, 2, "-c", "1", "-f", "4")
    node = cluster.follower()
    end = node.status()["commitlog"]["committed"]
    node.kill()
    disk = cluster.directory / "group" / "data" / node.id
    (disk / "filler").write_bytes(bytes(max(0, shutil.disk_usage(disk).free - 8 * BODY_BYTES)))
    wait_for("the log to move on", lambda: bench(cluster, 2, "-c", "1", "-f", "4")
             or cluster.leader().status()["commitlog"]["committed"] > end + 2 * DISK_BYTES, TIMEOUT_S)
    cluster.heal()
    assert "resetting the log to a checkpoint" in node.process.log.read_text()


def keep_only(cluster, *groups):
    for group in set(GROUPS) - set(groups):
        cluster.change("deleteSubGroup", "-g", group)


@pytest.mark.parametrize("group", ["push", "push-pop"])
def test_a_consumer_that_fails_a_whole_backlog_recovers_once_it_is_fixed(cluster, group):
    keep_only(cluster, group)
    count, _ = fill(cluster)
    is_fixed, done = threading.Event(), set()

    def handle(delivery):
        if not is_fixed.is_set():
            return False
        done.add(delivery.message.label)
        return True

    consumer = consume(cluster, group, handle)
    wait_for("three failures of each message", lambda: len(consumer.deliveries) >= 3 * count, 2 * TIMEOUT_S)
    is_fixed.set()
    wait_for("every message to succeed", lambda: len(done) == count, 2 * TIMEOUT_S)
    wait_for("the alarms to end", lambda: not cluster.leader().status()["alarms"], TIMEOUT_S)
    assert try_send(cluster.leader().remoting, count) is None
    wait_for_messages([consumer], count + 1)


def test_a_fifo_consumer_whose_dead_letters_do_not_fit_recovers_once_it_is_fixed(cluster):
    keep_only(cluster, "grpc")
    cluster.change("updateSubGroup", "-g", "grpc", "-o", "true", "-r", "0")
    count, _ = fill(cluster)
    for node in cluster.nodes:
        with contextlib.suppress(OSError):
            (cluster.directory / "group" / "data" / node.id / "filler").write_bytes(bytes(DISK_BYTES))
    wait_for("full disks", lambda: cluster.leader().status()["diskFull"], TIMEOUT_S)
    is_fixed, done = threading.Event(), set()

    def handle(delivery):
        return is_fixed.is_set() and not done.add(delivery.message.label)

    consumer = consume(cluster, "grpc", handle)
    wait_for("a redelivery", lambda: len(consumer.deliveries) > len(consumer.labels()), TIMEOUT_S)
    is_fixed.set()
    wait_for_messages([consumer], count)
    wait_for("room", lambda: try_send(cluster.leader().remoting, count) is None, TIMEOUT_S)
    assert len(done) > count // 2


def test_the_command_in_the_refusal_frees_the_space(cluster):
    keep_only(cluster, "push")
    count, refusal = fill(cluster)
    cluster.admin(*shlex.split(refusal.split("`")[1])[2:])
    address = cluster.leader().remoting
    for number in range(count, count + DISK_MESSAGES // 2):
        wait_for("room", lambda number=number: try_send(address, number) is None, TIMEOUT_S)
