"""Counts how many completed writes each read missed, and finds the first of them.

    k(r)      1 + the number of writes of the key that are newer than what r returned and had ended before r began
    delta(r)  the time from the end of the first of them to the beginning of r; 0 if there is none

"Newer" compares *ranks*. If the system returns versions, they are the ranks, and both numbers are exact. If not, a
write is certainly newer than a value if it began after some operation on that value had ended. Then the rank of a write
is its beginning, the rank of a read is the first end of an operation on its value, and both numbers are lower bounds.

All reads of all keys are counted in one vectorized pass. A running maximum finds the reads that missed something, and a
wavelet matrix of the writes in order of their ends counts the missed writes.

Cost: O((reads + writes) log writes).
Source: k and delta are from Golab, Li and Shah, PODC 2011; the wavelet matrix from Claude, Navarro and Ordóñez, 2015.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.sessions.likely_order import find_newest_ranks

Column = NDArray[np.int64]


@dataclass(frozen=True)
class ReadsToCheck:
    """Reads, as int64 columns of shape (reads,).

    Operation 4, which began at event 9 and read version 2 of key 0, has row=4, key=0, rank=2 and began=9.
    """

    row: Column
    key: Column
    rank: Column
    began: Column


@dataclass(frozen=True)
class CompletedWrites:
    """Writes, as int64 columns of shape (writes,), like `ReadsToCheck`.

    `ended` is the event that completed a write. For an indeterminate one, it is the end of the first read of its value.
    """

    row: Column
    key: Column
    rank: Column
    ended: Column


@dataclass(frozen=True)
class MissedCounts:
    """The writes that each read missed, as int64 columns of shape (reads,). A read that missed nothing has (1, -1).

    Attributes:
        first: The missed write that ended first, as an index into the writes.
    """

    k: Column
    first: Column


def count_missed(reads: ReadsToCheck, writes: CompletedWrites) -> MissedCounts:
    """Count the writes that each read missed."""
    read_count = len(reads.row)
    write_count = len(writes.row)
    missed = MissedCounts(
        k=np.ones(read_count, np.int64),
        first=np.full(read_count, -1, np.int64),
    )
    if not write_count or not read_count:
        return missed
    # Renumber the ranks from 0 without gaps, so that key * span + rank cannot overflow.
    _, ranks = np.unique(np.concatenate([writes.rank, reads.rank]), return_inverse=True)
    write_rank = ranks[:write_count]
    read_rank = ranks[write_count:]
    highest_completed = find_newest_ranks(writes.key, writes.ended, write_rank, reads.key, reads.began)
    stale = np.flatnonzero(highest_completed > read_rank)
    if not len(stale):
        return missed

    # Sort the writes by key and then by rank. From `first_newer` on, a key's writes are newer than the read's value.
    span = int(ranks.max()) + 2
    rank_codes = writes.key * span + write_rank
    by_rank = np.argsort(rank_codes, kind="stable")
    rank_codes = rank_codes[by_rank]
    key = reads.key[stale]
    first_newer = np.searchsorted(rank_codes, key * span + read_rank[stale], side="right")
    missed.first[stale] = _find_first_to_end(writes, by_rank)[first_newer]
    missed.k[stale] = 1 + _count_newer(writes, by_rank, key, reads.began[stale], first_newer)
    return missed


def _find_first_to_end(writes: CompletedWrites, by_rank: Column) -> Column:
    """For each position in `by_rank`, return the write that ended first among this and all newer ones of its key."""
    span = int(writes.ended.max()) + 1
    end_codes = writes.key * span + writes.ended
    # Later keys have higher codes, so they never lower the minimum of an earlier key.
    least_remaining = np.minimum.accumulate(end_codes[by_rank][::-1])[::-1]
    by_end = np.argsort(end_codes)
    return by_end[np.searchsorted(end_codes[by_end], least_remaining)]


def _count_newer(writes: CompletedWrites, by_rank: Column, key: Column, began: Column, first_newer: Column) -> Column:
    """For each read, count the writes of its key that ended before it began, from `first_newer` on in `by_rank`."""
    position = np.empty(len(by_rank), np.int64)
    position[by_rank] = np.arange(len(by_rank))
    span = int(max(writes.ended.max(), began.max())) + 1
    end_codes = writes.key * span + writes.ended
    by_end = np.argsort(end_codes)
    low = np.searchsorted(end_codes[by_end], key * span)
    high = np.searchsorted(end_codes[by_end], key * span + began)
    return _count_at_least(position[by_end], low, high, first_newer)


def _count_at_least(sequence: Column, low: Column, high: Column, threshold: Column) -> Column:
    """For each query, count the values in sequence[low:high] that are at least `threshold`.

    Each pass moves the values with a 0 in one bit to the front, highest bit first: by bit 1, [2, 0, 3, 1] becomes
    [0, 1, 2, 3]. The values of a range stay together in both halves, and a query follows the half that has the same bit
    as its threshold. If that is a 0, the values in the other half are larger, and are counted.
    """
    larger_count = np.zeros(len(low), np.int64)
    bit_count = max(int(sequence.max()), int(threshold.max())).bit_length()
    # Invariant: sequence[low:high] has those values of the original range whose higher bits equal the threshold's.
    for bit in reversed(range(bit_count)):
        bits = (sequence >> bit) & 1
        zeros_before = np.concatenate([[0], np.cumsum(1 - bits)])
        zero_count = zeros_before[-1]
        low_in_zeros = zeros_before[low]
        high_in_zeros = zeros_before[high]
        low_in_ones = zero_count + low - low_in_zeros
        high_in_ones = zero_count + high - high_in_zeros

        follows_ones = ((threshold >> bit) & 1) == 1
        larger_count += np.where(follows_ones, 0, high_in_ones - low_in_ones)
        low = np.where(follows_ones, low_in_ones, low_in_zeros)
        high = np.where(follows_ones, high_in_ones, high_in_zeros)
        sequence = np.concatenate([sequence[bits == 0], sequence[bits == 1]])
    equal_count = high - low
    return larger_count + equal_count
