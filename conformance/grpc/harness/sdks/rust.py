"""The Rust SDK, the crate rocketmq."""

import pathlib

from suite.clients import tool

from ..sdk import LITE_FEATURES, Command, Feature, Sdk


def target(sdk: Sdk) -> pathlib.Path:
    """Cargo's target directory. The quick start shares it, so that the SDK is built only once."""
    return sdk.home / "target"


def install(sdk: Sdk) -> None:
    sdk.run([tool("cargo"), "build", "--locked", "--quiet"], sdk.source, CARGO_TARGET_DIR=str(target(sdk)), CARGO_INCREMENTAL="0")


def command(sdk: Sdk, _scratch: pathlib.Path) -> Command:
    return [target(sdk) / "debug" / "conformance-grpc"]


FEATURES = frozenset(Feature) - LITE_FEATURES - {Feature.RECALL, Feature.PRIORITY, Feature.PUSH, Feature.CHANGE_INVISIBLE}
DEFECTS = {"routed-follower-hangs": "it never refreshes a route"}
RUST = Sdk(name="rust", title="Rust 5.0.0", features=FEATURES, install=install, command=command, defects=DEFECTS)
SDKS = [RUST]
