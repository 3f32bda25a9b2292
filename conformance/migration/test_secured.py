"""A move and an import under enforced access control, with gRPC clients behind RocketMQ's proxy and a broadcasting consumer."""

import contextlib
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
from .procedure import SIDES, TIMEOUT_S, Procedure, run_import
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


def set_up(procedure, first_port):
    old = procedure.master(OLD)
    procedure.admin("updateTopic", "-b", old, "-t", TOPIC, "-r", "2", "-w", "2", "-a", "+message.type=NORMAL")
    for group in GROUPS:
        procedure.admin("updateSubGroup", "-b", old, "-g", group, "-d", "true")
    # RocketMQ does not replicate users, and its proxy asks the slave while the master is down.
    for node in (old, f"127.0.0.1:{first_port + 20}"):
        procedure.wait_until("the user", lambda node=node: procedure.admin("createUser", "-b", node, "-u", "shop", "-p", "oars"))
        procedure.admin("createAcl", "-b", node, "-s", "User:shop", "-r", f"Topic:{TOPIC},Group:shop-*", "-a", "Pub,Sub", "-d", "Allow")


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


@contextlib.contextmanager
def secured_rocketmq(new_cluster, name, first_port):
    """Yields the procedure, the brokers and the proxy's address."""
    with locked(MAVEN):
        fetch_rocketmq()
        for sdk in (jvm.SDKS[0], jvm.REMOTING, PROXY):
            sdk.prepare()
    with new_cluster(name) as cluster:
        cluster.name, procedure = "DefaultCluster", Procedure(cluster)
        cluster.sign_in()
        # This proxy's pops get nothing from 5.3.3, so the brokers are of its own version.
        nodes = start_master_and_slave(cluster, first_port, PROXY.home / "lib", initAuthenticationUser=ADMIN, **ENFORCED)
        set_up(procedure, first_port)
        options = [*jvm.LIGHT, f"-Drocketmq.home.dir={cluster.directory}"]
        with rocketmq_proxy(cluster, cluster.directory / "proxy", options, procedure.log, **PROXY_SETTINGS) as proxy:
            yield procedure, nodes, proxy


def test_secured_move(new_cluster, pytestconfig):
    first_port = pytestconfig.option.first_port
    with secured_rocketmq(new_cluster, "secured-move", first_port) as (procedure, old_nodes, proxy):
        cluster = procedure.cluster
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


def start_program(cluster, name):
    program = Program(jvm.SDKS[0], cluster.directory / name, TIMEOUT_S)
    cluster.callback(program.kill)
    return program


def leave_backlog(cluster, proxy):
    """Returns what the push consumer got, and the labels that the simple consumer has yet to acknowledge."""
    program, connection = start_program(cluster, "before"), Connection(proxy, "shop", "oars")
    push = wait_for("the proxy to warm up", lambda: Clients.try_push(program, connection, Subscription(GROUPS[0], TOPIC)), TIMEOUT_S)
    simple = SimpleConsumer(program, "simple", connection, Subscription(GROUPS[1], TOPIC))
    producer = Producer(program, "grpc", connection, TOPIC)
    labels = {f"order-{number}" for number in range(40)}
    for label in labels:
        producer.send(Message(TOPIC, f"订单 {label}".encode(), (label,), {"label": label}))
    wait_for("the push consumer", lambda: push.labels() == labels, TIMEOUT_S)
    wait_for("some leases", lambda: simple.receive(4, 3_600_000) and len(simple.deliveries) >= 12, TIMEOUT_S)
    for delivery in simple.deliveries[:6]:
        simple.change_invisible(delivery, 7_200_000)
    for delivery in simple.deliveries[::2]:
        simple.ack(delivery)
        labels.discard(delivery.message.label)
    push.close()
    program.kill()
    return push.deliveries, labels


def copy_users(procedure, old_node, first_port):
    """Step 5 of the manual."""
    with open(old_node.command[-1], "a", encoding="utf-8") as file:
        file.write(f"namesrvAddr=\nlistenPort={first_port + 40}\n")
    old_node.start()
    for verb in ("copyUser", "copyAcl"):
        procedure.wait_until(verb, lambda verb=verb: procedure.admin(verb, "-f", f"127.0.0.1:{first_port + 40}", "-t", procedure.master(OLD)))
    stop_old([old_node])


def test_secured_import(new_cluster, pytestconfig):
    first_port = pytestconfig.option.first_port
    with secured_rocketmq(new_cluster, "secured-import", first_port) as (procedure, old_nodes, proxy):
        cluster = procedure.cluster
        served, unacked = leave_backlog(cluster, proxy)
        stop_old(old_nodes)
        done = run_import(cluster, cluster.directory / f"{OLD}-n0" / "store", "--accept", "users,last-leader")
        assert done.returncode == 0, done
        procedure.log(f"imported {json.loads(done.stdout)['counts']}")
        start_new(cluster, first_port, brokerName=OLD, dLegerGroup=OLD, accessMode="enforce", initAuthenticationUser=ADMIN)
        with pytest.raises(remoting.Refused, match="with 16"):
            send(procedure.master(OLD), TOPIC)
        copy_users(procedure, old_nodes[0], first_port)

        program, connection = start_program(cluster, "after"), Connection(f"127.0.0.1:{first_port + 95}", "shop", "oars")
        push = wait_for("a warm JVM", lambda: Clients.try_push(program, connection, Subscription(GROUPS[0], TOPIC)), TIMEOUT_S)
        simple = SimpleConsumer(program, "simple", connection, Subscription(GROUPS[1], TOPIC)).run()
        Producer(program, "grpc", connection, TOPIC).send(Message(TOPIC, b"body", ("new",), {"label": "new"}))
        wait_for("the backlog", lambda: "new" in push.labels() and simple.labels() >= {"new", *unacked}, TIMEOUT_S)
        assert (push.labels(), simple.labels()) == ({"new"}, {"new", *unacked})

        procedure.admin("resetOffsetByTime", "-g", GROUPS[0], "-t", TOPIC, "-s", "0")
        wait_for("the history", lambda: push.labels() > {old.message.label for old in served}, TIMEOUT_S)
        replayed = {new.message_id: new.message for new in push.deliveries}
        assert [replayed[old.message_id] for old in served] == [old.message for old in served]
