"""Each gRPC SDK in each case of `harness/cases`. An SDK's cases share one group and one process."""

import concurrent.futures

import pytest
from harness.attempts import run_case
from harness.cases import CASES
from harness.scenario import Programs, Scenario
from harness.sdks import all_sdks
from harness.settings import PUSH_LEASE_S, QUICK_PUSH_LEASE_S, broker_settings
from runner.fixtures import selected_parameters
from runner.installs import MAVEN, locked

# Cases mostly wait, but too many at once make the SDKs miss their 3 s deadlines on a small machine.
CASES_AT_ONCE = 8


def parameter(sdk, case):
    marks = [pytest.mark.client(name=sdk.name), pytest.mark.case(name=case.name), pytest.mark.xdist_group(sdk.name)]
    if case.is_slow:
        marks.append(pytest.mark.slow)
    if reason := case.why_absent(sdk):
        marks.append(pytest.mark.skip(reason=reason))
    return pytest.param(sdk, case, id=f"{sdk.name}-{case.name}", marks=marks)


PARAMETERS = [parameter(sdk, case) for sdk in all_sdks() for case in sorted(CASES, key=lambda case: case.is_exclusive)
              if case.applies_to(sdk)]


@pytest.fixture(scope="module")
def sdk(request):
    sdk = request.param
    with locked(MAVEN if sdk.directory == "jvm" else sdk.home.name):
        sdk.prepare()
    return sdk


@pytest.fixture(scope="module")
def attempt_of(request, new_cluster, sdk):
    """Returns the last attempt at a case.

    The cases that can share the group all start now, in threads, because xdist's workers could not share the SDK's process.
    """
    options = request.config.option
    cases = [test["case"] for test in selected_parameters(request) if test["sdk"] is sdk and not test["case"].why_absent(sdk)]
    for install in {install for case in cases for install in case.installs}:
        with locked(MAVEN):
            install()
    push_lease_s = QUICK_PUSH_LEASE_S if options.short_leases else PUSH_LEASE_S

    def run(case):
        return run_case(case, lambda name: Scenario(name, sdk, cluster, programs, push_lease_s))

    with new_cluster(sdk.name) as cluster:
        cluster.start(broker_settings(push_lease_s))
        cluster.sign_in()
        programs = Programs(cluster.directory / "programs", options.deadline)
        cluster.callback(programs.kill)
        pool = concurrent.futures.ThreadPoolExecutor(CASES_AT_ONCE)
        cluster.callback(pool.shutdown, wait=False, cancel_futures=True)
        started = {case.name: pool.submit(run, case) for case in cases if not case.is_exclusive}
        yield lambda case: run(case) if case.is_exclusive else started[case.name].result()


@pytest.mark.parametrize(("sdk", "case"), PARAMETERS, indirect=["sdk"], scope="module")
def test_case(attempt_of, sdk, case, record_property):
    attempt = attempt_of(case)
    record_property("seconds", attempt.seconds)
    if attempt.retries:
        record_property("retried", f"{sdk.name} {case.name}: {'; '.join(attempt.retries)}")
    if attempt.error:
        raise attempt.error
    record_property("pauses", attempt.figures)
