"""A pytest plugin that gathers what tests record, also across xdist workers.

A test calls `record_property(suite, row)` for its suite's table, and `record_property("retried", reason)` once per retried case.
"""

import collections
import dataclasses
import json
import pathlib
from typing import Any

import pytest

from .counts import Counts

SEVERITY = ["passed", "skipped", "failed"]


class Results:
    """The outcome of each case, which is the worst of its setup, call, subtests and teardown."""

    def __init__(self) -> None:
        # By test, and then by the name of a subtest that counts as a case. None stands for the test itself.
        self.outcomes: dict[str, dict[str | None, str]] = collections.defaultdict(dict)
        self.properties: list[tuple[str, Any]] = []

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if not report.passed:
            self.outcomes[report.nodeid][None] = report.outcome

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "teardown":
            self.properties += report.user_properties
        if report.when == "call" or not report.passed:
            case = report.context.msg if isinstance(report, pytest.SubtestReport) and "counts_subtests" in report.keywords else None
            cases = self.outcomes[report.nodeid]
            cases[case] = max(cases.get(case, "passed"), report.outcome, key=SEVERITY.index)

    def values(self, name: str) -> list[Any]:
        """What the tests have recorded under this name."""
        return [value for key, value in self.properties if key == name]

    def counts(self) -> Counts:
        """The totals. A test that consists of cases counts itself only if it failed outside of them."""
        totals: collections.Counter[str] = collections.Counter()
        for cases in self.outcomes.values():
            inner = [outcome for case, outcome in cases.items() if case is not None]
            totals.update(inner)
            if not inner or (cases.get(None) == "failed" and "failed" not in inner):
                totals[cases[None]] += 1
        return Counts(**totals, retried=len(self.values("retried")))


RESULTS = pytest.StashKey[Results]()


def recorded(config: pytest.Config, name: str) -> list[Any]:
    """What the tests have recorded under this name, in the order in which they ended."""
    return config.stash[RESULTS].values(name)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--counts", type=pathlib.Path, help="write the totals for the closing line to this file")
    parser.addoption("--json", type=pathlib.Path, help="write the results of the remoting or the gRPC suite to this file")


def pytest_configure(config: pytest.Config) -> None:
    config.stash[RESULTS] = Results()
    config.pluginmanager.register(config.stash[RESULTS])


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    config = session.config
    if config.option.counts and not hasattr(config, "workerinput"):
        config.option.counts.write_text(json.dumps(dataclasses.asdict(config.stash[RESULTS].counts())))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    for reason in recorded(config, "retried"):
        terminalreporter.write_line(f"RETRIED {reason}")
