"""Statistics over rounds, formatted for Markdown tables."""

import math
import statistics
from collections.abc import Iterable, Sequence

from .model import Case, Results

ABSENT = "–"
METRICS = {
    "sends_per_s": "Messages/s",
    "sends_p50_ms": "p50 (ms)",
    "sends_p99_ms": "p99 (ms)",
    "reads_per_s": "Reads/s",
    "reads_p50_ms": "Send to receipt, p50 (ms)",
    "reads_p99_ms": "Send to receipt, p99 (ms)",
    "cpu_us": "Broker CPU per message (µs)",
    "cpu_percent": "Broker CPU (% of a core)",
    "proxy_cpu_us": "Proxy CPU per message (µs)",
    "proxy_cpu_percent": "Proxy CPU (% of a core)",
    "switches_per_s": "Context switches/s",
}


def number(value: float) -> str:
    """Rounds to three significant digits."""
    rounded = float(f"{value:.3g}")
    decimals = max(0, 2 - math.floor(math.log10(rounded))) if rounded else 0
    return f"{rounded:,.{decimals}f}"


def values(results: Results, case: Case, metric: str) -> list[float]:
    return [sample[metric] for sample in results.get(case, []) if metric in sample]


def median(results: Results, case: Case, metric: str) -> str:
    rounds = values(results, case, metric)
    return number(statistics.median(rounds)) if rounds else ABSENT


def ratio(results: Results, case: Case, reference: Case, metric: str = "sends_per_s", as_percent: bool = False) -> str:
    """The median and the range of the ratios within each round."""
    ours, theirs = values(results, case, metric), values(results, reference, metric)
    if case == reference or not ours or not theirs or 0 in theirs:
        return ABSENT
    ratios = [dividend / divisor for dividend, divisor in zip(ours, theirs, strict=True)]
    middle, low, high = statistics.median(ratios), min(ratios), max(ratios)
    if len(ratios) == 1:
        return f"{middle:.0%}" if as_percent else f"{middle:.2f}×"
    return f"{middle:.0%} ({low * 100:.0f}–{high:.0%})" if as_percent else f"{middle:.2f}× ({low:.2f}–{high:.2f})"


def table(header: Sequence[str], rows: Iterable[Sequence[str]], labels: int = 1) -> str:
    """A Markdown table. The columns after the first `labels` are right-aligned."""
    first, *rest = (f"| {' | '.join(row)} |" for row in [header, *rows])
    return "\n".join([first, "|" + "---|" * labels + "---:|" * (len(header) - labels), *rest])


def median_table(results: Results, cases: Iterable[Case], metrics: Sequence[str]) -> str:
    rows = ([case.title, *(median(results, case, metric) for metric in metrics)] for case in cases)
    return table(["Workload", *(METRICS[metric] for metric in metrics)], rows)
