"""The ports and the result table of the migration drill."""

import pytest
from runner.reporting import recorded

PORTS_PER_WORKER = 100
HEADER = """
| workload | acknowledged | failed sends | delivered by RocketMQ | delivered by Trireme | redeliveries |
|---|---:|---:|---:|---:|---:|"""


def pytest_addoption(parser):
    parser.addoption("--first-port", type=int, default=23000, help="the first port of the migration drill (23000)")


@pytest.fixture(scope="session")
def first_port(pytestconfig, worker_index):
    return pytestconfig.option.first_port + worker_index * PORTS_PER_WORKER


def pytest_terminal_summary(terminalreporter, config):
    if rows := recorded(config, "migration"):
        terminalreporter.write_line("\n".join([HEADER, *rows]))
