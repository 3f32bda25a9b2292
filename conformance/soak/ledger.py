"""What a producer sent and a consumer received, and the checks that compare the two. No I/O."""

import dataclasses
import itertools

from .streams import Reader, Stream

# Longer than a fault, a lost pop's lease of a minute, and a route refresh together.
STALL_MAX_S = 150
# Store times are rounded, and a new leader derives its deadlines from them.
EARLY_SLACK_S = 0.01


@dataclasses.dataclass
class Sends:
    """A stream's attempts, with their times. One that is not acknowledged has an unknown outcome, and may arrive."""

    stream: Stream
    tried: dict[int, float] = dataclasses.field(default_factory=dict)
    acked: set[int] = dataclasses.field(default_factory=set)


class Ledger:
    """One consumer's deliveries."""

    def __init__(self, sends: Sends, reader: Reader) -> None:
        self.sends, self.stream, self.reader = sends, sends.stream, reader
        # The time of each message's first delivery, in order of arrival.
        self.arrived: dict[int, float] = {}
        self.altered: list[int] = []
        self.repeats = 0

    def record(self, number: int, body: bytes, at: float) -> None:
        """Adds a delivery."""
        self.repeats += number in self.arrived
        self.arrived.setdefault(number, at)
        if body != self.stream.body(number):
            self.altered.append(number)

    def missing(self) -> list[int]:
        """The acknowledged messages that the consumer has yet to get."""
        return [number for number in sorted(self.sends.acked)
                if number not in self.arrived and self.reader.wants(number) and not self.stream.is_rolled_back(number)]

    def waits_s(self) -> dict[int, float]:
        """The time from each message's send to its first delivery."""
        return {number: at - self.sends.tried[number] for number, at in self.arrived.copy().items() if number in self.sends.tried}

    def overtaken(self) -> list[int]:
        """The acknowledged messages that arrived after a later one of their key."""
        newest: dict[str, int] = {}
        found = []
        for number in list(self.arrived):
            key = self.stream.key(number)
            newest[key] = max(number, newest.get(key, number))
            if number < newest[key] and number in self.sends.acked:
                found.append(number)
        return found

    def violations(self) -> list[str]:
        """One line for each guarantee that was broken."""
        arrived = list(self.arrived)
        found = {
            "acknowledged but not delivered": self.missing(),
            "delivered but never sent": [number for number in arrived if number not in self.sends.tried],
            "delivered but rolled back": [number for number in arrived if self.stream.is_rolled_back(number)],
            "delivered despite the filter": [number for number in arrived if not self.reader.wants(number)],
            "delivered early": [number for number, wait_s in self.waits_s().items() if wait_s < self.stream.delay_s - EARLY_SLACK_S],
            "out of order": self.overtaken() if self.reader.is_ordered else [],
            "altered": self.altered,
        }
        return [f"{len(numbers)} {what}: {numbers[:10]}" for what, numbers in found.items() if numbers]

    def stalls(self, end: float) -> list[str]:
        """The long periods before `end` in which no new acknowledged message arrived."""
        times = sorted(at for number, at in self.arrived.copy().items() if number in self.sends.acked and at < end)
        if not times:
            return ["no acknowledged message arrived"]
        start = self.sends.tried[0]
        return [f"no progress for {later - earlier:.0f} s, from {earlier - start:.0f} s after the first send"
                for earlier, later in itertools.pairwise([start, *times, end]) if later - earlier > STALL_MAX_S]
