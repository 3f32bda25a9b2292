"""Stand-ins for cluster DNS and kube-proxy. Like the real ones, both lag behind the API server."""

import collections
import time
from typing import Generic, TypeVar

from support.network import Network

from .loop import Loop
from .namespace import Namespace

DNS_CACHE_S = 2
KUBE_PROXY_LAG_S = 1

T = TypeVar("T")
Address = tuple[str, int]


class Delayed(Generic[T]):
    """A value as it was some time ago."""

    def __init__(self, initial: T, delay_s: float) -> None:
        self.current = initial
        self.delay_s = delay_s
        self.pending: collections.deque[tuple[float, T]] = collections.deque()

    def update(self, value: T) -> T:
        """Records the present value, and returns the delayed one."""
        now = time.monotonic()
        self.pending.append((now + self.delay_s, value))
        while self.pending and self.pending[0][0] <= now:
            self.current = self.pending.popleft()[1]
        return self.current


class Services:
    """Turns a namespace's Services and EndpointSlices into DNS records and NAT rules."""

    def __init__(self, namespace: Namespace, network: Network, domain: str) -> None:
        self.namespace = namespace
        self.network = network
        self.suffix = f".{namespace.name}.svc.{domain}"
        self.records: Delayed[dict[str, list[str]]] = Delayed({}, DNS_CACHE_S)
        self.forwards: Delayed[dict[Address, list[Address]]] = Delayed({}, KUBE_PROXY_LAG_S)
        self.loop = Loop(self.sync)

    def sync(self) -> None:
        """Reads the objects, and applies the state that is due."""
        records: dict[str, list[str]] = collections.defaultdict(list)
        forwards: dict[Address, list[Address]] = {}
        slices = self.namespace.all("endpointslices").values()
        for name, service in self.namespace.all("services").items():
            ready = [(endpoint, {port["name"]: port["port"] for port in item["ports"]})
                     for item in slices if item["metadata"]["labels"]["kubernetes.io/service-name"] == name
                     for endpoint in item["endpoints"] or [] if endpoint["conditions"]["ready"]]
            address = service["spec"]["clusterIP"]
            if address == "None":
                for endpoint, _ in ready:
                    records[f"{name}{self.suffix}"] += endpoint["addresses"]
                    records[f"{endpoint['hostname']}.{name}{self.suffix}"] += endpoint["addresses"]
                continue
            records[f"{name}{self.suffix}"] = [address]
            for port in service["spec"]["ports"]:
                forwards[address, port["port"]] = sorted((endpoint["addresses"][0], ports[port["name"]])
                                                         for endpoint, ports in ready if port["name"] in ports)

        self.network.forward_all({key: [] for key in self.network.forwards} | self.forwards.update(forwards))
        due_records = self.records.update(records)
        for name in {*due_records, *(name for name in self.network.records if name.endswith(self.suffix))}:
            self.network.set_record(name, sorted(due_records.get(name, [])))
