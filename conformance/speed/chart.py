"""The throughput section as an SVG bar chart. It has its own background, so it is legible on any page."""

import html
import statistics
from collections.abc import Iterator

from .model import Case, Load, Results, Setup, System
from .sections import SHAPES, SYSTEMS
from .tables import number, values

TITLE = "Messages per second: 1 KiB, three replicas, synced to disk"
WIDTH, MARGIN = 720, 20
HEADER_HEIGHT, PANEL_HEIGHT, ROW_HEIGHT = 84, 112, 24
BAR_LEFT, BAR_WIDTH_MAX, BAR_HEIGHT = 180, 450, 18
LABELS = {System.BASELINE: "Baseline (no broker)"}
STYLE = """
text { font-family: Helvetica, Arial, "DejaVu Sans", sans-serif; font-size: 13px; fill: #1f2328 }
.title { font-size: 16px; font-weight: bold }
.heading { font-weight: bold }
.card { fill: #ffffff; stroke: #d1d9e0 }
.range { stroke: #1f2328; fill: none }
.trireme { fill: #3d8bf2 }
.baseline { fill: #9198a1 }
.nats { fill: #d9822b }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc }
  .card { fill: #0d1117; stroke: #3d444d }
  .range { stroke: #f0f6fc }
}
"""


def text(x: float, y: float, content: str, style: str = "label") -> str:
    return f'<text class="{style}" x="{x:.0f}" y="{y:.0f}">{html.escape(content)}</text>'


def panel(results: Results, load: Load, top: int) -> Iterator[str]:
    """One load's bars, scaled from zero to its fastest round."""
    rates = {system: values(results, Case(load, Setup(system)), "sends_per_s") for system in SYSTEMS}
    scale = BAR_WIDTH_MAX / max(map(max, rates.values()))
    yield text(MARGIN, top, f"{load.connections} connection{'s' if load.connections > 1 else ''} × {load.in_flight} in flight", "heading")
    for row, (system, rounds) in enumerate(rates.items(), start=1):
        y, rate = top + row * ROW_HEIGHT, statistics.median(rounds)
        center, low, high = y - 5, BAR_LEFT + min(rounds) * scale, BAR_LEFT + max(rounds) * scale
        yield text(MARGIN, y, LABELS.get(system, system))
        yield (f'<rect class="{system.name.lower()}" x="{BAR_LEFT}" y="{center - BAR_HEIGHT // 2}" '
               f'width="{rate * scale:.1f}" height="{BAR_HEIGHT}"/>')
        yield f'<path class="range" d="M{low:.1f} {center - 4}v8m0 -4H{high:.1f}m0 -4v8"/>'
        yield text(high + 8, y, number(rate))


def chart(results: Results) -> str:
    height = HEADER_HEIGHT + len(SHAPES) * PANEL_HEIGHT - MARGIN
    return "\n".join([
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">',
        f"<title>{TITLE}</title>",
        f"<style>{STYLE}</style>",
        f'<rect class="card" x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="6"/>',
        text(MARGIN, 30, TITLE, "title"),
        text(MARGIN, 50, "Bars show the median of the rounds, and lines their range. Each load has its own scale."),
        *(element for index, load in enumerate(SHAPES) for element in panel(results, load, HEADER_HEIGHT + index * PANEL_HEIGHT)),
        "</svg>\n",
    ])
