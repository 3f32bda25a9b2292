"""conf/haproxy.cfg in front of three nodes that run the shipped sample files, each on a host of its own."""

import re
import signal
import socket
import subprocess
import unittest
import urllib.request

from suite.waiting import wait_for
from support.containers import Container, Mount, new_volume
from support.grpc_load import GrpcLoad
from support.image import build_image
from support.network import Network
from support.tools import ROOT, scratch

TIMEOUT_S = 90
DATA = "/var/lib/trireme"
NODES = ["n0", "n1", "n2"]
# The addresses in the samples.
SAMPLE_HOSTS = {"n0": "10.0.0.1", "n1": "10.0.0.2", "n2": "10.0.0.3", "balancer": "10.0.0.9"}


class HaproxyTest(unittest.TestCase):
    def setUp(self):
        self.image = build_image()
        network = Network()
        self.addCleanup(network.close)
        self.hosts = {name: network.add_host() for name in [*SAMPLE_HOSTS, "namesrv"]}
        self.volumes = {name: new_volume(self.image, DATA) for name in [*NODES, "namesrv"]}
        self.directory = scratch("haproxy")
        self.containers = {}
        self.start("namesrv", "namesrv")
        for name in NODES:
            self.start_node(name)
        log = self.enterContext((self.directory / "haproxy.log").open("wb"))
        haproxy = subprocess.Popen(["ip", "netns", "exec", self.hosts["balancer"].name, "haproxy", "-db", "-f", self.sample("haproxy.cfg")],
                                   stdout=log, stderr=log)
        self.addCleanup(haproxy.wait)
        self.addCleanup(haproxy.kill)

    def sample(self, name):
        """A copy of a shipped file, with the addresses of this network, and without the need for syslog."""
        text = (ROOT / "conf" / name).read_text().replace("log /dev/log", "log stderr")
        for host, address in SAMPLE_HOSTS.items():
            text = re.sub(rf"{re.escape(address)}\b", self.hosts[host].address, text)
        (self.directory / name).write_text(text)
        return self.directory / name

    def start(self, name, *args, mounts=()):
        self.containers[name] = Container(self.image, self.hosts[name], ["trireme", *args], mounts=[self.volumes[name], *mounts])
        self.addCleanup(self.containers[name].kill)

    def start_node(self, name):
        balancer = self.hosts["balancer"].address
        properties = {"namesrvAddr": f"{self.hosts['namesrv'].address}:9876", "mappedFileSizeCommitLog": 16 << 20,
                      "groupAddress": f"{balancer}:10911", "trustedProxies": balancer, "clientNetworks": "subnet",
                      "peerSecret": "three banks of oars"}
        self.start(name, "broker", "-c", "/etc/broker.conf", *(f"--set={key}={value}" for key, value in properties.items()),
                   mounts=[Mount(self.sample(f"broker-a-{name}.conf"), "/etc/broker.conf", read_only=True)])

    def admin(self, *args):
        return self.containers["namesrv"].output_of("trireme", "admin", *args, "-n", "127.0.0.1:9876")

    def leader(self):
        """Waits until all nodes are ready, so that the group can lose any of them."""
        for name in NODES:
            self.containers[name].output_of("trireme", "ready", "--wait", str(TIMEOUT_S))
        return wait_for("a leader", lambda: next(filter(self.is_leader, NODES), None), TIMEOUT_S)

    def is_leader(self, name):
        try:
            with urllib.request.urlopen(f"http://{self.hosts[name].address}:10913/is-leader", timeout=5):
                return True
        except OSError:
            return False

    def test_a_grpc_client_keeps_its_endpoint_and_its_address_while_nodes_die_and_hang(self):
        balancer = self.hosts["balancer"].address
        leader = self.leader()
        wait_for("HAProxy", lambda: socket.create_connection((balancer, 8081), TIMEOUT_S).close() is None, TIMEOUT_S)
        self.admin("health", "--wait", "60")
        load = GrpcLoad()
        self.addCleanup(load.kill)
        load.start(f"{balancer}:8081")
        # The PROXY header keeps HAProxy's address out of the nodes' view of the client.
        clients = self.admin("consumerConnection", "-g", load.topic)
        self.assertRegex(clients, r"\b10\.88\.0\.1:\d+")

        self.containers[leader].kill()
        load.wait_until_flowing()
        self.start_node(leader)

        # The client's connection is on one of them. A node that hangs resets nothing, so HAProxy must close it.
        for name in NODES:
            self.leader()
            self.containers[name].signal(signal.SIGSTOP)
            load.wait_until_flowing()
            self.containers[name].signal(signal.SIGCONT)
        print(load.finish(), end=" ")
