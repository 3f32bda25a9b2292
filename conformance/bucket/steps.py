"""The steps that the tests and the benchmark share."""

import functools
import hashlib
import pathlib
import subprocess
import urllib.request

from harness.clients import Connection, PushConsumer, SimpleConsumer, Subscription
from harness.program import Program
from harness.sdk import Sdk
from harness.sdks import jvm
from migration.raw import COMMIT, call, send
from runner.installs import MAVEN, locked
from servers.cluster import Cluster, Node
from suite.waiting import wait_for

from .seaweed import BUCKET, SECRET, Seaweed

TOPIC, QUEUES, TIMEOUT_S = "audit", 2, 180
DISK_BYTES, BODY_BYTES = 24 << 20, 64 << 10
SETTINGS = [f"mappedFileSizeCommitLog={1 << 20}", f"maxMessageSize={BODY_BYTES}", "mappedFileSizeConsumeQueue=20000",
            "archiveDeleteDelay=2s"]


def write_profile(cluster: Cluster, endpoint: str, key: str = "writer", secret: str = SECRET, style: str = "path") -> pathlib.Path:
    """Replaces the AWS profile atomically."""
    text = f"[default]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\nendpoint_url = {endpoint}\naddressing_style = {style}"
    return cluster.write("profile.new", text).replace(cluster.directory / "profile")


def set_url(cluster: Cluster, url: str = "") -> str:
    """Sets archiveUrl, by default to a prefix of the cluster's own."""
    url = url or f"s3://{BUCKET}/{cluster.directory.name}"
    return cluster.admin("updateBrokerConfig", "-b", cluster.leader().remoting, "-k", "archiveUrl", "-v", url)


def start(cluster: Cluster, *settings: str, nodes: int = 3) -> None:
    """Starts a group with small segments and one topic."""
    cluster.start([*SETTINGS, *settings], direct=True, nodes=nodes)
    cluster.change("updateTopic", "-t", TOPIC, "-r", str(QUEUES), "-w", str(QUEUES))
    wait_for("the feature level", lambda: (level := cluster.leader().status()["featureLevel"])["group"] == level["build"], TIMEOUT_S)


def metric(node: Node, name: str) -> float:
    """The sum of the series that start with this name."""
    with urllib.request.urlopen(f"http://{node.process.http}/metrics", timeout=TIMEOUT_S) as response:
        return sum(float(line.split()[-1]) for line in response.read().decode().splitlines() if line.startswith(f"rocketmq_{name}"))


def body_of(label: str) -> bytes:
    """It is incompressible."""
    return hashlib.shake_128(label.encode()).digest(BODY_BYTES)


def produce(cluster: Cluster, numbers: range) -> None:
    """Retries each send while the disks are full."""
    address = cluster.leader().remoting
    for number in numbers:
        wait_for("a send", functools.partial(send, address, TOPIC, body_of(str(number)), queue_id=number % QUEUES, label=number,
                                             KEYS=f"key-{number}", UNIQ_KEY=f"{number:032X}"), TIMEOUT_S)


def fill(cluster: Cluster, seaweed: Seaweed) -> str:
    """Moves most of 100 messages to the bucket, and returns the parts' directory."""
    wait_for("the bucket", lambda: set_url(cluster), TIMEOUT_S)
    produce(cluster, range(100))
    wait_for("the uploads", lambda: all(metric(node, "storage_size") <= 2 << 20 for node in cluster.nodes), TIMEOUT_S)
    return f"{seaweed.children(cluster.directory.name)[0]}/parts"


def consume(cluster: Cluster, sdk: Sdk, endpoint: str) -> PushConsumer | SimpleConsumer:
    """Starts a stock consumer at the first offsets."""
    with locked(MAVEN):
        sdk.prepare()
    group = sdk.name.replace(".", "-")
    cluster.change("updateSubGroup", "-g", group)
    for queue in range(QUEUES):
        call(cluster.leader().remoting, COMMIT, consumerGroup=group, topic=TOPIC, queueId=queue, commitOffset=0)
    program = Program(sdk, cluster.directory / group, TIMEOUT_S)
    cluster.callback(program.kill)
    arguments = (program, group, Connection(endpoint), Subscription(group, TOPIC))
    return PushConsumer(*arguments, lambda _: True) if sdk is jvm.REMOTING else SimpleConsumer(*arguments).run()


def assert_gets_all(consumer: PushConsumer | SimpleConsumer, count: int) -> None:
    """Waits for exactly the first `count` messages, and stops the consumer."""
    for goal in (*range(500, count, 500), count):
        wait_for(f"{goal} messages at {consumer.name}", functools.partial(lambda n: len(consumer.labels()) >= n, goal),
                 TIMEOUT_S, every_s=0.5)
    assert consumer.labels() == set(map(str, range(count)))
    assert all(delivery.message.body == body_of(delivery.message.label) for delivery in consumer.deliveries)
    consumer.program.kill()


def wait_for_alarm(cluster: Cluster, text: str) -> None:
    """Waits for an alarm at the leader."""
    wait_for(f"an alarm with {text}", lambda: text in str(cluster.leader().status()["alarms"]), TIMEOUT_S)


def limit_disks(cluster: Cluster) -> None:
    """Gives each node a small disk. Call it before the start."""
    for node in range(3):
        disk = cluster.directory / "group" / "data" / f"n{node}"
        subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", disk], check=True)
        cluster.callback(subprocess.check_call, ["umount", "--lazy", str(disk)])
