"""What a measurement consists of: a setup of servers, a load on it, and the resulting figures."""

import dataclasses
import enum

BODY_BYTES = 1024
TOPIC = "Speed"


class BenchmarkError(Exception):
    """A measurement is impossible or invalid."""


class System(enum.StrEnum):
    """What receives the messages."""

    TRIREME = "Trireme"
    OLD = "old build"
    BASELINE = "Baseline"
    GRPC_BASELINE = "Baseline without a broker"
    NATS = "NATS JetStream"
    ROCKETMQ = "RocketMQ"


class Route(enum.StrEnum):
    """How the clients reach a Trireme group."""

    LEADER = "leader"
    FOLLOWER = "follower"
    PROXY = "proxy"
    TLS = "client TLS"
    GRPC = "gRPC"


@dataclasses.dataclass(frozen=True)
class Setup:
    """Servers that are started together."""

    system: System = System.TRIREME
    has_peer_tls: bool = False
    delay_ms: int = 0

    def old(self) -> "Setup":
        """The same setup with the build that `--against` names."""
        return dataclasses.replace(self, system=System.OLD)


@dataclasses.dataclass(frozen=True)
class Load:
    """What the clients do. Without a rate, each send follows a response; without connections, the servers are idle."""

    connections: int
    in_flight: int
    rate: int = 0
    groups: int = 0
    route: Route = Route.LEADER
    # The `--ack` mode of the consumers, if they acknowledge.
    ack: str = ""
    # The messages in each send, if it is a batch.
    batch: int = 0
    # Multiplies `--seconds`, for loads with few events.
    length: int = 1

    @property
    def shape(self) -> str:
        return f"{self.connections} × {self.in_flight}"


@dataclasses.dataclass(frozen=True)
class Case:
    """One load on one setup."""

    load: Load
    setup: Setup = Setup()

    def old(self) -> "Case":
        return Case(self.load, self.setup.old())

    @property
    def title(self) -> str:
        """Describes everything but the system."""
        load, setup = self.load, self.setup
        if not load.connections:
            return "Idle"
        details = {
            f"{load.groups} consumer group{'s' if load.groups > 1 else ''}": load.groups > 0 and not load.ack,
            "FIFO" if load.ack == "fifo" else load.ack: bool(load.ack),
            f"batches of {load.batch}": load.batch > 0,
            load.route: load.route is not Route.LEADER,
            "TLS between nodes": setup.has_peer_tls,
            f"{setup.delay_ms} ms each way": setup.delay_ms > 0,
        }
        return ", ".join([f"{load.rate:,} sends/s" if load.rate else load.shape, *(text for text, applies in details.items() if applies)])


# The figures of one run, by the names in `tables.METRICS`.
Sample = dict[str, float]
# One sample per round. A case that the old build cannot run is absent.
Results = dict[Case, list[Sample]]
