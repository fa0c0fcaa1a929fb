"""The anomaly types of transactions, mostly named as in Adya's thesis and in Elle."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product
from typing import Final

from splitbrain.checkers.transactions.cycles import NAMES, SUFFIXES
from splitbrain.verdicts.verdict import AnomalyKind

_CYCLE_TITLES: Final = {
    "G0": "Write cycle",
    "G1c": "Circular information flow",
    "G-single": "Read skew",
    "G-nonadjacent": "Long fork",
    "G2-item": "Write skew",
}
_ORDER_TITLES: Final = {"-process": "Session order violated", "-realtime": "Real-time order violated"}
"""The titles of cycles that need session or real-time edges, by suffix. G2-item remains a write skew."""


def _list_cycle_kinds() -> Iterator[AnomalyKind]:
    """Yield an anomaly type for each of Adya's cycles, with and without edges of session order or real time."""
    for stem, suffix in product(NAMES.values(), SUFFIXES.values()):
        name = stem + suffix
        title = _CYCLE_TITLES[stem] if stem == "G2-item" else _ORDER_TITLES.get(suffix, _CYCLE_TITLES[stem])
        yield AnomalyKind(
            name=name,
            headline=f"{title} ({name})",
            one=f"{name} cycle",
            many=f"{name} cycles",
            cause="stale read",
        )


KINDS: Final = (
    AnomalyKind(
        name="duplicate-elements",
        headline="Duplicate appends",
        one="list shows a value twice",
        many="lists show a value twice",
        severity=89,
    ),
    AnomalyKind(
        name="G1a",
        headline="Aborted read (G1a)",
        one="read shows a failed transaction",
        many="reads show a failed transaction",
        severity=81,
        forbidden_from="read-committed",
    ),
    AnomalyKind(
        name="vanished-row",
        headline="Lost rows",
        single="Lost row",
        one="read lacks a row that was never deleted",
        many="reads lack a row that was never deleted",
        severity=80,
    ),
    AnomalyKind(
        name="lost-start",
        headline="Lost initial elements of a list",
        one="read lacks the initial elements",
        many="reads lack the initial elements",
        severity=80,
        cause="stale read",
    ),
    AnomalyKind(
        name="dirty-update",
        headline="Dirty update",
        one="append follows a failed one",
        many="appends follow a failed one",
        severity=78,
        forbidden_from="read-committed",
    ),
    AnomalyKind(
        name="internal",
        headline="Internal consistency violated: a transaction missed its own write",
        one="read misses a write of its own transaction",
        many="reads miss a write of their own transaction",
        severity=59,
        forbidden_from="read-committed",
    ),
    AnomalyKind(
        name="phantom",
        headline="Phantom: a predicate read missed a matching row",
        one="predicate read missed a row",
        many="predicate reads missed rows",
        severity=52,
        cause="stale read",
    ),
    AnomalyKind(
        name="stray-row",
        headline="Predicate read returned a non-matching row",
        one="predicate read returned a wrong row",
        many="predicate reads returned wrong rows",
        severity=51,
    ),
    AnomalyKind(
        name="G1b",
        headline="Intermediate read (G1b)",
        one="read shows an intermediate value (G1b)",
        many="reads show an intermediate value (G1b)",
        severity=50,
        forbidden_from="read-committed",
    ),
    AnomalyKind(
        name="fractured-read",
        headline="Fractured read",
        one="fractured read",
        many="fractured reads",
        severity=49,
        cause="stale read",
    ),
    AnomalyKind(
        name="incompatible-order",
        headline="Incompatible version orders",
        one="pair of reads shows conflicting lists",
        many="pairs of reads show conflicting lists",
        severity=48,
        cause="lost write",
    ),
    AnomalyKind(
        name="write-order",
        headline="Reordered or lost appends within a transaction",
        one="pair of appends is out of order",
        many="pairs of appends are out of order",
        severity=50,
        cause="lost write",
    ),
    AnomalyKind(
        name="non-monotonic-read",
        headline="Monotonic atomic view violated",
        one="read misses a transaction that an earlier step saw",
        many="reads miss a transaction that an earlier step saw",
        severity=49,
        cause="stale read",
    ),
    AnomalyKind(
        name="non-repeatable-read",
        headline="Non-repeatable read",
        one="transaction read two versions of a key",
        many="transactions read two versions of a key",
        severity=50,
        cause="stale read",
    ),
    AnomalyKind(
        name="missed-own-write",
        headline="Read-your-writes violated",
        one="transaction missed an earlier write of its client",
        many="transactions missed an earlier write of their client",
        severity=49,
        cause="stale read",
    ),
    AnomalyKind(
        name="went-back",
        headline="Monotonic reads violated",
        one="transaction missed what its client had seen",
        many="transactions missed what their client had seen",
        severity=49,
        cause="stale read",
    ),
    AnomalyKind(
        name="causality-violation",
        headline="Causal consistency violated",
        one="violation of causality",
        many="violations of causality",
        cause="stale read",
    ),
    *_list_cycle_kinds(),
)
