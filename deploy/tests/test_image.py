"""The image, run with the `docker run` commands of docs/docker.md. Clients can reach only its published ports."""

import argparse
import contextlib
import os
import pathlib
import re
import shlex
import signal
import unittest
import urllib.request

from suite.waiting import wait_for
from support.containers import Container, Mount, new_volume
from support.grpc_load import GrpcLoad
from support.image import build_image
from support.load import StockLoad, violations
from support.network import Network
from support.tools import ROOT, scratch, trireme

MANUAL = (ROOT / "docs/docker.md").read_text()
DATA = "/var/lib/trireme"
SMALL_SEGMENTS = shlex.split(re.search(r"`trireme:\S+ (up --set mappedFileSizeCommitLog=\d+)`", MANUAL)[1])
# How long `docker stop` waits by default.
GRACE_S = 10
TIMEOUT_S = 60


def manual_commands(prefix, page=MANUAL):
    lines = page.replace("\\\n", " ").splitlines()
    return [shlex.split(line.removeprefix(prefix)) for line in lines if line.startswith(prefix)]


def pid_of(node):
    """The process id of one of `up`'s nodes, as `docker top` shows it."""
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if f"broker-{node}.conf" in (process / "cmdline").read_text():
                return int(process.name)
    raise AssertionError(f"{node} is not running")


class Image(unittest.TestCase):
    def setUp(self):
        self.image = build_image()
        self.network = Network(isolated=True)
        self.addCleanup(self.network.close)
        self.volume = new_volume(self.image, DATA)

    def docker_run(self, *args):
        parser = argparse.ArgumentParser(exit_on_error=False)
        parser.add_argument("-d", action="store_true")
        for option in ("--name", "--user", "-v"):
            parser.add_argument(option)
        for option in ("-p", "-e"):
            parser.add_argument(option, action="append", default=[])
        parser.add_argument("image")
        parser.add_argument("command", nargs=argparse.REMAINDER)
        options = parser.parse_args(args)
        host = self.network.add_host()
        for address, published, port in (mapping.split(":") for mapping in options.p):
            self.network.forward(address, int(published), [(host.address, int(port))])
        container = Container(self.image, host, self.image.entrypoint + (options.command or self.image.command), mounts=[self.volume],
                              environment=dict(pair.split("=", 1) for pair in options.e), user=options.user)
        self.addCleanup(container.kill)
        return container

    def run_manual_steps(self, container):
        """Runs the manual's `docker exec` commands, and returns the leader that the last one names."""
        outputs = [container.output_of(*command) for command in manual_commands("docker exec trireme ")]
        return re.search(r"\bn[012]\b", outputs[-1])[0]

    def start_load(self, container, namesrv, clients=None):
        load = StockLoad(clients)
        self.addCleanup(load.kill)
        for topic in load.topics():
            container.output_of("mqadmin", "updateTopic", "-n", "127.0.0.1:9876", "-c", "RaftCluster", "-t", topic, "-r", "4", "-w", "4")
        load.start(namesrv, retries=False)
        return load

    def start_grpc_load(self, endpoints):
        load = GrpcLoad()
        self.addCleanup(load.kill)
        load.start(endpoints)
        return load

    def test_it_holds_one_program_and_runs_as_user_3000(self):
        self.assertEqual((self.image.user, self.image.volumes), ("3000:3000", [DATA]))
        programs = {path.name: path.resolve().name for path in self.image.root.rglob("*bin/*")}
        self.assertEqual(programs, dict.fromkeys(["mqadmin", "mqbroker", "mqnamesrv", "mqproxy", "trireme"], "trireme"))
        owned = [path for path in self.image.root.rglob("*") if path.lstat().st_uid != 0]
        self.assertEqual(owned, [self.image.root / DATA.lstrip("/")])

    def test_it_has_the_certificates_to_connect_to_a_bucket(self):
        variables = ["AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=secret", "AWS_ENDPOINT_URL=https://127.0.0.1:1"]
        container = self.docker_run(*(f"-e{each}" for each in variables), "trireme", *SMALL_SEGMENTS, "--set", "archiveUrl=s3://bucket")
        self.run_manual_steps(container)
        # Without them, it would not get as far as connecting.
        wait_for("the alarm", lambda: "write an object: Connection refused" in container.exec("trireme", "admin", "health").stdout,
                 TIMEOUT_S)

    def test_one_docker_run_serves_the_host_across_a_failover_and_keeps_its_data(self):
        command = manual_commands("docker run ")[0]
        container = self.docker_run(*command)
        leader = self.run_manual_steps(container)
        self.assertEqual(pathlib.Path(f"/proc/{pid_of(leader)}").stat().st_uid, 3000)
        load = self.start_load(container, "127.0.0.1:9876")
        grpc = self.start_grpc_load("127.0.0.1:8081")
        os.kill(pid_of(leader), signal.SIGKILL)
        load.wait_until_flowing()
        self.assertEqual(violations(load.finish()), [])
        print(grpc.finish(), end=" ")
        self.assertIn(f"{leader}, the leader, is down", container.logs())
        container.output_of("mqadmin", "sendMessage", "-n", "127.0.0.1:9876", "-t", "TopicTest", "-p", "kept-in-the-volume")

        # Each new container has a new address, and finds the files of processes that had the same ids as its own.
        self.assertEqual(container.stop(GRACE_S), 0, container.logs())
        container = self.docker_run(*command)
        self.run_manual_steps(container)
        container.kill()
        container = self.docker_run(*command)
        self.run_manual_steps(container)
        self.assertIn("kept-in-the-volume", container.output_of("mqadmin", "printMsg", "-n", "127.0.0.1:9876", "-t", "TopicTest"))

    def test_the_command_in_the_readme_serves_the_demo_and_the_consoles(self):
        readme = (ROOT / "README.md").read_text()
        (command,) = manual_commands("    docker run ", readme)
        self.assertIn(command, manual_commands("docker run "))
        container = self.docker_run(*command, *SMALL_SEGMENTS[1:])
        self.run_manual_steps(container)
        links = wait_for("the demo's link", lambda: re.findall(r"http://127.0.0.1:30907/\S*", container.logs()), TIMEOUT_S)
        browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
        for link in [*links, *re.findall(r"`(http://\S+/ui/)`", readme), *(f"http://127.0.0.1:309{node}3/ui/" for node in "123")]:
            with browser.open(link, timeout=TIMEOUT_S) as response:
                self.assertIn("<html", response.read().decode(), link)

    def test_the_ports_can_be_published_under_other_numbers(self):
        options, namesrv = re.search(r"the ports are taken \| `(.+?)` \| `(.+?)`", MANUAL).groups()
        container = self.docker_run(*shlex.split(options), "-p", "127.0.0.1:18081:8081", "trireme", *SMALL_SEGMENTS)
        self.run_manual_steps(container)
        load = self.start_load(container, namesrv, ["go"])
        load.wait_until_flowing()
        self.assertEqual(violations(load.finish()), [])
        self.start_grpc_load("localhost:18081").finish()
        self.assertIn("SEND_OK", container.output_of("mqadmin", "sendMessage", "-n", "127.0.0.1:30905", "-t", "TopicTest", "-p", "inside"))

    def test_another_container_can_use_it_by_name(self):
        container = self.docker_run("-e", "TRIREME_ADVERTISE=trireme", "trireme", *SMALL_SEGMENTS)
        self.network.set_record("trireme", [container.host.address])
        self.run_manual_steps(container)
        client = self.docker_run("trireme", "admin", "sendMessage", "-n", "trireme:9876", "-t", "TopicTest", "-p", "from-a-neighbor")
        self.assertEqual(client.wait(TIMEOUT_S), 0, client.logs())
        self.assertIn("SEND_OK", client.logs())

    def test_another_machine_gets_nothing_but_routes_until_it_is_listed(self):
        stranger = self.network.add_host(is_outside=True)

        def start(*settings):
            container = self.docker_run("-e", "TRIREME_ADVERTISE=trireme", "trireme", *SMALL_SEGMENTS, *settings)
            self.network.set_record("trireme", [container.host.address])
            self.run_manual_steps(container)
            return container

        def admin(*args):
            return stranger.run(trireme(), "admin", *args, "-n", "trireme:9876", "-t", "TopicTest")

        container = start()
        self.assertIn("trireme:30901", admin("topicRoute"))
        with self.assertRaisesRegex(RuntimeError, f"{stranger.address} is not in this proxy's clientNetworks"):
            admin("sendMessage", "-p", "refused")
        container.stop(GRACE_S)
        start("--set", f"clientNetworks={stranger.address}")
        self.assertIn("SEND_OK", admin("sendMessage", "-p", "admitted"))
        with self.assertRaisesRegex(RuntimeError, "adminNetworks"):
            admin("deleteTopic", "-c", "RaftCluster")

    def test_a_standalone_broker_admits_its_neighbors_as_admins(self):
        namesrv = self.docker_run("trireme", "namesrv")
        address = f"{namesrv.host.address}:9876"
        broker = self.docker_run("trireme", "broker", "-n", address, *SMALL_SEGMENTS[1:])
        broker.output_of("trireme", "ready", "--wait", str(TIMEOUT_S))
        command = [trireme(), "admin", "deleteTopic", "-n", address, "-c", "DefaultCluster", "-t", "TopicTest"]
        self.network.add_host().run(*command)
        with self.assertRaisesRegex(RuntimeError, "Networks"):
            self.network.add_host(is_outside=True).run(*command)

    def test_a_volume_that_root_owns_is_reported_with_the_remedy(self):
        self.volume = Mount(scratch("bind-mount"), DATA)
        for command in ("up", "broker"):
            container = self.docker_run("trireme", command)
            self.assertEqual(container.wait(TIMEOUT_S), 1)
            self.assertRegex(container.logs(), r"chown.* 3000")

    def test_a_user_without_an_account_can_run_it(self):
        container = self.docker_run("--user", "12345:0", "trireme", *SMALL_SEGMENTS)
        self.run_manual_steps(container)
        self.assertEqual(container.stop(GRACE_S), 0, container.logs())
