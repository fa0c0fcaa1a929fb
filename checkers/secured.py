"""Keeps the anomalies that a checker has proven, in case it never reaches its verdict.

    with securing() as anomalies:
        checker.check(history, budget)       # calls secure(anomaly), and then runs out of time

`checkers.finding.finding` secures every anomaly that it builds.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from splitbrain.harness.history.verdict import Anomaly

SECURED_MAX: Final = 100
_secured: ContextVar[list[Anomaly] | None] = ContextVar("secured", default=None)


@contextmanager
def securing() -> Iterator[list[Anomaly]]:
    """Collect the first anomalies that are secured in the block."""
    anomalies: list[Anomaly] = []
    token = _secured.set(anomalies)
    try:
        yield anomalies
    finally:
        _secured.reset(token)


def secure(anomaly: Anomaly) -> Anomaly:
    """Note an anomaly that is certain, and return it."""
    anomalies = _secured.get()
    if anomalies is not None and len(anomalies) < SECURED_MAX:
        anomalies.append(anomaly)
    return anomaly
