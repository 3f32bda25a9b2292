"""Results, and the tables that docs/clients.md shows."""

import dataclasses
import enum
from collections.abc import Sequence

from .sdk import Sdk

# The columns of the feature table, and the cases that each stands for.
FEATURES = {
    "batch": ("batch",),
    "FIFO": ("fifo",),
    "delay": ("delayed",),
    "recall": ("recall",),
    "priority": ("priority",),
    "transactions": ("transactions", "check-back"),
    "SQL92": ("sql",),
    "push consumer": ("retries", "dead-letter", "dead-letter-fifo", "renewal"),
    "lite topics": ("lite-order", "lite-unsubscribe", "lite-dead-letter", "lite-shared", "lite-exclusive", "lite-wildcard"),
}
# The endpoints and the fault of each case.
PAUSE_CASES = {
    "leader-kills": ("all nodes", "leader killed"),
    "leader-kills-one-address": ("proxy", "leader killed"),
    "leader-hangs": ("proxy", "leader hangs"),
    "follower-hangs": ("proxy", "follower hangs"),
    "routed-follower-hangs": ("the leader", "follower hangs"),
}
PAUSES = ("sends", "receives", "FIFO receives", "slowest message")


class Outcome(enum.StrEnum):
    """How a case ended."""

    PASSED = "passed"
    FAILED = "failed"
    ABSENT = "absent"


@dataclasses.dataclass(frozen=True)
class Result:
    """One case of one SDK."""

    sdk: str
    case: str
    outcome: Outcome
    reason: str
    seconds: float
    # The longest pauses that it measured, in seconds.
    pauses: dict[str, float]


def markdown(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """A Markdown table."""
    lines = [f"| {' | '.join(row)} |" for row in [header, *rows]]
    return "\n".join([lines[0], "|" + "---|" * len(header), *lines[1:]])


def feature_cell(outcomes: set[Outcome | None]) -> str:
    """Summarizes the cases of one feature. `None` stands for a case that was not run."""
    if Outcome.FAILED in outcomes:
        return "**fails**"
    if None in outcomes:
        return "?"
    if Outcome.PASSED in outcomes:
        return "partly" if Outcome.ABSENT in outcomes else "yes"
    return "absent"


def feature_table(sdks: Sequence[Sdk], results: Sequence[Result]) -> str:
    """Which SDK has which feature."""
    outcomes = {(result.sdk, result.case): result.outcome for result in results}
    rows = [[sdk.title, *(feature_cell({outcomes.get((sdk.name, case)) for case in cases}) for cases in FEATURES.values())] for sdk in sdks]
    return markdown(["SDK", *FEATURES], rows)


def pause_table(sdks: Sequence[Sdk], results: Sequence[Result]) -> str:
    """Each SDK's longest pauses while nodes failed."""
    titles = {sdk.name: sdk.title for sdk in sdks}
    rows = [[titles[result.sdk], *PAUSE_CASES[result.case], *(f"{result.pauses[name]:.1f} s" for name in PAUSES)]
            for result in results if result.case in PAUSE_CASES and result.pauses]
    return markdown(["SDK", "endpoints", "fault", *PAUSES], rows)
