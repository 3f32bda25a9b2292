"""The result table of the quick starts."""

import pytest
from runner.reporting import recorded


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item, call):
    if call.when == "call":
        page, section = (item.callspec.params[name] for name in ("page", "section"))
        result = call.excinfo.value if call.excinfo else "ok"
        item.user_properties.append(("quickstart", f"{page.protocol:9} {section.name:12} {result} ({call.duration:.0f} s)"))


def pytest_terminal_summary(terminalreporter, config):
    for row in recorded(config, "quickstart"):
        terminalreporter.write_line(row)
