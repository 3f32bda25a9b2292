"""A broker group whose nodes each have a machine."""

import dataclasses
import json
import ssl
import urllib.request
from typing import Any

from servers.process import TIMEOUT_S, Process
from suite.waiting import wait_for

from .machines import Machine

HTTP_TIMEOUT_S = 3


@dataclasses.dataclass(eq=False)
class Node:
    """One member."""

    id: str
    machine: Machine
    port: int
    tls: ssl.SSLContext
    process: Process = dataclasses.field(init=False)

    @property
    def remoting(self) -> str:
        """Its address for clients."""
        return f"{self.machine.address}:{self.port}"

    @property
    def peer(self) -> str:
        """Its address for the other members."""
        return f"{self.machine.address}:{self.port + 4}"

    def get(self, path: str) -> str:
        """Raises OSError unless its HTTP port responds with success."""
        url = f"https://{self.machine.address}:{self.port + 2}{path}"
        with urllib.request.urlopen(url, timeout=HTTP_TIMEOUT_S, context=self.tls) as response:
            return str(response.read().decode())

    def status(self) -> dict[str, Any]:
        """Its `/status`."""
        return dict(json.loads(wait_for(f"the status of {self.remoting}", lambda: self.get("/status"), TIMEOUT_S)))

    def bucket_reads(self) -> float:
        """Its GET requests to the bucket since it started."""
        return sum(float(line.split()[-1]) for line in self.get("/metrics").splitlines()
                   if line.startswith("rocketmq_bucket_requests_total") and 'operation="get"' in line)


@dataclasses.dataclass
class Group:
    """The current members, and the group's ports at the proxy."""

    name: str
    proxy_port: int
    grpc_port: int
    nodes: list[Node] = dataclasses.field(default_factory=list)
    names_used: int = 0

    @property
    def spared(self) -> Node:
        """The node that is only ever cut off, so that a leak has the whole run to show in it. Even a pause would release memory."""
        return self.nodes[0]

    @property
    def expendable(self) -> list[Node]:
        """The other nodes."""
        return self.nodes[1:]

    def others(self, node: Node) -> list[Node]:
        """A node's peers."""
        return [other for other in self.nodes if other is not node]

    def leader(self, without: Node | None = None) -> Node:
        """Waits for a leader that a majority confirms, other than `without`."""
        nodes = {node.id: node for node in self.nodes if node is not without}
        witness = next(iter(nodes.values()))
        return wait_for(f"a leader of {self.name}", lambda: nodes[json.loads(witness.get("/leader"))["leader"]], TIMEOUT_S, every_s=0.2)
