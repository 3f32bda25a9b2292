"""The benchmark's sections: the cases that each one measures, and its tables."""

import dataclasses
from collections.abc import Callable, Sequence

from .model import Case, Load, Results, Route, Setup, System
from .tables import METRICS, median, median_table, ratio, table

SINGLE, POOL, PIPELINED = SHAPES = Load(1, 1), Load(64, 1), Load(8, 32)
SYSTEMS = (System.TRIREME, System.BASELINE, System.NATS)
IDLE = Load(0, 0, length=2)
TRICKLE = Load(8, 32, rate=100, groups=1, length=2)
STEADY = Load(8, 32, rate=2000, groups=1)
FAN_OUT = Load(8, 32, groups=32)


def via(route: Route, load: Load) -> Case:
    return Case(dataclasses.replace(load, route=route))


THROUGHPUT = [Case(load, Setup(system)) for load in SHAPES for system in SYSTEMS]
COST = [Case(load) for load in (IDLE, SINGLE, STEADY, PIPELINED, FAN_OUT)]
LATENCY = [via(route, load) for load in (TRICKLE, STEADY) for route in (Route.LEADER, Route.FOLLOWER, Route.PROXY)]
OVERHEAD = [case for load in SHAPES for case in (
    Case(load), via(Route.PROXY, load), via(Route.TLS, load), Case(load, Setup(has_peer_tls=True)), via(Route.GRPC, load))]
DELAY = [Case(load, Setup(delay_ms=delay_ms)) for delay_ms in (1, 5) for load in SHAPES]
PIPELINES = [Load(8, 32, rate=rate, groups=1, ack=ack) for rate in (0, STEADY.rate) for ack in ("pull", "pop", "fifo")]
# On a small machine, RocketMQ does not reach the fixed rate.
PIPELINE = [case for load in PIPELINES for case in (
    Case(load), via(Route.PROXY, load), *([via(Route.GRPC, load), Case(load, Setup(System.NATS))] if load.ack == "pop" else []),
    *([] if load.rate else [Case(load, Setup(System.ROCKETMQ))]))]
POP = Load(8, 32, groups=1, ack="pop")
GRPC = [via(Route.GRPC, POP), Case(via(Route.GRPC, POP).load, Setup(System.GRPC_BASELINE)), Case(POP), Case(POP, Setup(System.NATS))]
BATCHES = [Case(Load(8, 1, batch=batch)) for batch in (32, 256)]


def throughput(results: Results) -> str:
    def cell(case: Case) -> str:
        return f"{median(results, case, 'sends_per_s')}/s, {median(results, case, 'sends_p50_ms')} ms"

    rows = []
    for load in SHAPES:
        ours, baseline, nats = (Case(load, Setup(system)) for system in SYSTEMS)
        share = ratio(results, ours, baseline, as_percent=True)
        rows.append([load.shape, cell(ours), cell(baseline), share, cell(nats), ratio(results, ours, nats)])
    return table(["Connections × in flight", "Trireme", "Baseline", "Share of the baseline", "NATS JetStream", "Trireme / NATS"], rows)


def cost(results: Results) -> str:
    figures = median_table(results, COST, ("sends_per_s", "reads_per_s", "cpu_us", "cpu_percent", "switches_per_s"))
    relative = ratio(results, Case(FAN_OUT), Case(PIPELINED))
    return f"{figures}\n\nWith {FAN_OUT.groups} consumer groups, the send rate is {relative} that without consumers."


def latency(results: Results) -> str:
    return median_table(results, LATENCY, ("reads_p50_ms", "reads_p99_ms"))


def overhead(results: Results) -> str:
    rows = []
    for case in OVERHEAD:
        direct = via(Route.LEADER, case.load)
        rows.append([case.title, median(results, case, "sends_per_s"), ratio(results, case, direct), median(results, case, "sends_p50_ms"),
                     median(results, case, "cpu_us"), ratio(results, case, direct, "cpu_us"), median(results, case, "proxy_cpu_us")])
    header = ["Workload", "Messages/s", "Relative rate", "p50 (ms)", METRICS["cpu_us"], "Relative CPU", METRICS["proxy_cpu_us"]]
    return table(header, rows)


def delay(results: Results) -> str:
    return median_table(results, DELAY, ("sends_per_s", "sends_p50_ms", "sends_p99_ms"))


def pipeline(results: Results) -> str:
    tables = []
    for rate, metric in ((0, "reads_per_s"), (STEADY.rate, "reads_p99_ms")):
        rows = []
        for case in (case for case in PIPELINE if case.load.rate == rate):
            load = dataclasses.replace(case.load, route=Route.LEADER)
            nats, rocketmq = Case(dataclasses.replace(load, ack="pop"), Setup(System.NATS)), Case(load, Setup(System.ROCKETMQ))
            name = case.title.partition(", ")[2]
            rows.append([case.setup.system, "explicit acks" if case == nats else name,
                         *(median(results, case, figure) for figure in ("reads_per_s", "reads_p50_ms", "reads_p99_ms", "cpu_us")),
                         ratio(results, case, nats, metric), *([] if rate else [ratio(results, case, rocketmq, metric)])])
        header = ["System", f"Consumer, at {rate:,} sends/s" if rate else "Consumer", "Acknowledged/s", "p50 (ms)", "p99 (ms)",
                  METRICS["cpu_us"], *(["p99 / NATS"] if rate else ["Rate / NATS", "Rate / RocketMQ"])]
        tables.append(table(header, sorted(rows, key=lambda row: row[0] != System.TRIREME), labels=2))
    return "\n\n".join(tables)


def grpc(results: Results) -> str:
    nats = GRPC[-1]
    rows = [[case.setup.system, "gRPC" if case.load.route is Route.GRPC else "its own" if case == nats else "remoting",
             median(results, case, "reads_per_s"), ratio(results, case, nats, "reads_per_s"),
             median(results, case, "cpu_us"), ratio(results, case, nats, "cpu_us")] for case in GRPC]
    return table(["System", "Protocol", "Acknowledged/s", "Rate / NATS", METRICS["cpu_us"], "CPU / NATS"], rows, labels=2)


def batches(results: Results) -> str:
    return median_table(results, BATCHES, ("sends_per_s", "sends_p50_ms", "cpu_us"))


def compared_metrics(load: Load) -> Sequence[str]:
    if not load.connections:
        return "cpu_percent", "switches_per_s"
    if load.ack and not load.rate:
        return "reads_per_s", "cpu_us"
    return ("reads_p50_ms", "reads_p99_ms", "cpu_percent") if load.rate else ("sends_per_s", "sends_p50_ms", "cpu_us")


def comparison(results: Results, cases: Sequence[Case]) -> str:
    """The two builds, in each case that both can run."""
    rows = [[case.title, METRICS[metric], median(results, case, metric), median(results, case.old(), metric),
             ratio(results, case, case.old(), metric)]
            for case in cases if case.setup.system is System.TRIREME and case.old() in results for metric in compared_metrics(case.load)]
    return table(["Workload", "Metric", "New", "Old", "New / old"], rows, labels=2)


@dataclasses.dataclass(frozen=True)
class Section:
    """Cases that alternate with each other."""

    cases: Sequence[Case]
    render: Callable[[Results], str]
    caption: str
    needs_go: bool = False


SECTIONS = {
    "throughput": Section(THROUGHPUT, throughput, "Send rate and p50. NATS has three replicas and `sync_interval: always`.", needs_go=True),
    "pipeline": Section(PIPELINE, pipeline, "Latency runs from the send to the confirmed acknowledgment.", needs_go=True),
    "grpc": Section(GRPC, grpc, "The pop pipeline, with a call for each send and each acknowledgment.", needs_go=True),
    "batches": Section(BATCHES, batches, "Each connection has one batch in flight."),
    "cost": Section(COST, cost, "Totals of the three broker processes. At 1 × 1, each message is a log entry of its own."),
    "latency": Section(LATENCY, latency, "Producers and consumers connect to the leader, unless a row says otherwise."),
    "overhead": Section(OVERHEAD, overhead, "Relative to plaintext remoting to the leader. gRPC, also in plaintext, has a different "
                        "load generator, so compare its CPU time too.", needs_go=True),
    "delay": Section(DELAY, delay, "A relay on the same machine delays the traffic between the nodes.", needs_go=True),
}
