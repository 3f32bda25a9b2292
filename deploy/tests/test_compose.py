"""deploy/compose.yaml: Compose parses it, and the test runs each service from the image as the engine would."""

import json
import re
import unittest
import urllib.request

from suite.waiting import wait_for
from support.containers import Container, Mount, new_volume
from support.grpc_load import GrpcLoad
from support.image import build_image
from support.load import StockLoad, violations
from support.network import Network
from support.s3 import s3_server
from support.tools import ROOT, VERSION, run, scratch, trireme

NODES = ["n0", "n1", "n2"]
TIMEOUT_S = 90
DATA = "/var/lib/trireme"
# A service that uses any other key would not be run faithfully.
KNOWN_KEYS = {"build", "cap_drop", "command", "depends_on", "entrypoint", "environment", "healthcheck", "image", "networks", "ports",
              "pull_policy", "read_only", "restart", "security_opt", "stop_grace_period", "volumes"}


def read_services(**variables):
    services = json.loads(run("docker-compose", "config", "--format", "json", cwd=ROOT / "deploy", env=variables))["services"]
    for service in services.values():
        service["environment"] = {name: value for name, value in service["environment"].items() if value is not None}
    return services


def seconds(duration):
    return sum(int(number) * {"m": 60, "s": 1}[unit] for number, unit in re.findall(r"(\d+)([ms])", duration))


class Project:
    """The verbs of `docker compose`. A service has a name only while it runs, and a new address after each start."""

    def __init__(self):
        self.services = read_services()
        secrets = self.services.pop("secrets")
        self.image = build_image()
        self.network = Network(isolated=True)
        self.volumes = {volume["source"]: new_volume(self.image, DATA)
                        for service in self.services.values() for volume in service.get("volumes", [])}
        self.containers = {}
        self.run_once(self.network.add_host(), secrets["command"], self.mounts(secrets))

    def mounts(self, service):
        return [Mount(self.volumes[volume["source"]].source, volume["target"], volume.get("read_only", False))
                for volume in service.get("volumes", [])]

    def start(self, name):
        service = self.services[name]
        host = self.network.add_host()
        self.network.set_record(name, [host.address])
        for port in service.get("ports", []):
            self.network.forward(port["host_ip"], int(port["published"]), [(host.address, port["target"])])
        args = (service["entrypoint"] or self.image.entrypoint) + service["command"]
        self.containers[name] = Container(self.image, host, args, environment=service["environment"], mounts=self.mounts(service))

    def back_up(self):
        """Like `docker compose run --rm backup`; returns the volume."""
        service = read_services(COMPOSE_PROFILES="backup")["backup"]
        assert set(service) <= KNOWN_KEYS | {"network_mode", "profiles"}, set(service)
        volume = new_volume(self.image, service["volumes"][0]["target"])
        self.run_once(self.containers[service["network_mode"].removeprefix("service:")].host, service["command"], [volume])
        return volume

    def run_once(self, host, command, mounts):
        container = Container(self.image, host, self.image.entrypoint + command, environment=self.services["n0"]["environment"],
                              mounts=mounts)
        assert container.wait(TIMEOUT_S) == 0, container.logs()

    def is_healthy(self, name):
        kind, *args = self.services[name]["healthcheck"]["test"]
        assert kind == "CMD", "the image has no shell"
        assert self.containers[name].is_running(), self.containers[name].logs()
        return self.containers[name].exec(*args).returncode == 0

    def wait_until_healthy(self):
        for name in self.services:
            wait_for(f"{name} to be healthy", lambda name=name: self.is_healthy(name), TIMEOUT_S)

    def kill(self, name):
        self.containers[name].kill()
        self.unplug(name)

    def stop(self, name):
        status = self.containers[name].stop(seconds(self.services[name]["stop_grace_period"]))
        self.unplug(name)
        return status

    def unplug(self, name):
        self.containers.pop(name).host.remove()
        self.network.set_record(name, [])
        for port in self.services[name].get("ports", []):
            self.network.forward(port["host_ip"], int(port["published"]), [])

    def mqadmin(self, *args):
        return next(self.containers[name] for name in NODES if name in self.containers).output_of("mqadmin", *args)

    def leader(self):
        return wait_for("a leader", lambda: [name for name in NODES if name in self.containers and self.is_leader(name)], TIMEOUT_S)[0]

    def is_leader(self, name):
        url = f"http://127.0.0.1:{self.services[name]['ports'][0]['published']}/is-leader"
        try:
            with urllib.request.urlopen(url, timeout=5):
                return True
        except OSError:
            return False

    def close(self):
        for container in self.containers.values():
            container.kill()
        self.network.close()


class Compose(unittest.TestCase):
    def test_every_service_runs_this_version_and_publishes_only_to_this_machine(self):
        for name, service in read_services().items():
            self.assertLessEqual(set(service), KNOWN_KEYS, name)
            self.assertEqual(service["image"], f"trireme:{VERSION}")
            self.assertLessEqual({port["host_ip"] for port in service.get("ports", [])}, {"127.0.0.1"}, name)

    def test_variables_open_the_proxy_to_other_machines(self):
        proxy = read_services(TRIREME_BIND="0.0.0.0", TRIREME_ADVERTISE="mq.test", TRIREME_IMAGE="mine:1",
                              TRIREME_GRPC_PORT="18081", TRIREME_CLIENTS="10.0.0.0/16")["proxy"]
        self.assertIn("10.0.0.0/16", run(trireme(), *proxy["command"], "-p", env=proxy["environment"]))
        with self.assertRaisesRegex(RuntimeError, "TRIREME_CLIENTS"):
            run(trireme(), *read_services(TRIREME_BIND="0.0.0.0")["proxy"]["command"], "-p", env=proxy["environment"])
        self.assertIn(("18081", 8081), [(port["published"], port["target"]) for port in proxy["ports"]])
        self.assertEqual(({port["host_ip"] for port in proxy["ports"]}, proxy["image"]), ({"0.0.0.0"}, "mine:1"))
        self.assertIn("--advertise=mq.test", proxy["command"])

    def test_both_backups_use_the_url_and_the_key(self):
        for name in ("backup", "continuous-backup"):
            service = read_services(COMPOSE_PROFILES=name, TRIREME_BACKUP_URL="s3://bucket", TRIREME_BACKUP_KEY_FILE="key")[name]
            self.assertEqual((service["command"][2], service["environment"]["TRIREME_BACKUP_KEY_FILE"]), ("s3://bucket", "key"))

    def start_project(self):
        project = Project()
        self.addCleanup(project.close)
        for name in ("namesrv", "proxy", *NODES):
            project.start(name)
        project.wait_until_healthy()
        return project

    def test_the_host_is_a_client_and_only_the_nodes_administer(self):
        def admin(*args):
            return run(trireme(), "admin", *args, "-n", "127.0.0.1:9876")

        project = self.start_project()
        self.assertRegex(admin("health", "--wait", "30"), "^healthy")
        admin("updateTopic", "-c", "DefaultCluster", "-t", "FromTheHost")
        self.assertIn("FromTheHost", project.mqadmin("topicList"))
        self.assertIn(project.leader(), admin("leader"))
        self.assertIn("broker-a", admin("clusterList"))
        run(trireme(), "bench", "-n", "127.0.0.1:9876", "--rate=100", "--duration=1", "--warmup=0")
        delete = ["deleteTopic", "-c", "DefaultCluster", "-t", "FromTheHost"]
        with self.assertRaisesRegex(RuntimeError, "adminNetworks"):
            admin(*delete)
        with self.assertRaisesRegex(RuntimeError, "clientNetworks"):
            project.network.add_host(is_outside=True).run(trireme(), "admin", "printMsg", "-t", "FromTheHost", "-n", "namesrv:9876")
        project.mqadmin(*delete)
        self.assertNotIn("FromTheHost", admin("topicList"))

        follower = next(name for name in NODES if name != project.leader())
        project.kill(follower)

        def is_reported():
            try:
                admin("health")
            except RuntimeError as error:
                return follower in str(error)
            return False

        wait_for("health to name the dead node", is_reported, TIMEOUT_S)

    def test_a_backup_restores_the_group_after_all_its_volumes_are_lost(self):
        project = self.start_project()
        project.mqadmin("updateTopic", "-c", "DefaultCluster", "-t", "TopicTest")
        project.mqadmin("sendMessage", "-t", "TopicTest", "-p", "backed-up")
        backup = project.back_up()
        for name in project.services:
            project.kill(name)
        project.volumes |= {name: new_volume(project.image, backup.target) for name in NODES}
        command = re.search(r"backup restore /mnt.*", (ROOT / "docs/docker.md").read_text())[0].split()
        project.run_once(project.network.add_host(), command, [project.volumes["n0"], Mount(backup.source, "/mnt")])
        for name in ("namesrv", *NODES, "proxy"):
            project.start(name)
        project.wait_until_healthy()
        self.assertIn("backed-up", project.mqadmin("printMsg", "-t", "TopicTest"))

    def test_a_continuous_encrypted_backup_to_s3_outlives_its_source(self):
        project, name, url, secrets = self.start_project(), "continuous-backup", "s3://archive/broker-a", scratch("secrets")
        manual = (ROOT / "docs/docker.md").read_text()
        follower = next(node for node in NODES if node != project.leader())
        project.containers[follower].output_of(*re.search(r"mqadmin createUser .*", manual)[0].split())
        secrets.chmod(0o755)
        (secrets / "tools.yml").write_text("accessKey: backup\nsecretKey: PASSWORD\n")
        (secrets / "backup.key").write_text("1" * 64)
        service = project.services[name] = read_services(
            COMPOSE_PROFILES=name, TRIREME_BACKUP_URL=url, TRIREME_BACKUP_KEY_FILE=re.search(r"_KEY_FILE=(\S+)", manual)[1],
            **self.enterContext(s3_server()))[name]
        self.assertLessEqual(set(service), KNOWN_KEYS | {"profiles"})
        data, conf = service["volumes"]
        project.volumes |= {data["source"]: new_volume(project.image, data["target"]), conf["source"]: Mount(secrets, conf["target"])}
        project.start(name)
        backup = project.containers[name]
        wait_for("the backup", lambda: "caught up" in backup.logs(), TIMEOUT_S)
        project.kill(re.search(r"reading from (n\d)", backup.logs())[1])
        project.mqadmin("updateTopic", "-c", "DefaultCluster", "-t", "AfterTheKill")
        wait_for("the change", lambda: "AfterTheKill" in backup.output_of("trireme", "backup", "changes", url), TIMEOUT_S)
        backup.output_of("trireme", "backup", "restore", url, "--into", f"{data['target']}/trial")
        self.assertEqual(project.stop(name), 0)

    def test_killing_the_leader_fails_no_send(self):
        project = self.start_project()
        load = StockLoad()
        self.addCleanup(load.kill)
        for topic in [*load.topics(), "TopicTest"]:
            project.mqadmin("updateTopic", "-c", "DefaultCluster", "-t", topic, "-r", "4", "-w", "4")
        load.start("127.0.0.1:9876", retries=False)
        grpc = GrpcLoad()
        self.addCleanup(grpc.kill)
        grpc.start("127.0.0.1:8081")

        # The second kill leaves a majority only if the first node has rejoined at its new address.
        for _ in range(2):
            leader = project.leader()
            self.assertIn(leader, project.mqadmin("leader"))
            project.kill(leader)
            load.wait_until_flowing()
            grpc.wait_until_flowing()
            self.assertIn(project.leader(), project.mqadmin("leader"))
            self.assertIn("SEND_OK", project.mqadmin("sendMessage", "-t", "TopicTest", "-p", f"after-{leader}"))
            project.start(leader)
            project.wait_until_healthy()
        results = load.finish()
        self.assertEqual(violations(results), [])
        print(f"slowest send {max(result.slowest_send_s for result in results.values()):.2f} s;", grpc.finish(), end=" ")

        # `docker compose down`, and `up` again with the same volumes.
        self.assertEqual([project.stop(name) for name in ("proxy", *NODES, "namesrv")], [0] * 5)
        for name in ("namesrv", *NODES, "proxy"):
            project.start(name)
        project.wait_until_healthy()
        project.mqadmin("health", "--wait", "60")
        self.assertEqual(project.mqadmin("printMsg", "-t", "TopicTest").count("after-n"), 2)
