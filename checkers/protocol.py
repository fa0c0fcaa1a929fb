"""Defines what a checker is: a function from a history to a verdict, within a budget."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from splitbrain.harness.base import deadline
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Verdict

SEARCH_ENDS: Final = 1.1
CHECKERS_END: Final = 1.2
RECHECK_ENDS: Final = 1.4
"""Hard limits, as multiples of the budget: for a search, for a whole checker, and for the re-check of certificates.

They keep a check within twice its budget even if it never calls `Budget.spent`. See `Budget.limit_s`.
"""
LEAST_S: Final = 0.25
"""The minimum time for work that starts late, such as the statistics of a run."""


@dataclass(frozen=True)
class Budget:
    """How long a checker may take. The checker polls `spent`, and answers "unknown" with a reason once it is true.

    `checkers.compose` stops a checker that does not poll after CHECKERS_END times the budget.

    Attributes:
        seconds: Wall time from `started_ns`.
        now_ns: The clock; tests pass their own.
        mebibytes: Additional memory that the process may use; 0 means no limit. `checkers.separate_process` enforces
            it, so a checker need not.
        listener: Called with the progress of a checker, such as "3 of 40 keys decided".
        on_checker: Called with the name of each checker when it begins.
    """

    seconds: float = 120.0
    now_ns: Callable[[], int] = field(default_factory=lambda: deadline.now_ns)
    started_ns: int = field(default=-1)
    mebibytes: int = 0
    listener: Callable[[str], None] | None = None
    on_checker: Callable[[str], None] | None = None

    def __post_init__(self) -> None:
        if self.started_ns < 0:
            object.__setattr__(self, "started_ns", self.now_ns())

    def spent(self) -> bool:
        """Whether the time is used up."""
        return self.now_ns() - self.started_ns > self.seconds * 1e9

    def left_s(self) -> float:
        """The remaining seconds, at least 0."""
        return max(0.0, self.seconds - (self.now_ns() - self.started_ns) / 1e9)

    def limit_s(self, times: float) -> float:
        """The remaining seconds until a hard limit of `times` the budget.

        The grace period is computed as if the budget were two seconds longer, so that even a tiny budget leaves time to
        report why nothing was decided.
        """
        end_s = times * self.seconds + 2 * (times - 1)
        return max(LEAST_S, end_s - (self.now_ns() - self.started_ns) / 1e9)

    def report(self, progress: str) -> None:
        """Report progress. This is cheap and may be called often."""
        if self.listener is not None:
            self.listener(progress)


LEFT: Final = " keys were decided; not "
"""Separates the number of decided keys from the names of the others in the reason of an "unknown" verdict."""


def left_over(why: str, decided: int, names: Sequence[str], shown: int) -> str:
    """Say how many keys were decided: the reason of an "unknown" verdict.

    Args:
        why: Why the others were not.
        decided: The number of decided keys.
        names: The names of the others.
        shown: How many of them to name.
    """
    more = f" and {len(names) - shown} more" if len(names) > shown else ""
    return f"{why}: {decided} of {decided + len(names)}{LEFT}{', '.join(names[:shown])}{more}."


class Checker(Protocol):
    """A pure function of a history."""

    @property
    def name(self) -> str:
        """The name under which the checker is registered."""

    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge a history. The caller turns an exception into an "unknown" verdict."""
