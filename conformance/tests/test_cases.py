"""Which faults may be the machine's: time alone is forgiven once, a wrong message never."""

import pathlib
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))

from suite import report  # noqa: E402
from suite.cases import Late, Result, failures_of  # noqa: E402
from suite.clients import queue_skipped_by_cpp, send_given_up_by_cpp  # noqa: E402
from suite.connect_race import send_failed_while_connecting  # noqa: E402
from suite.program import parse  # noqa: E402
from suite.tally import Tally  # noqa: E402


class Sender:
    """A program that said these lines."""

    def __init__(self, *lines):
        self.events = [parse(0.0, line) for line in lines]

    def of(self, *kinds):
        """Its events of these kinds."""
        return [event for event in self.events if event.kind in kinds]


def result(*complaints):
    """A result with these complaints."""
    return Result("client", "plain", Tally(), list(complaints), 1.0)


class Complaints(unittest.TestCase):
    def test_time_outs_alone_are_late(self):
        for why in ("RemotingTooMuchRequestException: sendDefaultImpl call timeout", "request timed out"):
            complaints = failures_of(Sender("ACK 0 a 0 0", f"FAIL 1 {why}"))
            self.assertTrue(result(*complaints).late, complaints)

    def test_any_other_fault_is_not(self):
        refused = failures_of(Sender("FAIL 1 request timed out", "FAIL 2 code 13, the message is illegal"))
        self.assertFalse(result(*refused).late)
        self.assertFalse(result(Late("1 sends failed"), "1 acknowledged but never received: 7").late)
        self.assertFalse(result().late)
        self.assertTrue(result().ok)

    def test_a_client_that_asked_nobody_is_given_a_second_run(self):
        asked_nobody = "(error):msg: response is null,error:-1,in file <MQClientAPIImpl.cpp> line:788[readOffset:254]"
        no_answer = "(warning):wait response timeout or get NULL response of code:14, so closeTransport of addr:x"
        failed = result("87 acknowledged but never received: 2, 6, 10")
        self.assertIsNone(failed.why_again)
        failed.own_fault = queue_skipped_by_cpp(asked_nobody)
        self.assertTrue(failed.why_again)
        self.assertIsNone(queue_skipped_by_cpp(f"{no_answer}\n{asked_nobody}"), "the broker did not answer")
        self.assertIsNone(queue_skipped_by_cpp("(info):all is well"))

    def test_a_send_that_never_left_the_client_is_given_a_second_run(self):
        locked = "(error):GetTransport of:127.0.0.1:31911 get timed_mutex timeout[CreateTransport:297]\n"
        failed = "(error):send failed of times:1,brokerName:RaftNode00[sendDefaultImpl:369]\n"
        self.assertTrue(send_given_up_by_cpp((locked + failed) * 5))
        self.assertIsNone(send_given_up_by_cpp(locked + failed * 5), "a broker refused four tries")
        self.assertIsNone(send_given_up_by_cpp(locked))
        connected = "(info):connect server with addr:127.0.0.1:31911 success[CreateTransport:348]\n"
        self.assertTrue(send_failed_while_connecting(locked + failed * 3 + connected))
        self.assertIsNone(send_failed_while_connecting(locked + failed + connected + failed), "a broker refused the second try")

    def test_a_second_run_is_told(self):
        second = result()
        second.again = True
        self.assertEqual([report.verdict(one) for one in (result(), second, result("x"))], ["ok", "ok, 2nd", "FAILED"])


if __name__ == "__main__":
    unittest.main()
