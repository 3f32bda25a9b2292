"""The command lines of RocketMQ's Java programs."""

import pathlib
import socket

from servers.cluster import Cluster
from suite.clients import tool
from suite.group import address_of


def java(cluster: Cluster, class_path: str) -> list[str]:
    """The start of a Java command line. The process keeps its files in the run's directory, and resolves no outside name."""
    hosts = cluster.directory / "hosts"
    hosts.write_text(f"127.0.0.1 localhost {socket.gethostname()}\n")
    # A client without a name server address asks an address server, by default a public one. Our own node answers 404.
    address_server = address_of(cluster.group.state()["nodes"][0]["http"])
    return [tool("java"), "-Xmx1g", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dfile.encoding=UTF-8",
            f"-Duser.home={cluster.directory}", f"-Djava.io.tmpdir={cluster.directory}", f"-Djdk.net.hosts.file={hosts}",
            f"-Drocketmq.namesrv.domain={address_server}", "-cp", class_path]


def class_path_of(module: pathlib.Path) -> str:
    """The class path of a Maven module that is already compiled."""
    target = module / "target"
    for folder in ("classes", "dependency"):
        if not (target / folder).is_dir():
            raise RuntimeError(f"{target / folder} is missing; compile the module and put its dependencies in target/dependency")
    return f"{target}/test-classes:{target}/classes:{target}/dependency/*"
