"""Each remoting client in each of its cases, which `suite/cases.py` defines."""

import contextlib
import dataclasses
import itertools

import pytest
from runner.installs import MAVEN, install_client, locked
from suite import reference
from suite.cases import OWN_GROUP, Sizes, cases_of, run_case
from suite.clients import CLIENTS

# Gives every attempt a topic and a directory of its own.
ATTEMPTS = itertools.count()


def pytest_generate_tests(metafunc):
    is_shared = metafunc.cls is TestSharedGroup
    parameters = []
    for client in CLIENTS:
        cases = [case for case in cases_of(client) if (case not in OWN_GROUP) == is_shared] * metafunc.config.option.repeat
        for case in cases:
            marks = [pytest.mark.client(name=client.name), pytest.mark.case(name=case)]
            if is_shared:
                # Java's checks take longer than all other clients together, so they may run on another worker.
                marks.append(pytest.mark.xdist_group(f"{client.name}-checks" if case in client.check_roles else client.name))
            parameters.append(pytest.param(client, case, id=f"{client.name}-{case}", marks=marks))
    metafunc.parametrize(("client", "case"), parameters, indirect=["client"], scope="class")


@pytest.fixture(scope="class")
def client(request):
    return install_client(request.param)


def attempt(group, client, case):
    number = next(ATTEMPTS)
    return run_case(group, client, case, Sizes(), group.directory / f"{number}-{case}", number)


def check(run, record_property):
    """Runs a case, and once more if it was only late or hit a known bug of the client."""
    result = run()
    if result.why_again:
        record_property("retried", f"{result.client} {result.case}: {result.why_again} ({'; '.join(result.complaints)})")
        result = dataclasses.replace(run(), again=True)
    # xdist cannot send subclasses of `str`.
    record_property("clients", {**dataclasses.asdict(result), "complaints": list(map(str, result.complaints))})
    if not result.ok:
        pytest.fail(f"{'; '.join(result.complaints)} (logs in {result.logs})", pytrace=False)


@pytest.fixture(scope="class")
def group(new_cluster, client):
    with new_cluster(client.name) as cluster:
        yield cluster.up()
        cluster.group.stop()


class TestSharedGroup:
    def test_case(self, group, client, case, record_property):
        check(lambda: attempt(group, client, case), record_property)


class TestOwnGroup:
    def test_case(self, new_cluster, client, case, record_property):
        if case == "java-namesrv":
            with locked(MAVEN):
                reference.prepare()

        def run():
            group = clusters.enter_context(new_cluster(f"{client.name}-{case}")).up(OWN_GROUP[case])
            result = attempt(group, client, case)
            group.stop()
            return result

        with contextlib.ExitStack() as clusters:
            check(run, record_property)
