"""The applications: one process for each client library, connected through the proxy."""

import concurrent.futures
import contextlib
import functools
import threading
import time
from collections.abc import Sequence

from harness.clients import Connection
from harness.program import Program
from servers.process import TIMEOUT_S
from suite.waiting import WaitedTooLong, wait_for

from . import catalog
from .consumers import consume
from .deployment import Deployment
from .ledger import STALL_MAX_S, Ledger, Sends
from .machines import HUB
from .producers import StreamProducer
from .sdks import SDKS
from .streams import REMOTING, STREAMS, Reader, Stream

# The released binary is not optimized.
RELEASED_INTERVAL_S, INTERVAL_S = 1.0, 0.3


class Load(contextlib.ExitStack):
    """Owns the clients' processes and the producers' threads."""

    def __init__(self, deployment: Deployment) -> None:
        super().__init__()
        self.deployment, self.interval_s = deployment, RELEASED_INTERVAL_S
        self.sends = {stream.name: Sends(stream) for stream in STREAMS}
        # By the names of the stream and the reader.
        self.ledgers: dict[tuple[str, str], Ledger] = {}
        self.producers: list[concurrent.futures.Future[None]] = []
        self.pool = self.enter_context(concurrent.futures.ThreadPoolExecutor(len(STREAMS)))
        self.programs = {name: Program(sdk, deployment.directory / name, TIMEOUT_S) for name, sdk in SDKS.items()}
        for program in self.programs.values():
            self.callback(program.kill)
        self.stopping, self.stopped_at = threading.Event(), 0.0
        self.callback(self.stopping.set)

    def connection(self, stream: Stream, client: str, user: str) -> Connection:
        port = self.deployment.proxy_port if client == REMOTING else self.deployment.groups[stream.home or 0].grpc_port
        return Connection(f"{HUB}:{port}", user, catalog.PASSWORD)

    def start(self, streams: Sequence[Stream]) -> None:
        """Creates the streams, and returns once each of their consumers has received a message."""
        for stream in streams:
            catalog.create_topic(self.deployment, stream)
        for stream in streams:
            for reader in stream.readers:
                self.ledgers[stream.name, reader.name] = self.add_reader(stream, reader)
        for stream in streams:
            connection = self.connection(stream, stream.client, "producer")
            producer = StreamProducer(self.programs[stream.client], connection, self.sends[stream.name])
            self.producers.append(self.pool.submit(self.produce, producer))
        for name, ledger in self.ledgers.items():
            wait_for(f"the first message of {name}", functools.partial(len, ledger.arrived), STALL_MAX_S)

    def add_reader(self, stream: Stream, reader: Reader) -> Ledger:
        """Creates a consumer group, and starts its consumer."""
        catalog.create_group(self.deployment, stream, reader)
        ledger = Ledger(self.sends[stream.name], reader)
        consume(self.programs[reader.client], self.connection(stream, reader.client, "consumer"), ledger)
        return ledger

    def produce(self, producer: StreamProducer) -> None:
        while not self.stopping.wait(self.interval_s):
            producer.send_next()

    def drain(self) -> None:
        """Stops sending, and gives the consumers time to catch up. The producers stay online for check-backs."""
        self.stopping.set()
        self.stopped_at = time.time()
        concurrent.futures.wait(self.producers)
        wait_for_deliveries(list(self.ledgers.values()))


def wait_for_deliveries(ledgers: Sequence[Ledger]) -> None:
    """Leaves it to the ledgers to report what is still missing at the deadline."""
    with contextlib.suppress(WaitedTooLong):
        wait_for("the deliveries", lambda: not any(ledger.missing() for ledger in ledgers), STALL_MAX_S, every_s=1)
