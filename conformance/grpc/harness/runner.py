"""Runs the cases of one SDK against a cluster of its own."""

import concurrent.futures
import dataclasses
import pathlib
import re
import shutil
import time
import traceback
from collections.abc import Sequence

from .case import Case
from .cluster import AdminError, Cluster
from .message import Failure
from .program import SdkError
from .report import Outcome, Result
from .scenario import Inconclusive, Programs, Scenario
from .sdk import Sdk

# Cases mostly wait, but too many at once make the SDKs miss their 3 s deadlines on a small machine.
CASES_AT_ONCE = 8
ATTEMPTS = 3
# The Java SDK reports a start that timed out as a cancellation.
TIMEOUT = re.compile(r"deadline.?exceeded|timeout|timed out|task was cancelled", re.IGNORECASE)
OVERLOAD = re.compile(rf"{TIMEOUT.pattern}|no leader|invisible time has expired", re.IGNORECASE)


@dataclasses.dataclass(frozen=True)
class Settings:
    """What all runs share."""

    trireme: pathlib.Path
    directory: pathlib.Path
    deadline_s: float
    push_lease_s: int
    keeps_logs: bool


class Run:
    """One SDK, its program and its cluster."""

    def __init__(self, sdk: Sdk, settings: Settings, port_offset: int) -> None:
        self._sdk, self._settings = sdk, settings
        self._directory = settings.directory / sdk.name
        self._cluster = Cluster(settings.trireme, self._directory / "cluster", port_offset, settings.push_lease_s)
        self._programs = Programs(self._directory / "programs", settings.deadline_s)

    def run(self, cases: Sequence[Case]) -> list[Result]:
        """Runs the cases that the SDK can, and keeps the logs if one fails."""
        cases = [case for case in cases if case.applies_to(self._sdk)]
        results = [self._report(case.name, Outcome.ABSENT, reason) for case in cases if (reason := case.why_absent(self._sdk))]
        try:
            results += self._run_present([case for case in cases if not case.why_absent(self._sdk)])
        except Exception as error:  # noqa: BLE001 - the other SDKs still run
            results.append(self._report("cluster", Outcome.FAILED, self._describe(error)))
        finally:
            self._programs.kill()
            self._cluster.stop()
        if not self._settings.keeps_logs and all(result.outcome is not Outcome.FAILED for result in results):
            shutil.rmtree(self._directory, ignore_errors=True)
        return results

    def _run_present(self, cases: Sequence[Case]) -> list[Result]:
        if not cases:
            return []
        self._cluster.start()
        with concurrent.futures.ThreadPoolExecutor(CASES_AT_ONCE) as pool:
            results = list(pool.map(self._run_case, [case for case in cases if not case.is_exclusive]))
        return results + [self._run_case(case) for case in cases if case.is_exclusive]

    def _run_case(self, case: Case, attempt: int = 1) -> Result:
        began = time.monotonic()
        if case.is_exclusive:
            self._cluster.heal()
        scenario = Scenario(f"{case.name}-{attempt}", self._sdk, self._cluster, self._programs)
        try:
            with scenario.cleanup:
                case.run(scenario)
                if not case.has_faults:
                    check_background_errors(scenario)
        except Exception as error:  # noqa: BLE001 - the other cases still run
            if attempt < ATTEMPTS and may_be_overload(case, scenario, error):
                print(f"{self._sdk.name} {case.name}: trying again after {self._describe(error)}", flush=True)
                return self._run_case(case, attempt + 1)
            return self._report(case.name, Outcome.FAILED, self._describe(error), time.monotonic() - began)
        return self._report(case.name, Outcome.PASSED, "", time.monotonic() - began, scenario.figures)

    def _describe(self, error: Exception) -> str:
        self._directory.mkdir(parents=True, exist_ok=True)
        with (self._directory / "failures.log").open("a") as log:
            log.write("".join(traceback.format_exception(error)))
        return str(error) if isinstance(error, Failure) else f"{type(error).__name__}: {error}"

    def _report(self, case: str, outcome: Outcome, reason: str, seconds: float = 0, pauses: dict[str, float] | None = None) -> Result:
        result = Result(self._sdk.name, case, outcome, reason, seconds, pauses or {})
        print(f"{result.line(self._directory)}\n", end="", flush=True)
        return result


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
