"""The programs that the benchmark runs."""

import dataclasses
import pathlib

from suite.clients import CACHE, tool

from .processes import run

SOURCE = pathlib.Path(__file__).resolve().parent / "programs"
HOME = CACHE / "speed"
NATS_SERVER, GO_LOAD, RELAY = HOME / "nats-server", HOME / "load", HOME / "relay"
BUILD_TIMEOUT_S = 900


@dataclasses.dataclass(frozen=True)
class Builds:
    """The Trireme binaries. The current one generates the load for both."""

    current: pathlib.Path
    old: pathlib.Path | None


def build_go_programs() -> None:
    """Builds our programs and the NATS server that `go.mod` pins. Go skips what is up to date."""
    HOME.mkdir(parents=True, exist_ok=True)
    run(tool("go"), "build", "-C", SOURCE, "-mod=readonly", "-modcacherw", "-buildvcs=false", "-o", HOME, "./...", "tool",
        timeout_s=BUILD_TIMEOUT_S, GOMODCACHE=str(CACHE / "go-modules"), GOFLAGS="", GOTOOLCHAIN="local")
