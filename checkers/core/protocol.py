"""The checker protocol: a function from a history to a verdict, under a time limit."""

from __future__ import annotations

from collections.abc import Callable, Set
from dataclasses import KW_ONLY, dataclass, field
from typing import Final, Protocol, get_args

from splitbrain.base import deadline
from splitbrain.formats.validate import find_functions
from splitbrain.history import History
from splitbrain.verdicts.verdict import AnomalyKind, Role, Verdict

SEARCH_HARD_LIMIT: Final = 1.1
CHECKER_HARD_LIMIT: Final = 1.2
VERIFICATION_HARD_LIMIT: Final = 1.4
"""Hard limits, as multiples of the budget: for a search, for a whole checker, and for certificate verification.

At a hard limit, the next `deadline.check_deadline` raises, or the checker's process is killed. See `Budget.limit_s`.
"""
GRACE_MIN_S: Final = 0.25
"""The minimum time for work that starts late, such as the statistics of a run."""
REGISTER_MODELS: Final = ("cas-register", "register", "session")
"""The models whose operations are read, write and cas."""


@dataclass(frozen=True)
class Budget:
    """The time and memory limits of a check.

    The checker polls `spent`, and returns "unknown" with a reason once it is true. The process of a checker that does
    not poll is killed after CHECKER_HARD_LIMIT times the budget.

    Attributes:
        seconds: The time limit, in seconds of wall time from `started_ns`.
        now_ns: The clock, in nanoseconds; tests pass a fake one.
        started_ns: When the check started, by `now_ns`. The default is the time of construction.
        mebibytes: Additional memory that the process may use; 0 means no limit. `separate_process.py` enforces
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
        """Whether the time limit has been reached."""
        return self.now_ns() - self.started_ns > self.seconds * 1e9

    def left_s(self) -> float:
        """The remaining seconds, at least 0."""
        return max(0.0, self.seconds - self._measure_elapsed_s())

    def limit_s(self, factor: float) -> float:
        """The remaining seconds until a hard limit of `factor` the budget.

        The grace period is computed as if the budget were two seconds longer, so that even a tiny budget leaves time to
        report why nothing was decided.
        """
        end_s = factor * self.seconds + 2 * (factor - 1)
        return max(GRACE_MIN_S, end_s - self._measure_elapsed_s())

    def _measure_elapsed_s(self) -> float:
        return (self.now_ns() - self.started_ns) / 1e9

    def report(self, progress: str) -> None:
        """Report progress. This is cheap and may be called often."""
        if self.listener is not None:
            self.listener(progress)


@dataclass(frozen=True)
class CheckerInfo:
    """A checker's metadata. Only the name is required.

    Attributes:
        name: Must be unique. It pairs a verdict with its verifier, and names the file of its certificate.
        role: How its result affects the outcome of a run; see `splitbrain.verdicts.verdict.Role`.
        guarantees: The guarantees that a "valid" verdict establishes, the most general first, named as in
            `System.guarantees`. None means one guarantee with the checker's name, or none if the checker only measures.
        title: The property that it checks, for the sentence "... held."; "" for the names of the guarantees.
        kinds: The anomaly types that it reports. Those in `checkers.core.kinds` need not be listed.
        needs_real_time: Whether it relies on the order of events of different sessions. If a history has no such
            order, its violations become "unknown".
        polls_budget: Whether it always returns soon after `Budget.spent` becomes true. If not, it runs in a separate
            process, which is killed at the time limit.
        verifier_events_per_s: The speed of a verifier that confirms nothing until it has read the whole history. It is
            started only if it can finish at this speed. 0 for one that works key by key, and may be stopped anywhere.
        per_key: Whether it checks each key independently, and reports at most one anomaly for each.
        checks_prefixes: Whether a violation in a prefix of a history is also a violation in the whole history.
            Pending operations count as indeterminate, and versions are left out. If so, the checker can
            stop a run: see `checkers.core.watching`.
        models: The models that it supports. It is not run on a history with other functions than theirs. () leaves it
            to the checker to reject a function that it does not know.
        unsupported: Functions of these models that it cannot check.
        needs_unique_writes: Whether it may be unable to decide if a key gets the same value twice.
        needs_dequeues: Whether each `drain` of a queue must be expanded into dequeues before it checks a file.
        accepts_columns: Whether it can check a long file of transactions that was read straight into columns.
        cost: Its running time, for `splitbrain list checkers`. n is the number of operations, s that of sessions, and k
            the largest number of concurrent operations. "search" is exponential in k at worst.
        source: The source of its algorithm, such as a paper.
    """

    name: str
    _: KW_ONLY
    role: Role = "guarantee"
    guarantees: tuple[str, ...] | None = None
    title: str = ""
    kinds: tuple[AnomalyKind, ...] = ()
    needs_real_time: bool = True
    polls_budget: bool = False
    verifier_events_per_s: int = 0
    per_key: bool = False
    checks_prefixes: bool = False
    models: tuple[str, ...] = ()
    unsupported: tuple[str, ...] = ()
    needs_unique_writes: bool = False
    needs_dequeues: bool = False
    accepts_columns: bool = False
    cost: str = ""
    source: str = ""

    def __post_init__(self) -> None:
        if self.role not in get_args(Role):
            raise ValueError(f"the role of a checker is one of {', '.join(get_args(Role))}, not {self.role!r}")
        if self.guarantees is None:
            guarantees = (self.name,) if self.role in ("guarantee", "advisory") else ()
            object.__setattr__(self, "guarantees", guarantees)

    @property
    def checked(self) -> tuple[str, ...]:
        """The guarantees, with the default filled in."""
        return self.guarantees or ()

    def list_unknown(self, model: str, functions: Set[str]) -> list[str]:
        """List the functions of a history with this model that the checker does not understand.

        A history whose model is not among `models`, such as a plugin's, must fit the first of them.
        """
        known = find_functions(model if model in self.models else self.models[0]) if self.models else {}
        return sorted(f for f in functions if f in self.unsupported or (known and f not in known))


class Checker(Protocol):
    """A pure function from a history to a verdict, like Jepsen's `Checker` protocol."""

    @property
    def info(self) -> CheckerInfo:
        """The checker's name and other metadata."""

    def check(self, history: History, budget: Budget) -> Verdict:
        """Check a history, and return a verdict whose `answer` is "valid", "invalid" or "unknown".

        A "valid" verdict must list no anomalies. The caller turns an exception or a malformed verdict into an "unknown"
        verdict.

        Args:
            budget: The time limit. Once `budget.spent()` is true, return "unknown" with a reason.
        """
