"""A steady load on lite topics, with constant takeovers, that keeps running while nodes are killed."""

import copy
import itertools
import threading

from . import lite
from .clients import INVISIBLE_MS
from .load import Sender
from .message import check_deliveries, check_order, expect, first_deliveries
from .program import ProgramError, SdkError
from .scenario import Scenario

# One name is subscribed to only once, and the other passes back and forth between two consumers.
STEADY, MOVING = "s", "m"
TAKEOVER_INTERVAL_S = 0.2


class LiteLoad:
    """A sender for each name and an exclusive group, on a parent topic of their own."""

    def __init__(self, scenario: Scenario) -> None:
        self._scenario = scenario = copy.copy(scenario)
        scenario.name += "-lite"
        scenario.create_topic("LITE")
        group = lite.group(scenario, lite.EXCLUSIVE, invisible_ms=INVISIBLE_MS)
        self._members = [lite.push(scenario, group, STEADY), lite.push(scenario, group, MOVING)]
        self._senders = [Sender(scenario, scenario.producer(), name, is_lite=True) for name in (STEADY, MOVING)]
        for sender in self._senders:
            sender.start()
            scenario.cleanup.callback(sender.stop)
        threading.Thread(target=self._take_turns, daemon=True).start()

    def _take_turns(self) -> None:
        for member in itertools.cycle(self._members):
            if member.closed.wait(TAKEOVER_INTERVAL_S):
                return
            try:
                # An SDK that missed its eviction would skip the subscription.
                member.unsubscribe(MOVING)
                member.subscribe(MOVING)
            except (SdkError, ProgramError) as error:
                member.errors.append(error)

    def wait_until_flowing(self) -> None:
        """Waits until a message of each name that was sent after this call has arrived."""
        lite.wait_for_arrival(self._scenario, self._members, {f"{each.stream}-{len(each.acknowledged) + 1}" for each in self._senders})

    def expect_recovery(self) -> None:
        """Fails unless a new leader already knows the subscription, which the SDK would repeat within 30 s, and delivers."""
        expect(lite.subscribers(self._scenario, STEADY) == 1, "the new leader does not have the lite subscription")
        self.wait_until_flowing()

    def finish(self) -> None:
        """Stops sending, and fails on any loss or reordering."""
        scenario, members = self._scenario, self._members
        scenario.wait("a takeover", lambda: all(any(label.startswith(MOVING) for label in member.labels()) for member in members))
        scenario.wait("the last sends", lambda: [sender.stop() for sender in self._senders].count(False) == 0)
        sent = [message for sender in self._senders for message, _ in sender.acknowledged]
        lite.wait_for_arrival(scenario, members, {message.label for message in sent})
        deliveries = lite.merged(members)
        check_deliveries(sent, deliveries)
        check_order(sent, deliveries)
        lite.expect_history(members[1:], STEADY, [])
        for name in (STEADY, MOVING):
            offsets = [each.queue_offset for each in first_deliveries(deliveries)
                       if each.message.lite_topic == name and each.queue_offset is not None]
            # A failed send may leave a gap.
            expect(offsets == sorted(set(offsets)), f"the queue offsets of {name} do not rise: {offsets}")
