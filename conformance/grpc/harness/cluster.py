"""The servers that cases run against: a group from `trireme up`, whose nodes only the cases restart."""

import contextlib
import dataclasses
import json
import pathlib
import signal
import subprocess
from collections.abc import Iterator

from failover.cluster import Process
from suite import remoting
from suite.group import Group, read_json
from suite.waiting import wait_for

from .program import Json

TIMEOUT_S = 120
SETTINGS = (
    'initAuthenticationUser={"username":"admin","password":"admin-password"}',
    # Check back early and for as long as a case may take.
    "transactionTimeOut=1000",
    "transactionCheckInterval=1000",
    "transactionCheckMax=1000",
)
# The broker's default for how long it leases a message to a push consumer at a time.
PUSH_LEASE_S = 60
SECOND_GROUP = "RaftNode01"
SECOND_GROUP_PORT_OFFSET = 100


class AdminError(ValueError):
    """`trireme admin` failed. As a `ValueError`, it means "not yet" to `wait_for`."""


@dataclasses.dataclass
class Node:
    """One broker node."""

    id: str
    grpc: str
    process: Process

    @classmethod
    def from_json(cls, node: Json, *arguments: str) -> "Node":
        """Reads a node of `up.json`. `arguments` are added to its command line for later starts."""
        return cls(node["id"], node["grpc"], Process([*node["command"], *arguments], node["log"], node["http"], node["pid"]))

    def status(self) -> Json:
        """Its `/status`."""
        return dict(read_json(f"http://{self.process.http}/status"))

    def kill(self) -> None:
        """Kills it with SIGKILL."""
        self.process.stop(signal.SIGKILL)

    def start(self) -> None:
        """Starts it again, and waits until it is ready."""
        self.process.start()
        self.process.wait_until_ready()


class Cluster:
    """A name server, a proxy and three nodes."""

    def __init__(self, trireme: pathlib.Path, directory: pathlib.Path, port_offset: int, push_lease_s: int = PUSH_LEASE_S) -> None:
        self.trireme, self.directory, self.push_lease_s = trireme, directory, push_lease_s
        self.nodes: list[Node] = []
        # `address` is the one gRPC endpoint that `trireme up` prints.
        self.name = self.namesrv = self.address = ""
        settings = [*SETTINGS, f"defaultInvisibleTimeMills={push_lease_s * 1000}"]
        self._group = Group(trireme, directory, port_offset, restart=False, settings=settings)

    @property
    def port_offset(self) -> int:
        """The offset in use, which is higher than the requested one if a port was taken."""
        return int(self._group.port_offset)

    def start(self) -> None:
        """Returns once clients can connect."""
        state = self._group.start().state()
        self.name, self.namesrv, self.address = state["cluster"], state["namesrv"], state["grpc"]
        self.nodes = [Node.from_json(node) for node in state["nodes"]]
        (self.directory / "conf").mkdir(exist_ok=True)
        (self.directory / "conf" / "tools.yml").write_text("accessKey: admin\nsecretKey: admin-password\n")
        self.heal()

    def stop(self) -> None:
        """Ends every process."""
        for node in self.nodes:
            node.process.kill()
        self._group.end()

    def heal(self) -> None:
        """Starts the nodes that are down, and waits until all are ready."""
        for node in self.nodes:
            if node.process.pid is None:
                node.process.start()
        for node in self.nodes:
            node.process.wait_until_ready()

    def leader(self) -> Node:
        """The node that leads now."""
        leader = wait_for("a leader", self._group.leader, TIMEOUT_S)
        return next(node for node in self.nodes if node.id == leader["id"])

    def follower(self) -> Node:
        """A node that does not lead now."""
        leader = self.leader()
        return next(node for node in self.nodes if node is not leader)

    def admin(self, *words: str) -> str:
        """Runs `trireme admin` as the super user, and returns its output."""
        command = [str(self.trireme), "admin", *words, "-n", self.namesrv, "--timeout", str(TIMEOUT_S * 1000)]
        done = subprocess.run(command, env={"ROCKETMQ_HOME": str(self.directory)}, capture_output=True, text=True, check=False)
        if done.returncode:
            raise AdminError(f"trireme admin {' '.join(words)}: {(done.stderr or done.stdout).strip()}")
        return done.stdout

    def query(self, *words: str) -> Json:
        """Runs `trireme admin --json`."""
        return dict(json.loads(self.admin(*words, "--json")))

    def change(self, verb: str, *words: str) -> None:
        """Runs a verb on every group of the cluster, and waits until the followers have applied it."""
        self.admin(verb, "-c", self.name, *words)
        self.wait_until_applied()

    def wait_until_applied(self) -> None:
        """Waits until every node has applied what is committed now."""
        committed = wait_for("the leader's status", lambda: self.leader().status()["commitIndex"], TIMEOUT_S)
        wait_for("the followers to catch up", lambda: all(node.status()["appliedIndex"] >= committed for node in self.nodes), TIMEOUT_S)

    @contextlib.contextmanager
    def second_group(self, name: str) -> Iterator[None]:
        """Adds a group of one node to the cluster for the duration. Its files are in the subdirectory `name`."""
        port_offset = self.port_offset + SECOND_GROUP_PORT_OFFSET
        group = Group(self.trireme, self.directory / name, port_offset, settings=[f"brokerName={SECOND_GROUP}"], direct=True)
        group.switches += ["--nodes", "1"]
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(group.end)
            # `trireme up` only writes the node's configuration; the node then runs with this cluster's name server.
            node = Node.from_json(group.start().state()["nodes"][0], "-n", self.namesrv)
            group.stop()
            cleanup.callback(wait_for, "the second group to leave", lambda: len(remoting.masters(self.namesrv)) == 1, TIMEOUT_S)
            cleanup.callback(node.process.kill)
            node.start()
            wait_for("the second group to register", lambda: len(remoting.masters(self.namesrv)) == 2, TIMEOUT_S)
            yield
