"""Records the anomalies that a checker has proven, so that they survive a timeout.

    with collecting_proven() as anomalies:
        checker.check(history, budget)       # calls record_proven(anomaly), and then runs out of time

`checkers.core.verdict_builders.record_anomaly` records every anomaly that it builds.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from splitbrain.verdicts.verdict import Anomaly

PROVEN_MAX: Final = 100
_proven: ContextVar[list[Anomaly] | None] = ContextVar("proven", default=None)


@contextmanager
def collecting_proven() -> Iterator[list[Anomaly]]:
    """Collect the first anomalies that are proven in the block."""
    anomalies: list[Anomaly] = []
    token = _proven.set(anomalies)
    try:
        yield anomalies
    finally:
        _proven.reset(token)


def record_proven(anomaly: Anomaly) -> Anomaly:
    """Record an anomaly that is certain, and return it."""
    anomalies = _proven.get()
    if anomalies is not None and len(anomalies) < PROVEN_MAX:
        anomalies.append(anomaly)
    return anomaly
