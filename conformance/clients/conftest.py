"""The options and the result table of the remoting suite."""

import dataclasses

import pytest
from runner.reporting import recorded
from suite import report
from suite.cases import Result, cases_of
from suite.clients import CLIENTS
from suite.tally import Tally

ORDER = [(client.name, case) for client in CLIENTS for case in cases_of(client)]


def pytest_addoption(parser):
    parser.addoption("--repeat", type=int, default=1, help="how often to run each case of the remoting suite (1)")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item, call):
    """Adds a row for a failure outside of the case itself, such as a client that cannot be installed."""
    has_row = call.when == "call" and "clients" in dict(item.user_properties)
    if call.excinfo and not has_row and not call.excinfo.errisinstance(pytest.skip.Exception):
        client, case = (item.callspec.params[name] for name in ("client", "case"))
        result = Result(client.name, case, Tally(), [call.excinfo.exconly()], call.duration, str(item.config.option.basetemp))
        item.user_properties.append(("clients", dataclasses.asdict(result)))


def pytest_terminal_summary(terminalreporter, config):
    results = [Result(**{**row, "tally": Tally(**row["tally"])}) for row in recorded(config, "clients")]
    results.sort(key=lambda result: ORDER.index((result.client, result.case)))
    if results:
        terminalreporter.write_line(f"\n{report.table(results)}\n\n{report.complaints(results)}")
    if config.option.json:
        config.option.json.write_text(report.as_json(results))
