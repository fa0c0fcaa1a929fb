"""Runs a checker that needs real time on a history that has none.

A header with "order": "session" says that only the events of each session are in order. If such a history is valid in
the order of its file, it is valid. Otherwise another order might be, so the result is "unknown". Checkers without
`needs_real_time` run unchanged.

    >>> from splitbrain.checkers.linearizability import Linearizability
    >>> Untimed(Linearizability("queue")).info.name
    'linearizability'
"""

from __future__ import annotations

from dataclasses import dataclass

import msgspec

from splitbrain.checkers.core.protocol import Budget, Checker, CheckerInfo
from splitbrain.history import Header, History
from splitbrain.verdicts.verdict import Verdict


def adapt_to_event_order(checker: Checker, header: Header) -> Checker:
    """Wrap a checker in `Untimed` if it needs real time and the history has none."""
    if header.order == "session" and checker.info.needs_real_time:
        return Untimed(checker)
    return checker


@dataclass(frozen=True)
class Untimed:
    """Runs a real-time checker on the order of the file, and turns its violations into "unknown"."""

    checker: Checker

    @property
    def info(self) -> CheckerInfo:
        return self.checker.info

    def check(self, history: History, budget: Budget) -> Verdict:
        return _weaken_verdict(self.checker.check(history, budget))


def _weaken_verdict(verdict: Verdict) -> Verdict:
    """Weaken a verdict that relies on real time, for a history that has none."""
    if verdict.answer == "valid":
        summary = f"{verdict.summary} This assumes that events occurred in file order."
        return msgspec.structs.replace(verdict, summary=summary)
    if verdict.answer == "unknown":
        return verdict
    return Verdict(
        checker=verdict.checker,
        answer="unknown",
        summary="Another order of the events might be valid.",
        counts={**verdict.counts, "anomalies": 0},
        reason="the header declares session order only, and this checker needs real-time order.",
    )
