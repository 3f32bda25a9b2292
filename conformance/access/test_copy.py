"""RocketMQ's mqadmin copies a user and its rules between RocketMQ's own broker and a Trireme group."""

import pytest
from runner.installs import MAVEN, locked
from story import ADMIN, ENFORCED
from suite import reference, remoting
from suite.waiting import wait_for
from tool import Tool

JAVA_PORT = 10911
UP_WITHIN_S = 120
JAVA_CONF = """
brokerName = java
brokerIP1 = 127.0.0.1
bindAddress = 127.0.0.1
listenPort = {port}
mappedFileSizeCommitLog = 67108864
authenticationMetadataProvider = org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider
authorizationMetadataProvider = org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider
"""


@pytest.fixture(scope="module")
def cluster(new_cluster):
    with new_cluster("copy") as cluster:
        cluster.up(settings=ENFORCED)
        yield cluster


@pytest.fixture(scope="module")
def tool(cluster):
    tool = Tool("5.3.3", cluster.directory / "tool")
    with locked(MAVEN):
        tool.prepare()
    # Only a super user gets passwords.
    tool.user, tool.namesrv = ADMIN, cluster.namesrv
    yield tool
    tool.end()


@pytest.fixture(scope="module")
def java_broker(cluster):
    """The address of a RocketMQ broker that stores users."""
    with locked(MAVEN):
        reference.prepare()
    port = JAVA_PORT + cluster.port_offset
    conf = cluster.write("java/broker.conf", JAVA_CONF.format(port=port))
    command = reference.java(conf.parent, "org.apache.rocketmq.broker.BrokerStartup", "-c", conf, "-n", cluster.namesrv)
    cluster.spawn("java", ["env", f"ROCKETMQ_HOME={conf.parent}", *command])
    address = f"127.0.0.1:{port}"
    wait_for("RocketMQ's broker", lambda: address in remoting.masters(cluster.namesrv), UP_WITHIN_S)
    return address


@pytest.mark.parametrize("user", ["from-java", "to-java"])
def test_both_brokers_show_the_same_user(cluster, tool, java_broker, user):
    ours = cluster.group.follower_address()
    source, target = (java_broker, ours) if user == "from-java" else (ours, java_broker)
    subject = f"User:{user}"
    tool.run("createUser", "-b", source, "-u", user, "-p", "oars", "-t", "Normal")
    tool.run("createAcl", "-b", source, "-s", subject, "-r", "Topic:orders*,Group:shop", "-a", "Pub,Sub", "-i", "10.0.0.0/8", "-d", "Allow")
    tool.run("copyUser", "-f", source, "-t", target, "-u", user)
    tool.run("copyAcl", "-f", source, "-t", target, "-s", subject)
    made, copied = (sorted(tool.run("getUser", "-b", at, "-u", user).rows() + tool.run("getAcl", "-b", at, "-s", subject).rows())
                    for at in (source, target))
    assert made == copied
    for word in ("oars", "Topic:orders*", "10.0.0.0/8"):
        assert word in str(copied)
