"""Users and permissions, with all calls arriving at a follower."""

import concurrent.futures
import copy
import dataclasses
from collections.abc import Callable

from .. import lite
from ..case import Case
from ..clients import Connection, Subscription
from ..message import Failure
from ..program import SdkError
from ..relay import Relay
from ..scenario import Scenario
from ..sdk import Feature

PASSWORD = "password"
DENIED = "40100|40300"


def create_user(scenario: Scenario, role: str, *resources: str) -> str:
    """Creates a user that has `role` on the topic, and returns its name."""
    user = scenario.unique(role)
    scenario.cluster.change("createUser", "-u", user, "-p", PASSWORD)
    scenario.cluster.change("grantRole", "-s", f"User:{user}", "-r", role, "-t", scenario.name, *resources)
    return user


def signed(scenario: Scenario, user: str | None, password: str | None = PASSWORD) -> Scenario:
    """A view of the scenario whose new clients have these credentials."""
    view = copy.copy(scenario)
    view.connection = dataclasses.replace(scenario.connection, access_key=user, secret_key=password)
    return view


def expect_refusal(what: str, attempt: Callable[[], object]) -> None:
    """Fails unless the SDK reports an error. Which call fails, and with what text, differs between SDKs."""
    try:
        attempt()
    except SdkError:
        return
    raise Failure(f"{what} was not refused")


def enforce(scenario: Scenario) -> None:
    """Turns access control on for the rest of the case."""
    scenario.cleanup.callback(scenario.cluster.admin, "access", "off")
    scenario.cluster.admin("access", "enforce", "--force")
    scenario.cluster.wait_until_applied()


def stay_at_follower(scenario: Scenario) -> None:
    """Keeps every call of new clients at a follower, through a mapped port that the routes repeat."""
    relay = Relay(scenario.cluster.follower().grpc)
    scenario.cleanup.callback(relay.close)
    scenario.connection = Connection(relay.address)


def access(scenario: Scenario) -> None:
    """The predefined roles are enough for an SDK, and anyone else can neither send nor receive."""
    cluster = scenario.cluster
    scenario.create_topic("NORMAL")
    writer, reader = create_user(scenario, "producer"), create_user(scenario, "consumer", "-g", f"{scenario.name}-group*")
    enforce(scenario)
    stay_at_follower(scenario)

    producer, consumers = signed(scenario, writer).producer(), signed(scenario, reader).consumers()
    first = producer.send(scenario.message("first")).message
    refused, foreign = scenario.message("refused"), Subscription(scenario.unique("foreign"), scenario.name)
    attempts = {
        "a send without credentials": lambda: signed(scenario, None, None).producer().send(refused),
        "a send with a wrong password": lambda: signed(scenario, writer, "wrong").producer().send(refused),
        "a consumer's send": lambda: signed(scenario, reader).producer().send(refused),
        "a producer's receive": lambda: signed(scenario, writer).simple().receive(),
        "a receive in another group": lambda: signed(scenario, reader).simple(foreign).receive(),
    }
    with concurrent.futures.ThreadPoolExecutor(len(attempts)) as pool:
        list(pool.map(expect_refusal, attempts, attempts.values()))
    # The errors could have had any cause, so confirm that the broker denied these users.
    scenario.wait("the denials", lambda: {writer, reader} <= {row["user"] for row in cluster.query("accessReport")["denials"]})
    scenario.expect_deliveries(consumers, [first, producer.send(scenario.message("last")).message])


def user_with(scenario: Scenario, action: str, *resources: str) -> Scenario:
    """A view of the scenario as a new user that has only this permission."""
    user = scenario.unique("user")
    scenario.cluster.change("createUser", "-u", user, "-p", PASSWORD)
    scenario.cluster.change("createAcl", "-s", f"User:{user}", "-r", ",".join(resources), "-a", action, "-d", "Allow")
    return signed(scenario, user)


def lite_access(scenario: Scenario) -> None:
    """Lite topics need Pub or Sub on the parent, and Sub on the group. Nobody else can send to a name or take it over."""
    scenario.create_topic("LITE")
    stay_at_follower(scenario)
    group = lite.group(scenario, lite.EXCLUSIVE)
    resources = (f"Topic:{scenario.name}", f"Group:{group.group}")
    writer, reader = user_with(scenario, "Pub", resources[0]), user_with(scenario, "Sub", *resources)
    # These start while anyone may, so that it is the subscription or the send that is refused, and not the start.
    outsiders = {f"only {resource}": user_with(scenario, "Sub", resource).push(group) for resource in resources}
    outsiders["no credentials"] = scenario.push(group)
    readers_producer = reader.producer()
    enforce(scenario)

    producer, consumer = writer.producer(), lite.push(reader, group, "a")
    sent = lite.send(scenario, producer, "a.0")
    for what, outsider in outsiders.items():
        with lite.refused(f"a subscription with {what}", DENIED):
            outsider.subscribe("a")
    with lite.refused("a consumer's send", DENIED):
        lite.send(scenario, readers_producer, "a.refused")
    lite.expect_streams(scenario, [consumer], sent + lite.send(scenario, producer, "a.1"))


CASES = [Case("access", access, is_exclusive=True), Case("lite-access", lite_access, needs=(Feature.LITE,), is_exclusive=True)]
