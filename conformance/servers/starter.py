"""Starts one library's programs on one topic."""

import contextlib
from collections.abc import Callable

from suite.clients import Client
from suite.program import Program

from .cluster import Cluster


def starter(programs: contextlib.ExitStack, cluster: Cluster, client: Client, name: str) -> Callable[[str, dict[str, object]], Program]:
    """Returns a function that starts a role with options, on the topic and group `name`. Leaving `programs` kills them."""
    def start(role: str, options: dict[str, object]) -> Program:
        home = cluster.directory / f"{name}-{role}"
        command = client.command(role, {"namesrv": cluster.namesrv, "topic": name, "group": name, **options}, home)
        program = Program(role, name, command, client.environment(home), home, home.with_suffix(".log"))
        programs.callback(program.kill)
        return program

    return start
