"""Counts how many completed writes each read missed, and for how long the first of them had been complete.

    k(r)      1 + the number of writes of the key that are newer than what r returned and had ended before r began
    delta(r)  from the end of the first of them to the beginning of r; 0 if there is none

"Newer" compares levels. If the system returns versions, they are the levels, and both numbers are exact. If not, a
write is certainly newer than a value if it began after some operation on that value had ended. Then the level of a
write is its beginning, the level of a read is the first end of an operation on its value, and both numbers are lower
bounds.

All reads of all keys are counted at once. A running maximum finds the reads that missed something, and a wavelet matrix
(Claude, Navarro, Ordóñez 2015) of the writes in order of their ends counts what they missed.

Source: Golab, Li, Shah (PODC 2011) for k and delta. Takes O((reads + writes) log writes).
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.sessions.likely_order import newest

Column = NDArray[np.int64]


@dataclass(frozen=True)
class ReadsToJudge:
    """Reads to judge; `row` is in `Operations`, `moment` when each began, as an event index."""

    row: Column
    key: Column
    level: Column
    moment: Column


@dataclass(frozen=True)
class Writes:
    """Completed writes, and indeterminate ones from the end of their first read; `over` is an event index."""

    row: Column
    key: Column
    level: Column
    over: Column


@dataclass(frozen=True)
class MissedCounts:
    """For each read: k, and the first and the newest write that it missed, as indices into `Writes` or -1."""

    k: Column
    first: Column
    newest: Column


def count(reads: ReadsToJudge, writes: Writes) -> MissedCounts:
    """Count the writes that each read missed."""
    reads_count = len(reads.row)
    missed = MissedCounts(*(np.full(reads_count, fill, np.int64) for fill in (1, -1, -1)))
    if not len(writes.row) or not reads_count:
        return missed
    _, levels = np.unique(np.concatenate([writes.level, reads.level]), return_inverse=True)
    write_level = levels[: len(writes.row)]
    read_level = levels[len(writes.row) :]
    top = newest(writes.key, writes.over, write_level, reads.key, reads.moment)
    stale = np.flatnonzero(top > read_level)
    if not len(stale):
        return missed
    span = int(levels.max()) + 2
    by_level = np.argsort(writes.key * span + write_level, kind="stable")
    ranked = (writes.key * span + write_level)[by_level]
    key = reads.key[stale]
    level = read_level[stale]
    moment = reads.moment[stale]
    missed.newest[stale] = by_level[np.searchsorted(ranked, key * span + top[stale])]
    threshold = np.searchsorted(ranked, key * span + level, side="right")
    missed.first[stale] = _first_to_end(writes, by_level)[threshold]
    missed.k[stale] = 1 + _count_newer(writes, by_level, key, moment, threshold)
    return missed


def _first_to_end(writes: Writes, by_level: Column) -> Column:
    """For each position in level order, the write that ended first among this and all newer ones of its key."""
    span = int(writes.over.max()) + 1
    sort_keys = (writes.key * span + writes.over)[by_level]
    least = np.minimum.accumulate(sort_keys[::-1])[::-1]
    by_end = np.argsort(writes.key * span + writes.over)
    return by_end[np.searchsorted((writes.key * span + writes.over)[by_end], least)]


def _count_newer(writes: Writes, by_level: Column, key: Column, moment: Column, threshold: Column) -> Column:
    """For each query, count the writes of its key that ended before `moment` and rank at `threshold` or above."""
    rank = np.empty(len(by_level), np.int64)
    rank[by_level] = np.arange(len(by_level))
    span = int(max(writes.over.max(), moment.max())) + 1
    by_end = np.argsort(writes.key * span + writes.over)
    sort_keys = (writes.key * span + writes.over)[by_end]
    low = np.searchsorted(sort_keys, key * span)
    high = np.searchsorted(sort_keys, key * span + moment)
    return _count_at_least(rank[by_end], low, high, threshold)


def _count_at_least(sequence: Column, low: Column, high: Column, threshold: Column) -> Column:
    """For each query, count the values in sequence[low:high] that are at least `threshold`.

    Each pass moves the values with a 0 in one bit to the front, highest bit first. A query's range follows the values
    that match its threshold so far. If the threshold has a 0, the values with a 1 are larger and are counted.
    """
    counted = np.zeros(len(low), np.int64)
    for bit in range(max(int(sequence.max()), int(threshold.max())).bit_length() - 1, -1, -1):
        ones = (sequence >> bit) & 1
        zeros = np.concatenate([[0], np.cumsum(1 - ones)])
        low_zeros = zeros[low]
        high_zeros = zeros[high]
        low_ones = zeros[-1] + low - low_zeros
        high_ones = zeros[-1] + high - high_zeros
        wants_one = (threshold >> bit) & 1 == 1
        counted += np.where(wants_one, 0, high_ones - low_ones)
        low = np.where(wants_one, low_ones, low_zeros)
        high = np.where(wants_one, high_ones, high_zeros)
        sequence = np.concatenate([sequence[ones == 0], sequence[ones == 1]])
    return counted + high - low
