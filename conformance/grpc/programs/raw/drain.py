"""Consumes as a wildcard lite group, and acknowledges each batch in one call, which no SDK does.

Its only command is `drain`, with `endpoint`, `broker`, `topic`, `group` and `messages`, the number to wait for. The
reply has `messages`, the number that it acknowledged, and `first_offset`, the lowest queue offset among them.
"""

import json
import queue
import sys
from collections.abc import Iterator
from typing import Any

import grpc
from rocketmq.grpc_protocol import definition_pb2, service_pb2, service_pb2_grpc

BATCH = 32
CALLS_AT_ONCE = 16
TIMEOUT_S = 60
METADATA = [("x-mq-language", "PYTHON"), ("x-mq-client-version", "5.1.2"), ("x-mq-client-id", "drain")]
EVERYTHING = {"type": "TAG", "expression": "*"}


def check(status: Any) -> None:
    if status.code not in (definition_pb2.OK, definition_pb2.MESSAGE_NOT_FOUND):
        raise RuntimeError(f"{definition_pb2.Code.Name(status.code)}: {status.message}")


def properties_of(responses: Iterator[Any]) -> Iterator[Any]:
    """The system properties of each message of a receive."""
    for response in responses:
        if response.HasField("status"):
            check(response.status)
        elif response.HasField("message"):
            yield response.message.system_properties


def drain(stub: Any, command: dict[str, Any]) -> list[int]:
    """Returns the queue offsets of the messages."""
    topic, group = {"name": command["topic"]}, {"name": command["group"]}
    receive = service_pb2.ReceiveMessageRequest(
        group=group, message_queue={"topic": topic, "id": -1, "broker": {"name": command["broker"]}}, filter_expression=EVERYTHING,
        batch_size=BATCH, invisible_duration={"seconds": 300}, long_polling_timeout={"seconds": 5})
    offsets: list[int] = []
    while (missing := command["messages"] - len(offsets)) > 0:
        # A call too many would wait out its long poll.
        count = max(1, min(CALLS_AT_ONCE, missing // BATCH))
        acks = []
        for call in [stub.ReceiveMessage(receive, metadata=METADATA, timeout=TIMEOUT_S) for _ in range(count)]:
            if batch := list(properties_of(call)):
                offsets += [each.queue_offset for each in batch]
                entries = [{name: getattr(each, name) for name in ("message_id", "receipt_handle", "lite_topic")} for each in batch]
                request = service_pb2.AckMessageRequest(group=group, topic=topic, entries=entries)
                acks.append(stub.AckMessage.future(request, metadata=METADATA, timeout=TIMEOUT_S))
        for ack in acks:
            check(ack.result().status)
    return offsets


def execute(command: dict[str, Any]) -> dict[str, int]:
    """Connects as a lite simple consumer for the length of one command."""
    subscription = {"group": {"name": command["group"]}, "subscriptions": [{"topic": {"name": command["topic"]}, "expression": EVERYTHING}]}
    telemetry = queue.SimpleQueue[Any]()
    telemetry.put(service_pb2.TelemetryCommand(settings={"client_type": "LITE_SIMPLE_CONSUMER", "subscription": subscription}))
    with grpc.insecure_channel(command["endpoint"]) as channel:
        stub = service_pb2_grpc.MessagingServiceStub(channel)
        stream = stub.Telemetry(iter(telemetry.get, None), metadata=METADATA)
        check(next(stream).status)
        offsets = drain(stub, command)
        telemetry.put(None)
    return {"messages": len(offsets), "first_offset": min(offsets)}


for line in sys.stdin:
    fields = json.loads(line)
    print(json.dumps({"id": fields["id"], **execute(fields)}), flush=True)
