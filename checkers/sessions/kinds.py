"""The anomaly types that violate session guarantees."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import Final

from splitbrain.checkers.sessions.definition import GUARANTEES
from splitbrain.verdicts.verdict import AnomalyKind


def _list_combined_kinds() -> Iterator[AnomalyKind]:
    """Yield an anomaly type for each set of guarantees that can fail together, though each holds on its own."""
    for size in range(2, len(GUARANTEES) + 1):
        for guarantees in combinations(GUARANTEES, size):
            names = " with ".join(guarantee.replace("-", " ") for guarantee in guarantees)
            yield AnomalyKind(
                name="+".join(guarantees),
                headline="Session guarantees violated in combination",
                one=f"violation of {names}",
                many=f"violations of {names}",
                cause="stale read",
            )


KINDS: Final = (
    AnomalyKind(
        name="read-your-writes",
        headline="Read-your-writes violated",
        one="read missed the client's own write",
        many="reads missed the client's own write",
        severity=58,
        cause="stale read",
    ),
    AnomalyKind(
        name="monotonic-reads",
        headline="Monotonic reads violated",
        one="read was non-monotonic",
        many="reads were non-monotonic",
        severity=57,
        cause="stale read",
    ),
    AnomalyKind(
        name="monotonic-writes",
        headline="Monotonic writes violated",
        one="violation of monotonic writes",
        many="violations of monotonic writes",
        cause="stale read",
    ),
    AnomalyKind(
        name="writes-follow-reads",
        headline="Writes-follow-reads violated",
        one="violation of writes follow reads",
        many="violations of writes follow reads",
        cause="stale read",
    ),
    AnomalyKind(
        name="causal",
        headline="Causal consistency violated",
        one="violation of causality",
        many="violations of causality",
        cause="stale read",
    ),
    AnomalyKind(
        name="non-sequential",
        headline="Sequential consistency violated",
        one="violation of sequential consistency",
        many="violations of sequential consistency",
        cause="stale read",
    ),
    AnomalyKind(
        name="write-order",
        headline="Session guarantees violated: no consistent write order",
        one="cycle of writes",
        many="cycles of writes",
        cause="lost write",
    ),
    AnomalyKind(
        name="intermediate-read",
        headline="Intermediate read",
        one="read shows a value that its own transaction overwrote",
        many="reads show a value that its own transaction overwrote",
        severity=81,
    ),
    AnomalyKind(
        name="impossible-count",
        headline="Impossible count: no increments add up to it",
        one="read shows an impossible count",
        many="reads show an impossible count",
        severity=80,
    ),
    *_list_combined_kinds(),
)
