"""A Trireme group. It does without `trireme up`, which cannot put relays between the nodes, and whose polling they would pay for."""

import dataclasses
import itertools
import os
import secrets
import time
from collections.abc import Sequence

from servers.process import is_ready
from suite.group import read_json
from suite.remoting import masters, route

from .binaries import GO_LOAD, RELAY, Builds
from .generator import generate
from .machine import observe
from .model import TOPIC, BenchmarkError, Load, Route, Sample, Setup, System
from .processes import HOST, Servers, free_ports, is_listening, run

NAME = "speed"
NODES = 3
# A client port also occupies the VIP port, two below it.
PORT_STRIDE = 3
# Enough for the nodes, their links, the name server and the proxy.
PORT_COUNT = 24
# As in `trireme up`.
SEGMENT_BYTES = 256 << 20
# How long a group gets to finish its background work before it counts as idle.
SETTLE_S = 1


@dataclasses.dataclass(frozen=True)
class Node:
    """A node's id and ports."""

    name: str
    remoting: int
    http: int
    grpc: int
    raft: int

    def has_joined(self) -> bool:
        """A new node starts fenced, and at a feature level that is too low for proxy sessions."""
        status = read_json(f"http://{HOST}:{self.http}/status")
        level = status["featureLevel"]
        return len(status["voters"]) == NODES and not status["fenced"] and level["group"] >= level["build"]


class TriremeGroup:
    """A running name server and three nodes, with the benchmark's topic."""

    def __init__(self, servers: Servers, builds: Builds, setup: Setup) -> None:
        self.servers, self.builds, self.setup = servers, builds, setup
        self.binary = builds.old if setup.system is System.OLD else builds.current
        self.ports = iter(free_ports(PORT_COUNT * PORT_STRIDE)[PORT_STRIDE - 1::PORT_STRIDE])
        self.nodes = [Node(f"n{number}", *itertools.islice(self.ports, 4)) for number in range(NODES)]
        self.proxy_port, self.proxy_http_port = next(self.ports), next(self.ports)
        self.secret = secrets.token_hex(16)
        self.namesrv = self.start_namesrv()
        self.links = self.start_relay() if setup.delay_ms else {}
        self.pids = [self.start_node(node) for node in self.nodes]
        servers.wait_for("the group to form", lambda: all(node.has_joined() for node in self.nodes))
        self.create_topic(TOPIC)

    def start(self, servers: Servers, name: str, role: str, **properties: object) -> int:
        return servers.start(name, self.binary, role, "-c", servers.write_properties(name, {"bindAddress": HOST, **properties}))

    def start_namesrv(self) -> str:
        port = next(self.ports)
        self.start(self.servers, "namesrv", "namesrv", listenPort=port, httpPort=next(self.ports),
                   kvConfigPath=self.servers.directory / "namesrv" / "kvConfig.json")
        self.servers.wait_for("the name server", lambda: is_listening(port))
        return f"{HOST}:{port}"

    def start_relay(self) -> dict[Node, int]:
        """Returns the ports at which each node is reached by the others."""
        links = {node: next(self.ports) for node in self.nodes}
        routes = [f"{HOST}:{port}={HOST}:{node.raft}" for node, port in links.items()]
        self.servers.start("relay", RELAY, f"--delay={self.setup.delay_ms}ms", *routes)
        self.servers.wait_for("the relay", lambda: all(map(is_listening, links.values())))
        return links

    def start_node(self, node: Node) -> int:
        ports = {peer: peer.raft for peer in self.nodes} | self.links | {node: node.raft}
        return self.start(
            self.servers, node.name, "broker", brokerClusterName=NAME, brokerName=NAME, namesrvAddr=self.namesrv, brokerIP1=HOST,
            listenPort=node.remoting, httpPort=node.http, grpcServerPort=node.grpc, trustedProxies=HOST, flushDiskType="SYNC_FLUSH",
            storePathRootDir=self.servers.directory / node.name, mappedFileSizeCommitLog=SEGMENT_BYTES, enableDLegerCommitLog="true",
            dLegerSelfId=node.name, dLegerPeers=";".join(f"{peer.name}-{HOST}:{port}" for peer, port in ports.items()),
            **({"peerSecret": self.secret} if self.setup.has_peer_tls else {}))

    def create_topic(self, topic: str) -> None:
        leader = self.servers.wait_for("a leader", self.leader)
        run(self.builds.current, "admin", "updateTopic", "-n", self.namesrv, "-b", f"{HOST}:{leader.remoting}", "-t", topic,
            ROCKETMQ_HOME=self.tools_home(uses_tls=False))
        self.servers.wait_for("the topic's route", lambda: route(self.namesrv, topic))

    def tools_home(self, uses_tls: bool) -> str:
        """Writes a `tools.yml` that takes precedence over the user's, and returns its $ROCKETMQ_HOME."""
        return str(self.servers.write("conf/tools.yml", f"tls: {str(uses_tls).lower()}\n").parents[1])

    def leader(self) -> Node | None:
        """The leader, if it is ready, and all nodes and the name server agree."""
        views = {node: read_json(f"http://{HOST}:{node.http}/leader?local=true") for node in self.nodes}
        named = {view.get("leader") for view in views.values()}
        for node, view in views.items():
            if named == {node.name} and view.get("ready", True) and f"{HOST}:{node.remoting}" in masters(self.namesrv):
                return node
        return None

    def supports(self, load: Load) -> bool:
        if load.route is Route.PROXY:
            return any(line.split()[:1] == ["proxy"] for line in run(self.binary, "--help").splitlines())
        return load.route is not Route.GRPC or is_listening(self.nodes[0].grpc)

    def measure(self, load: Load, seconds: float) -> Sample | None:
        """Runs one load, unless this is an old build that lacks its route."""
        if self.setup.system is System.OLD and not self.supports(load):
            return None
        leader = self.servers.wait_for("a leader", self.leader)
        sample = self.send(leader, load, seconds) if load.connections else self.idle(seconds)
        if self.leader() != leader:
            raise BenchmarkError("the leader changed during the run")
        return sample

    def idle(self, seconds: float) -> Sample:
        os.sync()
        return observe(self.pids, (), time.monotonic() + SETTLE_S, seconds)

    def send(self, leader: Node, load: Load, seconds: float) -> Sample:
        match load.route:
            case Route.LEADER | Route.TLS:
                return self.bench(leader.remoting, load, seconds)
            case Route.FOLLOWER:
                return self.bench(next(node.remoting for node in self.nodes if node != leader), load, seconds)
            case Route.GRPC:
                # A new consumer group would start at the messages of earlier loads.
                topic = f"{TOPIC}-{secrets.token_hex(4)}"
                self.create_topic(topic)
                return generate([GO_LOAD, "--protocol=grpc", "--topic", topic, f"--addr={HOST}:{leader.grpc}"], load, seconds, self.pids)
            case Route.PROXY:
                with Servers(self.servers.directory) as proxy:
                    pid = self.start(proxy, "proxy", "proxy", namesrvAddr=self.namesrv, listenPort=0, httpPort=self.proxy_http_port,
                                     groupPorts=f"{NAME}={self.proxy_port}", groupPortRange="none")
                    proxy.wait_for("the proxy", lambda: is_ready(f"{HOST}:{self.proxy_http_port}"))
                    return self.bench(self.proxy_port, load, seconds, [pid])

    def bench(self, port: int, load: Load, seconds: float, proxies: Sequence[int] = ()) -> Sample:
        command = [self.builds.current, "bench", "--json", "-n", self.namesrv, "--topic", TOPIC, f"--addr={HOST}:{port}"]
        return generate(command, load, seconds, self.pids, proxies, ROCKETMQ_HOME=self.tools_home(uses_tls=load.route is Route.TLS))
