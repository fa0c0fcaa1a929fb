"""The protocol of streaming checkers, which take one event after another.

A streaming checker returns each violation at the event that completes it. After any number of events, its verdict is
the offline checker's verdict on a history that ends there, or "unknown".
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from splitbrain.checkers.core.protocol import CheckerInfo
from splitbrain.harness.history.op import Op
from splitbrain.harness.verdicts.verdict import Anomaly, Verdict


class StreamingChecker(Protocol):
    """Judges a history while it is being recorded."""

    @property
    def info(self) -> CheckerInfo:
        """The name, role and guarantees of the offline checker."""

    def event(self, op: Op) -> Sequence[Anomaly]:
        """Process the next event, which may be a fault event. Returns the anomalies that it completes."""

    def verdicts(self) -> Sequence[Verdict]:
        """The verdicts on the events so far."""

    def held(self) -> int:
        """The number of items in memory, such as values, running operations and versions."""
