"""Sets up the private namespaces in which `deploy/tests/run` starts each worker."""

import os
import tempfile

import pytest
from support import network, tools


@pytest.fixture(scope="session", autouse=True)
def namespaces(request):
    if not os.environ.get(tools.ISOLATED_VARIABLE):
        pytest.exit("these tests change mounts and packet filters; start them with deploy/tests/run, which isolates them", returncode=2)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    # The run's own directory, which the containers' users must be able to enter.
    os.chmod(tempfile.gettempdir(), os.stat(tempfile.gettempdir()).st_mode | 0o055)
    # Debug information would make up most of every image and package.
    stripped = tools.scratch("binary") / "trireme"
    tools.run("strip", "--strip-debug", "-o", stripped, request.getfixturevalue("trireme"))
    os.environ["TRIREME"] = str(stripped)

    resolver = tools.scratch("resolver") / "resolv.conf"
    resolver.write_text(f"nameserver {network.GATEWAY}\n")
    tools.run("mount", "--bind", resolver, "/etc/resolv.conf")
    # The containers use no cgroups, but crun would reject a machine that mixes versions 1 and 2.
    for path in ("/run/netns", "/run/crun", "/sys/fs/cgroup"):
        tools.run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", path)
    tools.run("ip", "link", "set", "lo", "up")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    """Every tool is installed beforehand, so a test that cannot run has failed."""
    report = yield
    if report.skipped:
        report.outcome, report.longrepr = "failed", str(report.longrepr)
    return report
