"""Users and permissions, with all calls arriving at a follower."""

import concurrent.futures
import copy
import dataclasses
from collections.abc import Callable

from ..case import Case
from ..clients import Connection, Subscription
from ..message import Failure
from ..program import SdkError
from ..relay import Relay
from ..scenario import Scenario

PASSWORD = "password"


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


def access(scenario: Scenario) -> None:
    """The predefined roles are enough for an SDK, and anyone else can neither send nor receive."""
    cluster = scenario.cluster
    scenario.create_topic("NORMAL")
    writer, reader = create_user(scenario, "producer"), create_user(scenario, "consumer", "-g", f"{scenario.name}-group*")
    scenario.cleanup.callback(cluster.admin, "access", "off")
    cluster.admin("access", "enforce", "--force")
    cluster.wait_until_applied()
    # Routes repeat a mapped port, which keeps every call at the follower.
    relay = Relay(cluster.follower().grpc)
    scenario.cleanup.callback(relay.close)
    scenario.connection = Connection(relay.address)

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


CASES = [Case("access", access, is_exclusive=True)]
