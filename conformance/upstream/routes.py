"""The groups that topic routes name."""

from servers.cluster import Cluster
from suite import remoting
from suite.group import OFFSETS_APART, UP_WITHIN_S
from suite.waiting import wait_for

GET_BROKER_RUNTIME_INFO = 28
# Below the ports of `trireme up`.
PROXY_PORTS = (30891, 30895)


def route_addresses(cluster: Cluster) -> dict[str, str]:
    """The master address of each group in topic routes, by broker name."""
    brokers = remoting.route(cluster.namesrv, cluster.name)["brokerDatas"]
    return dict(sorted((broker["brokerName"], broker["brokerAddrs"][remoting.MASTER]) for broker in brokers))


def add_groups(cluster: Cluster, count: int) -> None:
    """Adds up to two single-node groups, each behind a proxy of its own if the first group has one."""
    for number in range(1, count + 1):
        name, proxy_port = f"RaftNode0{number}", PROXY_PORTS[number - 1] + cluster.port_offset
        settings = [f"mappedFileSizeCommitLog={64 << 20}"]
        if cluster.group.state().get("proxy"):
            settings += [f"groupAddress=127.0.0.1:{proxy_port}", "trustedProxies=127.0.0.1"]
            cluster.spawn(f"{name}-proxy", [cluster.trireme, "proxy", "-n", cluster.namesrv, "--port", 0, "--http-port", 0,
                                            "--group", f"{name}={proxy_port}", "--set", "groupPortRange=none"])
        cluster.enter_context(cluster.other_group(name, number * OFFSETS_APART, name, settings=settings))
    wait_for("all groups in the route", lambda: len(route_addresses(cluster)) == 1 + count, UP_WITHIN_S)
    for address in route_addresses(cluster).values():
        wait_for(f"an answer from {address}", lambda at=address: remoting.call(at, GET_BROKER_RUNTIME_INFO), UP_WITHIN_S)
