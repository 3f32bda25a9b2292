"""The Node SDK, rocketmq-client-nodejs."""

import pathlib
import shutil

from suite.clients import tool

from ..sdk import Command, Feature, Sdk


def install(sdk: Sdk) -> None:
    for name in ("package.json", "package-lock.json", ".npmrc", "program.js"):
        shutil.copy(sdk.source / name, sdk.home / name)
    sdk.run([tool("npm"), "ci", "--no-audit", "--no-fund", "--ignore-scripts"])


def command(sdk: Sdk, _scratch: pathlib.Path) -> Command:
    return [tool("node"), sdk.home / "program.js"]


# The SDK parses a list of endpoints, but passes it to gRPC as a single host name.
FEATURES = frozenset(Feature) - {Feature.BATCH, Feature.ENDPOINT_LIST, Feature.LITE_SIMPLE}
DEFECTS = {"routed-follower-hangs": "its producers ignore later routes"}
SDKS = [Sdk(name="node", title="Node 1.0.8", features=FEATURES, install=install, command=command, defects=DEFECTS)]
