"""The servers of a drill: one or two broker groups, a name server, and whatever stands in front of them."""

import os
import pathlib
import re
import signal
import subprocess
import typing
import urllib.request

from suite import reference, remoting
from suite.binary import ROOT
from suite.clients import tool
from suite.group import Group, address_of
from suite.waiting import wait_for

TIMEOUT_S = 120
SETUPS = ("proxy", "haproxy", "direct")
# Ports that `trireme up` does not use; the port offset is added to each.
JAVA_NAMESRV_PORT = 9886
PROXY_NAMESRV_PORT = 9888
PROXY_HTTP_PORT = 9889
HAPROXY_PORT = 30891
PROXY_GROUP_PORTS = (30891, 30895)
GET_BROKER_CONFIG = 26
SECOND_GROUP = "RaftNode01"


class Process:
    """A server process that can be signalled and started again. `pid` is given if `trireme up` started it first."""

    def __init__(self, command: list[str], log: str | pathlib.Path, http: str | None = None, pid: int | None = None) -> None:
        self.command, self.log, self.http = command, log, http
        self.pid = pid
        self.child: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Starts the process without waiting for it."""
        with open(self.log, "ab") as log:
            self.child = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.pid = self.child.pid

    def send_signal(self, number: signal.Signals) -> None:
        """Sends a signal to the running process."""
        assert self.pid is not None
        os.kill(self.pid, number)

    def stop(self, number: signal.Signals) -> None:
        """Sends a signal, and waits for the process to exit."""
        self.send_signal(number)
        wait_for(f"process {self.pid} to exit", self.has_exited, TIMEOUT_S)
        self.pid = None

    def has_exited(self) -> bool:
        """Whether the process is gone."""
        if self.child:
            return self.child.poll() is not None
        try:
            os.kill(typing.cast(int, self.pid), 0)
        except ProcessLookupError:
            return True
        return False

    def wait_until_ready(self) -> None:
        """Waits for `/readyz` to return 200."""
        url = f"http://{address_of(self.http)}/readyz"
        wait_for(f"{url} (log: {self.log})", lambda: urllib.request.urlopen(url, timeout=2).status == 200, TIMEOUT_S)

    def kill(self) -> None:
        """Ends the process if it still runs."""
        if self.pid is not None and not self.has_exited():
            self.stop(signal.SIGKILL)


class Cluster:
    """The servers. Nothing restarts a process except the drill itself."""

    def __init__(self, trireme: pathlib.Path, directory: pathlib.Path, port_offset: int, setup: str, settings: list[str],
                 uses_java_namesrv: bool, groups: int) -> None:
        self.trireme, self.directory, self.port_offset = str(trireme), directory, port_offset
        self.setup, self.uses_java_namesrv, self.groups = setup, uses_java_namesrv, groups
        # The proxy of `trireme up` is the group address of one group at Trireme's name server. Other cases need their own.
        self.is_default = setup == "proxy" and not uses_java_namesrv and groups == 1
        if setup == "haproxy":
            settings = [f"groupAddress=127.0.0.1:{HAPROXY_PORT + port_offset}", "trustedProxies=127.0.0.1", *settings]
        self.group = Group(trireme, directory / "group", port_offset, restart=False, settings=settings, direct=not self.is_default)
        settings = [f"brokerName={SECOND_GROUP}", *settings]
        self.second = Group(trireme, directory / "second", port_offset - 100, settings=settings, direct=True)
        self.nodes: dict[str, Process] = {}
        self.proxy: Process | None = None
        self.others: list[Process] = []
        # The name server that the nodes register with, and the address that clients use as `namesrvAddr`.
        self.namesrv = self.client_namesrv = ""

    def start(self) -> None:
        """Returns once clients can connect."""
        state = self.group.start().state()
        self.namesrv = state["namesrv"]
        if self.uses_java_namesrv:
            self.group.stop()
            self.start_java_namesrv()
            self.nodes = {node["id"]: self.start_node(node) for node in state["nodes"]}
        else:
            self.nodes = {node["id"]: Process(node["command"], node["log"], node["http"], node["pid"]) for node in state["nodes"]}
        if self.groups == 2:
            self.second.start().stop()
            self.others += [self.start_node(node) for node in self.second.state()["nodes"]]
        wait_for("a leader of each group", lambda: len(remoting.masters(self.namesrv)) >= self.groups, TIMEOUT_S)
        self.client_namesrv = self.namesrv
        if self.is_default:
            proxy = state["proxy"]
            self.proxy = Process(proxy["command"], proxy["log"], proxy["http"], proxy["pid"])
        elif self.setup == "proxy":
            self.start_proxy([state["group"], SECOND_GROUP][:self.groups])
        elif self.setup == "haproxy":
            self.start_haproxy(state["nodes"])

    def start_node(self, node: dict[str, typing.Any]) -> Process:
        """Starts a node that `trireme up` has configured, with this cluster's name server."""
        process = Process([*node["command"], "-n", self.namesrv], node["log"], node["http"])
        process.start()
        return process

    def start_other(self, name: str, command: list[str]) -> None:
        """Starts a server that no fault applies to."""
        self.others.append(Process(command, self.directory / f"{name}.log"))
        self.others[-1].start()

    def start_java_namesrv(self) -> None:
        """Starts RocketMQ's name server, and makes it the only one."""
        reference.prepare()
        port, home = JAVA_NAMESRV_PORT + self.port_offset, self.directory / "java-namesrv"
        home.mkdir()
        self.start_other("java-namesrv", ["env", f"ROCKETMQ_HOME={home}", *reference.namesrv_command(self.directory, home, port)])
        self.namesrv = f"127.0.0.1:{port}"
        wait_for("RocketMQ's name server", lambda: remoting.masters(self.namesrv) == [], TIMEOUT_S)

    def start_proxy(self, names: list[str]) -> None:
        """Starts `trireme proxy` as the clients' name server."""
        port, http_port = PROXY_NAMESRV_PORT + self.port_offset, PROXY_HTTP_PORT + self.port_offset
        command = [self.trireme, "proxy", "-n", self.namesrv, "--port", str(port), "--http-port", str(http_port)]
        for name, group_port in zip(names, PROXY_GROUP_PORTS):
            command += ["--group", f"{name}={group_port + self.port_offset}"]
        self.proxy = Process(command, self.directory / "proxy.log", f"127.0.0.1:{http_port}")
        self.proxy.start()
        self.proxy.wait_until_ready()
        self.client_namesrv = f"127.0.0.1:{port}"

    def start_haproxy(self, nodes: list[dict[str, typing.Any]]) -> None:
        """Starts HAProxy with the shipped sample, changing only its addresses and leaving out gRPC."""
        port = HAPROXY_PORT + self.port_offset
        text = (ROOT / "conf" / "haproxy.cfg").read_text().replace("log /dev/log", "log stderr")
        text = text.partition("frontend broker-a-grpc")[0]
        text = text.replace("bind :10911", f"bind 127.0.0.1:{port}").replace("bind :10909", f"bind 127.0.0.1:{port - 2}")
        for node in nodes:
            server = f"server {node['id']} {node['remoting']} port {node['http'].rpartition(':')[2]}"
            text = re.sub(rf"server {node['id']} \S+ port \d+", server, text)
        if re.search(r"^\s*(bind|server) (?!(\S+ )?127\.0\.0\.1:)", text, re.MULTILINE):
            raise RuntimeError("conf/haproxy.cfg has an address that the drill cannot replace; update start_haproxy")
        conf = self.directory / "haproxy.cfg"
        conf.write_text(text)
        self.start_other("haproxy", [tool("haproxy"), "-db", "-f", str(conf)])
        wait_for("HAProxy", lambda: remoting.call(f"127.0.0.1:{port}", GET_BROKER_CONFIG), TIMEOUT_S)

    def leader(self) -> str:
        """The id of the first group's leader."""
        return str(wait_for("a leader", self.group.leader, TIMEOUT_S)["id"])

    def drain(self, node: str) -> None:
        """Drains a node, as before a planned restart."""
        command = [self.trireme, "admin", "drain", node, "-g", self.group.state()["group"], "--wait", "-n", self.namesrv]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=TIMEOUT_S)

    def kill(self) -> None:
        """Ends every process."""
        for process in [self.proxy, *self.nodes.values(), *self.others]:
            if process:
                process.kill()
        self.group.end()
        self.second.end()
