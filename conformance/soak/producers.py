"""A stream's producer."""

import contextlib
import time

from harness.clients import Connection, Producer
from harness.message import Message
from harness.program import Program, SdkError

from .ledger import Sends
from .streams import DELAY_LEVEL, REMOTING

BATCH = 3
# Coprime with the period of rollbacks, so that check-backs decide both ways.
UNDECIDED_EVERY = 7


class StreamProducer(Producer):
    """Leaves retries to the library. After a failure, it goes on with the next number."""

    def __init__(self, program: Program, connection: Connection, sends: Sends) -> None:
        self.sends, self.stream = sends, sends.stream
        super().__init__(program, self.stream.topic, connection, self.stream.topic, transactional=self.stream.kind == "transaction")

    def send_next(self) -> None:
        """Makes one attempt. The program's transcript has the error, if any."""
        first, now, kind = len(self.sends.tried), time.time(), self.stream.kind
        messages = {number: self.stream.message(number, now) for number in range(first, first + (BATCH if kind == "batch" else 1))}
        self.sends.tried.update(dict.fromkeys(messages, now))
        with contextlib.suppress(SdkError):
            if kind == "batch":
                self.call("send_batch", count=BATCH, **{f"message{n - first}": message.to_json() for n, message in messages.items()})
            elif kind == "level":
                self.call("send", message={**messages[first].to_json(), "delay_level": DELAY_LEVEL})
            elif kind == "transaction":
                self.transact(messages[first], is_undecided=first % UNDECIDED_EVERY == 0)
            else:
                self.send(messages[first])
            self.sends.acked.update(messages)

    def transact(self, message: Message, is_undecided: bool) -> None:
        """Succeeds once the half message is acknowledged: if the decision is lost, a check-back must make up for it."""
        if self.stream.client == REMOTING:
            self.call("transact", message=message.to_json(), undecided=is_undecided)
            return
        sent = self.prepare(message)
        if not is_undecided:
            with contextlib.suppress(SdkError):
                self.end(sent, message.properties["check"])
