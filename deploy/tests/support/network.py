"""A container network: one network namespace per host, routed through the test's own, with DNS and NAT."""

import itertools
import pathlib
import signal
import socket
import subprocess
import threading

from suite.waiting import wait_for

from .tools import run, scratch

GATEWAY = "10.88.0.1"
SUBNET = "10.88.0.0/16"
# Never reused, so that no test sees another's stale connections.
HOST_NUMBERS = itertools.count(2)


class Host:
    """A network namespace with an address that no other host has had. One that `is_outside` is not in the others' subnet."""

    def __init__(self, is_outside: bool) -> None:
        number, (network, prefix_bits) = next(HOST_NUMBERS), ("10.99", 32) if is_outside else ("10.88", 16)
        self.name = f"host{number}"
        self.address = f"{network}.{number // 256}.{number % 256}"
        self.namespace = pathlib.Path("/run/netns") / self.name
        run("ip", "-batch", "-", stdin=f"""
            netns add {self.name}
            link add {self.name} type veth peer name eth0 netns {self.name}
            address add {GATEWAY}/32 dev {self.name}
            link set {self.name} up
            route add {self.address} dev {self.name}""")
        run("ip", "-netns", self.name, "-batch", "-", stdin=f"""
            link set lo up
            address add {self.address}/{prefix_bits} dev eth0 noprefixroute
            link set eth0 up
            route add default via {GATEWAY} dev eth0 onlink""")

    def run(self, *command: object) -> str:
        """Runs a program on this host; raises RuntimeError."""
        return run("ip", "netns", "exec", self.name, *command)

    def remove(self) -> None:
        """Unplugs the host. Packets to its address are then dropped without an error."""
        if self.namespace.exists():
            run("ip", "-batch", "-", stdin=f"link delete {self.name}\nnetns delete {self.name}")


class Network:
    """The hosts' router and DNS server. Only one can exist at a time. The test's own processes use that DNS server too.

    With `isolated`, the test's own processes reach hosts through forwarded ports only, as with Docker Desktop.
    """

    def __init__(self, isolated: bool = False) -> None:
        self.isolated = isolated
        self.hosts: list[Host] = []
        self.records: dict[str, list[str]] = {}
        self.forwards: dict[tuple[str, int], list[tuple[str, int]]] = {}
        self.lock = threading.Lock()
        self.generations = itertools.count()
        # A link that leads nowhere, for the addresses that no host has.
        run("ip", "-batch", "-", stdin=f"""
            link add void type veth peer name void-end
            link set void arp off up
            link set void-end up
            address add {GATEWAY}/16 dev void
            route add default dev void""")
        for setting in ("ip_forward", "conf/all/route_localnet"):
            pathlib.Path("/proc/sys/net/ipv4", setting).write_text("1")
        self.hosts_file = scratch("dns") / "hosts"
        # dnsmasq reads the file as it starts, and afterwards only on SIGHUP.
        marker = self.write_records()
        self.dns = subprocess.Popen(["dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--pid-file", "--user=root", "--no-resolv",
                                     "--no-hosts", "--local=/#/", "--bind-interfaces", f"--listen-address={GATEWAY}",
                                     f"--addn-hosts={self.hosts_file}"])
        self.wait_for_records(marker)
        self.apply_rules()

    def close(self) -> None:
        """Removes the network and its hosts."""
        self.dns.kill()
        self.dns.wait()
        for host in self.hosts:
            host.remove()
        run("nft", "flush", "ruleset")
        run("ip", "link", "delete", "void")

    def add_host(self, is_outside: bool = False) -> Host:
        """Adds a host with a new address."""
        host = Host(is_outside)
        self.hosts.append(host)
        return host

    def set_record(self, name: str, addresses: list[str]) -> None:
        """Makes a name resolve to these addresses. With none, the name does not exist."""
        with self.lock:
            if self.records.get(name, []) != addresses:
                self.records[name] = addresses
                marker = self.write_records()
                self.dns.send_signal(signal.SIGHUP)
                self.wait_for_records(marker)

    def forward(self, address: str, port: int, targets: list[tuple[str, int]]) -> None:
        """Sends new connections for an address and port to a random target, or refuses them if there is none.

        Established connections keep their target. This is how Docker publishes a port, and how kube-proxy implements a Service.
        """
        self.forward_all({(address, port): targets})

    def forward_all(self, forwards: dict[tuple[str, int], list[tuple[str, int]]]) -> None:
        """Like `forward`, for several addresses and ports in one transaction."""
        with self.lock:
            if any(self.forwards.get(key) != targets for key, targets in forwards.items()):
                self.forwards.update(forwards)
                self.apply_rules()

    def write_records(self) -> str:
        """Writes the records, and returns a name that only this version of them has."""
        marker = f"generation-{next(self.generations)}.test"
        lines = [f"{address} {name}\n" for name, addresses in self.records.items() for address in addresses]
        self.hosts_file.write_text("".join(lines) + f"{GATEWAY} {marker}\n")
        return marker

    def wait_for_records(self, marker: str) -> None:
        """Waits until the DNS server serves the records that include `marker`."""
        wait_for("the DNS server to load its records", lambda: socket.gethostbyname(marker), 30)

    def apply_rules(self) -> None:
        """Replaces the packet filter rules atomically."""
        translate, refuse, hairpin = [], [], []
        for (address, port), targets in self.forwards.items():
            match = f"ip daddr {address} tcp dport {port}"
            if not targets:
                refuse.append(f"{match} ct state new reject with tcp reset")
            for index, (target, target_port) in enumerate(targets):
                translate.append(f"{match} numgen random mod {len(targets) - index} == 0 dnat to {target}:{target_port}")
                hairpin.append(f"ip saddr {target} ip daddr {target} masquerade")
        isolate = [f"ip daddr {SUBNET} ip daddr != {GATEWAY} ct state new ct status & dnat == 0 reject"] if self.isolated else []
        chains = [
            ("nat", "prerouting", -100, translate),
            ("nat", "output", -100, translate),
            ("nat", "postrouting", 100, [f"ip saddr 127.0.0.0/8 ip daddr {SUBNET} masquerade", *hairpin]),
            ("filter", "forward", 0, refuse),
            ("filter", "output", 0, refuse + isolate),
        ]
        lines = ["flush ruleset", "add table ip network"]
        for kind, hook, priority, rules in chains:
            lines.append(f"add chain ip network {kind}_{hook} {{ type {kind} hook {hook} priority {priority}; }}")
            lines += [f"add rule ip network {kind}_{hook} {rule}" for rule in rules]
        run("nft", "--file", "-", stdin="\n".join(lines) + "\n")
