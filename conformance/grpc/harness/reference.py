"""RocketMQ's own proxy, in cluster mode in front of a Trireme group."""

import contextlib
import json
import pathlib
from collections.abc import Callable, Iterator, Sequence

from servers.cluster import Cluster
from servers.process import TIMEOUT_S, Process
from suite.waiting import wait_for

from .sdk import Sdk
from .sdks import jvm

VERSION = "5.5.0"
MAIN = "org.apache.rocketmq.proxy.ProxyStartup"
STARTED = "startup successfully"
START_ATTEMPTS = 3
# Ports that `trireme up` does not use; the cluster's port offset is added to each.
GRPC_PORT = 8091
REMOTING_PORT = 8092


def install(sdk: Sdk) -> None:
    """Downloads the proxy."""
    jvm.download(sdk, "rocketmq-proxy", VERSION)


PROXY = Sdk("proxy", f"RocketMQ proxy {VERSION}", frozenset(), install, lambda sdk, home: jvm.java(sdk, home, MAIN, ()), directory="jvm")


def start(process: Process, log: pathlib.Path, on_retry: Callable[[str], None]) -> None:
    """Starts the proxy, and again if it exits, as it does when its first request times out on a busy machine."""
    for attempt in range(START_ATTEMPTS):
        if attempt:
            on_retry("RocketMQ's proxy exited while it started")
        process.start()
        wait_for(f"RocketMQ's proxy (log: {log})", lambda: STARTED in log.read_text() or process.has_exited(), TIMEOUT_S)
        if not process.has_exited():
            return
    raise RuntimeError(f"RocketMQ's proxy did not start; see {log}")


@contextlib.contextmanager
def rocketmq_proxy(cluster: Cluster, home: pathlib.Path, options: Sequence[str], on_retry: Callable[[str], None],
                   **settings: object) -> Iterator[str]:
    """Runs the proxy with these JVM options and settings, and yields its gRPC address."""
    home.mkdir(parents=True)
    port, conf, log = GRPC_PORT + cluster.port_offset, home / "rmq-proxy.json", home / "proxy.log"
    conf.write_text(json.dumps({"rocketMQClusterName": cluster.name, "namesrvAddr": cluster.namesrv, "proxyMode": "CLUSTER",
                                "grpcServerPort": port, "remotingListenPort": REMOTING_PORT + cluster.port_offset, **settings}))
    process = Process(["env", f"RMQ_PROXY_HOME={home}", *map(str, jvm.java(PROXY, home, MAIN, options)), "-pc", str(conf)], log)
    try:
        start(process, log, on_retry)
        yield f"127.0.0.1:{port}"
    finally:
        process.kill()
