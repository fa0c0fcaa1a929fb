"""How reports speak of the anomalies of transactions."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from splitbrain.checkers.transactions.cycles import NAMES, SUFFIXES
from splitbrain.harness.history.levels import SERIAL
from splitbrain.harness.history.verdict import AnomalyKind


def _list_cycle_kinds() -> Iterator[AnomalyKind]:
    """Yield a kind for each of Adya's cycles, with and without edges of session order or real time."""
    for strength, name in NAMES.items():
        skew = ": write skew" if strength == SERIAL else ""
        for suffix in SUFFIXES.values():
            cycle = f"transactions in a cycle ({name}{suffix})"
            yield AnomalyKind(
                name=f"{name}{suffix}",
                headline=f"Transactions contradict each other{skew}",
                one=f"group of {cycle}",
                many=f"groups of {cycle}",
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
    ),
    AnomalyKind(
        name="phantom",
        headline="A search missed an object that it should have found",
        one="search missed an object",
        many="searches missed objects",
        severity=52,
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
    ),
    AnomalyKind(
        name="fractured-read",
        headline="A transaction was seen in part",
        one="read shows a part of a transaction",
        many="reads show a part of a transaction",
        severity=49,
    ),
    AnomalyKind(
        name="incompatible-order",
        headline="Clients saw conflicting lists",
        one="pair of reads shows conflicting lists",
        many="pairs of reads show conflicting lists",
        severity=48,
    ),
    AnomalyKind(
        name="causality-violation",
        headline="An effect was seen without its cause",
        one="violation of causality",
        many="violations of causality",
    ),
    *_list_cycle_kinds(),
)
