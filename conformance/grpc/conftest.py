"""The options and the result tables of the gRPC suite."""

import dataclasses
import json

import pytest
from harness import report
from harness.cases import CASES
from harness.report import Outcome, Result
from harness.sdks import all_sdks
from runner.reporting import recorded


def pytest_addoption(parser):
    parser.addoption("--short-leases", action="store_true", default=False, help="shorten the leases of gRPC push consumers")
    parser.addoption("--deadline", type=float, default=120, help="the seconds after which a gRPC case gives up on any one wait (120)")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item, call):
    """Records a row for each case, including those that are absent or whose fixtures fail."""
    if call.excinfo:
        outcome, reason = Outcome.ABSENT if call.excinfo.errisinstance(pytest.skip.Exception) else Outcome.FAILED, str(call.excinfo.value)
    elif call.when == "call":
        outcome, reason = Outcome.PASSED, ""
    else:
        return
    parameters, measured = item.callspec.params, dict(item.user_properties)
    item.user_properties.append(("grpc", {"sdk": parameters["sdk"].name, "case": parameters["case"].name, "outcome": outcome.value,
                                          "reason": reason, "seconds": measured.get("seconds", 0), "pauses": measured.get("pauses", {})}))


def pytest_terminal_summary(terminalreporter, config):
    rows = recorded(config, "grpc")
    results = [Result(**{**row, "outcome": Outcome(row["outcome"])}) for sdk in all_sdks() for row in rows if row["sdk"] == sdk.name]
    if config.option.json:
        config.option.json.write_text(json.dumps([dataclasses.asdict(result) for result in results], indent=2) + "\n")
    sdks = [sdk for sdk in all_sdks() if any(result.sdk == sdk.name for result in results)]
    if {result.case for result in results} >= {case.name for case in CASES if not case.only}:
        terminalreporter.write_line(f"\n{report.feature_table(sdks, results)}")
    if any(result.case in report.PAUSE_CASES and result.pauses for result in results):
        terminalreporter.write_line(f"\n{report.pause_table(sdks, results)}")
    absent = [f"{result.sdk} {result.case}: absent, {result.reason}" for result in results if result.outcome is Outcome.ABSENT]
    terminalreporter.write_line("\n".join(["", *absent, f"{len(absent)} absent"]))
