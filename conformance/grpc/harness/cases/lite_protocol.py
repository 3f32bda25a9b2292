"""Lite topics apart from the SDKs: calls that they would refuse to make, and RocketMQ's mqadmin."""

import functools
import re
from collections.abc import Iterator

from mqadmin.tool import Tool
from suite.clients import CACHE

from .. import lite
from ..case import Case
from ..message import Failure, expect
from ..scenario import Inconclusive, Scenario
from ..sdks.jvm import JAVA
from ..sdks.python import PYTHON
from .crossing import start_mqadmin
from .protocol import RAW, Probe, message
from .sending import HOUR_MS

MQADMIN_VERSION = "5.5.1"
TIME = r"\d{4}-\d\d-\d\d \S+"


def send_probes(parent: str, normal: str) -> Iterator[tuple[Probe, str]]:
    """Sends, each with the code that it must get."""

    def send(name: str, topic: str = parent, **system: object) -> Probe:
        return Probe(f"send: {name}", "SendMessage", {"messages": [message(topic, b"body", {}, message_type="LITE", **system)]})

    yield send("a valid name", lite_topic="a"), "OK"
    for name in ("a b", "a%b", "会话"):
        yield send(f"the name {name}", lite_topic=name), "ILLEGAL_LITE_TOPIC"
    for probe in (send("no name"), send("a normal parent", normal, lite_topic="a"), send("a priority", lite_topic="a", priority=1),
                  send("a message group", lite_topic="a", message_group="g")):
        yield probe, "MESSAGE_PROPERTY_CONFLICT_WITH_TYPE"


def subscription_probes(parent: str, group: str, unbound: str) -> Iterator[tuple[Probe, str]]:
    """Settings and subscriptions, each with the code that it must get. `group` has a quota of 2."""

    def settings(name: str) -> Probe:
        entries = [{"topic": {"name": parent}, "expression": {"type": "TAG", "expression": "*"}}]
        fields = {"client_type": "LITE_PUSH_CONSUMER", "subscription": {"group": {"name": name}, "subscriptions": entries}}
        return Probe(f"settings of {name}", "Telemetry", {"settings": fields}, client_id=name)

    def sync(action: str, *names: str) -> Probe:
        request = {"action": action, "topic": {"name": parent}, "group": {"name": group}, "lite_topic_set": names}
        return Probe(f"{action} {names}", "SyncLiteSubscription", request, client_id=group)

    yield settings(unbound), "gRPC INVALID_ARGUMENT"
    yield settings(group), "OK"
    yield sync("COMPLETE_ADD"), "OK"
    yield sync("PARTIAL_ADD", "a$b"), "ILLEGAL_LITE_TOPIC"
    yield sync("PARTIAL_ADD", "a", "b", "a"), "OK"
    yield sync("PARTIAL_ADD", "c"), "LITE_SUBSCRIPTION_QUOTA_EXCEEDED"
    yield sync("COMPLETE_ADD", "a", "b", "e"), "LITE_SUBSCRIPTION_QUOTA_EXCEEDED"
    yield sync("PARTIAL_REMOVE", "unknown"), "OK"
    yield sync("COMPLETE_REMOVE"), "OK"
    yield sync("PARTIAL_ADD", "c", "d"), "OK"


def statuses(scenario: Scenario) -> None:
    """The broker itself checks the lite sends and subscriptions that most SDKs refuse locally."""
    normal = f"{scenario.name}-normal"
    scenario.cluster.change("updateTopic", "-t", normal, "-a", "+message.type=NORMAL")
    scenario.create_topic("LITE")
    group, unbound = lite.group(scenario, "+lite.sub.client.quota=2").group, scenario.subscription().group
    raw, endpoint, wrong = scenario.programs.of(RAW), scenario.cluster.follower().grpc, []
    for probe, code in [*send_probes(scenario.name, normal), *subscription_probes(scenario.name, group, unbound)]:
        reply = raw.call("call", endpoint=endpoint, method=probe.method, request=probe.request, client_id=probe.client_id)
        if reply["code"] != code:
            wrong.append(f"{probe.name}: got {reply['code']} ({reply['text']}), expected {code}")
    expect(not wrong, "\n  ".join([f"{len(wrong)} unexpected codes", *wrong]))


def expect_output(scenario: Scenario, mqadmin: Tool, command: str, pattern: str) -> re.Match[str]:
    """Runs a verb, and searches its output with every run of whitespace reduced to one space."""
    output = mqadmin.run(*command.split(), within_s=scenario.programs.deadline_s)
    # These verbs hide the cause of an error, which may be a timeout.
    if "TimeoutException" in output.text or re.search(r"\berror\b", output.text):
        raise Inconclusive(f"mqadmin {command} failed: {output.text}")
    found = re.search(pattern, " ".join(output.text.split()))
    if output.complaint() or not found:
        raise Failure(f"mqadmin {command} does not show `{pattern}`: {output.text}")
    return found


def tools(scenario: Scenario) -> None:
    """The six lite verbs of RocketMQ's mqadmin show the names, offsets, lag and subscriptions of a group."""
    cluster, parent = scenario.cluster, scenario.name
    scenario.create_topic("LITE")
    cluster.change("updateTopic", "-t", parent, "-a", "+lite.topic.expiration=720")
    lite.send(scenario, scenario.producer(), *lite.labels("a", range(5)), "b.0", "b.1", "c.0")
    consumer = lite.simple(scenario, lite.group(scenario))
    for name in "ab":
        consumer.subscribe(name)
        consumer.ack(scenario.next_delivery(consumer, HOUR_MS))
        consumer.unsubscribe(name)
    for name in "ab":
        consumer.subscribe(name)
    group, broker = consumer.subscription.group, cluster.leader().status()["group"]
    shows = functools.partial(expect_output, scenario, start_mqadmin(scenario, MQADMIN_VERSION))

    # The broker's totals include the other cases.
    totals = shows(f"getBrokerLiteInfo -c {cluster.name} -d",
                   rf':\d+ \S+ \d+ (\d+) (\d+) .*Topic Meta: \S*"{parent}":720\S* Group Meta: \S*"{parent}":\["{group}"\]')
    expect(int(totals[1]) >= 3 and int(totals[2]) >= 2, f"the broker counts {totals[1]} names and {totals[2]} subscriptions")
    shows(f"getParentTopicInfo -p {parent}", rf"{broker} 720 3 \d+ \[{group}\]")
    client = shows(f"getLiteTopicInfo -p {parent} -l a -s", rf"{broker} 0 5 {TIME} true 1 \[(\S+)@{group}\]")[1]
    shows(f"getLiteTopicInfo -p {parent} -l c", rf"{broker} 0 1 {TIME} true 0")
    names = shows(f"getLiteClientInfo -p {parent} -g {group} -c {client} -s", rf"{broker} 2 {TIME} .*Lite Topics: \[(.*)\]")[1]
    expect(sorted(names.split(", ")) == [f"%LMQ%${parent}${name}" for name in "ab"], f"the client has the lite topics {names}")
    shows(f"getLiteGroupInfo -p {parent} -g {group}", rf"Total Lag Count: 5 \D+ 1 a 4 {TIME} 2 b 1 {TIME}")
    shows(f"triggerLiteDispatch -p {parent} -g {group} -c {client}", f"{broker} dispatched")
    shows(f"getLiteGroupInfo -p {parent} -g {group} -l a", rf"{broker} 5 1 4 {TIME} Total Lag Count: 4")


CASES = [
    Case("lite-tools", tools, only=JAVA, is_slow=True, installs=(Tool(MQADMIN_VERSION, CACHE).prepare,)),
    Case("lite-statuses", statuses, only=PYTHON),
]
