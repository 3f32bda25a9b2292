"""The definition of a case."""

import dataclasses
from collections.abc import Callable

from .scenario import Scenario
from .sdk import Feature, Sdk


@dataclasses.dataclass(frozen=True)
class Case:
    """One test, which runs for every SDK that has the features it needs."""

    name: str
    run: Callable[[Scenario], None]
    needs: tuple[Feature, ...] = ()
    # It changes the whole cluster, so no other case may run beside it.
    is_exclusive: bool = False
    # `--quick` leaves it out.
    is_slow: bool = False
    # It kills nodes, so calls that its clients make in the background may fail.
    has_faults: bool = False
    # The one SDK that it applies to, if it does not test the SDK itself.
    only: Sdk | None = None
    # Install the other programs that it uses.
    installs: tuple[Callable[[], None], ...] = ()

    def applies_to(self, sdk: Sdk) -> bool:
        """Whether it is part of the SDK's run at all."""
        return self.only is None or self.only is sdk

    def why_absent(self, sdk: Sdk) -> str | None:
        """Why the SDK cannot run it, if so."""
        missing = [feature.value for feature in self.needs if feature not in sdk.features]
        return f"the SDK lacks {' and '.join(missing)}" if missing else sdk.defects.get(self.name)
