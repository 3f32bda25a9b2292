"""Gives the stores of a `trireme up` group a past: a recreated topic, retention, failovers and a replaced member."""

import json
import signal
import socket
import subprocess

from suite import remoting
from suite.group import OFFSETS_APART, Group, read_json
from suite.waiting import wait_for

from .process import TIMEOUT_S, Process, Processes

# Small enough to fill quickly, and large enough for the largest message.
SEGMENT_BYTES = 8 << 20
FILLER_BYTES = 1 << 20
QUEUES = 4
# Each attempt at a case that needs a trimmed topic takes one.
TOPICS = [f"aged-{number}" for number in range(12)]
SEND_MESSAGE = 310
DELETE_TOPIC = 215
DELETE_EXPIRED_COMMITLOG = 329
GET_MIN_OFFSET = 31
# The ports and names of `trireme up`, which takes the stores over. It knows only n0 to n2, so n2 replaces n3.
NAMESRV_PORT = 9876
PORTS = {"n0": 30911, "n1": 30921, "n2": 30931, "n3": 30941}
HTTP, PEER = 2, 4


def age(group: Group) -> None:
    """Fills the directory of a group of three that has not started yet."""
    ports = [NAMESRV_PORT, *(port + shift for port in PORTS.values() for shift in (-HTTP, 0, HTTP, PEER))]
    while not all(is_free(port + group.port_offset) for port in ports):
        group.port_offset += OFFSETS_APART
    with Past(group) as past:
        past.found()
        past.create_topics()
        past.fail_over()
        for topic in TOPICS:
            remoting.call(past.address(past.leader()), DELETE_TOPIC, {"topic": topic}, timeout_s=TIMEOUT_S)
        past.create_topics()
        past.trim()
        past.fail_over()
        past.replace()
    (group.directory / "data" / "up-members").write_text("n0\nn1\nn2\n")
    group.switches += ["--set", f"mappedFileSizeCommitLog={SEGMENT_BYTES}"]
    group.trimmed_topics = list(TOPICS)


def send_fields(topic: str, queue: int) -> dict[str, str]:
    """The header of a plain send."""
    return {"a": "aging", "b": topic, "c": "TBW102", "d": "4", "e": str(queue), "f": "0", "g": "0", "h": "0", "i": ""}


def is_free(port: int) -> bool:
    """Whether a server can listen on this port."""
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


class Past(Processes):
    """The processes that run on the stores before `trireme up` does."""

    def __init__(self, group: Group) -> None:
        super().__init__(group.directory / "aging")
        self.group, self.namesrv = group, f"127.0.0.1:{NAMESRV_PORT + group.port_offset}"
        self.nodes: dict[str, Process] = {}

    def address(self, node: str, shift: int = 0) -> str:
        """A node's client address, or with `HTTP` or `PEER` another one."""
        return f"127.0.0.1:{PORTS[node] + self.group.port_offset + shift}"

    def start(self, node: str, members: list[str]) -> None:
        """Starts a node on the store that `trireme up` would give it."""
        port = PORTS[node] + self.group.port_offset
        conf = self.write_properties(node, {
            "brokerClusterName": "RaftCluster", "brokerName": "RaftNode00", "namesrvAddr": self.namesrv, "bindAddress": "127.0.0.1",
            "brokerIP1": "127.0.0.1", "listenPort": port, "httpPort": port + HTTP, "grpcServerPort": 0,
            "storePathRootDir": (self.directory if node == "n3" else self.group.directory / "data") / node,
            "mappedFileSizeCommitLog": SEGMENT_BYTES, "fileReservedTime": 0, "drainSecondsMax": 1, "enableDLegerCommitLog": "true",
            "dLegerSelfId": node, "joinGroup": str(node == "n2").lower(),
            "dLegerPeers": ";".join(f"{member}-{self.address(member, PEER)}" for member in members)})
        self.nodes[node] = self.spawn(node, [self.group.trireme, "broker", "-c", conf], self.address(node, HTTP))

    def found(self) -> None:
        """Starts a name server and the first members."""
        conf = self.write_properties("namesrv", {"bindAddress": "127.0.0.1", "listenPort": self.namesrv.split(":")[1],
                                                 "kvConfigPath": self.directory / "kvConfig.json"})
        self.spawn("namesrv", [self.group.trireme, "namesrv", "-c", conf])
        for node in (members := ["n0", "n1", "n3"]):
            self.start(node, members)
        wait_for("the newest feature level", lambda: (level := read_json(
            f"http://{self.address(self.leader(), HTTP)}/status")["featureLevel"])["group"] == level["build"], TIMEOUT_S)

    def leader(self) -> str:
        """The leader's name, as a majority confirms it."""
        http = next(process.http for process in self.nodes.values() if process.pid)
        return str(wait_for("a leader", lambda: read_json(f"http://{http}/leader")["leader"], TIMEOUT_S))

    def send(self, topic: str, queue: int, body: bytes) -> None:
        """Sends until a message is acknowledged."""
        fields = send_fields(topic, queue)
        wait_for(f"a send to {topic}", lambda: remoting.exchange(self.address("n0"), SEND_MESSAGE, fields, body), TIMEOUT_S)

    def create_topics(self) -> None:
        """Creates the topics by sending a message to each queue."""
        for topic in TOPICS:
            for queue in range(QUEUES):
                self.send(topic, queue, b"old")

    def fail_over(self) -> None:
        """Kills the leader, and starts it again once another node leads."""
        for process in self.nodes.values():
            process.wait_until_ready()
        process = self.nodes[self.leader()]
        process.stop(signal.SIGKILL)
        self.leader()
        process.start()
        process.wait_until_ready()

    def trim(self) -> None:
        """Lets retention delete every message of the topics. It always keeps two segments."""
        for _ in range(2 * SEGMENT_BYTES // FILLER_BYTES):
            self.send("aged-filler", 0, bytes(FILLER_BYTES))

        def is_trimmed() -> bool:
            leader = self.address(self.leader())
            remoting.call(leader, DELETE_EXPIRED_COMMITLOG)
            return int(remoting.exchange(leader, GET_MIN_OFFSET, {"topic": "aged-filler", "queueId": "0"})[0]["offset"]) > 0

        wait_for("retention", is_trimmed, TIMEOUT_S)

    def replace(self) -> None:
        """Kills n3, and replaces it with n2, which starts from a snapshot."""
        self.nodes["n3"].stop(signal.SIGKILL)
        self.start("n2", list(PORTS))
        command = [self.group.trireme, "admin", "replaceMember", "n3", "--with", f"n2={self.address('n2', PEER)}",
                   "-a", self.address(self.leader(), HTTP), "--wait", str(TIMEOUT_S), "--json"]

        def attempt() -> object:
            done = subprocess.run(command, env={}, capture_output=True, text=True, timeout=2 * TIMEOUT_S, check=False)
            if done.returncode:
                raise ValueError(done.stderr)
            return json.loads(done.stdout)

        wait_for("the replacement", attempt, TIMEOUT_S)
        self.nodes["n2"].wait_until_ready()
