"""The history of one workload, and its evaluation. No I/O."""

import collections
import dataclasses
import itertools
import typing

# The client programs use the same numbers.
KEYS = 8
ROLLED_BACK = 3
UNDECIDED = 7
# The default invisible time of a pop, in Java and Rust.
LEASE_S = 60.0
# How far a redelivery may be from the end of the lease: a waiting pop has to return first.
LEASE_SLACK_S = 20.0
# A pop response can die with a node only if its message was sent this close to the fault.
FAILOVER_S = 2.0


class Position(typing.NamedTuple):
    """The place of one stored copy. `broker` is `-` if the library does not report it."""

    broker: str
    queue: int
    offset: int


class Delivery(typing.NamedTuple):
    """One call of a listener, in the consumer with the index `member`."""

    at: float
    number: int
    member: int
    position: Position


class Window(typing.NamedTuple):
    """One fault, and the half-open range of monotonic time that is attributed to it."""

    start: float
    fault_at: float
    end: float

    def covers(self, at: float) -> bool:
        """Whether the instant is in the range."""
        return self.start <= at < self.end


@dataclasses.dataclass(frozen=True)
class Limits:
    """What clients may notice of a fault. Loss and reordering are never allowed."""

    wait_s: float | None
    allows_failed_sends: bool
    allows_duplicates: bool


@dataclasses.dataclass
class Result:
    """The figures of one workload for one fault."""

    sent: int
    failures: list[str]
    slowest_send_s: float
    # From the first attempt to send a message to its first delivery.
    longest_wait_s: float
    # Popped messages that waited for their lease. `longest_wait_s` leaves them out.
    leased: int
    lost: list[int]
    duplicates: int
    redeliveries: int
    errors: list[str]

    def violations(self, limits: Limits) -> list[str]:
        """One line for each limit that was exceeded."""
        found = self.errors[:3]
        if not self.sent:
            found.append("no send was acknowledged")
        if self.lost:
            found.append(f"{len(self.lost)} acknowledged messages were not delivered, the first is {self.lost[0]}")
        if self.failures and not limits.allows_failed_sends:
            found.append(f"{len(self.failures)} sends failed, the first with: {self.failures[0]}")
        if self.duplicates and not limits.allows_duplicates:
            found.append(f"{self.duplicates} messages were stored twice")
        slowest_s = max(self.slowest_send_s, self.longest_wait_s)
        if limits.wait_s is not None and slowest_s > limits.wait_s:
            found.append(f"a message waited {slowest_s:.2f} s; the limit is {limits.wait_s:g} s")
        return found


class History:
    """Everything that one producer and its consumer group reported. The producer sends 0, 1, 2, ... one at a time."""

    def __init__(self, workload: str, groups: int = 1) -> None:
        self.workload = workload
        self.groups = groups
        self.tried: dict[int, float] = {}
        self.acked: dict[int, float] = {}
        self.failures: list[tuple[float, str]] = []
        self.errors: list[tuple[float, str]] = []
        self.deliveries: list[Delivery] = []
        self.first_delivery: dict[int, Delivery] = {}

    def record(self, at: float, kind: str, number: int, member: int, words: tuple[str, ...]) -> None:
        """Adds one line of a client program. `words` are those after the workload's name."""
        if kind == "TRY":
            self.tried.setdefault(number, at)
        elif kind == "ACK":
            self.acked[number] = at
        elif kind == "FAIL":
            self.failures.append((at, " ".join(words)))
        elif kind == "BAD":
            self.errors.append((at, f"message {number}: {' '.join(words)}"))
        elif kind == "RECV":
            delivery = Delivery(at, number, member, Position(words[0], int(words[1]), int(words[2])))
            self.deliveries.append(delivery)
            self.first_delivery[number] = min(delivery, self.first_delivery.get(number, delivery))

    def is_rolled_back(self, number: int) -> bool:
        """Whether the message must never be delivered."""
        return self.workload == "transaction" and number % 10 == ROLLED_BACK

    def is_due_at_once(self, number: int) -> bool:
        """False for a transaction that is rolled back, or left undecided until the broker checks back."""
        return self.workload != "transaction" or number % 10 not in (ROLLED_BACK, UNDECIDED)

    def undelivered(self, start: float, end: float) -> list[int]:
        """The messages that were first tried in this range, are acknowledged, and have yet to arrive."""
        return [number for number in self.acked
                if number not in self.first_delivery and start <= self.tried[number] < end and not self.is_rolled_back(number)]

    def is_flowing(self, since: float, members: int) -> bool:
        """Whether a recent run of messages, sent after `since`, has arrived, and that many consumers shared it."""
        newest = len(self.acked) - KEYS
        recent = [number for number in range(newest - 2 * KEYS, newest) if self.is_due_at_once(number)]
        if not all(number in self.first_delivery and self.tried[number] >= since for number in recent):
            return False
        # Pop consumers own no queues, so one of them may get every message for a long time.
        return self.workload == "pop" or len({self.first_delivery[number].member for number in recent}) >= members

    def evaluate(self, window: Window) -> Result:
        """The figures for the messages that were first tried in the window."""
        numbers = [number for number, at in self.tried.items() if window.covers(at)]
        acked = [number for number in numbers if number in self.acked]
        waits = {number: self.first_delivery[number].at - self.tried[number]
                 for number in numbers if number in self.first_delivery and self.is_due_at_once(number)}
        leased = {number for number, wait_s in waits.items() if self.waited_for_lease(number, wait_s, window)}
        copies: dict[int, set[Position]] = collections.defaultdict(set)
        redeliveries = 0
        for delivery in sorted(self.deliveries):
            redeliveries += delivery.position in copies[delivery.number] and window.covers(delivery.at)
            copies[delivery.number].add(delivery.position)
        errors = [text for at, text in self.errors if window.covers(at)]
        errors += [f"message {number} was never acknowledged" for number in numbers if number not in self.acked]
        errors += [f"message {number} was rolled back but delivered"
                   for number in numbers if self.is_rolled_back(number) and copies[number]]
        errors += [text for number, text in self.order_errors(copies) if window.covers(self.tried[number])]
        return Result(
            sent=len(acked),
            failures=[text for at, text in self.failures if window.covers(at)],
            slowest_send_s=max((self.acked[number] - self.tried[number] for number in acked), default=0.0),
            longest_wait_s=max((wait_s for number, wait_s in waits.items() if number not in leased), default=0.0),
            leased=len(leased),
            lost=self.undelivered(window.start, window.end),
            duplicates=sum(len(copies[number]) > 1 for number in numbers),
            redeliveries=redeliveries,
            errors=errors)

    def waited_for_lease(self, number: int, wait_s: float, window: Window) -> bool:
        """Whether the wait is that of a popped message whose response was lost in the fault."""
        return (self.workload == "pop" and abs(self.tried[number] - window.fault_at) <= FAILOVER_S
                and LEASE_S - 1 <= wait_s <= LEASE_S + LEASE_SLACK_S)

    def order_errors(self, copies: dict[int, set[Position]]) -> typing.Iterator[tuple[int, str]]:
        """The messages that are out of order or in the wrong queue, each with a description."""
        if self.workload == "transaction":
            return  # A transaction gets its queue offset when it commits.
        numbers = sorted(number for number in self.tried if copies[number])
        # A retry may go to another queue, so only a message with one copy has a defined place in the order.
        unique = sorted((*min(copies[number]), number) for number in numbers if len(copies[number]) == 1)
        for before, after in itertools.pairwise(unique):
            is_same_queue = before[:2] == after[:2] and (self.groups == 1 or before[0] != "-")
            if is_same_queue and before[3] > after[3]:
                yield after[3], f"message {after[3]} is stored after message {before[3]} in queue {after[1]}"
        if self.workload not in ("keyed", "orderly"):
            return
        for key in range(KEYS):
            for earlier, later in itertools.pairwise(number for number in numbers if number % KEYS == key):
                queues = sorted({position[:2] for position in copies[earlier] | copies[later]})
                if len(queues) > 1:
                    yield later, f"message {later} moved key {key} between the queues {queues}"
                elif min(copies[later]) < min(copies[earlier]):
                    yield later, f"message {later} is stored before message {earlier} of the same key"
                elif self.workload == "orderly" and self.first_delivery[later].at < self.first_delivery[earlier].at:
                    yield later, f"message {later} was delivered before message {earlier} of the same key"
