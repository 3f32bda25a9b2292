"""The option and the result table of the migration drill."""

from runner.reporting import recorded

HEADER = """
| workload | acknowledged | failed sends | delivered by RocketMQ | delivered by Trireme | redeliveries |
|---|---:|---:|---:|---:|---:|"""


def pytest_addoption(parser):
    parser.addoption("--first-port", type=int, default=23000, help="the first of the 100 ports of the migration drill (23000)")


def pytest_terminal_summary(terminalreporter, config):
    if rows := recorded(config, "migration"):
        terminalreporter.write_line("\n".join([HEADER, *rows]))
