"""The programs of the quick starts, as the pages print them, across a leader kill."""

import json
import time

import pytest
from harness.sdks import rust
from page import PAGES
from suite.binary import ROOT
from suite.clients import CACHE
from terminal import Terminal

MESSAGES = 100
KILL_AFTER = 30
# Installing from a registry and building included.
FIRST_MESSAGE_WITHIN_S = 900
ALL_WITHIN_S = 90
# These make Go and Cargo reuse the builds of the gRPC conformance tests.
SHARED_BUILDS = {
    "GOMODCACHE": str(CACHE / "go-modules"),
    "GOFLAGS": "-modcacherw",
    "CARGO_TARGET_DIR": str(rust.target(rust.RUST)),
    "CARGO_PROFILE_DEV_DEBUG": "false",
    "CARGO_INCREMENTAL": "0",
}


def parameter(page, section):
    # Maven's repository is not safe for concurrent use.
    group = "maven" if any("mvn" in commands for commands in section.terminals) else section.name
    marks = [pytest.mark.protocol(name=page.protocol), pytest.mark.client(name=section.name), pytest.mark.xdist_group(group)]
    return pytest.param(page, section, id=f"{page.protocol}-{section.name}", marks=marks)


@pytest.mark.parametrize(("page", "section"), [parameter(page, section) for page in PAGES for section in page.sections()])
def test_all_messages_arrive(new_cluster, page, section):
    name = f"{page.protocol}-{section.name}".lower().replace(" ", "-")
    with new_cluster(name) as cluster:
        home, programs = cluster.directory / name, cluster.directory / "bin"
        (cluster.directory / "trireme").symlink_to(ROOT)
        programs.mkdir()
        (programs / "trireme").symlink_to(cluster.trireme)
        group = cluster.up(restart=False)
        section = section.with_address(page.address, group.state()[page.address_key])
        section.write(home)
        terminals = []
        for commands in section.terminals:
            terminals.append(Terminal(commands, home, programs, SHARED_BUILDS if page.protocol == "grpc" else {}))
            cluster.callback(terminals[-1].close)
            if len(section.terminals) > len(terminals):
                terminals[-1].wait_for("waiting for messages", 1, FIRST_MESSAGE_WITHIN_S)
        terminals[0].wait_for("received Hello", KILL_AFTER, FIRST_MESSAGE_WITHIN_S)
        group.kill_leader()
        killed_at_ms = time.time() * 1000
        terminals[0].wait_for("received Hello", MESSAGES, ALL_WITHIN_S)
        for terminal in terminals[1:]:
            terminal.wait_for_end(ALL_WITHIN_S)
        # A consumer that starts late prints everything at once, and its reader sees no failover.
        stored = cluster.admin("tail", "-t", section.topic, "--from-beginning", "-e", "--json").splitlines()
        late_ms = killed_at_ms - max(json.loads(line)["storeTimestampMs"] for line in stored)
        assert late_ms < 0, f"the first {KILL_AFTER} messages appeared only {late_ms:.0f} ms after the last one was sent"
