"""Drives the Python SDK with JSON commands; see the README of the gRPC conformance tests."""

import asyncio
import base64
import itertools
import json
import logging
import math
import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from rocketmq import (
    ClientConfiguration,
    ConsumeResult,
    Credentials,
    FilterExpression,
    LitePushConsumer,
    LiteSimpleConsumer,
    Message,
    MessageListener,
    Producer,
    PushConsumer,
    SendReceipt,
    SimpleConsumer,
    Transaction,
    TransactionChecker,
    TransactionResolution,
)
from rocketmq.grpc_protocol import FilterType
from rocketmq.v5.client.connection import RpcClient

Json = dict[str, Any]

RESOLUTIONS = {"commit": TransactionResolution.COMMIT, "rollback": TransactionResolution.ROLLBACK}

output_lock = threading.Lock()
delivery_numbers = itertools.count(1)
clients: dict[str, Any] = {}
transactions: dict[str, Transaction] = {}
# Messages that a simple consumer received, and the verdicts that listeners wait for, by delivery number.
received: dict[int, Message] = {}
verdicts: dict[int, Future[bool]] = {}


class RouteErrors(logging.Handler):
    """Keeps the cause of the last failed route query, which the SDK logs but omits from its exception."""

    last = "no cause was logged"

    def emit(self, record: logging.LogRecord) -> None:
        if record.getMessage().startswith("query topic raise exception"):
            self.last = record.getMessage()


route_errors = RouteErrors(logging.ERROR)


def emit(line: Json) -> None:
    with output_lock:
        print(json.dumps(line), flush=True)


def seconds(ms: int) -> int:
    """The SDK takes only whole seconds. Rounding up ensures that nothing happens early."""
    return math.ceil(ms / 1000)


def configuration(command: Json) -> ClientConfiguration:
    return ClientConfiguration(command["endpoints"], Credentials(command.get("access_key"), command.get("secret_key")))


def subscription(command: Json) -> dict[str, FilterExpression]:
    kind = FilterType.SQL if command["filter_type"] == "sql" else FilterType.TAG
    return {command["topic"]: FilterExpression(command["filter"], kind)}


def to_message(fields: Json) -> Message:
    message = Message()
    message.topic = fields["topic"]
    message.body = base64.b64decode(fields["body"])
    for key in fields["keys"]:
        message.keys = key  # the setter adds a key
    for name, value in fields["properties"].items():
        message.add_property(name, value)
    for name in ("tag", "message_group", "priority", "lite_topic"):
        if fields.get(name) is not None:
            setattr(message, name, fields[name])
    if fields.get("deliver_at_ms") is not None:
        message.delivery_timestamp = seconds(fields["deliver_at_ms"])
    return message


def describe(message: Message, number: int) -> Json:
    if message.corrupted:
        raise ValueError(f"the digest of message {message.message_id} does not match its body")
    return {
        "delivery": number,
        "message_id": message.message_id,
        "attempt": message.delivery_attempt,
        "topic": message.topic,
        "body": base64.b64encode(message.body).decode(),
        "keys": sorted(message.keys),
        "properties": message.properties,
        "tag": message.tag,
        "message_group": message.message_group,
        "lite_topic": message.lite_topic,
        # The SDK reports 0 for an absent value.
        "deliver_at_ms": message.delivery_timestamp or None,
        "priority": message.priority or None,
    }


def to_receipt(receipt: SendReceipt) -> Json:
    return {"message_id": receipt.message_id, "recall_handle": receipt.recall_handle}


class Checker(TransactionChecker):
    """Resolves a transaction as its message's `check` property says."""

    def __init__(self, client: str) -> None:
        self.client = client

    def check(self, message: Message) -> int:
        emit({"event": "check", "client": self.client, "message_id": message.message_id})
        return RESOLUTIONS.get(message.properties.get("check"), TransactionResolution.TRANSACTION_RESOLUTION_UNSPECIFIED)


class Listener(MessageListener):
    """Reports each message, and waits for the runner's verdict."""

    def __init__(self, client: str) -> None:
        self.client = client

    def consume(self, message: Message) -> ConsumeResult:
        number = next(delivery_numbers)
        verdict = verdicts[number] = Future()
        emit({"event": "message", "client": self.client, "message": describe(message, number)})
        return ConsumeResult.SUCCESS if verdict.result() else ConsumeResult.FAILURE


def start(command: Json, client: Producer | SimpleConsumer | PushConsumer) -> None:
    client.startup()
    clients[command["client"]] = client


def producer(command: Json) -> None:
    checker = Checker(command["client"]) if command.get("transactional") else None
    start(command, Producer(configuration(command), command["topics"], checker))


def simple(command: Json) -> None:
    if command.get("lite"):
        start(command, LiteSimpleConsumer(command["topic"], configuration(command), command["group"], seconds(command["await_ms"])))
    else:
        start(command, SimpleConsumer(configuration(command), command["group"], subscription(command), seconds(command["await_ms"])))


def push(command: Json) -> None:
    if command.get("lite"):
        start(command, LitePushConsumer(configuration(command), command["group"], command["topic"], Listener(command["client"])))
    else:
        start(command, PushConsumer(configuration(command), command["group"], Listener(command["client"]), subscription(command)))


def subscribe_lite(command: Json) -> None:
    clients[command["client"]].subscribe_lite(command["lite_topic"])


def unsubscribe_lite(command: Json) -> None:
    clients[command["client"]].unsubscribe_lite(command["lite_topic"])


def close(command: Json) -> None:
    clients.pop(command["client"]).shutdown()


def send(command: Json) -> Json:
    return to_receipt(clients[command["client"]].send(to_message(command["message"])))


def prepare(command: Json) -> Json:
    client = clients[command["client"]]
    transaction = transactions[command["transaction"]] = client.begin_transaction()
    return to_receipt(client.send(to_message(command["message"]), transaction))


def commit(command: Json) -> None:
    transactions[command["transaction"]].commit()


def rollback(command: Json) -> None:
    transactions[command["transaction"]].rollback()


def recall(command: Json) -> None:
    clients[command["client"]].recall_message(command["topic"], command["recall_handle"])


def receive(command: Json) -> Json:
    messages = clients[command["client"]].receive(command["max"], seconds(command["invisible_ms"]))
    numbered = {next(delivery_numbers): message for message in messages}
    received.update(numbered)
    return {"messages": [describe(message, number) for number, message in numbered.items()]}


def ack(command: Json) -> None:
    clients[command["client"]].ack(received[command["delivery"]])


def change_invisible(command: Json) -> None:
    clients[command["client"]].change_invisible_duration(received[command["delivery"]], seconds(command["invisible_ms"]))


def settle(command: Json) -> None:
    verdicts.pop(command["delivery"]).set_result(command["ok"])


OPERATIONS: dict[str, Callable[[Json], Json | None]] = {
    operation.__name__: operation
    for operation in (producer, simple, push, close, send, prepare, commit, rollback, recall, receive, ack, change_invisible, settle,
                      subscribe_lite, unsubscribe_lite)
}


def execute(command: Json) -> None:
    # If a route arrives before the SDK has attached its callback, that runs on this thread, and fails without an event loop.
    asyncio.set_event_loop(RpcClient.get_channel_io_loop())
    try:
        reply = OPERATIONS[command["op"]](command) or {}
    except Exception as error:  # noqa: BLE001 (the SDK raises plain exceptions)
        # The SDK can fail again while it cleans up, which hides the first error.
        reply = {"error": ": ".join(f"{type(each).__name__}: {each}" for each in (error, error.__context__) if each)}
        if "failed to fetch topic" in reply["error"]:
            reply["error"] += f" ({route_errors.last})"
    emit({"id": command["id"], **reply})


def main() -> None:
    logging.getLogger("rocketmq-python-client").addHandler(route_errors)
    for line in sys.stdin:
        threading.Thread(target=execute, args=(json.loads(line),), daemon=True).start()
    # A normal exit would wait for the SDK's thread pools.
    os._exit(0)


if __name__ == "__main__":
    main()
