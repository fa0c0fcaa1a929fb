"""The kinds of anomalies that break session guarantees."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import Final

from splitbrain.checkers.sessions.definition import GUARANTEES
from splitbrain.verdicts.verdict import AnomalyKind


def _list_combined_kinds() -> Iterator[AnomalyKind]:
    """Yield a kind for each set of guarantees that can fail together, though each holds by itself."""
    for size in range(2, len(GUARANTEES) + 1):
        for guarantees in combinations(GUARANTEES, size):
            names = " with ".join(guarantee.replace("-", " ") for guarantee in guarantees)
            yield AnomalyKind(
                name="+".join(guarantees),
                headline="No order of writes explains what clients saw",
                one=f"violation of {names}",
                many=f"violations of {names}",
                cause="stale read",
            )


KINDS: Final = (
    AnomalyKind(
        name="read-your-writes",
        headline="Clients missed their own writes",
        single="A client missed its own write",
        one="read missed the client's own write",
        many="reads missed the client's own write",
        severity=58,
        cause="stale read",
    ),
    AnomalyKind(
        name="monotonic-reads",
        headline="Clients went back in time",
        single="A client went back in time",
        one="read went back in time",
        many="reads went back in time",
        severity=57,
        cause="stale read",
    ),
    AnomalyKind(
        name="monotonic-writes",
        headline="A client's writes were seen out of order",
        one="violation of monotonic writes",
        many="violations of monotonic writes",
        cause="stale read",
    ),
    AnomalyKind(
        name="writes-follow-reads",
        headline="A write was seen without what its client had read",
        one="violation of writes follow reads",
        many="violations of writes follow reads",
        cause="stale read",
    ),
    AnomalyKind(
        name="causal",
        headline="An effect was seen without its cause",
        one="violation of causality",
        many="violations of causality",
        cause="stale read",
    ),
    AnomalyKind(
        name="non-sequential",
        headline="No order of the operations explains what clients saw",
        one="violation of sequential consistency",
        many="violations of sequential consistency",
        cause="stale read",
    ),
    AnomalyKind(
        name="write-order",
        headline="No order of writes explains what clients saw",
        one="cycle of writes",
        many="cycles of writes",
        cause="lost write",
    ),
    *_list_combined_kinds(),
)
