"""Load from the unmodified Python gRPC SDK, driven by the program of the gRPC conformance tests."""

import itertools
import threading
import time
import uuid

from harness.clients import RETRY_PAUSE_S, Connection, Producer, SimpleConsumer, Subscription
from harness.message import Message, check_deliveries
from harness.program import Program, SdkError
from harness.sdks.python import PYTHON
from suite.waiting import wait_for

from .load import TIMEOUT_S
from .tools import scratch

INTERVAL_S = 0.1
# How many new messages must get through before the load counts as flowing.
PROGRESS = 10


class GrpcLoad:
    """A producer that sends ten messages per second and repeats those that fail, and a simple consumer."""

    def __init__(self) -> None:
        self.topic = f"grpc-{uuid.uuid4().hex[:8]}"
        self.program = Program(PYTHON, scratch("grpc"), TIMEOUT_S)
        self.acknowledged: list[tuple[Message, float]] = []
        self.failures: list[str] = []
        self.stopping = threading.Event()

    def start(self, endpoints: str, user: str | None = None, password: str | None = None) -> None:
        """Starts the clients, and waits until messages flow. The first send creates `topic`, unless it exists."""
        connection = Connection(endpoints, user, password)
        producer = Producer(self.program, "producer", connection, self.topic)
        self.sender = threading.Thread(target=self.keep_sending, args=(producer,), daemon=True)
        self.consumer = SimpleConsumer(self.program, "consumer", connection, Subscription(self.topic, self.topic)).run()
        self.sender.start()
        self.wait_until_flowing()

    def keep_sending(self, producer: Producer) -> None:
        """Sends until it is stopped. A message whose send failed may be stored, so it is repeated even then."""
        while not self.stopping.wait(INTERVAL_S):
            message = Message(self.topic, b"oars", (), {"label": str(len(self.acknowledged))})
            while self.program.is_running and not self.try_to_send(producer, message):
                time.sleep(RETRY_PAUSE_S)

    def try_to_send(self, producer: Producer, message: Message) -> bool:
        """Returns whether the message was acknowledged."""
        try:
            producer.send(message)
        except SdkError as error:
            self.failures.append(str(error))
            return False
        self.acknowledged.append((message, time.monotonic()))
        return True

    def wait_until_flowing(self) -> None:
        """Waits until a message that was sent after this call has been delivered."""
        label = str(len(self.acknowledged) + PROGRESS)
        wait_for("gRPC messages to flow", lambda: label in self.consumer.labels(), TIMEOUT_S)

    def finish(self) -> str:
        """Stops the clients, and raises an error if a message is lost or damaged. Returns a line of figures."""
        self.wait_until_flowing()
        self.stopping.set()
        wait_for("the last gRPC send", lambda: not self.sender.is_alive(), TIMEOUT_S)
        sent = [message for message, _ in self.acknowledged]
        wait_for("the last gRPC deliveries", lambda: {message.label for message in sent} <= self.consumer.labels(), TIMEOUT_S)
        self.kill()
        check_deliveries(sent, self.consumer.deliveries)
        pause_s = max(later - earlier for (_, earlier), (_, later) in itertools.pairwise(self.acknowledged))
        return f"gRPC: {len(sent)} sends, {len(self.failures)} repeated, longest pause {pause_s:.1f} s"

    def kill(self) -> None:
        """Stops the clients."""
        self.stopping.set()
        self.program.kill()
