"""Each library's consumer gets the messages that only the archive still has."""

import contextlib
import json

import pytest
from runner.installs import install_client
from servers.aging import SEGMENT_BYTES, SEND_MESSAGE, send_fields
from servers.starter import starter
from suite import remoting
from suite.clients import choose
from suite.waiting import wait_for

TIMEOUT_S = 120
MESSAGES = 20


@pytest.fixture(scope="module")
def cluster(new_cluster):
    with new_cluster("retention") as cluster:
        cluster.up(settings=[f"mappedFileSizeCommitLog={SEGMENT_BYTES}"])
        cluster.admin("updateTopic", "-c", "RaftCluster", "-t", "filler")
        yield cluster


def archive(cluster, topic):
    """Deletes the segments that hold the topic."""
    def set_log_retention(hours):
        cluster.admin("updateBrokerConfig", "-c", "RaftCluster", "-k", "fileReservedTime", "-v", str(hours))

    def is_archived():
        for _ in range(8):
            remoting.call(cluster.master("RaftNode00"), SEND_MESSAGE, send_fields("filler", 0), bytes(SEGMENT_BYTES // 8))
        cluster.admin("deleteExpiredCommitLog")
        usage = json.loads(cluster.admin("usage", "-t", topic, "--json"))[0]["topics"][0]
        return usage["archivedBytes"] == usage["bytes"]

    set_log_retention(0)
    wait_for("the archive", is_archived, TIMEOUT_S)
    set_log_retention(72)


@pytest.mark.parametrize("client", [pytest.param(client, id=client.name, marks=pytest.mark.client(name=client.name))
                                    for client in choose(["java-5.5.0", "go", "node", "python"])])
def test_a_new_consumer_reads_the_archive(cluster, client):
    install_client(client)
    name = client.name.replace(".", "_")
    cluster.admin("updateTopic", "-c", "RaftCluster", "-t", name, "-a", "+retention.time=365d")
    with contextlib.ExitStack() as programs:
        start = starter(programs, cluster, client, name)
        sender = start("send", {"sync": MESSAGES})
        assert sender.wait_end(TIMEOUT_S) and len(sender.of("ACK")) == MESSAGES
        archive(cluster, name)
        consumer = start("push", {})
        wait_for("the deliveries", lambda: len(consumer.of("RECV")) == MESSAGES, TIMEOUT_S)
