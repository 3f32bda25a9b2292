"""An upgrade from the last release, which admitted everyone, with each server and the applications on hosts of their own."""

import json
import os
import re
import subprocess
import unittest

from suite.waiting import wait_for
from support.grpc_load import GrpcLoad
from support.load import StockLoad, violations
from support.network import GATEWAY, SUBNET, Network
from support.tools import RELEASED_VARIABLE, run, scratch, trireme

TIMEOUT_S = 90
NODES = ["n0", "n1", "n2"]


class Server:
    """A process with a property file, on a host of its own."""

    def __init__(self, network, role):
        self.host, self.role, self.home, self.process = network.add_host(), role, scratch(role), None
        self.conf = self.home / "server.conf"

    def add(self, **properties):
        with self.conf.open("a") as file:
            file.writelines(f"{key} = {value}\n" for key, value in properties.items())

    def command(self, binary):
        return ["ip", "netns", "exec", self.host.name, "env", f"HOME={self.home}", binary, self.role, "-c", self.conf]

    def start(self, binary):
        with (self.home / "log").open("ab") as log:
            self.process = subprocess.Popen(self.command(binary), stdout=log, stderr=log)

    def wait_until_ready(self):
        self.host.run(trireme(), "ready", "--wait", TIMEOUT_S, "--port", {"broker": 10913, "namesrv": 9879, "proxy": 9878}[self.role])

    def stop(self):
        if self.process:
            self.process.terminate()
            self.process.wait(TIMEOUT_S)


class UpgradeTest(unittest.TestCase):
    def setUp(self):
        self.network = Network()
        self.addCleanup(self.network.close)

    def server(self, role, **properties):
        server = Server(self.network, role)
        self.addCleanup(server.stop)
        server.add(**properties)
        return server

    def assert_asks_for(self, server, *names):
        """The new version must exit by itself, and print a line for each property."""
        server.stop()
        result = subprocess.run(server.command(trireme()), capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        self.assertEqual(result.returncode, 1, result.stderr)
        self.assertLessEqual(set(names), set(re.findall(r"(\w+) = ", result.stderr)), result.stderr)

    def restart(self, server, **properties):
        server.stop()
        server.add(**properties)
        server.start(trireme())
        server.wait_until_ready()

    def test_each_server_asks_for_its_lines_and_no_send_fails(self):
        namesrv = self.server("namesrv", listenPort=9876)
        address = f"{namesrv.host.address}:9876"
        nodes = [self.server("broker", brokerName="broker-a", namesrvAddr=address, enableDLegerCommitLog="true", dLegerSelfId=name,
                             mappedFileSizeCommitLog=16 << 20, cleanFileForciblyEnable="false") for name in NODES]
        proxy = self.server("proxy", namesrvAddr=address, bindAddress="0.0.0.0", groupPorts="broker-a=10911", grpcPorts="broker-a=8081")
        for node in nodes:
            node.add(dLegerPeers=";".join(f"{name}-{each.host.address}:20911" for name, each in zip(NODES, nodes, strict=True)),
                     trustedProxies=proxy.host.address)
        for server in (namesrv, *nodes, proxy):
            server.start(os.environ[RELEASED_VARIABLE])
        proxy.wait_until_ready()

        def admin(*args):
            return nodes[0].host.run(trireme(), "admin", *args, "-n", address)

        admin("health", "--wait", TIMEOUT_S)
        load, grpc = StockLoad(["java-5.5.0"]), GrpcLoad()
        for topic in [*load.topics(), "TopicTest"]:
            admin("updateTopic", "-c", "DefaultCluster", "-t", topic, "-r", "4", "-w", "4")
        for each in (load, grpc):
            self.addCleanup(each.kill)
        load.start(f"{proxy.host.address}:9876", retries=False)
        grpc.start(f"{proxy.host.address}:8081")

        self.assert_asks_for(namesrv, "clientNetworks", "adminNetworks")
        self.restart(namesrv, adminNetworks=";".join(node.host.address for node in nodes))
        run(trireme(), "secret", secret := scratch("secret") / "peer-secret")
        for node in nodes:
            admin("health", "--wait", TIMEOUT_S)
            self.assert_asks_for(node, "clientNetworks", "peerSecretFile", "peerSecretOptional")
            self.restart(node, clientNetworks=SUBNET, peerSecretFile=secret, peerSecretOptional="true")
        for node in nodes:
            admin("health", "--wait", TIMEOUT_S)
            self.restart(node, peerSecretOptional="false")
        self.assertEqual(violations(load.finish()), [])
        print(grpc.finish(), end=" ")
        self.assert_asks_for(proxy, "clientNetworks")
        self.restart(proxy, clientNetworks=GATEWAY)

        send, stranger = ["sendMessage", "-t", "TopicTest", "-p", "text"], self.network.add_host(is_outside=True)
        for each in (address, f"{proxy.host.address}:9876"):
            self.assertIn("SEND_OK", run(trireme(), "admin", *send, "-n", each))
            with self.assertRaisesRegex(RuntimeError, "adminNetworks"):
                run(trireme(), "admin", "deleteTopic", "-c", "DefaultCluster", "-t", "TopicTest", "-n", each)
            with self.assertRaisesRegex(RuntimeError, f"{stranger.address} is not in"):
                stranger.run(trireme(), "admin", *send, "-n", each)
        self.assertIn(GATEWAY, [row["addr"] for row in json.loads(admin("accessReport", "--json"))["withoutCredentials"]])

    def test_a_default_installation_starts_again_but_an_upgraded_one_asks_first(self):
        for first in (trireme(), os.environ[RELEASED_VARIABLE]):
            namesrv = self.server("namesrv", listenPort=9876)
            node = self.server("broker", namesrvAddr="127.0.0.1:9876", mappedFileSizeCommitLog=16 << 20)
            node.host = namesrv.host
            for server in (namesrv, node):
                server.start(first)
                server.wait_until_ready()
            wait_for("the name server's state", lambda namesrv=namesrv: list(namesrv.home.rglob("*.json")), TIMEOUT_S)
            if first != trireme():
                self.assert_asks_for(namesrv, "adminNetworks")
                self.assert_asks_for(node, "clientNetworks")
                # Neither setting lets Prometheus in.
                namesrv.add(registerSecret="three banks of oars")
                node.add(accessMode="enforce")
                for server in (namesrv, node):
                    self.assert_asks_for(server, "clientNetworks")
                continue
            for server in (namesrv, node):
                self.restart(server)
            self.assertEqual([path for path in (node.home / "store").rglob("*") if path.stat().st_mode & 0o077], [])
            create = [trireme(), "admin", "updateTopic", "-b", f"{node.host.address}:10911", "-t", "TopicTest"]
            with self.assertRaisesRegex(RuntimeError, f"add the line clientNetworks={GATEWAY} to"):
                run(*create)
            self.restart(node, clientNetworks=GATEWAY)
            run(*create)
