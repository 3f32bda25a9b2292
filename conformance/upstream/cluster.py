"""The cluster under test: `trireme up`, further single-node groups, and the Java processes that use them."""

import contextlib
import pathlib
import socket
import subprocess
from collections.abc import Sequence

from suite import remoting
from suite.clients import tool
from suite.group import UP_WITHIN_S, Group, address_of
from suite.waiting import wait_for

NAME = "RaftCluster"
GET_BROKER_RUNTIME_INFO = 28
# Above the ports of `trireme up`. Each further group takes ten: its node's, then its proxy's.
FURTHER_GROUPS_PORT = 30961


class Cluster(contextlib.ExitStack):
    """Owns every process of a run, and kills them on exit."""

    def __init__(self, group: Group, directory: pathlib.Path) -> None:
        super().__init__()
        self.group = group
        self.directory = directory
        self.callback(group.end)

    def spawn(self, name: str, command: Sequence[object], cwd: pathlib.Path | None = None,
              env: dict[str, str] | None = None) -> subprocess.Popen[bytes]:
        """Starts a process that logs to NAME.log."""
        with open(self.directory / f"{name}.log", "ab") as log:
            process = subprocess.Popen([str(word) for word in command], cwd=cwd or self.directory, env=env,
                                       stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def route_addresses(self) -> dict[str, str]:
        """The master address of each group in topic routes, by broker name."""
        brokers = remoting.route(self.group.namesrv(), NAME)["brokerDatas"]
        return dict(sorted((broker["brokerName"], broker["brokerAddrs"][remoting.MASTER]) for broker in brokers))

    def add_groups(self, count: int) -> None:
        """Adds single-node groups, each behind a proxy of its own if the first group has one."""
        namesrv, trireme = self.group.namesrv(), self.group.trireme
        nodes = {node["remoting"] for node in self.group.state()["nodes"]}
        is_proxied = nodes.isdisjoint(wait_for("a route", self.route_addresses, UP_WITHIN_S).values())
        for index in range(count):
            name, port = f"RaftNode0{index + 1}", FURTHER_GROUPS_PORT + self.group.port_offset + 10 * index
            proxy_port = port + 7
            properties = {"brokerClusterName": NAME, "brokerName": name, "bindAddress": "127.0.0.1", "brokerIP1": "127.0.0.1",
                          "listenPort": port, "httpAddress": "127.0.0.1", "httpPort": port + 2, "grpcServerPort": 0,
                          "storePathRootDir": self.directory / name, "mappedFileSizeCommitLog": 64 << 20}
            if is_proxied:
                properties |= {"groupAddress": f"127.0.0.1:{proxy_port}", "trustedProxies": "127.0.0.1"}
                self.spawn(f"{name}-proxy", [trireme, "proxy", "-n", namesrv, "--port", 0, "--http-port", 0,
                                             "--group", f"{name}={proxy_port}", "--set", "groupPortRange=none"])
            conf = self.directory / f"{name}.conf"
            conf.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
            self.spawn(name, [trireme, "broker", "-c", conf, "-n", namesrv])
        wait_for("all groups in the route", lambda: len(self.route_addresses()) == 1 + count, UP_WITHIN_S)
        for address in self.route_addresses().values():
            wait_for(f"an answer from {address}", lambda at=address: remoting.call(at, GET_BROKER_RUNTIME_INFO), UP_WITHIN_S)

    def java(self, class_path: str) -> list[str]:
        """The start of a Java command line. The process keeps its files in the run's directory, and resolves no outside name."""
        hosts = self.directory / "hosts"
        hosts.write_text(f"127.0.0.1 localhost {socket.gethostname()}\n")
        # A client without a name server address asks an address server, by default a public one. Our own node answers 404.
        address_server = address_of(self.group.state()["nodes"][0]["http"])
        return [tool("java"), "-Xmx1g", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dfile.encoding=UTF-8",
                f"-Duser.home={self.directory}", f"-Djava.io.tmpdir={self.directory}", f"-Djdk.net.hosts.file={hosts}",
                f"-Drocketmq.namesrv.domain={address_server}", "-cp", class_path]


def class_path_of(module: pathlib.Path) -> str:
    """The class path of a Maven module that is already compiled."""
    target = module / "target"
    for folder in ("classes", "dependency"):
        if not (target / folder).is_dir():
            raise SystemExit(f"{target / folder} is missing; compile the module and put its dependencies in target/dependency")
    return f"{target}/test-classes:{target}/classes:{target}/dependency/*"
