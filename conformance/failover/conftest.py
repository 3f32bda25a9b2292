"""The options and the result tables of the failover drill. `run --help` describes the options."""

import itertools

from runner.reporting import recorded

from .faults import FAULTS
from .setups import SETUPS

HEADER = """\
| client | workload | sent | failed sends | slowest send | longest wait | waited for lease | lost | duplicates | redeliveries |
|---|---|---:|---:|---:|---:|---:|---:|---:|---:|"""


def pytest_addoption(parser):
    parser.addoption("--setup", choices=SETUPS, default="proxy")
    parser.addoption("--fault", choices=list(FAULTS), action="append", default=[])
    parser.addoption("--set", action="append", default=[])
    for switch in ("--short", "--java-namesrv", "--two-groups"):
        parser.addoption(switch, action="store_true", default=False)


def pytest_terminal_summary(terminalreporter, config):
    for (_, fault), rows in itertools.groupby(recorded(config, "failover"), lambda row: row[:2]):
        terminalreporter.write_line("\n".join([f"\n{fault}\n", HEADER, *(line for *_, line in rows)]))
    for note in recorded(config, "failover note"):
        terminalreporter.write_line(f"note: {note}")
