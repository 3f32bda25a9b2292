"""The options and the result tables of the soak. `run --help` describes the options."""

from runner.reporting import recorded

TABLES = {
    "deliveries": "| consumer | acknowledged | failed sends | received | repeats | longest wait |\n|---|--:|--:|--:|--:|--:|",
    "resources": "| process | resource | first third | second | last |\n|---|---|--:|--:|--:|",
    "totals": "| what | count |\n|---|--:|",
}


def pytest_addoption(parser):
    parser.addoption("--minutes", type=float, default=120)
    parser.addoption("--seed", type=int, default=0)


def pytest_terminal_summary(terminalreporter, config):
    for name, header in TABLES.items():
        if rows := recorded(config, name):
            terminalreporter.write_line("\n".join(["", header, *(f"| {' | '.join(map(str, row))} |" for row in rows)]))
