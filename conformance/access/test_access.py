"""Access control is switched on under load, and each library then works with no more than its roles."""

import contextlib
import json
import subprocess
import time

import pytest
from runner.installs import install_client
from servers.cluster import SUPER_USER
from suite.clients import choose
from suite.program import Program
from suite.waiting import wait_for

LANGUAGES = {"java-5.5.0": 8, "go": 16, "python-cvs": 16}
# One of each language.
WITHOUT_PERMISSION = (3, 12, 30)
TOPIC = "orders"
SENDS = 10_000
INTERVAL_MS = 100
READY_WITHIN_S = 120
NAMED_WITHIN_S = 60
ALLOWED_WITHIN_S = 10
# Acknowledgements that each client gets after each step.
ACKS_A_STEP = 50
LIBRARIES = ["java", "go", "node", "python"]
MESSAGES = 20


class Operator:
    """A user with a shell, the documentation and a super user's password."""

    def __init__(self, cluster):
        home = cluster.directory
        cluster.sign_in()
        self.has_enforced = False
        self.environment = {"PATH": f"{home}/bin:/usr/bin:/bin", "ROCKETMQ_HOME": str(home), "NAMESRV_ADDR": cluster.namesrv}
        (home / "bin").mkdir()
        (home / "bin" / "trireme").symlink_to(cluster.trireme)

    def run(self, command):
        done = subprocess.run(["sh", "-ec", command], env=self.environment, capture_output=True, text=True, timeout=READY_WITHIN_S,
                              check=False)
        assert done.returncode == 0, f"{command}: {done.stderr.strip()}"
        return done.stdout

    def enforce(self, options=""):
        self.run(f"trireme admin access enforce {options}")
        self.has_enforced = True

    def denied(self):
        """The users that are refused, or would be."""
        report = json.loads(self.run("trireme admin accessReport --json"))
        return {denial["user"] for denial in report["denials"]}


@pytest.fixture(scope="module")
def cluster(new_cluster):
    with new_cluster("access") as cluster:
        cluster.up(settings=[SUPER_USER])
        yield cluster


@pytest.fixture(scope="module")
def operator(cluster):
    operator = Operator(cluster)
    wait_for("the first user", lambda: "admin" in operator.run("trireme admin listUser -c RaftCluster"), ALLOWED_WITHIN_S)
    return operator


@pytest.fixture
def start(cluster):
    """Starts client programs that end with the test."""
    def start_program(client, role, options, variant=None):
        home = cluster.directory / f"{options['user']}-{options['password']}"
        command = client.command(role, {"namesrv": cluster.namesrv, **options}, home, variant)
        environment = client.environment(home)
        program = Program(role, options["user"], command, environment, home, home.with_suffix(".log"))
        programs.callback(program.kill)
        return program

    with contextlib.ExitStack() as programs:
        yield start_program


def test_enforcing_under_load_fails_no_send(cluster, operator, start):
    clients = [client for client in map(install_client, choose(LANGUAGES)) for _ in range(LANGUAGES[client.name])]
    users = [f"client-{number}" for number in range(len(clients))]
    operator.run(f"trireme admin updateTopic -c RaftCluster -t {TOPIC}")
    for number, user in enumerate(users):
        operator.run(f"trireme admin createUser -c RaftCluster -u {user} -p password-{number}")
        if number not in WITHOUT_PERMISSION:
            operator.run(f"trireme admin grantRole -c RaftCluster -s User:{user} -r producer -t {TOPIC}")
    programs = [start(client, "send", sender_options(client, users[number], number)) for number, client in enumerate(clients)]
    for program in programs:
        assert program.wait_ready(READY_WITHIN_S), f"{program.label} does not start"

    operator.run("trireme admin access observe")
    began = time.monotonic()
    wanted = {users[number] for number in WITHOUT_PERMISSION}
    wait_for(f"{wanted} in the report", lambda: operator.denied() == wanted, NAMED_WITHIN_S)
    print(f"the three are named after {time.monotonic() - began:.1f} s", flush=True)
    operator.run(operator.run("trireme admin accessReport --fix"))
    wait_for("an empty report", lambda: not operator.denied(), ALLOWED_WITHIN_S)
    at_start = len(failures(programs))
    cluster.group.kill_leader()
    all_go_on(programs)
    before = failures(programs)
    operator.enforce()
    all_go_on(programs)
    assert failures(programs) == before, "sends failed after enforce"

    cluster.group.kill_leader()
    all_go_on(programs)
    after = failures(programs)
    assert not [text for text in after if "CODE: 16" in text or "permission" in text], "the next leader refused sends"
    sent = sum(len(program.of("ACK")) for program in programs)
    print(f"{sent} sends, none refused; {at_start} failed before and {len(after) - at_start} at the two killed leaders", flush=True)


@pytest.mark.parametrize("client", [pytest.param(client, id=client.name, marks=pytest.mark.client(name=client.name))
                                    for client in choose(LIBRARIES)])
def test_roles_are_enough_and_a_wrong_password_is_refused(operator, start, client):
    install_client(client)
    # After the test above, the mode must have survived the failover, so it is only set here if that test did not run.
    if not operator.has_enforced:
        operator.enforce("--force")
    name = client.name.replace(".", "_")
    operator.run(f"trireme admin updateTopic -c RaftCluster -t {name}")
    for role in ("producer", "consumer"):
        operator.run(f"trireme admin createUser -c RaftCluster -u {name}-{role} -p password")
        operator.run(f"trireme admin grantRole -c RaftCluster -s User:{name}-{role} -r {role} -t {name} -g {name}")

    def start_as(role, user, password, options):
        return start(client, role, {"topic": name, "group": name, "user": f"{name}-{user}", "password": password, **options}, "tls")

    sender = start_as("send", "producer", "password", {"sync": MESSAGES})
    assert sender.wait_end(READY_WITHIN_S) and len(sender.of("ACK")) >= MESSAGES, failures([sender])[:1]
    consumer = start_as("push", "consumer", "password", {})
    wait_for(f"{name} to consume", lambda: len(consumer.of("RECV")) >= MESSAGES, READY_WITHIN_S)
    assert not any(user.startswith(name) for user in operator.denied()), operator.run("trireme admin accessReport")

    stranger = start_as("send", "producer", "wrong", {"sync": 1, "give-up-s": 0})
    stranger.wait_end(READY_WITHIN_S)
    assert not stranger.of("ACK")
    assert f"{name}-producer" in operator.denied()


def sender_options(client, user, number):
    options = {"topic": TOPIC, "group": f"group-{number}", "user": user, "password": f"password-{number}", "sync": SENDS,
               "interval-ms": INTERVAL_MS, "give-up-s": 600}
    # The C interface under Python has no such setting.
    return options if client.language == "python" else {**options, "retries": 0}


def all_go_on(programs: list[Program]) -> None:
    """Waits until each client has had further acknowledgements in a row."""
    before = [len(program.of("ACK", "FAIL")) for program in programs]

    def goes_on(program: Program, count: int) -> bool:
        return [event.kind for event in program.of("ACK", "FAIL")[count:][-ACKS_A_STEP:]] == ["ACK"] * ACKS_A_STEP

    wait_for("all clients to go on", lambda: all(map(goes_on, programs, before)), READY_WITHIN_S)


def failures(programs: list[Program]) -> list[str]:
    """What clients were told instead of an acknowledgement."""
    return [f"{program.label}: {' '.join(event.words)}" for program in programs for event in program.of("FAIL")]
