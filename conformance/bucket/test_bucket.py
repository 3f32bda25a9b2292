"""A group whose archive is in S3."""

import concurrent.futures
import hashlib
import itertools
import os
import shutil
import ssl
import subprocess
import threading
import urllib.request

import pytest
from harness.clients import Connection, PushConsumer, SimpleConsumer, Subscription
from harness.program import Program
from harness.sdks import go, jvm
from migration.raw import COMMIT, call, read_queue, send
from runner.installs import MAVEN, locked
from servers.cluster import AdminError
from suite.waiting import wait_for

from .gateway import Gateway
from .seaweed import BUCKET, DOMAIN, SECRET, Seaweed

TOPIC, QUEUES, TIMEOUT_S = "audit", 2, 180
DISK_BYTES, BODY_BYTES = 24 << 20, 64 << 10
SETTINGS = [f"mappedFileSizeCommitLog={1 << 20}", f"maxMessageSize={BODY_BYTES}", "mappedFileSizeConsumeQueue=20000",
            "archiveDeleteDelay=2s"]


@pytest.fixture(scope="module")
def seaweed(tmp_path_factory):
    with Seaweed(tmp_path_factory.mktemp("seaweed")) as server:
        server.start()
        yield server


@pytest.fixture
def gateway(seaweed):
    with Gateway(seaweed.port) as gateway:
        yield gateway


@pytest.fixture
def cluster(new_cluster, monkeypatch, gateway):
    """Its nodes see none of the machine's own AWS settings."""
    with new_cluster("bucket") as cluster:
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            monkeypatch.delenv(name)
        for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"):
            monkeypatch.setenv(name, str(write_profile(cluster, gateway.url)))
        yield cluster


def write_profile(cluster, endpoint, key="writer", secret=SECRET, style="path"):
    text = f"[default]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\nendpoint_url = {endpoint}\naddressing_style = {style}"
    return cluster.write("profile.new", text).replace(cluster.directory / "profile")


def set_url(cluster, url=None):
    url = url or f"s3://{BUCKET}/{cluster.directory.name}"
    return cluster.admin("updateBrokerConfig", "-b", cluster.leader().remoting, "-k", "archiveUrl", "-v", url)


def start(cluster, *settings, nodes=3):
    cluster.start([*SETTINGS, *settings], direct=True, nodes=nodes)
    cluster.change("updateTopic", "-t", TOPIC, "-r", str(QUEUES), "-w", str(QUEUES))
    wait_for("the feature level", lambda: (level := cluster.leader().status()["featureLevel"])["group"] == level["build"], TIMEOUT_S)


def metric(node, name):
    with urllib.request.urlopen(f"http://{node.process.http}/metrics", timeout=TIMEOUT_S) as response:
        return sum(float(line.split()[-1]) for line in response.read().decode().splitlines() if line.startswith(f"rocketmq_{name}"))


def body_of(label):
    """It is incompressible."""
    return hashlib.shake_128(label.encode()).digest(BODY_BYTES)


def produce(cluster, numbers):
    address = cluster.leader().remoting
    for number in numbers:
        wait_for("a send", lambda number=number: send(address, TOPIC, body_of(str(number)), queue_id=number % QUEUES, label=number,
                                                      KEYS=f"key-{number}", UNIQ_KEY=f"{number:032X}"), TIMEOUT_S)


def fill(cluster, seaweed):
    """Moves most of 100 messages to the bucket, and returns the parts' directory."""
    wait_for("the bucket", lambda: set_url(cluster), TIMEOUT_S)
    produce(cluster, range(100))
    wait_for("the uploads", lambda: all(metric(node, "storage_size") <= 2 << 20 for node in cluster.nodes), TIMEOUT_S)
    return f"{seaweed.children(cluster.directory.name)[0]}/parts"


def consume(cluster, sdk, endpoint):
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


def assert_gets_all(consumer, count):
    for goal in (*range(500, count, 500), count):
        wait_for(f"{goal} messages at {consumer.name}", lambda goal=goal: len(consumer.labels()) >= goal, TIMEOUT_S, every_s=0.5)
    assert consumer.labels() == set(map(str, range(count)))
    assert all(delivery.message.body == body_of(delivery.message.label) for delivery in consumer.deliveries)
    consumer.program.kill()


def wait_for_alarm(cluster, text):
    wait_for(f"an alarm with {text}", lambda: text in str(cluster.leader().status()["alarms"]), TIMEOUT_S)


def test_a_wrong_setting_is_named_when_it_is_set(cluster, gateway):
    start(cluster)
    wrong = {"InvalidAccessKeyId": {"key": "nobody"}, "SignatureDoesNotMatch": {"secret": "wrong"}, "no credentials": {"key": ""},
             "write an object: AccessDenied": {"key": "reader"}, "list objects: AccessDenied": {"key": "blind"},
             "not ASCII": {"key": "钥匙"}, "endpoint": {"endpoint": "127.0.0.1"}}
    for cause, settings in wrong.items():
        write_profile(cluster, **{"endpoint": gateway.url, **settings})
        with pytest.raises(AdminError, match=cause):
            set_url(cluster)
    write_profile(cluster, gateway.url)
    for url, cause in {"s3://misspelled": "AccessDenied", f"file://{cluster.directory}/none": "No such file", BUCKET: "expected"}.items():
        with pytest.raises(AdminError, match=cause):
            set_url(cluster, url)
    assert metric(cluster.leader(), "bucket") == 0
    set_url(cluster)
    wait_for("the probes", lambda: all(metric(node, "bucket_up") for node in cluster.nodes), TIMEOUT_S)
    assert subprocess.run(["grep", "-rqF", SECRET, cluster.directory / "group"], check=False).returncode == 1


def test_stock_clients_read_ten_times_the_disks_from_any_node(cluster):
    for node in range(3):
        disk = cluster.directory / "group" / "data" / f"n{node}"
        subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", disk], check=True)
        cluster.callback(subprocess.run, ["umount", "--lazy", disk], check=True)
    start(cluster)
    produce(cluster, range(100))
    set_url(cluster)
    count = 11 * DISK_BYTES // BODY_BYTES
    produce(cluster, range(100, count))
    assert metric(cluster.leader(), "archive_size") > 10 * DISK_BYTES
    wiped = cluster.leader()
    wiped.kill()
    shutil.rmtree(cluster.directory / "group" / "data" / wiped.id, ignore_errors=True)
    cluster.heal()
    for node in cluster.nodes:
        assert {message.body for message in read_queue(node.remoting, TOPIC)} == {body_of(str(n)) for n in range(0, count, QUEUES)}
    assert f"{7:032X}" in wait_for("a lookup", lambda: cluster.admin("queryMsgByKey", "-t", TOPIC, "-k", "key-7"), TIMEOUT_S)
    for sdk, endpoint in ((jvm.REMOTING, cluster.namesrv), (jvm.SDKS[0], wiped.grpc), (go.SDKS[0], cluster.leader().grpc)):
        assert_gets_all(consume(cluster, sdk, endpoint), count)


def test_stock_clients_wait_out_a_hang_expired_credentials_a_missing_object_and_throttling(cluster, seaweed, gateway):
    start(cluster, "localRetentionTime=1s")
    first = seaweed.children(fill(cluster, seaweed))[0]
    intact, is_released = seaweed.call("GET", first), threading.Event()
    cluster.callback(is_released.set)
    gateway.fault = lambda *_: is_released.wait() and (400, "ExpiredToken")
    consumers = [consume(cluster, jvm.REMOTING, cluster.namesrv), consume(cluster, jvm.SDKS[0], cluster.follower().grpc)]
    produce(cluster, range(100, 150))
    wait_for_alarm(cluster, "no response")
    assert metric(cluster.leader(), "bucket_backlog") > 0 < metric(cluster.leader(), "bucket_errors")
    is_released.set()
    wait_for_alarm(cluster, "ExpiredToken")

    seaweed.call("DELETE", first)
    with Gateway(seaweed.port) as other:
        write_profile(cluster, other.url, key="rotated")
        wait_for_alarm(cluster, first)
        assert [consumer.deliveries for consumer in consumers] == [[], []]
        errors = itertools.cycle([(503, "SlowDown"), None])
        other.fault = lambda *_: next(errors)
        seaweed.call("PUT", first, intact)
        for consumer in consumers:
            assert_gets_all(consumer, 150)
        wait_for("the backlog", lambda: metric(cluster.leader(), "bucket_backlog") == 0, TIMEOUT_S)


def test_a_leader_dies_during_an_upload_and_a_long_listing_finds_the_orphans(cluster, seaweed, gateway):
    start(cluster, "localRetentionTime=1s")
    parts, is_uploading, is_released = fill(cluster, seaweed), threading.Event(), threading.Event()
    cluster.callback(is_released.set)

    def hold_uploads(method, path):
        if method == "PUT" and "/parts/" in path:
            is_uploading.set()
            is_released.wait()

    gateway.fault = hold_uploads
    produce(cluster, range(100, 150))
    assert is_uploading.wait(TIMEOUT_S)
    cluster.leader().kill()
    gateway.fault = None
    cluster.heal()
    wait_for("the backlog", lambda: metric(cluster.leader(), "storage_size") <= 2 << 20, TIMEOUT_S)
    assert_gets_all(consume(cluster, jvm.REMOTING, cluster.namesrv), 150)

    # These sort first, so all parts are on the second page.
    foreign = [f"{parts}/0-{number:04}" for number in range(1_100)]
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: seaweed.call("PUT", name, b"text"), foreign))
    cluster.admin("updateTopic", "-c", cluster.name, "-t", TOPIC, "-a", "+retention.time=1s")
    wait_for("the expired objects to go", lambda: seaweed.children(parts) == foreign, TIMEOUT_S)
    gateway.requests.clear()
    is_released.set()
    wait_for("the late upload to go", lambda: "DELETE" in dict(gateway.requests) and seaweed.children(parts) == foreign, TIMEOUT_S)


def test_a_restart_does_not_pass_for_a_second_group(cluster, seaweed):
    start(cluster, "localRetentionTime=1s", nodes=1)
    leaders = fill(cluster, seaweed).replace("/parts", "/leaders")
    (first,) = wait_for("the claim", lambda: seaweed.children(leaders), TIMEOUT_S)
    cluster.leader().kill()
    cluster.heal()
    wait_for("the next claim", lambda: first not in seaweed.children(leaders), TIMEOUT_S)


def test_virtual_host_style(cluster, seaweed, gateway, monkeypatch):
    write_profile(cluster, f"http://{DOMAIN}", style="virtual")
    # As a proxy, the gateway stands in for a DNS record.
    for name, value in {"http_proxy": gateway.url, "no_proxy": "127.0.0.1"}.items():
        monkeypatch.setenv(name, value)
        monkeypatch.setenv(name.upper(), value)
    start(cluster, "localRetentionTime=1s", nodes=1)
    fill(cluster, seaweed)
    assert read_queue(cluster.leader().remoting, TOPIC)[0].body == body_of("0")
    assert all(url.startswith(f"http://{BUCKET}.{DOMAIN}/") for _, url in gateway.requests)


def test_https_needs_a_trusted_certificate(cluster, seaweed, monkeypatch):
    urls = {}
    for name in ("trusted", "unknown"):
        certificate, key = cluster.directory / f"{name}.pem", cluster.directory / f"{name}.key"
        subprocess.run(["openssl", "req", "-x509", "-nodes", "-newkey", "rsa:2048", "-subj", f"/CN={name}", "-keyout", key,
                        "-out", certificate, "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"], check=True)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        urls[name] = cluster.enter_context(Gateway(seaweed.port, context)).url
    monkeypatch.setenv("SSL_CERT_FILE", str(cluster.directory / "trusted.pem"))
    start(cluster, "localRetentionTime=1s", nodes=1)
    write_profile(cluster, urls["unknown"])
    with pytest.raises(AdminError, match="certificate"):
        set_url(cluster)
    write_profile(cluster, urls["trusted"])
    fill(cluster, seaweed)
    assert read_queue(cluster.leader().remoting, TOPIC)[0].body == body_of("0")
