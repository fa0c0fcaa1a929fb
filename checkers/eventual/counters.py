"""Decides whether a counter converged, and finds the reads that lagged.

A final read must return the sum of all additions that were acknowledged before it began, and of any subset of those
that are indeterminate or overlap it. Other reads may return anything.

    add 3 → ok, add 5 → timeout        a final read may return 3 or 8, but not 4

Cost: a pass over the additions for each final read, plus listing the sums of all subsets of the optional ones.

Limitations: subset sum is hard in general. With more than SUMS_MAX possible sums, or with fractions, nothing is
decided.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.base.words import format_count
from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.verdict_builders import record_anomaly
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.eventual.final_reads import describe_read
from splitbrain.history import History
from splitbrain.verdicts.verdict import Anomaly

SUMS_MAX: Final = 1_000_000


class SumEnumerationError(Exception):
    """The sums of a counter cannot be listed. The message gives the reason."""


def find_anomalies(history: History, adds: Sequence[Call], final_reads: Sequence[Call]) -> Iterator[Anomaly]:
    """Check the final reads of one counter that succeeded. A read of null counts as 0.

    Raises:
        SumEnumerationError: An amount is not an integer, or there are more than SUMS_MAX possible sums.
    """
    initial = history.header.initial or 0
    possible = [add for add in adds if add.ok or add.indeterminate]
    if any(type(amount) is not int for amount in (initial, *(add.argument for add in possible))):
        raise SumEnumerationError("a counter has non-integer amounts")
    # Usually all final reads have the same optional amounts, so their sums are kept from one read to the next.
    summed_amounts: list[int] = []
    sums = {0}
    for read in final_reads:
        check_deadline()
        certain = [add for add in possible if add.response < read.invoke]
        optional = [add.argument for add in possible if add.invoke < read.response and add.response > read.invoke]
        if optional != summed_amounts:
            summed_amounts = optional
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
            sentence += f" No subset of the {len(optional):,} that may also have been applied explains the difference."
        yield record_anomaly("wrong-final-sum", "eventual:sum", certain[-1:], read, sentence)


def _list_sums(amounts: Sequence[int]) -> set[int]:
    """Return the sums of all subsets."""
    sums = {0}
    for amount, count in Counter(amounts).items():
        # Bundles of 1, 2, 4, … and the rest add up to any number of copies: 10 copies are 1 + 2 + 4 + 3.
        bundle = 1
        while count:
            check_deadline()
            taken = min(bundle, count)
            sums |= {total + taken * amount for total in sums}
            if len(sums) > SUMS_MAX:
                raise SumEnumerationError(f"the indeterminate additions have more than {SUMS_MAX:,} possible sums")
            count -= taken
            bundle *= 2
    return sums


def pair_lagging(initial: int, adds: Sequence[Call], reads: Sequence[Call]) -> Iterator[tuple[Call, Call]]:
    """For each read that certainly lags, yield (addition, read): the read misses that addition or an earlier one.

    Suppose that a read has the first k acknowledged additions, and any others that have begun. Its value is then at
    least the increases among the k minus all decreases that have begun, and at most all increases that have begun minus
    the decreases among the k. Both bounds tighten as k grows, so a binary search finds the largest k that fits.
    """
    possible = [add for add in adds if add.ok or add.indeterminate]
    invocations = [add.invoke for add in possible]
    possible_increase, possible_decrease = _accumulate_by_sign(possible)
    acknowledged = sorted((add for add in adds if add.ok), key=lambda add: add.response)
    acknowledged_increase, acknowledged_decrease = _accumulate_by_sign(acknowledged)
    for read in with_deadline_checks(reads):
        if type(read.result) is not int:
            continue
        value = read.result - initial
        begun_count = bisect_left(invocations, read.response)
        k_by_lower_bound = bisect_right(acknowledged_increase, value + possible_decrease[begun_count]) - 1
        k_by_upper_bound = bisect_right(acknowledged_decrease, possible_increase[begun_count] - value) - 1
        k = min(k_by_lower_bound, k_by_upper_bound)  # -1 if no lag explains the value
        if 0 <= k < len(acknowledged) and acknowledged[k].response < read.invoke:
            yield acknowledged[k], read


def _accumulate_by_sign(adds: Sequence[Call]) -> tuple[list[int], list[int]]:
    """Sum the increases and the decreases of each prefix: the amounts 3, -1, 2 give [0, 3, 3, 5] and [0, 0, 1, 1]."""
    increases = accumulate((max(add.argument, 0) for add in adds), initial=0)
    decreases = accumulate((max(-add.argument, 0) for add in adds), initial=0)
    return list(increases), list(decreases)
