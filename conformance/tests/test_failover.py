"""The failover drill must reject each kind of bad history."""

import pathlib
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))

from failover.history import KEYS, History, Limits, Window

STRICT = Limits(wait_s=2.0, allows_failed_sends=False, allows_duplicates=False)
LENIENT = Limits(wait_s=None, allows_failed_sends=True, allows_duplicates=True)
WINDOW = Window(start=0.0, fault_at=1.0, end=100.0)
COUNT = 50


def deliver(history, number, wait_s=0.01, queue=None, offset=None, member=None):
    queue = number % 4 if queue is None else queue
    offset = number // 4 if offset is None else offset
    history.record(number / 10 + wait_s, "RECV", number, queue // 2 if member is None else member, ("a", str(queue), str(offset)))


def history_of(workload, without=(), member=None):
    """Ten messages a second, each delivered at once, except those in `without`."""
    history = History(workload)
    for number in range(COUNT):
        history.record(number / 10, "TRY", number, 0, ())
        history.record(number / 10 + 0.005, "ACK", number, 0, ())
        if number not in without and not history.is_rolled_back(number):
            deliver(history, number, member=member)
    return history


class FailoverHistoryTest(unittest.TestCase):
    def assert_passes(self, history, limits=STRICT):
        self.assertEqual(history.evaluate(WINDOW).violations(limits), [])

    def assert_fails(self, history, text, limits=LENIENT):
        self.assertIn(text, "\n".join(history.evaluate(WINDOW).violations(limits)))

    def test_a_clean_history_passes(self):
        for workload in ("plain", "keyed", "orderly", "transaction", "pop"):
            self.assert_passes(history_of(workload))

    def test_an_empty_history_fails(self):
        self.assert_fails(History("plain"), "no send was acknowledged")

    def test_a_lost_message_fails(self):
        self.assert_fails(history_of("plain", without=[9]), "not delivered, the first is 9")

    def test_a_failed_send_fails_only_under_strict_limits(self):
        history = history_of("plain")
        history.record(1.0, "FAIL", 10, 0, ("timed", "out"))
        self.assert_fails(history, "timed out", STRICT)
        self.assert_passes(history, LENIENT)

    def test_a_late_message_fails(self):
        history = history_of("plain", without=[9])
        deliver(history, 9, wait_s=2.5)
        self.assert_fails(history, "waited 2.50 s", STRICT)

    def test_a_second_copy_is_a_duplicate_and_a_second_delivery_is_not(self):
        history = history_of("plain")
        deliver(history, 9, wait_s=1)
        self.assertEqual(history.evaluate(WINDOW).redeliveries, 1)
        self.assert_passes(history)
        deliver(history, 9, offset=99)
        self.assert_fails(history, "stored twice", STRICT)

    def test_a_reordered_queue_fails(self):
        history = history_of("plain", without=[9])
        deliver(history, 9, offset=99)
        self.assert_fails(history, "message 9 is stored after")

    def test_a_key_in_another_queue_fails(self):
        history = history_of("keyed", without=[9])
        deliver(history, 9, queue=7)
        self.assert_fails(history, "moved key 1")

    def test_only_an_orderly_consumer_must_deliver_in_order(self):
        keyed, orderly = history_of("keyed", without=[9]), history_of("orderly", without=[9])
        for history in (keyed, orderly):
            deliver(history, 9, wait_s=1.5)
        self.assert_passes(keyed)
        self.assert_fails(orderly, f"message {9 + KEYS} was delivered before message 9")

    def test_a_rolled_back_transaction_must_not_arrive(self):
        history = history_of("transaction")
        deliver(history, 13)
        self.assert_fails(history, "message 13 was rolled back")

    def test_only_an_undecided_transaction_may_wait_for_the_check_back(self):
        history = history_of("transaction", without=[17, 18])
        deliver(history, 18)
        self.assert_fails(history, "the first is 17")
        deliver(history, 17, wait_s=6)
        self.assert_passes(history)
        history = history_of("transaction", without=[18])
        deliver(history, 18, wait_s=6)
        self.assert_fails(history, "waited 6.00 s", STRICT)

    def test_only_a_pop_near_the_fault_may_wait_for_its_lease(self):
        for workload, number, wait_s, is_allowed in [("pop", 9, 61, True), ("pop", 45, 61, False), ("pop", 9, 30, False),
                                                     ("pop", 9, 125, False), ("plain", 9, 61, False)]:
            history = history_of(workload, without=[number])
            deliver(history, number, wait_s=wait_s)
            self.assertEqual(not history.evaluate(WINDOW).violations(STRICT), is_allowed, (workload, number, wait_s))

    def test_the_flow_needs_recent_messages_at_every_member(self):
        self.assertTrue(history_of("plain").is_flowing(since=0, members=2))
        self.assertFalse(history_of("plain").is_flowing(since=4, members=2))
        self.assertFalse(history_of("plain", without=[30]).is_flowing(since=0, members=2))
        self.assertFalse(history_of("plain", member=0).is_flowing(since=0, members=2))
        self.assertFalse(History("plain").is_flowing(since=0, members=1))
