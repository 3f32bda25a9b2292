"""The Java SDK and the Spring Boot starter, and the other programs that run on a JVM."""

import pathlib
import shutil
from collections.abc import Sequence

from suite.clients import DEPENDENCY_PLUGIN, maven, tool

from ..sdk import LITE_FEATURES, Command, Feature, Sdk

# These programs mostly wait, so they should start quickly and stay small.
LIGHT = ("-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
COMMON = frozenset({Feature.TRANSACTIONS, Feature.PUSH, Feature.SQL, Feature.CHANGE_INVISIBLE, Feature.ENDPOINT_LIST})


def download(sdk: Sdk, artifact: str, version: str) -> None:
    """Replaces `lib` in the SDK's home with one of RocketMQ's artifacts and its dependencies."""
    shutil.rmtree(sdk.home / "lib", ignore_errors=True)
    properties = [f"-Drocketmq.artifact={artifact}", f"-Drocketmq.version={version}", f"-DoutputDirectory={sdk.home / 'lib'}"]
    sdk.run([*maven(), *properties, DEPENDENCY_PLUGIN], sdk.source)


def java(sdk: Sdk, scratch: pathlib.Path, main: str, options: Sequence[str]) -> Command:
    """The command line of a class, with its logs and temporary files in `scratch`."""
    classes = f"{sdk.home / 'classes'}:{sdk.home / 'lib'}/*"
    return [tool("java"), *options, "-Dfile.encoding=UTF-8", f"-Duser.home={scratch}", f"-Djava.io.tmpdir={scratch}", "-cp", classes, main]


def program(name: str, title: str, artifact: str, version: str, main: str, features: frozenset[Feature] = frozenset(),
            options: Sequence[str] = LIGHT) -> Sdk:
    """The class `main` of `programs/jvm`, built against `artifact`."""

    def install(sdk: Sdk) -> None:
        download(sdk, artifact, version)
        sdk.run([tool("javac"), "-encoding", "UTF-8", "-proc:none", "-cp", sdk.home / "lib" / "*", "-sourcepath", sdk.source,
                 "-d", sdk.home / "classes", sdk.source / f"{main}.java"])

    return Sdk(name, f"{title} {version}", features, install, lambda sdk, scratch: java(sdk, scratch, main, options), directory="jvm")


JAVA = program("java", "Java", "rocketmq-client-java", "5.2.2", "JavaProgram", COMMON | LITE_FEATURES | {Feature.RECALL, Feature.PRIORITY})
SDKS = [
    JAVA,
    program("spring", "Spring Boot starter", "rocketmq-v5-client-spring-boot-starter", "2.3.1", "SpringProgram", COMMON),
]
# The other side of the cases that cross between the protocols.
REMOTING = program("remoting", "Java remoting client", "rocketmq-client", "5.5.0", "RemotingProgram")
