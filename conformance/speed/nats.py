"""Three NATS servers with one replicated file stream that syncs every write."""

import json

from .binaries import GO_LOAD, NATS_SERVER
from .generator import generate
from .model import TOPIC, BenchmarkError, Load, Sample
from .processes import HOST, Servers, free_ports, run

NAMES = ("n0", "n1", "n2")


class NatsCluster:
    """A running cluster."""

    def __init__(self, servers: Servers) -> None:
        self.servers = servers
        addresses = (f"{HOST}:{port}" for port in free_ports(2 * len(NAMES)))
        self.clients = {name: next(addresses) for name in NAMES}
        self.peers = {name: next(addresses) for name in NAMES}
        self.pids = [self.start(name) for name in NAMES]

    def start(self, name: str) -> int:
        config = {
            "server_name": name,
            "listen": self.clients[name],
            "jetstream": {"store_dir": str(self.servers.directory / name), "sync_interval": "always"},
            "cluster": {"name": "speed", "listen": self.peers[name], "routes": [f"nats://{peer}" for peer in self.peers.values()]},
        }
        path = self.servers.write(f"{name}.conf", json.dumps(config, indent=2, ensure_ascii=False))
        return self.servers.start(name, NATS_SERVER, "-c", path)

    def leader(self) -> str:
        """Creates the stream if necessary, and returns its leader's address. `wait_for` retries on an OSError."""
        try:
            return self.clients[run(GO_LOAD, "--create-stream", "--topic", TOPIC, "--addr", self.clients[NAMES[0]])]
        except BenchmarkError as error:
            raise OSError(error) from error

    def measure(self, load: Load, seconds: float) -> Sample:
        leader = self.servers.wait_for("the NATS stream", self.leader)
        return generate([GO_LOAD, "--protocol=nats", "--topic", TOPIC, "--addr", leader], load, seconds, self.pids)
