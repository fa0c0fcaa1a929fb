"""Watches a run with streaming checkers and reports the first violation.

    monitor = StreamMonitor([StreamingRegister(header)])
    monitor.event(op)       None, or a sentence as soon as something is wrong

Limits: stops at the first violation. The offline checkers find the others.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.streaming.protocol import StreamingChecker
from splitbrain.harness.history.op import Op
from splitbrain.harness.verdicts.verdict import Anomaly


class StreamMonitor:
    """Passes each event to several streaming checkers. `first` is the first anomaly that one of them has found."""

    def __init__(self, checkers: Sequence[StreamingChecker]) -> None:
        self.checkers = checkers
        self.first: Anomaly | None = None

    def event(self, op: Op) -> str | None:
        """Process an event. Returns a sentence at the first violation, and None otherwise."""
        if self.first is not None:
            return None
        for checker in self.checkers:
            for anomaly in checker.event(op):
                self.first = anomaly
                culprit = f"the operation at event {anomaly.culprit}"
                return f"{anomaly.guarantee} was broken by {culprit}: {anomaly.sentence}"
        return None
