"""Compares an order that is known up to ties with real time.

If results determine the position of each operation in the order (its rank), the history is linearizable exactly if no
operation ends before another one of a lower rank begins:

    increment → 7   |-----|
                               |------|   increment → 5       rank 7 ended before rank 5 began

Operations of equal rank may come in any order, like reads of the same state. A sweep from the highest rank down, with
the earliest end of everything above, finds every operation that begins too late. Sorted by rank, then by invocation,
the others are a legal order.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import NamedTuple

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.harness.history.operations import NEVER


class Placed(NamedTuple):
    """A call with its rank."""

    rank: int
    call: Call


def inversions(placed: Iterable[Placed]) -> Iterator[tuple[Placed, Placed]]:
    """Yield (higher, lower) for each call that began after one of a higher rank had ended; the earliest such one."""
    earliest: Placed | None = None
    higher_end = rank_end = NEVER  # the earliest end among higher ranks, and within this rank
    rank = -1
    first = None
    for entry in sorted(placed, key=itemgetter(0), reverse=True):
        call_rank, call = entry
        if call_rank != rank:
            if rank_end < higher_end:
                earliest = first
                higher_end = rank_end
            rank = call_rank
            rank_end = NEVER
        if higher_end < call.invoke and earliest is not None:
            yield earliest, entry
        if call.response < rank_end:
            first = entry
            rank_end = call.response


def order(placed: Sequence[Placed]) -> list[int]:
    """Sort invocations by rank. This is a legal order if there is no inversion."""
    return [invoke for _, invoke in sorted([(rank, call.invoke) for rank, call in placed])]
