"""The checkers of the gRPC suite must reject bad histories, and its report must not pass off a gap as a result."""

import dataclasses
import pathlib
import sys
import unittest

CONFORMANCE = pathlib.Path(__file__).resolve().parent.parent
sys.path += [str(CONFORMANCE), str(CONFORMANCE / "grpc")]

from harness.load import longest_gap
from harness.message import Delivery, Failure, Message, check_deliveries, check_order
from harness.report import Outcome, feature_cell

A1, A2, B1 = (Message("topic", b"body", ("key",), {"label": label}, "tag", label[0]) for label in ("a1", "a2", "b1"))
SENT = [A1, A2, B1]


def arrivals(*messages: Message) -> list[Delivery]:
    """The deliveries of these messages, all at second 10."""
    return [Delivery(message, "id", 1, number, 10.0) for number, message in enumerate(messages)]


class Deliveries(unittest.TestCase):
    def test_accepts_repeats_and_added_properties(self) -> None:
        extended = dataclasses.replace(A2, properties={**A2.properties, "added": "by the SDK"})
        check_deliveries(SENT, arrivals(B1, A1, extended, A1))

    def test_rejects_a_lost_message(self) -> None:
        with self.assertRaisesRegex(Failure, "missing.*a2"):
            check_deliveries(SENT, arrivals(A1, A1, B1))

    def test_rejects_a_message_that_should_not_arrive(self) -> None:
        with self.assertRaisesRegex(Failure, "unexpected.*b1"):
            check_deliveries([A1], arrivals(A1, B1))

    def test_rejects_any_changed_field_even_in_a_repeat(self) -> None:
        sent = dataclasses.replace(A1, properties={**A1.properties, "city": "杭州"})
        changed = [dataclasses.replace(sent, body=b"other"), dataclasses.replace(sent, topic="other"), dataclasses.replace(sent, keys=()),
                   dataclasses.replace(sent, tag=None), dataclasses.replace(sent, message_group=None), A1]
        for got in changed:
            with self.subTest(got), self.assertRaises(Failure):
                check_deliveries([sent], arrivals(sent, got))

    def test_rejects_an_early_message(self) -> None:
        check_deliveries([dataclasses.replace(A1, deliver_at_ms=10_000)], arrivals(A1))
        with self.assertRaisesRegex(Failure, "100 ms early"):
            check_deliveries([dataclasses.replace(A1, deliver_at_ms=10_100)], arrivals(A1))


class Order(unittest.TestCase):
    def test_accepts_interleaved_groups_and_redeliveries(self) -> None:
        check_order(SENT, arrivals(A1, B1, A2, A1, A2))

    def test_rejects_a_message_that_overtakes_another(self) -> None:
        with self.assertRaisesRegex(Failure, "a2 arrived before a1"):
            check_order(SENT, arrivals(B1, A2, A1, A2))


class Report(unittest.TestCase):
    def test_finds_the_longest_gap(self) -> None:
        self.assertEqual(longest_gap([1, 2, 5, 6], 0, 7), 3)
        self.assertEqual(longest_gap([-9, 1, 2, 60], 0, 7), 5)

    def test_says_yes_only_if_every_case_passed(self) -> None:
        cells = [feature_cell({Outcome.PASSED, other}) for other in (Outcome.PASSED, Outcome.ABSENT, Outcome.FAILED, None)]
        self.assertEqual(cells, ["yes", "partly", "**fails**", "?"])
        self.assertEqual(feature_cell({Outcome.ABSENT}), "absent")
