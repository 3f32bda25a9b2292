"""The servers: two name servers, two groups, the proxy, a bucket and the backups, all with TLS and access control."""

import itertools
import os
import pathlib
import signal
import ssl
import time
from collections.abc import Mapping, Sequence

from bucket.seaweed import BUCKET, Seaweed
from bucket.steps import write_profile
from servers.cluster import SUPER_USER, Cluster
from servers.process import TIMEOUT_S, Process
from suite.waiting import wait_for

from .group import Group, Node
from .machines import HUB, SUBNET, Machine, run

CLUSTER, GROUPS = "Soak", ("broker-a", "broker-b")
# Small files, so that the log rolls over several times per minute.
STORE = {"mappedFileSizeCommitLog": 1 << 20, "mappedFileSizeConsumeQueue": 20_000, "maxMessageSize": 64 << 10}
REGISTER_SECRET = "secret-of-the-name-servers"
NETWORKS = {"clientNetworks": f"{SUBNET}.0/24"}
HEALTH_TIMEOUT_S = 240


def report(text: str) -> None:
    """Prints a step with its time, for comparison with the servers' logs."""
    print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)


class Deployment:
    """Starts the servers in `cluster`, which owns them and runs the operator's commands with the new binary."""

    def __init__(self, cluster: Cluster, released: pathlib.Path) -> None:
        self.cluster, self.directory, offset = cluster, cluster.directory, cluster.port_offset
        self.groups = [Group(name, 11911 + 10 * index + offset, 8181 + index + offset) for index, name in enumerate(GROUPS)]
        self.namesrv_ports, self.proxy_port = [9876 + offset, 9886 + offset], 9896 + offset
        cluster.name, cluster.namesrv = CLUSTER, ";".join(f"{HUB}:{port}" for port in self.namesrv_ports)
        # Every server that was ever started, by the name of its log.
        self.processes: dict[str, Process] = {}
        self.machine_numbers = itertools.count(2)
        self.binary = self.directory / "trireme"
        self.install(released)
        self.server_tls, self.client_tls = self.create_certificate()
        self.seaweed = Seaweed(self.directory / "seaweed", 23400 + offset)
        profile = str(write_profile(cluster, f"http://{HUB}:{self.seaweed.port}"))
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), "ROCKETMQ_HOME": str(self.directory),
                            "AWS_CONFIG_FILE": profile, "AWS_SHARED_CREDENTIALS_FILE": profile}
        # The words that name each group's backup in a command.
        self.backups: dict[str, list[object]] = {
            GROUPS[0]: [self.directory / "backup"],
            GROUPS[1]: [f"s3://{BUCKET}/backup", "--key-file", cluster.write("backup.key", os.urandom(32).hex())]}

    def install(self, binary: pathlib.Path) -> None:
        """Puts the binary in place that servers start with from now on."""
        self.binary.unlink(missing_ok=True)
        self.binary.symlink_to(binary)

    def create_certificate(self) -> tuple[dict[str, object], dict[str, object]]:
        """Creates one for all addresses. Returns the properties that present it, and those that verify it."""
        ca, ca_key, certificate, key = (self.directory / name for name in ("ca.pem", "ca.key", "server.pem", "server.key"))
        for path in (ca_key, key):
            run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", path)
        request = ["openssl", "req", "-x509", "-days", "365"]
        run(*request, "-subj", "/CN=authority", "-key", ca_key, "-out", ca, "-addext", "keyUsage=keyCertSign")
        run(*request, "-subj", "/CN=server", "-key", key, "-out", certificate, "-CA", ca, "-CAkey", ca_key,
            "-addext", "basicConstraints=CA:false", "-addext", "subjectAltName=" + ",".join(f"IP:{SUBNET}.{n}" for n in range(1, 255)))
        self.cluster.sign_in()
        with (self.directory / "conf/tools.yml").open("a") as tools:
            tools.write(f"tls: true\ntrustCertPath: {ca}\n")
        return ({"tls.server.mode": "enforcing", "tls.server.certPath": certificate, "tls.server.keyPath": key},
                {"tls.enable": "true", "tls.client.authServer": "true", "tls.client.trustCertPath": ca})

    def start(self) -> None:
        """Returns once both groups are healthy."""
        self.start_bucket()
        for index, port in enumerate(self.namesrv_ports):
            self.start_namesrv(f"namesrv-{index}", port)
        for group in self.groups:
            for node in [self.add_node(group) for _ in range(3)]:
                self.start_node(group, node)
        for group in self.groups:
            group.leader()
        self.wait_until_healthy()
        self.serve("proxy", "proxy", {
            "namesrvAddr": self.cluster.namesrv, "bindAddress": HUB, "listenPort": self.proxy_port, "httpPort": self.proxy_port + 2,
            "groupPorts": ";".join(f"{group.name}={group.proxy_port}" for group in self.groups),
            "grpcPorts": ";".join(f"{group.name}={group.grpc_port}" for group in self.groups), **self.server_tls, **self.client_tls})

    def start_bucket(self) -> None:
        """SeaweedFS listens on loopback, so the hub forwards its S3 port for the nodes."""
        self.cluster.enter_context(self.seaweed).start()
        pathlib.Path("/proc/sys/net/ipv4/conf/hub/route_localnet").write_text("1")
        rule = f"ip daddr {HUB} tcp dport {self.seaweed.port} dnat to 127.0.0.1"
        run("nft", "-f", "-", stdin=f"""table ip bucket {{
            chain nodes {{ type nat hook prerouting priority -100; {rule}; }}
            chain tools {{ type nat hook output priority -100; {rule}; }}
        }}\n""")

    def spawn(self, name: str, command: Sequence[object]) -> Process:
        """Starts a process that must not exit by itself."""
        self.processes[name] = self.cluster.spawn(name, command, env=self.environment)
        return self.processes[name]

    def serve(self, name: str, role: str, properties: Mapping[str, object]) -> None:
        """Starts a server on the hub."""
        self.spawn(name, [self.binary, role, "-c", self.cluster.write_properties(name, {**NETWORKS, **properties})])

    def start_namesrv(self, name: str, port: int) -> None:
        """Starts a name server without waiting for it."""
        self.serve(name, "namesrv", {"bindAddress": HUB, "listenPort": port, "kvConfigPath": self.directory / name / "kvConfig.json",
                                     "registerSecret": REGISTER_SECRET, **self.server_tls})

    def broker_properties(self, group: Group) -> dict[str, object]:
        """What a group's nodes share with a node that is restored from its backup."""
        return {"brokerClusterName": CLUSTER, "brokerName": group.name, "registerSecret": REGISTER_SECRET,
                "accessMode": "enforce", "autoCreateTopicEnable": "false", **STORE, **NETWORKS, **self.server_tls, **self.client_tls}

    def add_node(self, group: Group) -> Node:
        """Sets up a machine for a node with a new name."""
        name = f"n{group.names_used}"
        group.names_used += 1
        machine = self.cluster.enter_context(Machine(self.directory / f"{group.name}-{name}", next(self.machine_numbers)))
        tls = ssl.create_default_context(cafile=self.directory / "ca.pem")
        group.nodes.append(Node(name, machine, 10911 + self.cluster.port_offset, tls))
        return group.nodes[-1]

    def configure(self, group: Group, node: Node, joins: bool = False) -> pathlib.Path:
        """Writes a node's file, with the current members."""
        return self.cluster.write_properties(f"{group.name}-{node.id}", {
            **self.broker_properties(group), "namesrvAddr": self.cluster.namesrv, "brokerIP1": node.machine.address,
            "listenPort": node.port, "grpcServerPort": node.port + 6, "grpcEndpoints": f"{HUB}:{group.grpc_port}", "trustedProxies": HUB,
            "storePathRootDir": node.machine.disk / "store", "initAuthenticationUser": SUPER_USER.partition("=")[2],
            "enableDLegerCommitLog": "true", "dLegerSelfId": node.id, "peerSecret": f"secret-of-{group.name}",
            "dLegerPeers": ";".join(f"{member.id}-{member.peer}" for member in group.nodes), "joinGroup": str(joins).lower(),
            # Clients of the proxy need no time to refresh their routes.
            "drainSecondsMax": 6})

    def start_node(self, group: Group, node: Node, joins: bool = False) -> None:
        """Starts a node for the first time."""
        conf = self.configure(group, node, joins)
        node.process = self.spawn(conf.stem, [*node.machine.enter, self.binary, "broker", "-c", conf])

    def start_backup(self, group: Group) -> None:
        """Starts a continuous backup, and waits for its first copy."""
        process = self.spawn(f"backup-{group.name}", [self.binary, "backup", "to", *self.backups[group.name], "--follow", "--keep", "5m",
                                                     "-g", group.name, "-n", self.cluster.namesrv])
        wait_for(f"the first copy (log: {process.log})", lambda: "caught up" in process.log.read_text(), TIMEOUT_S)

    def admin(self, *words: str) -> str:
        """Runs a verb that is safe to repeat, again if an election gets in its way."""
        return wait_for(words[0], lambda: [self.cluster.run("admin", *words)], TIMEOUT_S, every_s=1)[0]

    def wait_until_healthy(self) -> None:
        """Waits until it is safe to stop a node."""
        def is_healthy() -> object:
            assert not self.exited(), f"exited unexpectedly: {self.exited()}"
            return self.cluster.run("admin", "health", "--wait", "10")

        wait_for("healthy groups", is_healthy, HEALTH_TIMEOUT_S, every_s=1)

    def operator_at(self, namesrv: str) -> Cluster:
        """Runs commands against one name server."""
        operator = Cluster(self.cluster.trireme, self.directory, self.cluster.port_offset)
        operator.namesrv = namesrv
        return operator

    def wait_until_registered(self, namesrv: str) -> None:
        """Waits until a name server lists both groups."""
        operator = self.operator_at(namesrv)
        wait_for(f"the groups at {namesrv}", lambda: all(name in operator.admin("leader") for name in GROUPS), TIMEOUT_S, every_s=1)

    def exited(self) -> list[str]:
        """The servers that have exited without being stopped."""
        return [name for name, process in self.processes.items() if process.pid and process.has_exited()]


def stop(process: Process, number: signal.Signals = signal.SIGTERM) -> None:
    """Stops a server, and fails if it had exited before or does not shut down cleanly."""
    assert process.child and not process.has_exited(), f"exited unexpectedly: {process.log}"
    process.stop(number)
    assert process.child.returncode in (0, -number), f"exited with status {process.child.returncode}: {process.log}"
