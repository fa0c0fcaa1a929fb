"""Collects the results for the objects of a history, and builds a verdict from them.

A checker may be stopped at any checkpoint. The results recorded by then still count, so a slow object never hides the
violation of another.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Protocol

from msgspec.structs import replace

from splitbrain.checkers.core.calls import select_anomalies
from splitbrain.checkers.core.examples import with_anomalies
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability.steps import Undecided
from splitbrain.checkers.linearizability.wording import describe_key
from splitbrain.history import Header
from splitbrain.verdicts.verdict import UNDECIDED_KEYS_MAX, Anomaly, Answer, Verdict

UNDECIDED_SHOWN: Final = 5
REPORTED_EVERY: Final = 100
"""The number of search rounds, a few milliseconds each, between two progress reports."""

ObjectResult = list[int] | tuple[Anomaly, ...] | Undecided
"""The result for one object: its invocations in a legal order, its anomalies, or neither."""
Selection = Callable[[list[Anomaly]], tuple[Anomaly, ...]]
"""Selects the anomalies that a verdict lists, in their order."""


class PerKeyChecker:
    """The base of checkers that check each key as one object. `splitbrain check` can divide their work by key."""

    def divides(self, header: Header) -> bool:
        """Whether the keys of a history with this header are independent."""
        return True

    def select_anomalies(self, anomalies: list[Anomaly]) -> tuple[Anomaly, ...]:
        """Select the anomalies that a verdict lists."""
        return select_anomalies(anomalies)


def choose_summary(answer: Answer, *, invalid: str, valid: str) -> str:
    """Return the summary for the verdict's result."""
    summaries = {"invalid": invalid, "unknown": "Not every object could be decided.", "valid": valid}
    return summaries[answer]


class CheckedObject(Protocol):
    """A register, or an object of any other model."""

    @property
    def key(self) -> Any:
        """Its key."""

    @property
    def indeterminate(self) -> int:
        """The number of its indeterminate operations."""

    def __len__(self) -> int:
        """The number of its operations."""


@dataclass
class Tally:
    """The results so far, by object number.

    Attributes:
        total: The number of objects, or -1 until it is known.
        orders: The certificate of each linearizable object, such as {"key": "x", "order": [0, 3, 1]}.
        violations: The anomalies of each object that has any.
        undecided: Each undecided object, and the event before which it is known to be linearizable.
        searched: How many objects needed a search.
        unknowable: Why more time would not make the history valid, as a clause; or "".
    """

    total: int = -1
    orders: dict[int, dict[str, Any]] = field(default_factory=dict)
    violations: dict[int, tuple[Anomaly, ...]] = field(default_factory=dict)
    undecided: dict[int, tuple[CheckedObject, int]] = field(default_factory=dict)
    searched: int = 0
    unknowable: str = ""

    @property
    def decided(self) -> int:
        """The number of objects that have a linearization or an anomaly."""
        return len(self.orders) + len(self.violations)

    @property
    def anomalies(self) -> list[Anomaly]:
        """The anomalies of all objects."""
        return [anomaly for anomalies in self.violations.values() for anomaly in anomalies]

    @property
    def counts(self) -> dict[str, int]:
        """The counts that every verdict has."""
        return {"anomalies": len(self.anomalies), "keys": self.total}

    @property
    def answer(self) -> Answer:
        """The result for the whole history."""
        if self.violations:
            return "invalid"
        if self._is_incomplete():
            return "unknown"
        return "valid"

    def _is_incomplete(self) -> bool:
        return self.decided < self.total or (self.total == 0 and bool(self.unknowable))

    def record(self, number: int, target: CheckedObject, result: ObjectResult) -> None:
        """Record the result for an object, replacing an earlier one."""
        if isinstance(result, Undecided):
            self.undecided[number] = (target, result.until)
            return
        if isinstance(result, list):
            self.orders[number] = {"key": target.key, "order": result}
        else:
            self.violations[number] = result
        self.undecided.pop(number, None)

    def build_timeout_check(self, target: CheckedObject, budget: Budget) -> Callable[[], bool]:
        """Build the `is_out_of_time` callback for a search. It also reports progress periodically."""
        done = f"{self.decided} of {self.decided + len(self.undecided)} keys decided"
        budget.report(f"{done}, searching {describe_key(target.key)} ({len(target)} operations)")
        rounds = 0

        def is_out_of_time() -> bool:
            nonlocal rounds
            rounds += 1
            if rounds % REPORTED_EVERY == 0:
                budget.report(f"{done}, searched {describe_key(target.key)} for {rounds} rounds")
            return budget.spent()

        return is_out_of_time

    def build_verdict(
        self, checker: str, summary: str, counts: dict[str, int], budget: Budget, select: Selection = select_anomalies
    ) -> Verdict:
        """Combine the results for all objects."""
        orders = [self.orders[number] for number in sorted(self.orders)]
        undecided_keys = tuple(target.key for target, _ in self.undecided.values())
        verdict = Verdict(
            checker,
            answer=self.answer,
            summary=summary,
            counts=counts,
            reason=self._explain_undecided(budget) if self._is_incomplete() else "",
            certificate={"keys": orders} if self.answer == "valid" else {},
            undecided_keys=undecided_keys[:UNDECIDED_KEYS_MAX],
        )
        verdict = with_anomalies(verdict, self.anomalies, select(self.anomalies))
        return replace(verdict, anomalies=self.complete_anomalies(verdict.anomalies))

    def complete_anomalies(self, listed: Sequence[Anomaly]) -> tuple[Anomaly, ...]:
        """Add the details that are too expensive to compute for unlisted anomalies."""
        return tuple(listed)

    def _explain_undecided(self, budget: Budget) -> str:
        """Explain why some objects are undecided, and how far the search got."""
        if self.unknowable:
            cause = self.unknowable
        elif budget.spent():
            digits = 1 if budget.seconds > 1 else 3
            cause = f"The time limit of {round(budget.seconds, digits):g} s was reached"
        else:
            cause = "The search exceeded its memory limit"
        if self.total == 0:
            return f"{cause}."
        shortest_first = sorted(self.undecided.values(), key=lambda item: len(item[0]))
        names = [_describe_undecided(target, until) for target, until in shortest_first[:UNDECIDED_SHOWN]]
        unseen = self.total - self.decided - len(self.undecided)
        names += ["the next key"] * min(unseen, UNDECIDED_SHOWN - len(names))
        listed = ", ".join(names)
        unnamed = self.total - self.decided - len(names)
        if unnamed:
            listed += f" and {unnamed} more"
        return f"{cause}: {self.decided} of {self.total} keys were decided; not {listed}."


def _describe_undecided(target: CheckedObject, until: int) -> str:
    proven = f", linearizable before event {until}" if until else ""
    operations = f"{len(target)} operations, {target.indeterminate} of them indeterminate"
    return f"{describe_key(target.key)} ({operations}{proven})"
