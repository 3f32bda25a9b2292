"""The faults. Each is a context manager: the fault lasts while its block runs, and is repaired afterwards."""

import contextlib
import signal
import typing

from servers.cluster import Cluster
from servers.process import TIMEOUT_S, Process

Fault = typing.Iterator[None]


@contextlib.contextmanager
def killed(node: Process) -> Fault:
    """Keeps a node dead."""
    node.stop(signal.SIGKILL)
    yield
    node.start()
    node.wait_until_ready()


def kill_leader(cluster: Cluster) -> typing.ContextManager[None]:
    """kill -9 the leader"""
    return killed(cluster.leader().process)


def kill_follower(cluster: Cluster) -> typing.ContextManager[None]:
    """kill -9 a follower"""
    return killed(cluster.follower().process)


@contextlib.contextmanager
def pause_leader(cluster: Cluster) -> Fault:
    """stop the leader with SIGSTOP"""
    node = cluster.leader().process
    node.send_signal(signal.SIGSTOP)
    yield
    node.send_signal(signal.SIGCONT)
    node.wait_until_ready()


def restart(process: Process | None, number: signal.Signals) -> None:
    """Stops a process and starts it again at once."""
    assert process
    process.stop(number)
    process.start()
    process.wait_until_ready()


@contextlib.contextmanager
def restart_nodes(cluster: Cluster) -> Fault:
    """drain and restart each node, the leader last"""
    leader = cluster.leader()
    for node in sorted(cluster.nodes, key=lambda node: node is leader):
        cluster.run("admin", "drain", node.id, "-g", cluster.group.state()["group"], "--wait", timeout_s=TIMEOUT_S)
        restart(node.process, signal.SIGTERM)
    yield


@contextlib.contextmanager
def kill_proxy(cluster: Cluster) -> Fault:
    """kill -9 the proxy and start it again"""
    restart(cluster.proxy, signal.SIGKILL)
    yield


@contextlib.contextmanager
def stop_proxy(cluster: Cluster) -> Fault:
    """stop the proxy with SIGTERM and start it again"""
    restart(cluster.proxy, signal.SIGTERM)
    yield


FAULTS: dict[str, typing.Callable[[Cluster], typing.ContextManager[None]]] = {
    "leader": kill_leader,
    "follower": kill_follower,
    "pause": pause_leader,
    "rolling": restart_nodes,
    "proxy-kill": kill_proxy,
    "proxy-stop": stop_proxy,
}
DEFAULT_FAULTS = ["leader", "follower", "pause"]
PROXY_FAULTS = {"proxy-kill", "proxy-stop"}
