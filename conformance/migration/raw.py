"""Single requests, for the states and the fields that a client library hides."""

import json
import socket
import struct
import time
from typing import NamedTuple

from suite import remoting

SEND, PULL, COMMIT, MAX_OFFSET, MIN_OFFSET, RECALL, POP, ACK = 10, 11, 15, 30, 31, 370, 200050, 200051
HEARTBEAT = 34
TIMEOUT_S = 90


class Stored(NamedTuple):
    """A message as a broker with IPv4 clients serves it. `rest` is everything but its commitlog offset and its store time."""

    queue_offset: int
    stored_ms: int
    body: bytes
    rest: bytes


def exchange(address: str, code: int, body: bytes = b"", **fields: object) -> tuple[dict[str, str], bytes]:
    """Returns the response's fields and body."""
    response = remoting.exchange(address, code, {name: str(value) for name, value in fields.items()}, body, TIMEOUT_S)
    return response[0], response[1]


def call(address: str, code: int, body: bytes = b"", **fields: object) -> dict[str, str]:
    """Returns the response's fields."""
    return exchange(address, code, body, **fields)[0]


def send(address: str, topic: str = "orders", body: bytes = b"body", sys_flag: int = 0, queue_id: int = 0,
         **properties: object) -> dict[str, str]:
    """Sends one message."""
    return call(address, SEND, body, producerGroup="shop", topic=topic, defaultTopic="TBW102", defaultTopicQueueNums=1, queueId=queue_id,
                sysFlag=sys_flag, bornTimestamp=int(time.time() * 1000), flag=0, reconsumeTimes=0,
                properties="".join(f"{name}\x01{value}\x02" for name, value in properties.items()))


def pop(address: str, invisible_ms: int = 20_000) -> tuple[dict[str, str], list[Stored]]:
    """Pops `orders` as the group `billing`; raises Refused if there is nothing."""
    fields, units = exchange(address, POP, consumerGroup="billing", topic="orders", queueId=0, maxMsgNums=32, invisibleTime=invisible_ms,
                             pollTime=5_000, bornTime=int(time.time() * 1000), initMode=0, expType="TAG", exp="*", order="false")
    return fields, parse(units)


def join_without_subscription(address: str, group: str) -> socket.socket:
    """Connects like a pull consumer with fixed queues, which is online until the socket closes."""
    head = json.dumps({"code": HEARTBEAT, "language": "JAVA", "version": 0, "opaque": 1, "flag": 0}).encode()
    consumer = {"groupName": group, "consumeType": "CONSUME_ACTIVELY", "messageModel": "CLUSTERING",
                "consumeFromWhere": "CONSUME_FROM_LAST_OFFSET", "subscriptionDataSet": []}
    body = json.dumps({"clientID": group, "consumerDataSet": [consumer]}).encode()
    host, _, port = address.rpartition(":")
    connection = socket.create_connection((host, int(port)), TIMEOUT_S)
    connection.sendall(struct.pack(">II", 4 + len(head) + len(body), len(head)) + head + body)
    remoting.read_frame(connection)
    return connection


def parse(units: bytes) -> list[Stored]:
    """Splits the body of a response."""
    messages = []
    while units:
        size, queue_offset, stored_ms, body_size = struct.unpack_from(">I16xq28xq20xI", units)
        messages.append(Stored(queue_offset, stored_ms, units[88:88 + body_size], units[:28] + units[36:56] + units[64:size]))
        units = units[size:]
    return messages


def read_queue(address: str, topic: str, queue_id: int = 0) -> list[Stored]:
    """All messages of a queue."""
    start, end = (int(call(address, code, topic=topic, queueId=queue_id)["offset"]) for code in (MIN_OFFSET, MAX_OFFSET))
    messages: list[Stored] = []
    while start + len(messages) < end:
        messages += parse(exchange(address, PULL, consumerGroup="TOOLS_CONSUMER", topic=topic, queueId=queue_id,
                                   queueOffset=start + len(messages), maxMsgNums=32, sysFlag=4, commitOffset=0, suspendTimeoutMillis=0,
                                   subscription="*", subVersion=0, expressionType="TAG")[1])
    return messages
