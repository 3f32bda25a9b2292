"""Runs one case, and again if a busy machine can explain its failure."""

import dataclasses
import re
import time
from collections.abc import Callable

from servers.cluster import AdminError

from .case import Case
from .message import Failure
from .program import SdkError
from .scenario import Inconclusive, Scenario

ATTEMPTS = 3
# The Java SDK reports a start that timed out as a cancellation, and the Python SDK as missing settings.
TIMEOUT = re.compile(r"deadline.?exceeded|timeout|timed out|task was cancelled|failed to receive initial settings", re.IGNORECASE)
OVERLOAD = re.compile(rf"{TIMEOUT.pattern}|no leader|invisible time has expired", re.IGNORECASE)


@dataclasses.dataclass(frozen=True)
class Attempt:
    """The last attempt at a case."""

    error: Exception | None
    seconds: float
    figures: dict[str, float]
    # Why the case, or a step of it, had to be repeated.
    retries: list[str]


def run_case(case: Case, new_scenario: Callable[[str], Scenario]) -> Attempt:
    """Makes up to `ATTEMPTS` attempts, each in a scenario with a new name."""
    retries: list[str] = []
    for number in range(1, ATTEMPTS + 1):
        began, scenario = time.monotonic(), new_scenario(f"{case.name}-{number}")
        error = run_once(case, scenario)
        retries += scenario.retries
        if error is None or number == ATTEMPTS or not may_be_overload(case, scenario, error):
            break
        retries.append(f"{type(error).__name__}: {error}")
    return Attempt(error, time.monotonic() - began, scenario.figures, retries)


def run_once(case: Case, scenario: Scenario) -> Exception | None:
    """Returns the error with which the case failed, if any."""
    if case.is_exclusive:
        scenario.cluster.heal()
    try:
        with scenario.cleanup:
            case.run(scenario)
            if not case.has_faults:
                check_background_errors(scenario)
    except Exception as error:  # noqa: BLE001 - the test raises it, unless the case is retried
        return error
    return None


def may_be_overload(case: Case, scenario: Scenario, error: Exception) -> bool:
    """Whether a busy machine can explain the error. A lost or reordered message in a case with faults never counts."""
    if isinstance(error, Failure):
        return not case.has_faults and any(is_overload(each) for client in scenario.clients for each in list(client.errors))
    return isinstance(error, Inconclusive) or is_overload(error)


def is_overload(error: Exception) -> bool:
    """Whether a call failed in one of the ways that a starved process causes."""
    return isinstance(error, (SdkError, AdminError)) and bool(OVERLOAD.search(str(error)))


def check_background_errors(scenario: Scenario) -> None:
    """Fails if a consumer's loop saw an error other than a timeout, although its retry succeeded."""
    for client in scenario.clients:
        errors = list(client.errors)
        if any(TIMEOUT.search(str(error)) for error in errors):
            # An acknowledgment that timed out may have been applied, and its retry is then refused.
            continue
        if errors:
            raise Failure(f"{client.name}: {errors[0]}")
