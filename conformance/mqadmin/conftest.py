"""The options and the result table of the mqadmin suite. `run --help` describes the options."""

import collections

from runner.reporting import recorded


def pytest_addoption(parser):
    parser.addoption("--tools", action="append", default=[], metavar="VERSION", help="a version of mqadmin; repeatable")
    parser.addoption("--compare", action="store_true", default=False)
    parser.addoption("--signed", action="store_true", default=False)


def pytest_terminal_summary(terminalreporter, config):
    for version, name, is_ok, seconds in sorted(recorded(config, "mqadmin"), key=lambda row: row[0], reverse=True):
        terminalreporter.write_line(f"{version}  {name:50} {'ok' if is_ok else 'FAILED':7} {seconds:5.1f} s")
    expected = collections.defaultdict(list)
    for version, reason, name in recorded(config, "mqadmin difference"):
        expected[version, reason].append(name)
    for (version, reason), names in sorted(expected.items()):
        terminalreporter.write_line(f"{version}  expected in {len(names)} of the verbs: {reason} ({', '.join(names)})")
