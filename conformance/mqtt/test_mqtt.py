"""Light queues. The MQTT cases run through the Java client (`java`), and through rocketmq-mqtt with Paho (`paho`)."""

import concurrent.futures
import os
import pathlib

import pytest
from runner.installs import install_client
from suite import remoting
from suite.clients import choose
from suite.waiting import wait_for

from mqtt.driver import TIMEOUT_S, Driver
from mqtt.gateway import start_gateway

GET_MAX_OFFSET = 30
PARENT = "home"
# rocketmq-mqtt only serves the wildcard filters that are configured.
WILDCARDS = "home/rooms/+/heat,home/rooms/#,home/meters/+"
# More than two pulls of 32 messages.
BACKLOG = 70


@pytest.fixture(scope="module")
def cluster(new_cluster):
    with new_cluster("mqtt") as cluster:
        cluster.start()
        cluster.change("updateTopic", "-t", PARENT)
        wait_for("the route", lambda: remoting.route(cluster.namesrv, PARENT), TIMEOUT_S)
        yield cluster


@pytest.fixture(scope="module")
def java(cluster):
    client = install_client(*choose(["java-5.5.0"]))
    driver = Driver(cluster, "Remoting", client.home / "lib", cluster.namesrv, PARENT, WILDCARDS)
    wait_for("the first send", lambda: driver.publish("home/probe"), TIMEOUT_S)
    return driver


@pytest.fixture(scope="module")
def paho(cluster):
    distribution = os.environ.get("ROCKETMQ_MQTT_HOME") or pytest.skip("ROCKETMQ_MQTT_HOME is not set")
    return start_gateway(cluster, pathlib.Path(distribution).resolve(), PARENT, WILDCARDS)


# Paho goes first, so that it never meets a gateway that is still recovering from the other driver's faults.
@pytest.fixture(params=["paho", "java"])
def driver(request):
    return request.getfixturevalue(request.param)


def go_offline(cluster, driver, client, topic, count=3):
    """Leaves a persistent session that has consumed `count` messages and stored its offset. Returns those messages."""
    driver.call("subscribe", client, topic, "persistent")
    sent = driver.publish(topic, count)
    driver.expect(client, sent)
    fields = {"consumerGroup": f"%LMQ%{client}", "topic": f"%LMQ%{topic.replace('/', '%')}%", "queueId": "0"}

    def offset(code):
        return int(remoting.exchange(cluster.leader().remoting, code, fields)[0]["offset"])

    wait_for("the session's offset", lambda: offset(remoting.QUERY_CONSUMER_OFFSET) == offset(GET_MAX_OFFSET), TIMEOUT_S)
    driver.call("disconnect", client)
    return sent


def check_resumes(driver, client, topic, consumed, missed):
    """The session receives what it has missed, and nothing that it had consumed."""
    count = len(driver.received(client))
    driver.call("subscribe", client, topic, "persistent")
    driver.expect(client, consumed + missed)
    assert set(driver.received(client)[count:]) == set(missed)
    driver.call("disconnect", client)


def kill_leader(cluster):
    cluster.leader().kill()
    cluster.leader()


def restart_all(cluster):
    for node in cluster.nodes:
        node.kill()
    cluster.heal()


@pytest.mark.parametrize("mode", ["push", "pull"])
def test_java_consumer_reads_a_light_queue(java, mode):
    topic = f"home/{mode}"
    sent = java.publish(topic, BACKLOG)
    java.call("subscribe", mode, topic, mode)
    java.expect(mode, sent)
    java.publish("home/other")
    # A send must wake the long poll, which would otherwise last at least 15 s.
    java.expect(mode, sent + java.publish(topic, 3), within_s=10)


def test_exact_topic_receives_only_its_new_messages(driver):
    driver.publish("home/door")
    driver.call("subscribe", "door", "home/door", "clean")
    sent = driver.publish("home/door", 5)
    driver.publish("home/door/bell")
    driver.expect("door", sent + driver.publish("home/door", 5))


def test_wildcards_receive_the_matching_topics(driver):
    driver.call("subscribe", "heat", "home/rooms/+/heat", "clean")
    driver.call("subscribe", "rooms", "home/rooms/#", "clean")
    hall, light, _, attic = (driver.publish(f"home/{topic}", 5)
                             for topic in ("rooms/hall/heat", "rooms/hall/light", "garden", "rooms/attic/heat"))
    driver.expect("heat", hall + attic)
    driver.expect("rooms", hall + light + attic)


@pytest.mark.parametrize("count", [0, 3], ids=["new_topic", "used_topic"])
def test_persistent_session_receives_offline_messages(cluster, driver, count):
    client, topic = f"GID_phone@@@{driver.name}-{count}", f"home/inbox/{driver.name}-{count}"
    consumed = go_offline(cluster, driver, client, topic, count)
    check_resumes(driver, client, topic, consumed, driver.publish(topic, BACKLOG))


@pytest.mark.parametrize("fault", [kill_leader, restart_all])
def test_acknowledged_messages_survive(cluster, driver, fault, request):
    request.addfinalizer(cluster.heal)
    name = f"{driver.name}-{fault.__name__}"
    topic, offline = f"home/meters/{name}", f"offline-{name}"
    online = {f"exact-{name}": topic, f"wildcard-{name}": "home/meters/+"}
    consumed = go_offline(cluster, driver, offline, topic)
    for client, topic_filter in online.items():
        driver.call("subscribe", client, topic_filter, "clean")
    sent = driver.publish(topic, BACKLOG)

    def publish():
        sent.extend(wait_for("an acknowledgment", lambda: driver.publish(topic), TIMEOUT_S))

    with concurrent.futures.ThreadPoolExecutor() as pool:
        injected = pool.submit(fault, cluster)
        while not injected.done():
            publish()
        injected.result()
    recovered_at = len(sent)

    def is_flowing():
        publish()
        return all(sent[recovered_at] in driver.received(client) for client in online)

    # While all nodes are down there is no route. Until its next route refresh, the gateway then wakes no subscriber.
    wait_for("deliveries to resume", is_flowing, TIMEOUT_S)
    for _ in range(BACKLOG):
        publish()

    for client in online:
        driver.expect(client, sent)
        driver.call("disconnect", client)
    check_resumes(driver, offline, topic, consumed, sent)
