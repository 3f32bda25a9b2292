"""The setups of a drill: which name server the groups register with, and what stands in front of them."""

import re

from servers.cluster import SECOND_GROUP, Cluster
from servers.process import TIMEOUT_S
from suite import reference, remoting
from suite.binary import ROOT
from suite.clients import tool
from suite.waiting import wait_for

SETUPS = ("proxy", "haproxy", "direct")
# Ports that `trireme up` does not use; the port offset is added to each.
JAVA_NAMESRV_PORT = 9886
PROXY_NAMESRV_PORT = 9888
PROXY_HTTP_PORT = 9889
HAPROXY_PORT = 30891
PROXY_GROUP_PORTS = (30891, 30895)
GET_BROKER_CONFIG = 26
SECOND_GROUP_PORT_SHIFT = -100


def set_up(cluster: Cluster, setup: str, settings: list[str], uses_java_namesrv: bool, groups: int) -> str:
    """Starts the servers, and returns the address that clients use as `namesrvAddr`."""
    # The proxy of `trireme up` is the group address of one group at Trireme's name server. Other cases need their own.
    is_default = setup == "proxy" and not uses_java_namesrv and groups == 1
    haproxy_port = HAPROXY_PORT + cluster.port_offset
    if setup == "haproxy":
        settings = [f"groupAddress=127.0.0.1:{haproxy_port}", "trustedProxies=127.0.0.1", *settings]
    cluster.start(settings, direct=not is_default)
    if uses_java_namesrv:
        cluster.move_to(start_java_namesrv(cluster))
    if groups == 2:
        cluster.enter_context(cluster.other_group("second", SECOND_GROUP_PORT_SHIFT, nodes=3, settings=settings))
    if setup == "proxy" and not is_default:
        return start_proxy(cluster, [cluster.group.state()["group"], SECOND_GROUP][:groups])
    if setup == "haproxy":
        start_haproxy(cluster, haproxy_port)
    return cluster.namesrv


def start_java_namesrv(cluster: Cluster) -> str:
    """Starts RocketMQ's name server, and returns its address."""
    port, home = JAVA_NAMESRV_PORT + cluster.port_offset, cluster.directory / "java-namesrv"
    home.mkdir()
    cluster.spawn("java-namesrv", ["env", f"ROCKETMQ_HOME={home}", *reference.namesrv_command(cluster.directory, home, port)])
    address = f"127.0.0.1:{port}"
    wait_for("RocketMQ's name server", lambda: remoting.masters(address) == [], TIMEOUT_S)
    return address


def start_proxy(cluster: Cluster, names: list[str]) -> str:
    """Starts `trireme proxy` as the clients' name server, and returns its address."""
    port, http_port = PROXY_NAMESRV_PORT + cluster.port_offset, PROXY_HTTP_PORT + cluster.port_offset
    command = [cluster.trireme, "proxy", "-n", cluster.namesrv, "--port", port, "--http-port", http_port]
    for name, group_port in zip(names, PROXY_GROUP_PORTS):
        command += ["--group", f"{name}={group_port + cluster.port_offset}"]
    cluster.proxy = cluster.spawn("proxy", command, http=f"127.0.0.1:{http_port}")
    cluster.proxy.wait_until_ready()
    return f"127.0.0.1:{port}"


def start_haproxy(cluster: Cluster, port: int) -> None:
    """Starts HAProxy with the shipped sample, changing only its addresses and leaving out gRPC."""
    text = (ROOT / "conf" / "haproxy.cfg").read_text().replace("log /dev/log", "log stderr")
    text = text.partition("frontend broker-a-grpc")[0]
    text = text.replace("bind :10911", f"bind 127.0.0.1:{port}").replace("bind :10909", f"bind 127.0.0.1:{port - 2}")
    for node in cluster.nodes:
        server = f"server {node.id} {node.remoting} port {node.process.http.rpartition(':')[2]}"
        text = re.sub(rf"server {node.id} \S+ port \d+", server, text)
    if re.search(r"^\s*(bind|server) (?!(\S+ )?127\.0\.0\.1:)", text, re.MULTILINE):
        raise RuntimeError("conf/haproxy.cfg has an address that the drill cannot replace; update start_haproxy")
    cluster.spawn("haproxy", [tool("haproxy"), "-db", "-f", cluster.write("haproxy.cfg", text)])
    wait_for("HAProxy", lambda: remoting.call(f"127.0.0.1:{port}", GET_BROKER_CONFIG), TIMEOUT_S)
