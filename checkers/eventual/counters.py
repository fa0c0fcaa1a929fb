"""Eventually consistent counters.

A final read must return the sum of all additions that were acknowledged before it began, and of any subset of those
that are indeterminate or overlap it. Other reads may return anything.

    add 3 → ok, add 5 → timeout        a final read may return 3 or 8, but not 4

Limits: subset sum is hard in general. With more than SUMS_MAX possible sums, or with fractions, nothing is decided.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.eventual.final_reads import describe_read
from splitbrain.checkers.finding import finding
from splitbrain.checkers.wording import format_count, format_value
from splitbrain.harness.base.deadline import checkpoint, with_checkpoints
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import Anomaly

SUMS_MAX: Final = 1_000_000


class UnlistableSumsError(Exception):
    """The sums of a counter cannot be listed. The message says why."""


def find_anomalies(history: History, adds: Sequence[Call], final_reads: Sequence[Call]) -> Iterator[Anomaly]:
    """Judge the final reads of one counter that succeeded. A read of null counts as 0.

    Raises:
        UnlistableSumsError: See the limits above.
    """
    initial = history.header.initial or 0
    possible = [add for add in adds if add.ok or add.indeterminate]
    if any(type(amount) is not int for amount in (initial, *(add.argument for add in possible))):
        raise UnlistableSumsError("a counter has amounts that are not whole numbers")
    optional: list[int] = []
    sums = {0}
    for read in final_reads:
        checkpoint()
        certain = [add for add in possible if add.response < read.invoke]
        amounts = [add.argument for add in possible if add.invoke < read.response and add.response > read.invoke]
        if amounts != optional:  # mostly, all final reads have the same
            optional = amounts
            sums = _list_sums(optional)
        total = initial + sum(add.argument for add in certain)
        value = 0 if read.result is None else read.result
        if type(value) in (int, float) and value - total in sums:
            continue
        sentence = (
            f"{describe_read(history, read, 'counter')} returns {format_value(read.result)}, but after"
            f" {format_count(len(certain), 'acknowledged addition')} the sum is {total:,}."
        )
        if optional:
            sentence += f" No choice among the {len(optional):,} that may also have happened gives the difference."
        yield finding("wrong-final-sum", "eventual:sum", certain[-1:], read, sentence)


def _list_sums(amounts: Sequence[int]) -> set[int]:
    """The sums of all subsets."""
    sums = {0}
    for amount, count in Counter(amounts).items():
        # Bundles of 1, 2, 4, … and the rest add up to any number of copies: 10 copies are 1 + 2 + 4 + 3.
        bundle = 1
        while count:
            checkpoint()
            taken = min(bundle, count)
            sums |= {total + taken * amount for total in sums}
            if len(sums) > SUMS_MAX:
                raise UnlistableSumsError(f"the indeterminate additions have more than {SUMS_MAX:,} possible sums")
            count -= taken
            bundle *= 2
    return sums


def pair_lagging(initial: int, adds: Sequence[Call], reads: Sequence[Call]) -> Iterator[tuple[Call, Call]]:
    """For each read that certainly lags: an addition such that the read lacks it or an earlier one, and the read.

    Suppose that a read has the first k acknowledged additions, and any others that have begun. Then it is at least the
    positive ones among the k plus all negative ones, and at most the other way round. Both bounds tighten as k grows.
    """
    begun = [add for add in adds if add.ok or add.indeterminate]
    invokes = [add.invoke for add in begun]
    begun_up, begun_down = _accumulate_by_sign(begun)
    acknowledged = sorted((add for add in adds if add.ok), key=lambda add: add.response)
    acknowledged_up, acknowledged_down = _accumulate_by_sign(acknowledged)
    for read in with_checkpoints(reads):
        if type(read.result) is not int:
            continue
        value = read.result - initial
        count = bisect_left(invokes, read.response)
        within_lower = bisect_right(acknowledged_up, value + begun_down[count])
        within_upper = bisect_right(acknowledged_down, begun_up[count] - value)
        included = min(within_lower, within_upper) - 1  # -1 if no lag explains the value
        if 0 <= included < len(acknowledged) and acknowledged[included].response < read.invoke:
            yield acknowledged[included], read


def _accumulate_by_sign(adds: Sequence[Call]) -> tuple[list[int], list[int]]:
    """For each prefix, from the empty one: by how much it raises the counter, and by how much it lowers it."""
    up = accumulate((max(add.argument, 0) for add in adds), initial=0)
    down = accumulate((max(-add.argument, 0) for add in adds), initial=0)
    return list(up), list(down)
