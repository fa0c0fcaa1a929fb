"""Checks an order that is known up to ties against real time.

Often the results determine each operation's place in the order, its *rank*: the increment that returns 7 comes after
the one that returns 5. Operations of equal rank, such as reads of the same state, may come in any order. Then the
history is linearizable exactly if it has no *inversion*, an operation that ends before one of a lower rank begins:

    increment → 7   |-----|
                               |------|   increment → 5       rank 7 ended before rank 5 began

One sweep from the highest rank down finds all inversions. It takes O(n log n), for sorting.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import NamedTuple

from splitbrain.checkers.core.calls import Call
from splitbrain.history.operations import NEVER


class RankedCall(NamedTuple):
    """A call with its rank. Checkers build one per operation, so they pass the fields by position."""

    rank: int
    call: Call


def find_inversions(ranked: Iterable[RankedCall]) -> Iterator[tuple[RankedCall, RankedCall]]:
    """Yield (higher, lower) for each call `lower` that began after a call of a higher rank had ended.

    `higher` is the first to end among all calls of a higher rank.
    """
    current_rank = -1
    # Invariant: `first_above` ends first among all calls above the current rank, at `end_above`. `first_here` ends
    # first among the calls of the current rank that the sweep has passed, at `end_here`.
    first_above: RankedCall | None = None
    first_here: RankedCall | None = None
    end_above = NEVER
    end_here = NEVER
    for entry in sorted(ranked, key=itemgetter(0), reverse=True):
        rank, call = entry
        if rank != current_rank:
            if end_here < end_above:
                first_above = first_here
                end_above = end_here
            current_rank = rank
            end_here = NEVER
        if end_above < call.invoke and first_above is not None:
            yield first_above, entry
        if call.response < end_here:
            first_here = entry
            end_here = call.response


def order_by_rank(ranked: Sequence[RankedCall]) -> list[int]:
    """List the invocations by rank, and by time within a rank. This is a legal order if there is no inversion."""
    pairs = [(rank, call.invoke) for rank, call in ranked]
    return [invoke for _, invoke in sorted(pairs)]
