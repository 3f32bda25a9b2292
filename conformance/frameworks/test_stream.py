"""Spring Cloud Stream with the stock RocketMQ binder. The cases share one group and one application."""

import time

import pytest
from suite import remoting
from suite.waiting import wait_for

from frameworks.application import TIMEOUT_S, Application

# The client would need up to 50 s to find a topic that is created after its start. That includes retry topics.
QUEUES = {"plain": 4, "tags": 1, "retry": 1, "%RETRY%retry": 1, "dead": 1, "%RETRY%dead": 1, "delay": 1, "ordered": 4}


@pytest.fixture(scope="module")
def cluster(new_cluster):
    with new_cluster("stream") as cluster:
        cluster.up()
        for topic, queues in QUEUES.items():
            cluster.admin("updateTopic", "-c", cluster.name, "-t", topic, "-r", str(queues), "-w", str(queues))
        wait_for("the routes", lambda: all(remoting.route(cluster.namesrv, topic) for topic in QUEUES), TIMEOUT_S)
        yield cluster


@pytest.fixture(scope="module")
def application(cluster):
    return Application(cluster)


def test_payloads_and_headers_arrive_unchanged(application):
    sent = [(number, f"订单-{number}-🚀", f"客户-{number}") for number in range(20)]
    for number, text, customer in sent:
        application.send("plain", number, text, customer=customer)
    assert sorted((each.number, each.text, each.customer) for each in application.received("plain", len(sent))) == sent


def test_a_subscription_gets_only_its_tags(application):
    # The topic has one queue, so the unwanted messages would come first.
    for number, tag in enumerate(["created"] * 10 + ["paid", "shipped"]):
        application.send("tags", number, TAGS=tag)
    assert {each.number for each in application.received("tags", 2)} == {10, 11}


def test_the_broker_redelivers_a_message_after_springs_own_attempts(cluster, application):
    application.send("retry", 0, "poison")
    assert [each.text for each in application.received("retry", 1)] == ["poison"]
    assert "poison" in cluster.admin("tail", "-t", "%RETRY%retry", "--from-beginning", "-e")


def test_by_default_a_failed_message_becomes_a_dead_letter_that_can_be_resent(cluster, application):
    application.send("dead", 0, "poison")
    wait_for("the dead letter", lambda: "poison" in cluster.admin("deadLetters", "export", "-g", "dead"), TIMEOUT_S)
    cluster.admin("deadLetters", "resend", "-g", "dead", "--all")
    assert [each.text for each in application.received("dead", 1)] == ["poison"]


def test_a_delayed_message_is_not_early(application):
    # This starts the producer, which must not count toward the delay.
    application.send("delay", 0)
    application.received("delay", 1)
    sent_at = time.monotonic()
    application.send("delay", 1, DELAY=2)
    assert application.received("delay", 2)[1].at - sent_at >= 5


def test_partitions_keep_their_order_across_a_leader_kill(cluster, application):
    messages, customers = 80, 8
    for number in range(messages):
        if number == messages // 2:
            application.received("ordered", number)
            cluster.group.kill_leader()
        application.send("ordered", number, customer=number % customers)
    received = application.received("ordered", messages)
    assert len({each.queue for each in received}) == QUEUES["ordered"]
    for customer in range(customers):
        own = [each for each in received if each.customer == str(customer)]
        assert [each.number for each in own] == list(range(customer, messages, customers))
        assert len({each.queue for each in own}) == 1
