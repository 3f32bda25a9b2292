"""Makes gRPC calls that no SDK would make, with the stubs of the Python SDK.

Its only command is `call`, with `endpoint`, `method`, `request` (in protobuf's JSON form) and `client_id`. The reply
has `code`, the name of the status in the response or else of the gRPC error, and `text`.
"""

import json
import sys
import threading
from collections.abc import Iterator
from typing import Any

import grpc
from google.protobuf import json_format
from rocketmq.grpc_protocol import definition_pb2, service_pb2, service_pb2_grpc

TIMEOUT_S = 60

# Keeps channels and Telemetry streams open, since RocketMQ's proxy forgets a client's settings without them.
stubs: dict[str, Any] = {}
streams: list[Any] = []


def endless(first: object) -> Iterator[object]:
    """A request stream that is never half-closed."""
    yield first
    threading.Event().wait()


def status_of(command: dict[str, Any]) -> Any:
    """Makes the call, and returns the status in its response."""
    endpoint, name = command["endpoint"], command["method"]
    if endpoint not in stubs:
        stubs[endpoint] = service_pb2_grpc.MessagingServiceStub(grpc.insecure_channel(endpoint))
    method = getattr(stubs[endpoint], name)
    metadata = [("x-mq-language", "JAVA"), ("x-mq-client-version", "5.2.2"), ("x-mq-client-id", command["client_id"])]
    if name == "Telemetry":
        streams.append(method(endless(json_format.ParseDict(command["request"], service_pb2.TelemetryCommand())), metadata=metadata))
        return next(streams[-1]).status
    request = json_format.ParseDict(command["request"], getattr(service_pb2, f"{name}Request")())
    response = method(request, metadata=metadata, timeout=TIMEOUT_S)
    return next(item.status for item in response if item.HasField("status")) if name == "ReceiveMessage" else response.status


for line in sys.stdin:
    command = json.loads(line)
    try:
        status = status_of(command)
        code, text = definition_pb2.Code.Name(status.code), status.message
    except grpc.RpcError as error:
        code, text = f"gRPC {error.code().name}", error.details()
    print(json.dumps({"id": command["id"], "code": code, "text": text}), flush=True)
