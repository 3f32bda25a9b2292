"""The closing line of every `run` command."""

import dataclasses


@dataclasses.dataclass
class Counts:
    """Cases by outcome. A retried case also counts under the outcome of its last attempt."""

    passed: int = 0
    failed: int = 0
    skipped: int = 0
    retried: int = 0

    def __str__(self) -> str:
        return ", ".join(f"{count} {name}" for name, count in dataclasses.asdict(self).items() if count or name in ("passed", "failed"))
