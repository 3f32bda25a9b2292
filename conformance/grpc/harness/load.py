"""A steady FIFO load that keeps running while nodes are killed, and the pauses that it saw."""

import collections
import itertools
import statistics
import threading
import time
from collections.abc import Iterable

from .clients import RETRY_PAUSE_S, Consumer, Producer
from .message import Message, check_deliveries, check_order, first_deliveries
from .program import Json, ProgramError, SdkError
from .scenario import Scenario
from .sdk import Feature

# Each has a producer of its own. SDKs pick a node at random, so several make it likely that a kill hits one.
MESSAGE_GROUPS = ("order-1", "order-2", "order-3", "order-4")
INTERVAL_S = 0.1
# How many new messages of each group must get through before the load counts as flowing.
PROGRESS = 10
# How long the listener of a busy consumer works on a message.
WORK_S = 0.3


def longest_gap(times: Iterable[float], start: float, end: float) -> float:
    """The longest time without an event between `start` and `end`."""
    return max(later - earlier for earlier, later in itertools.pairwise([start, *(at for at in times if start < at < end), end]))


def receive_pause(consumer: Consumer, start: float, end: float) -> float:
    """The longest time without a new message."""
    return longest_gap((delivery.at for delivery in first_deliveries(consumer.deliveries)), start, end)


def fifo_pause(consumer: Consumer, start: float, end: float) -> float:
    """The longest time for which any one message group made no progress."""
    deliveries = first_deliveries(consumer.deliveries)
    times = ([delivery.at for delivery in deliveries if delivery.message.message_group == group] for group in MESSAGE_GROUPS)
    return max(longest_gap(each, start, end) for each in times)


class Sender:
    """Sends one message group or lite topic in order. It repeats a message until it is acknowledged, as an application must."""

    def __init__(self, scenario: Scenario, producer: Producer, stream: str, is_lite: bool = False) -> None:
        self.stream = stream
        self._fields: Json = {"lite_topic" if is_lite else "message_group": stream}
        self.acknowledged: list[tuple[Message, float]] = []
        self._scenario, self._producer = scenario, producer
        self._latencies_s = collections.deque([0.0] * 9, maxlen=9)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> None:
        """Starts sending."""
        self._thread.start()

    def stop(self) -> bool:
        """Asks it to stop after the current message, and returns whether it has."""
        self._stopping.set()
        return not self._thread.is_alive()

    def _run(self) -> None:
        while not self._stopping.wait(self._interval_s()):
            message = self._scenario.message(f"{self.stream}-{len(self.acknowledged)}", **self._fields)
            while not self._try(message):
                if self._producer.closed.wait(RETRY_PAUSE_S):
                    return

    def _interval_s(self) -> float:
        # A FIFO listener may acknowledge all groups one message at a time. On a busy machine, slow down so that it keeps up.
        return max(INTERVAL_S, statistics.median(self._latencies_s) * len(MESSAGE_GROUPS) * 1.5)

    def _try(self, message: Message) -> bool:
        began = time.monotonic()
        try:
            self._producer.send(message)
        except (SdkError, ProgramError) as error:
            self._producer.errors.append(error)
            return False
        self._latencies_s.append(time.monotonic() - began)
        self.acknowledged.append((message, time.time()))
        return True


class Load:
    """The senders, an unordered consumer, and a FIFO consumer of each kind, each in a consumer group of its own."""

    def __init__(self, scenario: Scenario, busy_consumers: int = 0) -> None:
        self._scenario = scenario
        scenario.create_topic("FIFO")
        self._fifo = scenario.consumers(is_fifo=True)
        has_push = Feature.PUSH in scenario.sdk.features
        self._unordered: Consumer = scenario.push() if has_push else scenario.simple().run()
        self._senders = [Sender(scenario, scenario.producer(), group) for group in MESSAGE_GROUPS]
        for sender in self._senders:
            sender.start()
            scenario.cleanup.callback(sender.stop)
        # They start about a second apart, so that a fault hits each at another point between two assignment queries.
        self._busy: list[Consumer] = []
        self._finishing = threading.Event()
        for _ in range(busy_consumers if has_push else 0):
            self.wait_until_flowing()
            self._busy.append(scenario.push(handler=self._work))
        scenario.wait("the busy consumers to start", lambda: all(consumer.deliveries for consumer in self._busy))
        self.wait_until_flowing()
        # Pauses before this are the clients' startup.
        self._started_at = time.time()

    def _work(self, _delivery: object) -> bool:
        """A listener that is slow enough for a fault to fall between a delivery and its acknowledgment."""
        self._finishing.wait(WORK_S)
        return True

    def wait_until_flowing(self) -> None:
        """Waits until every consumer has received messages of every group that were sent after this call."""
        awaited = {f"{sender.stream}-{len(sender.acknowledged) + PROGRESS}" for sender in self._senders}
        for consumer in [self._unordered, *self._fifo]:
            self._scenario.wait_for_arrival(consumer, awaited)

    def finish(self) -> None:
        """Stops sending, fails on any loss or reordering, and records the longest pauses."""
        scenario = self._scenario
        now = time.time()
        scenario.wait("the busy consumers to resume", lambda: all(consumer.deliveries[-1].at > now for consumer in self._busy))
        period = (self._started_at, time.time())
        self._finishing.set()
        scenario.wait("the last sends", lambda: [sender.stop() for sender in self._senders].count(False) == 0)
        sent = [message for sender in self._senders for message, _ in sender.acknowledged]
        for consumer in [self._unordered, *self._fifo]:
            scenario.wait_for_arrival(consumer, {message.label for message in sent})
            check_deliveries(sent, consumer.deliveries)
        # They joined late, and may have started at the end of their queues.
        later = {message.label for sender in self._senders for message, at in sender.acknowledged if at > self._started_at}
        for consumer in self._busy:
            scenario.wait_for_arrival(consumer, later)
        for consumer in self._fifo:
            check_order(sent, consumer.deliveries)
        scenario.figures = {
            "sends": max(longest_gap((at for _, at in sender.acknowledged), *period) for sender in self._senders),
            "receives": max(receive_pause(consumer, *period) for consumer in [self._unordered, *self._busy]),
            "FIFO receives": max(fifo_pause(consumer, *period) for consumer in self._fifo),
            "slowest message": self._slowest_message(),
        }

    def _slowest_message(self) -> float:
        acknowledged = {message.label: at for sender in self._senders for message, at in sender.acknowledged if at > self._started_at}
        deliveries = (delivery for consumer in [self._unordered, *self._fifo] for delivery in first_deliveries(consumer.deliveries))
        return max(delivery.at - acknowledged[delivery.message.label] for delivery in deliveries if delivery.message.label in acknowledged)
