"""The kinds of anomalies of transactions."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product
from typing import Final

from splitbrain.checkers.transactions.cycles import NAMES, SUFFIXES
from splitbrain.verdicts.verdict import AnomalyKind

_CYCLE_HEADLINES: Final = {
    "G0": "Transactions overwrote each other in a cycle",
    "G0-process": "Writes took effect against the order of a client",
    "G0-realtime": "Writes took effect against the order in which they happened",
    "G1c": "Transactions built on each other in a cycle",
    "G1c-process": "Transactions took effect against the order of a client",
    "G1c-realtime": "Transactions took effect against the order in which they happened",
    "G-single": "A transaction missed one that it builds on: read skew",
    "G-single-process": "A transaction missed an earlier one",
    "G-single-realtime": "A transaction missed an earlier one",
    "G-nonadjacent": "Transactions saw writes in different orders: long fork",
    **{f"G2-item{suffix}": "Transactions contradict each other: write skew" for suffix in SUFFIXES.values()},
}


def _list_cycle_kinds() -> Iterator[AnomalyKind]:
    """Yield a kind for each of Adya's cycles, with and without edges of session order or real time."""
    for stem, suffix in product(NAMES.values(), SUFFIXES.values()):
        name = stem + suffix
        yield AnomalyKind(
            name=name,
            headline=_CYCLE_HEADLINES.get(name, "Transactions contradict each other"),
            one=f"group of transactions in a cycle ({name})",
            many=f"groups of transactions in a cycle ({name})",
            cause="stale read",
        )


KINDS: Final = (
    AnomalyKind(
        name="duplicate-elements",
        headline="Values were appended twice",
        one="list shows a value twice",
        many="lists show a value twice",
        severity=89,
    ),
    AnomalyKind(
        name="G1a",
        headline="A failed transaction was read",
        one="read shows a failed transaction",
        many="reads show a failed transaction",
        severity=81,
        forbidden_from="read-committed",
    ),
    AnomalyKind(
        name="vanished-row",
        headline="Rows vanished that nobody deleted",
        single="A row vanished that nobody deleted",
        one="read lacks a row that nobody deleted",
        many="reads lack a row that nobody deleted",
        severity=80,
    ),
    AnomalyKind(
        name="lost-start",
        headline="A list lost the elements that it began with",
        one="read lacks the initial elements",
        many="reads lack the initial elements",
        severity=80,
        cause="stale read",
    ),
    AnomalyKind(
        name="dirty-update",
        headline="A committed append built on a failed one",
        one="append follows a failed one",
        many="appends follow a failed one",
        severity=78,
        forbidden_from="read-committed",
    ),
    AnomalyKind(
        name="internal",
        headline="A transaction missed its own write",
        one="read misses a write of its own transaction",
        many="reads miss a write of their own transaction",
        severity=59,
        forbidden_from="read-committed",
    ),
    AnomalyKind(
        name="phantom",
        headline="A search missed an object that it should have found",
        one="search missed an object",
        many="searches missed objects",
        severity=52,
        cause="stale read",
    ),
    AnomalyKind(
        name="stray-row",
        headline="A search returned an object that it did not ask for",
        one="search returned a wrong object",
        many="searches returned wrong objects",
        severity=51,
    ),
    AnomalyKind(
        name="G1b",
        headline="A transaction was read halfway through",
        one="read shows an intermediate value (G1b)",
        many="reads show an intermediate value (G1b)",
        severity=50,
        forbidden_from="read-committed",
    ),
    AnomalyKind(
        name="fractured-read",
        headline="A transaction was seen in part",
        one="read shows a part of a transaction",
        many="reads show a part of a transaction",
        severity=49,
        cause="stale read",
    ),
    AnomalyKind(
        name="incompatible-order",
        headline="Clients saw conflicting lists",
        one="pair of reads shows conflicting lists",
        many="pairs of reads show conflicting lists",
        severity=48,
        cause="lost write",
    ),
    AnomalyKind(
        name="write-order",
        headline="The appends of a transaction were reordered or lost",
        one="pair of appends is out of order",
        many="pairs of appends are out of order",
        severity=50,
        cause="lost write",
    ),
    AnomalyKind(
        name="non-monotonic-read",
        headline="A transaction was seen, and then missed",
        one="read misses a transaction that an earlier step saw",
        many="reads miss a transaction that an earlier step saw",
        severity=49,
        cause="stale read",
    ),
    AnomalyKind(
        name="non-repeatable-read",
        headline="A transaction read two versions of one key",
        one="transaction read two versions of a key",
        many="transactions read two versions of a key",
        severity=50,
        cause="stale read",
    ),
    AnomalyKind(
        name="missed-own-write",
        headline="Clients missed their own writes",
        single="A client missed its own write",
        one="transaction missed an earlier write of its client",
        many="transactions missed an earlier write of their client",
        severity=49,
        cause="stale read",
    ),
    AnomalyKind(
        name="went-back",
        headline="Clients went back in time",
        single="A client went back in time",
        one="transaction missed what its client had seen",
        many="transactions missed what their client had seen",
        severity=49,
        cause="stale read",
    ),
    AnomalyKind(
        name="causality-violation",
        headline="An effect was seen without its cause",
        one="violation of causality",
        many="violations of causality",
        cause="stale read",
    ),
    *_list_cycle_kinds(),
)
