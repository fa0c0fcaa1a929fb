"""Wraps an advisory checker: if it returns "unknown", the outcome of the run is unaffected.

    Advisory(Linearizability("queue"))    exactly-once decides the outcome; the order is checked where possible

A violation that it finds counts like any other.

    >>> from splitbrain.checkers.staleness import Staleness
    >>> Advisory(Staleness()).info.role
    'advisory'
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from splitbrain.checkers.core.protocol import Budget, Checker, CheckerInfo
from splitbrain.history import History
from splitbrain.verdicts.verdict import Verdict


@dataclass(frozen=True)
class Advisory:
    """An advisory checker, whose "unknown" does not make a run inconclusive."""

    checker: Checker

    @property
    def info(self) -> CheckerInfo:
        return replace(self.checker.info, role="advisory")

    def check(self, history: History, budget: Budget) -> Verdict:
        return self.checker.check(history, budget)
