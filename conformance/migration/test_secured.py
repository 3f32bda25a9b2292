"""A move under enforced access control, with gRPC clients behind RocketMQ's proxy and a broadcasting consumer."""

import itertools
import json
import signal
import threading
import time

import pytest
from harness.clients import Connection, Producer, PushConsumer, SimpleConsumer, Subscription
from harness.message import Message
from harness.program import Program, ProgramError, SdkError
from harness.reference import PROXY, rocketmq_proxy
from harness.sdks import jvm
from runner.installs import MAVEN, locked
from servers.cluster import SUPER_USER, AdminError
from suite import remoting
from suite.waiting import wait_for

from .brokers import NEW, OLD, fetch_rocketmq, start_master_and_slave, start_new, stop_old
from .load import FAILOVER_S, topic_of
from .procedure import SIDES, TIMEOUT_S, Procedure
from .raw import send

pytestmark = pytest.mark.xdist_group("migration")
TOPIC, GROUPS = topic_of("plain"), ("shop-push", "shop-simple", "shop-broadcast")
ADMIN = SUPER_USER.partition("=")[2]
CREDENTIALS = json.dumps({"accessKey": "admin", "secretKey": "admin-password"})
ENFORCED = {"authenticationEnabled": "true", "authorizationEnabled": "true", "innerClientAuthenticationCredentials": CREDENTIALS,
            **{f"{step}Provider": f"org.apache.rocketmq.auth.{step}.provider.Default{step.title()}Provider"
               for step in ("authentication", "authorization")}}
PROXY_SETTINGS = {**ENFORCED, "enableAclRpcHookForClusterMode": True,
                  **{f"{step}MetadataProvider": f"org.apache.rocketmq.proxy.auth.Proxy{step.title()}MetadataProvider"
                     for step in ("authentication", "authorization")}}


class Clients:
    """A producer of each protocol, and three consumers."""

    def __init__(self, cluster, proxy):
        programs = [Program(sdk, cluster.directory / sdk.name, TIMEOUT_S) for sdk in (jvm.SDKS[0], jvm.REMOTING)]
        for program in programs:
            cluster.callback(program.kill)
        by_proxy, direct = (Connection(endpoints, "shop", "oars") for endpoints in (proxy, cluster.namesrv))
        push, simple, broadcast = (Subscription(group, TOPIC) for group in GROUPS)
        self.consumers = [wait_for("the proxy to warm up", lambda: self.try_push(programs[0], by_proxy, push), TIMEOUT_S),
                          SimpleConsumer(programs[0], "simple", by_proxy, simple).run(),
                          PushConsumer(programs[1], "broadcast", direct, broadcast, lambda _: True)]
        self.acked, self.failures, self.stopping = [], [], threading.Event()
        cluster.callback(self.stopping.set)
        for producer in (Producer(programs[0], "grpc", by_proxy, TOPIC), Producer(programs[1], "remoting", direct, TOPIC)):
            threading.Thread(target=self.produce, args=[producer], daemon=True).start()

    @staticmethod
    def try_push(program, connection, subscription):
        try:
            return PushConsumer(program, "push", connection, subscription, lambda _: True)
        except SdkError as error:
            raise ValueError(error) from error

    def produce(self, producer):
        for number in itertools.takewhile(lambda _: not self.stopping.wait(0.2), itertools.count()):
            label = f"{producer.name}-{number}"
            try:
                producer.send(Message(TOPIC, b"body", (label,), {"label": label}))
                self.acked.append(label)
            except (SdkError, ProgramError) as error:
                self.failures.append((time.monotonic(), f"{label}: {error}"))

    def wait_for_all_messages(self):
        count = len(self.acked)
        wait_for("new sends", lambda: {label.split("-")[0] for label in self.acked[count:]} == {"grpc", "remoting"}, TIMEOUT_S)
        acked = set(self.acked)
        for consumer in self.consumers:
            wait_for(f"the messages of {consumer.name}", lambda consumer=consumer: acked <= consumer.labels(), TIMEOUT_S)


def set_up(procedure):
    old = procedure.master(OLD)
    procedure.admin("updateTopic", "-b", old, "-t", TOPIC, "-r", "2", "-w", "2", "-a", "+message.type=NORMAL")
    for group in GROUPS:
        procedure.admin("updateSubGroup", "-b", old, "-g", group, "-d", "true")
    procedure.admin("createUser", "-b", old, "-u", "shop", "-p", "oars")
    procedure.admin("createAcl", "-b", old, "-s", "User:shop", "-r", f"Topic:{TOPIC},Group:shop-*", "-a", "Pub,Sub", "-d", "Allow")


def join(procedure, first_port):
    """The new nodes get the users before the proxy can ask them."""
    settings = {"accessMode": "enforce", "initAuthenticationUser": ADMIN}
    nodes = start_new(procedure.cluster, first_port, namesrvAddr="", **settings)
    address = f"127.0.0.1:{first_port + 50}"
    wait_for("the super user", lambda: procedure.cluster.admin("listUser", "-b", address), TIMEOUT_S)
    with pytest.raises(AdminError, match="check that group's namesrvAddr"):
        procedure.admin("moveIn", "start", "--from", OLD, "--to", NEW, "--toAddr", address, "--wait", "10")
    for node in nodes:
        node.stop(signal.SIGTERM)
    return start_new(procedure.cluster, first_port, **settings)


def test_secured(new_cluster, pytestconfig):
    first_port = pytestconfig.option.first_port
    with locked(MAVEN):
        fetch_rocketmq()
        for sdk in (jvm.SDKS[0], jvm.REMOTING, PROXY):
            sdk.prepare()
    with new_cluster("secured") as cluster:
        cluster.name, procedure = "DefaultCluster", Procedure(cluster)
        cluster.sign_in()
        # This proxy's pops get nothing from 5.3.3, so the brokers are of its own version.
        old_nodes = start_master_and_slave(cluster, first_port, PROXY.home / "lib", initAuthenticationUser=ADMIN, **ENFORCED)
        set_up(procedure)
        options = [*jvm.LIGHT, f"-Drocketmq.home.dir={cluster.directory}"]
        proxy = cluster.enter_context(rocketmq_proxy(cluster, cluster.directory / "proxy", options, procedure.log, **PROXY_SETTINGS))
        clients = Clients(cluster, proxy)
        clients.wait_for_all_messages()
        clients.failures.clear()
        new_nodes = join(procedure, first_port)
        procedure.move("start")
        closing = procedure.begin("closed", "close")
        killed_at = time.monotonic()
        # A slave never takes over, so the master has to come back.
        old_nodes[0].stop(signal.SIGKILL)
        old_nodes[0].start()
        procedure.kill_leader(NEW, new_nodes, first_port)
        closing.wait(TIMEOUT_S)
        assert "Continue with" in closing.log.read_text()
        clients.wait_for_all_messages()
        procedure.log("moveIn finish")
        procedure.wait_until("the old group to drain",
                             lambda: procedure.admin("moveIn", "finish", *SIDES, "--accept", "broadcast:shop-broadcast"))
        stop_old(old_nodes)
        clients.wait_for_all_messages()
        procedure.log(f"{len(clients.acked)} messages reached all consumers, and {len(clients.failures)} sends failed")
        assert [text for at, text in clients.failures if not killed_at <= at <= killed_at + FAILOVER_S] == []
        with pytest.raises(remoting.Refused, match="with 16"):
            send(procedure.master(NEW), TOPIC)
