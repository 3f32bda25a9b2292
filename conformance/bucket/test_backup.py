"""Backups in S3."""

import itertools
import json
import os
import shutil
import signal
import subprocess
from unittest import mock

from harness.sdks import go, jvm
from suite.binary import ROOT
from suite.waiting import wait_for

from .seaweed import BUCKET
from .steps import (
    BODY_BYTES,
    DISK_BYTES,
    TIMEOUT_S,
    TOPIC,
    assert_gets_all,
    consume,
    fill,
    limit_disks,
    metric,
    produce,
    start,
    write_profile,
)


def command(cluster, verb, *words):
    return [cluster.trireme, "backup", verb, f"s3://{BUCKET}/{prefix(cluster)}", *words, *(["-n", cluster.namesrv] if verb == "to" else [])]


def prefix(cluster):
    return f"{cluster.directory.name}-backup"


def backup(cluster, *words, fails_with=""):
    done = subprocess.run(command(cluster, *words), capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == bool(fails_with), done
    assert fails_with in done.stdout + done.stderr
    return done.stdout


def wait_until_copied(cluster):
    committed = cluster.leader().status()["commitIndex"]
    wait_for("the backup", lambda: json.loads(backup(cluster, "list", "--json"))["chains"][0]["lastIndex"] >= committed, TIMEOUT_S)


def follow(cluster, name):
    process = cluster.spawn(name, command(cluster, "to", "--follow"))
    wait_for("the first copy", lambda: "caught up" in process.log.read_text(), TIMEOUT_S)
    return process


def wipe(cluster):
    """Returns the first node's store."""
    for node in cluster.nodes:
        node.kill()
        shutil.rmtree(cluster.directory / "group" / "data" / node.id, ignore_errors=True)
    return cluster.directory / "group" / "data" / "n0"


def test_an_encrypted_backup_restores_more_than_the_disks_hold(cluster, seaweed, gateway, monkeypatch):
    monkeypatch.setenv("TRIREME_BACKUP_KEY_FILE", str(cluster.write("key", "1" * 64)))
    limit_disks(cluster)
    start(cluster, "localRetentionTime=1s")
    parts, count = fill(cluster, seaweed), 3 * DISK_BYTES // BODY_BYTES // 2
    produce(cluster, range(100, count))
    wait_for("the uploads", lambda: metric(cluster.leader(), "storage_size") <= 2 << 20, TIMEOUT_S)
    backup(cluster, "to")
    for directory in ("log", "checkpoints", "archive"):
        assert TOPIC.encode() not in seaweed.call("GET", seaweed.children(f"{prefix(cluster)}/{directory}")[0])
    backup(cluster, "verify", "--repair", "--key-file", cluster.write("other", "2" * 64), fails_with="another key")

    store = wipe(cluster)
    for name in seaweed.children(parts):
        seaweed.call("DELETE", name)
    write_profile(cluster, gateway.url, key="reader")
    for verb in ("list", "verify", "changes"):
        backup(cluster, verb)
    backup(cluster, "restore", "--into", store, fails_with="--archive-url")
    restore = ["restore", "--into", store, "--archive-url", f"s3://{BUCKET}/{cluster.directory.name}"]
    backup(cluster, *restore, fails_with="AccessDenied")
    write_profile(cluster, gateway.url)
    backup(cluster, *restore[:-1], f"s3://{BUCKET}/{prefix(cluster)}/inner", fails_with="inside the backup")
    store.mkdir(parents=True, exist_ok=True)
    monkeypatch.chdir(store)
    backup(cluster, *restore)
    monkeypatch.chdir(cluster.directory)
    cluster.heal()
    assert_gets_all(consume(cluster, jvm.REMOTING, cluster.namesrv), count)


def test_following_survives_an_outage_a_second_writer_a_kill_and_a_lost_object(cluster, seaweed, gateway):
    start(cluster, nodes=1)
    first = follow(cluster, "first")
    for number in range(12):
        produce(cluster, range(number, number + 1))
        wait_until_copied(cluster)
    gateway.fault = lambda *_: (403, "ExpiredToken")
    produce(cluster, range(12, 30))
    wait_for("the notice", lambda: "ExpiredToken; retrying" in first.log.read_text(), TIMEOUT_S)
    backup(cluster, "verify", fails_with="ExpiredToken")
    errors = itertools.cycle([(503, "SlowDown"), None, None])
    gateway.fault = lambda *_: next(errors)
    wait_until_copied(cluster)
    gateway.fault = None
    backup(cluster, "to", fails_with="in use by another process")

    # A paused writer looks like a killed one, but wakes up.
    first.send_signal(signal.SIGSTOP)
    produce(cluster, range(30, 50))
    second = follow(cluster, "second")
    first.send_signal(signal.SIGCONT)
    first.wait(TIMEOUT_S)
    second.stop(signal.SIGTERM)
    assert (first.child.returncode, second.child.returncode) == (1, 0)
    backup(cluster, "verify")

    pieces = [name for name in seaweed.children(f"{prefix(cluster)}/log") if f"/{0:020}." in name]
    seaweed.call("DELETE", pieces[-2])
    backup(cluster, "to", fails_with="backup verify")
    backup(cluster, "verify", fails_with=f"log/{0:020}")
    backup(cluster, "verify", "--repair")
    backup(cluster, "to")
    backup(cluster, "restore", "--into", wipe(cluster))
    cluster.heal()
    assert_gets_all(consume(cluster, go.SDKS[0], cluster.leader().grpc), 50)


def test_passwords_reach_a_bucket_only_with_a_key_or_a_flag(cluster, seaweed):
    start(cluster, nodes=1)
    backup(cluster, "to")
    cluster.change("createUser", "-u", "root", "-p", "secret", "-t", "Super")
    tools = cluster.directory / "conf/tools.yml"
    tools.parent.mkdir(exist_ok=True)
    tools.write_text("accessKey: root\nsecretKey: secret\n")
    with mock.patch.dict(os.environ, ROCKETMQ_HOME=str(cluster.directory)):
        backup(cluster, "to", fails_with="clear text")
        backup(cluster, "to", "--unencrypted")


def test_following_reports_each_outage_and_fails_if_stopped_during_one(cluster, gateway):
    start(cluster, nodes=1)
    process = follow(cluster, "follow")
    for outage in (1, 2):
        gateway.fault = None
        wait_until_copied(cluster)
        seen = len(process.log.read_text())
        gateway.fault = lambda *_: (403, "ExpiredToken")
        produce(cluster, range(outage, outage + 1))
        wait_for("the notice", lambda seen=seen: "ExpiredToken; retrying" in process.log.read_text()[seen:], TIMEOUT_S)
    process.stop(signal.SIGTERM)
    assert process.child.returncode == 1
    assert "out of date" in process.log.read_text()


def test_following_fails_if_stopped_before_it_has_the_archive(cluster, seaweed):
    start(cluster, "localRetentionTime=1s", nodes=1)
    seaweed.call("DELETE", seaweed.children(fill(cluster, seaweed))[0])
    process = cluster.spawn("follow", command(cluster, "to", "--follow"))
    wait_for("the notice", lambda: "retrying" in process.log.read_text(), TIMEOUT_S)
    process.stop(signal.SIGTERM)
    assert process.child.returncode == 1


def test_a_released_backup_restores_after_an_upload(cluster, seaweed):
    backup(cluster, "list", fails_with="there is no backup")
    directory = ROOT / "store/testdata/backup-v1"
    for path in filter(os.path.isfile, directory.rglob("*")):
        seaweed.call("PUT", f"{prefix(cluster)}/{path.relative_to(directory)}", path.read_bytes())
    backup(cluster, "verify")
    assert json.loads(backup(cluster, "restore", "--into", cluster.directory / "store", "--json"))["queues"]
