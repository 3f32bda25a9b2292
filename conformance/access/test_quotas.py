"""Each library reports a send over a quota as failed, and its consumer gets exactly the messages that were acknowledged."""

import contextlib

import pytest
from runner.installs import install_client
from servers.starter import starter
from suite.clients import choose
from suite.waiting import wait_for

TIMEOUT_S = 120
MESSAGES = 5


@pytest.fixture(scope="module")
def cluster(new_cluster):
    with new_cluster("quotas") as cluster:
        cluster.up()
        yield cluster


@pytest.mark.parametrize("client", [pytest.param(client, id=client.name, marks=pytest.mark.client(name=client.name))
                                    for client in choose(["java-5.5.0", "go", "node", "python"])])
def test_a_refused_send_fails_and_passes_once_the_quota_is_gone(cluster, client):
    install_client(client)
    name = client.name.replace(".", "_")
    # The first message uses this up for minutes.
    cluster.admin("updateTopic", "-c", "RaftCluster", "-t", name, "-w", "8", "-a", "+quota.send.bytes=1")
    with contextlib.ExitStack() as programs:
        start = starter(programs, cluster, client, name)
        sender = start("send", {"sync": MESSAGES, "give-up-s": TIMEOUT_S})
        wait_for("a refusal", lambda: sender.of("FAIL"), TIMEOUT_S)
        print(*sender.of("FAIL")[0].words)
        assert len(sender.of("ACK")) == 1
        cluster.admin("updateTopic", "-c", "RaftCluster", "-t", name, "-a", "-quota.send.bytes")
        assert sender.wait_end(TIMEOUT_S) and len(sender.of("ACK")) == MESSAGES
        assert f'"messages":{MESSAGES},' in cluster.admin("usage", "-t", name, "--json")
        consumer = start("push", {})
        wait_for("the deliveries", lambda: len(consumer.of("RECV")) == MESSAGES, TIMEOUT_S)
