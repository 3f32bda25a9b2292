"""The client libraries. All speak the protocol of the gRPC suite's programs."""

import pathlib

from harness.sdk import Command, Sdk
from harness.sdks import go, jvm
from runner.installs import MAVEN, locked
from suite.clients import tool

from .streams import GO, GRPC, REMOTING


def install_remoting(sdk: Sdk) -> None:
    (sdk.home / "lib").unlink(missing_ok=True)
    (sdk.home / "lib").symlink_to(jvm.REMOTING.home / "lib")
    sdk.run([tool("javac"), "-proc:none", "-cp", sdk.home / "lib" / "*", "-sourcepath", jvm.REMOTING.source, "-d", sdk.home / "classes",
             sdk.source / "SoakProgram.java"])


def start_remoting(sdk: Sdk, scratch: pathlib.Path) -> Command:
    return jvm.java(sdk, scratch, "SoakProgram", [*jvm.LIGHT, "-Dtls.enable=true"])


SOURCE = pathlib.Path(__file__).resolve().parent / "java"
SDKS = {REMOTING: Sdk("soak", jvm.REMOTING.title, frozenset(), install_remoting, start_remoting, directory=str(SOURCE)),
        GRPC: jvm.JAVA, GO: go.SDKS[0]}


def install() -> None:
    """Downloads and builds whatever is not in the cache."""
    for sdk in (jvm.REMOTING, *SDKS.values()):
        with locked(sdk.home.name if sdk is SDKS[GO] else MAVEN):
            sdk.prepare()
