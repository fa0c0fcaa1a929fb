"""Which kinds of anomalies a weak setting can explain.

A setting that gives up a guarantee does not allow everything that breaks this guarantee:

    the setting allows      it explains
    stale reads             a read that misses a write
    lost writes             that, and updates that vanish or contradict each other
    a weaker isolation      what only a stronger level forbids

None of them explains a value that nobody wrote, a failed write that is read, or a crash.
"""

from __future__ import annotations

from typing import Final

from splitbrain.harness.verdicts import guarantees as levels

CONFLICTING_UPDATES: Final = "conflicting-updates"
"""The name of an anomaly that remains when all reads are left out of the history."""
NEED_A_LOSS: Final = frozenset(
    {
        CONFLICTING_UPDATES,
        "lost-write",
        "lost-update",
        "two-holders",
        "lock-order",
        "token-went-back",
        "token-repeated",
        "released-twice",
        "counted-twice",
        "incomparable-reads",
        "write-order",
        "refused-a-free-lock",
        "refused-its-holder",
        "duplicate-id",
        "duplicate-element",
        "incompatible-order",
    }
)
"""Anomalies that no stale read causes. An update must have been lost."""
CORRUPT: Final = frozenset(
    {
        "garbage-read",
        "vanished-row",
        "future-read",
        "aborted-read",
        "invented-element",
        "invented-message",
        "invented-event",
        "duplicate-elements",
        "G1a",
        "G1b",
        "dirty-update",
        "internal",
        "stray-row",
    }
)
"""Anomalies that show what was never committed. Neither stale reads nor lost writes cause them."""

_STRENGTHS: Final = {
    "garbage-read": levels.UNCOMMITTED,
    "vanished-row": levels.UNCOMMITTED,
    "duplicate-elements": levels.UNCOMMITTED,
    "G1a": levels.COMMITTED,
    "G1b": levels.COMMITTED,
    "dirty-update": levels.COMMITTED,
    "lost-update": levels.PARALLEL,
}
"""The weakest strength that forbids an anomaly, for those that depend neither on sessions nor on real time."""


def can_explain(anomaly: str, *, loses_writes: bool) -> bool:
    """Whether stale reads, and lost writes if `loses_writes`, can cause an anomaly of this kind.

    >>> can_explain("stale-read", loses_writes=False), can_explain("lost-update", loses_writes=False)
    (True, False)
    """
    if anomaly in NEED_A_LOSS:
        return loses_writes
    return anomaly not in CORRUPT


def is_forbidden(level: levels.Level, broken: levels.Level, anomaly: str) -> bool:
    """Whether an isolation level forbids an anomaly, for which a checker has named the level `broken`."""
    if anomaly in _STRENGTHS:
        return level.strength >= _STRENGTHS[anomaly]
    return level.implies(broken)
