"""The Go SDK, github.com/apache/rocketmq-clients/golang/v5."""

import pathlib

from suite.clients import CACHE, tool

from ..sdk import Command, Feature, Sdk


def install(sdk: Sdk) -> None:
    build: Command = [tool("go"), "build", "-mod=readonly", "-modcacherw", "-buildvcs=false", "-o", sdk.home / "program", "."]
    sdk.run(build, sdk.source, GOMODCACHE=str(CACHE / "go-modules"), GOFLAGS="", GOTOOLCHAIN="local")


def command(sdk: Sdk, _scratch: pathlib.Path) -> Command:
    return [sdk.home / "program"]


FEATURES = frozenset(Feature) - {Feature.BATCH, Feature.LITE_SIMPLE, Feature.LITE_START}
# See `queryAssignments` in the SDK's client.go, and `scanAssignments` in its push_consumer.go.
DEFECTS = {"follower-killed": "its push consumer asks only the configured address for assignments, and drops its queues if that fails"}
SDKS = [Sdk(name="go", title="Go 5.1.4", features=FEATURES, install=install, command=command, defects=DEFECTS)]
