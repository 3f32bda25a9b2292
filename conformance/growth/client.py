"""A remoting client that is light enough to run ten thousand times in one process."""

import asyncio
import itertools
import json
import struct
from collections.abc import Mapping, Sequence
from typing import cast

from speed.model import TOPIC, BenchmarkError
from suite.remoting import RESPONSE, SUCCESS

HEART_BEAT, GET_CONSUMER_LIST, CONSUMER_IDS_CHANGED = 34, 38, 40
TIMEOUT_S = 60


class Client(asyncio.Protocol):
    """One connection. Like a stock consumer, it fetches its group's members whenever the broker reports a change."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        self.buffer = bytearray()
        self.opaques = itertools.count(1)
        self.pending: dict[int, asyncio.Future[tuple[int, str, bytes]]] = {}

    @classmethod
    async def connect(cls, address: str) -> "Client":
        host, port = address.rsplit(":", 1)
        _, client = await asyncio.wait_for(asyncio.get_running_loop().create_connection(cls, host, int(port)), TIMEOUT_S)
        return client

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def connection_lost(self, _error: Exception | None) -> None:
        for response in self.pending.values():
            if not response.done():
                response.set_exception(ConnectionError("the broker closed a connection"))

    def data_received(self, data: bytes) -> None:
        self.buffer += data
        while len(self.buffer) >= 8:
            frame_bytes, head_bytes = struct.unpack_from(">II", self.buffer)
            if len(self.buffer) < 4 + frame_bytes:
                return
            body_at = 8 + (head_bytes & 0xFFFFFF)
            header = json.loads(self.buffer[8:body_at])
            if not header["flag"] & RESPONSE:
                if header["code"] == CONSUMER_IDS_CHANGED:
                    self.write(GET_CONSUMER_LIST, {"consumerGroup": header["extFields"]["consumerGroup"]}, b"")
            elif (response := self.pending.pop(header["opaque"], None)) and not response.done():
                response.set_result((header["code"], header.get("remark", ""), bytes(self.buffer[body_at:4 + frame_bytes])))
            del self.buffer[:4 + frame_bytes]

    def write(self, code: int, fields: Mapping[str, object], body: bytes) -> int:
        opaque = next(self.opaques)
        head = json.dumps({"code": code, "language": "JAVA", "version": 479, "opaque": opaque, "flag": 0,
                           "extFields": {name: str(value) for name, value in fields.items()}}).encode()
        self.transport.write(struct.pack(">II", 4 + len(head) + len(body), len(head)) + head + body)
        return opaque

    async def call(self, code: int, fields: Mapping[str, object], body: bytes = b"") -> bytes:
        """Returns the body of a successful response."""
        response = self.pending[self.write(code, fields, body)] = asyncio.get_running_loop().create_future()
        status, remark, response_body = await asyncio.wait_for(response, TIMEOUT_S)
        if status != SUCCESS:
            raise BenchmarkError(f"request {code} failed with code {status}: {remark}")
        return response_body

    async def heartbeat(self, number: int, consumer_groups: Sequence[str]) -> None:
        """Registers as a consumer of the benchmark's topic, or as a producer if there are no groups."""
        subscription = {"topic": TOPIC, "subString": "*", "expressionType": "TAG", "subVersion": 1}
        consumers = [{"groupName": group, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
                      "subscriptionDataSet": [subscription]} for group in consumer_groups]
        beat = {"clientID": f"192.0.2.1@{number}#1234567890123", "consumerDataSet": consumers,
                "producerDataSet": [] if consumers else [{"groupName": "producers"}]}
        await self.call(HEART_BEAT, {}, json.dumps(beat).encode())
