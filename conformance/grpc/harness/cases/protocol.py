"""The protocol below the SDKs: message definitions and status codes. These cases borrow the Python SDK's stubs."""

import base64
import dataclasses
import time
from collections.abc import Iterator

from .. import definitions
from ..case import Case
from ..message import expect
from ..program import Json
from ..reference import PROXY, rocketmq_proxy
from ..scenario import Scenario
from ..sdk import Sdk
from ..sdks import jvm, python

BODY_BYTES_MAX = 4 << 20


def install_nothing(_: Sdk) -> None:
    """The raw program runs in the Python SDK's environment."""


RAW = Sdk("raw", "raw calls", frozenset(), install_nothing, lambda sdk, _: [python.interpreter(python.PYTHON), sdk.source / "program.py"])


@dataclasses.dataclass(frozen=True)
class Probe:
    """One call that both servers get."""

    name: str
    method: str
    request: Json
    client_id: str = "probe"
    # The codes of RocketMQ's proxy and of Trireme, where they are meant to differ.
    difference: tuple[str, str] | None = None


def message(topic: str, body: bytes = b"body", properties: dict[str, str] | None = None, **system: object) -> Json:
    """A valid message, unless the arguments make it invalid."""
    return {"topic": {"name": topic}, "body": base64.b64encode(body).decode(), "user_properties": properties or {},
            "system_properties": {"message_id": "01" + "0" * 32, "message_type": "NORMAL", "body_encoding": "IDENTITY", **system}}


def timestamp(days_ahead: int) -> str:
    """A time in protobuf's JSON form."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + days_ahead * 86400))


def send_probes(topic: str) -> Iterator[Probe]:
    """Each check of a send. `topic` is of type NORMAL."""
    batches = {
        "a valid message": [message(topic)],
        "no messages": [],
        "an illegal topic": [message("no spaces")],
        "an overlong topic": [message("t" * 128)],
        "a system topic": [message("SCHEDULE_TOPIC_XXXX")],
        "two topics": [message(topic), message(f"{topic}-other")],
        "an empty body": [message(topic, b"")],
        "a body above the limit": [message(topic, b"x" * (BODY_BYTES_MAX + 1))],
        "too many properties": [message(topic, properties={f"p{number}": "v" for number in range(129)})],
        "oversized properties": [message(topic, properties={"p": "v" * 17000})],
        "a reserved property": [message(topic, properties={"UNIQ_KEY": "v"})],
        "a control character in a property name": [message(topic, properties={"p\x01": "v"})],
        "a control character in a property value": [message(topic, properties={"p": "v\x02"})],
        "a blank tag": [message(topic, tag=" ")],
        "a bar in the tag": [message(topic, tag="a|b")],
        "a control character in the tag": [message(topic, tag="a\x01")],
        "a blank key": [message(topic, keys=[" "])],
        "a control character in a key": [message(topic, keys=["a\x01"])],
        "no message id": [message(topic, message_id="")],
        "a late first check-back": [message(topic, message_type="TRANSACTION", orphaned_transaction_recovery_duration="7200s")],
        "a delivery time in a year": [message(topic, message_type="DELAY", delivery_timestamp=timestamp(365))],
        "a blank message group": [message(topic, message_type="FIFO", message_group=" ")],
        "an overlong message group": [message(topic, message_type="FIFO", message_group="g" * 64)],
        "a FIFO message": [message(topic, message_type="FIFO", message_group="g")],
        "a delayed message": [message(topic, message_type="DELAY", delivery_timestamp=timestamp(0))],
        "a transactional message": [message(topic, message_type="TRANSACTION")],
        "a read-only topic": [message(f"{topic}-read-only")],
    }
    for name, messages in batches.items():
        yield Probe(f"send: {name}", "SendMessage", {"messages": messages})
    yield Probe("send: no client id", "SendMessage", {"messages": [message(topic)]}, client_id="")
    yield Probe("send: a FIFO message to a topic without a type", "SendMessage",
                {"messages": [message(f"{topic}-untyped", message_type="FIFO", message_group="g")]},
                difference=("MESSAGE_PROPERTY_CONFLICT_WITH_TYPE", "OK"))


def route_probes(topic: str, group: str) -> Iterator[Probe]:
    """Routes and assignments."""
    endpoints = {"scheme": "IPv4", "addresses": [{"host": "127.0.0.1", "port": 8081}]}

    def route(name: str) -> Json:
        return {"topic": {"name": name}, "endpoints": endpoints}

    yield Probe("route: a valid topic", "QueryRoute", route(topic))
    yield Probe("route: an illegal topic", "QueryRoute", route("no spaces"))
    yield Probe("route: an unknown topic", "QueryRoute", route(f"{topic}-unknown"), difference=("TOPIC_NOT_FOUND", "OK"))
    yield Probe("assignment: an illegal group", "QueryAssignment", {**route(topic), "group": {"name": "no spaces"}})
    yield Probe("assignment: a system group", "QueryAssignment", {**route(topic), "group": {"name": "CID_RMQ_SYS_TRANS"}})
    yield Probe("assignment: a write-only topic", "QueryAssignment", {**route(f"{topic}-write-only"), "group": {"name": group}})


def consume_probes(topic: str, group: str, broker: str) -> Iterator[Probe]:
    """The calls of a simple consumer, starting with its settings."""
    names = {"group": {"name": group}, "topic": {"name": topic}}
    subscription = {"group": names["group"], "subscriptions": [{"topic": names["topic"], "expression": {"type": "TAG", "expression": "*"}}]}
    yield Probe("settings", "Telemetry", {"settings": {"client_type": "SIMPLE_CONSUMER", "subscription": subscription}})
    yield Probe("settings: neither producer nor consumer", "Telemetry", {"settings": {"client_type": "PRODUCER"}}, client_id="other")
    receive = {"group": names["group"], "message_queue": {"topic": names["topic"], "id": -1, "broker": {"name": broker}}, "batch_size": 1,
               "filter_expression": {"type": "TAG", "expression": "*"}, "invisible_duration": "10s", "long_polling_timeout": "5s"}
    changes: dict[str, Json] = {
        "a short invisible time": {"invisible_duration": "1s"},
        "a long invisible time": {"invisible_duration": "50000s"},
        "an invalid tag filter": {"filter_expression": {"type": "TAG", "expression": "||"}},
        "an unknown group": {"group": {"name": f"{group}-unknown"}},
        "a write-only topic": {"message_queue": {"topic": {"name": f"{topic}-write-only"}, "id": -1, "broker": {"name": broker}}},
        "no match": {"filter_expression": {"type": "TAG", "expression": "none"}},
        "an illegal group": {"group": {"name": "no spaces"}},
    }
    for name, change in changes.items():
        yield Probe(f"receive: {name}", "ReceiveMessage", {**receive, **change})
    yield Probe("receive: invalid SQL92", "ReceiveMessage", {**receive, "filter_expression": {"type": "SQL", "expression": "a >"}},
                difference=("INTERNAL_SERVER_ERROR", "ILLEGAL_FILTER_EXPRESSION"))
    expired = f"0 1000 10000 0 0 {broker} 0 0 0"
    for name, handle in {"a malformed handle": "nonsense", "an expired handle": expired}.items():
        entry = {"message_id": "id", "receipt_handle": handle}
        # A push consumer retries an internal error forever, but gives up on an invalid handle.
        difference = None if handle == expired else ("INTERNAL_SERVER_ERROR", "INVALID_RECEIPT_HANDLE")
        yield Probe(f"ack: {name}", "AckMessage", {**names, "entries": [entry]}, difference=difference)
        yield Probe(f"change: {name}", "ChangeInvisibleDuration", {**names, **entry, "invisible_duration": "10s"}, difference=difference)
    yield Probe("change: a long invisible time", "ChangeInvisibleDuration", {**names, **entry, "invisible_duration": "50000s"})
    yield Probe("end: no transaction id", "EndTransaction", {"topic": names["topic"], "message_id": "id", "resolution": "COMMIT"})
    foreign = {"message_id": "id", "receipt_handle": f"0 {time.time() * 1000:.0f} 3600000 0 0 no-such-broker 0 0 0"}
    yield Probe("ack: an unknown broker", "AckMessage", {**names, "entries": [foreign]})
    yield Probe("recall: a malformed handle", "RecallMessage", {"topic": {"name": f"{topic}-delay"}, "recall_handle": "nonsense"},
                difference=("INTERNAL_SERVER_ERROR", "BAD_REQUEST"))
    yield Probe("an offset query", "QueryOffset", {})


def statuses(scenario: Scenario) -> None:
    """Invalid calls get the status codes that RocketMQ's proxy gives."""
    cluster, topic = scenario.cluster, scenario.name
    for suffix, permission in {"untyped": "6", "read-only": "4", "write-only": "2"}.items():
        cluster.change("updateTopic", "-t", f"{topic}-{suffix}", "-p", permission)
    cluster.change("updateTopic", "-t", f"{topic}-delay", "-a", "+message.type=DELAY")
    scenario.create_topic("NORMAL")
    scenario.cleanup.callback(cluster.change, "updateBrokerConfig", "-k", "autoCreateSubscriptionGroup", "-v", "true")
    cluster.change("updateBrokerConfig", "-k", "autoCreateSubscriptionGroup", "-v", "false")
    group, raw = scenario.subscription().group, scenario.programs.of(RAW)
    proxy = scenario.cleanup.enter_context(rocketmq_proxy(cluster, scenario.programs.directory / scenario.unique("proxy"), jvm.LIGHT, scenario.retries.append))
    endpoints, wrong = (proxy, cluster.follower().grpc), []
    for probe in [*send_probes(topic), *route_probes(topic, group), *consume_probes(topic, group, cluster.leader().status()["group"])]:
        theirs, ours = (raw.call("call", endpoint=endpoint, method=probe.method, request=probe.request, client_id=probe.client_id)
                        for endpoint in endpoints)
        if (theirs["code"], ours["code"]) != (probe.difference or (theirs["code"], theirs["code"])):
            wrong.append(f"{probe.name}: the proxy says {theirs['code']} ({theirs['text']}), Trireme {ours['code']} ({ours['text']})")
    expect(not wrong, "\n  ".join([f"{len(wrong)} unexpected codes", *wrong]))


def same_definitions(_: Scenario) -> None:
    """Trireme's message definitions equal the descriptors in the Python SDK."""
    found = definitions.differences(definitions.parse(definitions.read_source()), definitions.read_descriptors())
    expect(not found, "; ".join(found))


CASES = [
    Case("definitions", same_definitions, only=python.PYTHON),
    Case("statuses", statuses, only=python.PYTHON, installs=(PROXY.prepare,), is_exclusive=True, is_slow=True),
]
