"""Measures the staleness of a whole key if all written values are different, without knowing the order of its writes.

The *zone* of a value lies between the first end and the last beginning of an operation on it. Two values conflict if an
operation on each began after one on the other had ended. The key is linearizable unless two values conflict, or a read
ended before its write began.

    gamma     the least amount by which all operations must be widened, half at each end, to make the key linearizable
    delta     the least amount by which all reads must begin earlier to make it linearizable
    k         the least number such that every read returned one of the last k writes

The *size* of a conflict between u and v is min(last_begin(v) - first_end(u), last_begin(u) - first_end(v)). Gamma is
the size of the largest conflict, or the longest time by which a read preceded its write.

Cost: gamma takes O(n log n) for n operations. Delta repeats that in a bisection, down to a microsecond. A k above 1
needs a search, which is tried only on keys with up to SEARCHED_MAX operations, up to K_MAX, and for STATES_MAX states.
Source: zones are from Gibbons and Korach, 1997; the measures from Golab, Li and Shah, PODC 2011, and from Golab et al.,
ICDCS 2013 and 2014.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.base.deadline import check_deadline

SEARCHED_MAX: Final = 40
K_MAX: Final = 8
STATES_MAX: Final = 50_000
PRECISION_NS: Final = 1_000
FOREVER: Final = 1 << 60
"""Later than any time, but small enough to add and subtract times without an overflow."""

Column = NDArray[np.int64]


class KeyOperations(NamedTuple):
    """The operations on one key, as columns of shape (operations,). `is_read` is bool, and the others are int64.

    A write from time 0 to 3, and a read of it from 5 to 8, are the rows (False, 1, 0, 3) and (True, 1, 5, 8).

    Attributes:
        value: The number of the value. 0 is the initial one.
        begin, end: Nanoseconds, or event indices. An indeterminate write ends at FOREVER.
    """

    is_read: NDArray[np.bool_]
    value: Column
    begin: Column
    end: Column


class KeyZones:
    """The zones of one key. The initial value counts as written before everything else."""

    def __init__(self, operations: KeyOperations) -> None:
        self._operations = operations
        is_read = operations.is_read
        # Shape (reads,).
        self._read_value = operations.value[is_read]
        self._read_begin = operations.begin[is_read]
        self._read_end = operations.end[is_read]

        # Shape (values,). In the example of `KeyOperations`, value 1 has first_end 3, last_begin 5 and write_begin 0.
        value_count = 1 + int(operations.value.max(initial=0))
        self.first_end = np.full(value_count, FOREVER)
        np.minimum.at(self.first_end, operations.value, operations.end)
        self.first_end[0] = -FOREVER
        self.last_begin = np.full(value_count, -FOREVER)
        np.maximum.at(self.last_begin, operations.value, operations.begin)
        self._write_begin = np.full(value_count, -FOREVER)
        self._write_begin[operations.value[~is_read]] = operations.begin[~is_read]
        self._has_conflict = _has_conflict(self.first_end, self.last_begin)

    def find_future_read_gap(self) -> int:
        """Return the longest time by which a read ended before the write of its value began, or 0."""
        return int((self._write_begin[self._read_value] - self._read_end).max(initial=0))

    def find_gamma(self) -> int:
        """Return by how much all operations must be widened to make the key linearizable."""
        if not self._has_conflict:
            return self.find_future_read_gap()
        return max(self.find_future_read_gap(), int(self._measure_value_conflicts().max()))

    def find_read_gammas(self) -> Column:
        """Return, for each read, the size of the largest conflict that it takes part in."""
        if not self._has_conflict:
            return np.zeros(len(self._read_value), np.int64)
        return self._measure_conflicts(self._read_begin, self._read_value)

    def _measure_value_conflicts(self) -> Column:
        return self._measure_conflicts(self.last_begin, np.arange(len(self.last_begin)))

    def _measure_conflicts(self, begin: Column, value: Column) -> Column:
        """For operations that began at `begin` on `value`, return the size of their largest conflict, or 0.

        That is the greatest min(begin - first_end(u), last_begin(u) - first_end(value)) of other values u. Take the
        values in order of first_end, and replace last_begin(u) by the latest so far, which keeps the maximum. Then the
        first term falls and the second grows, so the greatest minimum is where they cross.
        """
        by_first_end = np.argsort(self.first_end, kind="stable")
        first_end = self.first_end[by_first_end]
        last_begin = self.last_begin[by_first_end]
        # For each prefix: the latest last_begin, the value that has it, and the second latest. The second takes the
        # place of the first for operations on that same value.
        latest = np.maximum.accumulate(last_begin)
        latest_before = np.append(-FOREVER, latest[:-1])
        latest_index = np.maximum.accumulate(np.where(last_begin > latest_before, np.arange(len(last_begin)), 0))
        latest_value = by_first_end[latest_index]
        second_latest = np.maximum.accumulate(np.minimum(last_begin, latest_before))
        last_index = len(first_end) - 1

        def compute_terms(index: Column) -> tuple[Column, Column]:
            latest_of_others = np.where(latest_value[index] == value, second_latest[index], latest[index])
            return begin - first_end[index], latest_of_others - self.first_end[value]

        # Bisect for all operations at once. Invariant: the terms have not crossed before `low`, and have from `high`.
        low = np.zeros(len(begin), np.int64)
        high = np.full(len(begin), len(first_end))
        while np.any(low < high):
            is_open = low < high
            middle = (low + high) // 2
            falling, growing = compute_terms(np.minimum(middle, last_index))
            has_crossed = growing >= falling
            low = np.where(is_open & ~has_crossed, middle + 1, low)
            high = np.where(is_open & has_crossed, middle, high)

        before_crossing = np.minimum(*compute_terms(np.maximum(low - 1, 0)))
        after_crossing = np.minimum(*compute_terms(np.minimum(low, last_index)))
        sizes: Column = np.maximum(np.maximum(before_crossing, after_crossing), 0)
        return sizes

    def find_delta(self) -> int:
        """Return by how much all reads must begin earlier so that no values conflict; FOREVER if that does not help."""
        if not self._has_conflict:
            return 0
        # Shifting reads creates no new conflict, so only the values that have one now are kept, and renumbered.
        is_conflicting = self._measure_value_conflicts() > 0
        renumbered = np.cumsum(is_conflicting) - 1
        first_end = self.first_end[is_conflicting]
        is_kept_read = is_conflicting[self._read_value]
        read_begin = self._read_begin[is_kept_read]
        read_value = renumbered[self._read_value[is_kept_read]]

        def is_enough(shift: int) -> bool:
            last_begin = self._write_begin[is_conflicting]
            np.maximum.at(last_begin, read_value, read_begin - shift)
            return not _has_conflict(first_end, last_begin)

        if not is_enough(FOREVER // 2):
            return FOREVER
        latest_time = max(abs(self._read_begin).max(initial=1), abs(self._write_begin[1:]).max(initial=1))
        too_little = 0
        enough = 2 * int(latest_time) + 2  # moves every read before every write
        while enough - too_little > PRECISION_NS:
            check_deadline()
            middle = (too_little + enough) // 2
            if is_enough(middle):
                enough = middle
            else:
                too_little = middle
        return enough

    def find_least_k(self) -> int | None:
        """Return the smallest k for which the key is k-atomic, or None if it is unknown."""
        if self.find_future_read_gap():
            return None
        if not self._has_conflict:
            return 1
        if len(self._operations.value) > SEARCHED_MAX:
            return None
        for k in range(2, K_MAX + 1):
            is_atomic = _is_k_atomic(self._operations, k)
            if is_atomic is None:
                return None
            if is_atomic:
                return k
        return None


def _has_conflict(first_end: Column, last_begin: Column) -> bool:
    """Whether two values conflict: two forward zones overlap, or a backward zone lies within a forward one.

    A zone is *forward* if its first end comes before its last beginning.
    """
    forward = np.flatnonzero(first_end < last_begin)
    if not len(forward):
        return False
    forward = forward[np.argsort(first_end[forward], kind="stable")]
    forward_starts = first_end[forward]
    forward_stops = last_begin[forward]
    if np.any(forward_starts[1:] < np.maximum.accumulate(forward_stops)[:-1]):
        return True
    backward = np.flatnonzero(first_end >= last_begin)
    enclosing = np.searchsorted(forward_starts, last_begin[backward]) - 1  # the last forward zone to start before it
    return bool(np.any((enclosing >= 0) & (forward_stops[enclosing] > first_end[backward])))


class _ZoneOperation(NamedTuple):
    """One row of `KeyOperations`."""

    is_read: bool
    value: int
    begin: int
    end: int


def _is_k_atomic(operations: KeyOperations, k: int) -> bool | None:
    """Whether some real-time order lets every read return one of the last k writes; None if the search gives up."""
    rows = zip(*(column.tolist() for column in operations), strict=True)
    ops = sorted(map(_ZoneOperation._make, rows), key=lambda op: op.begin)
    # A depth-first search. A state has the operations placed so far, as a bit set, and the last k values written.
    start: tuple[int, tuple[int, ...]] = (0, (0,))
    stack = [start]
    reached = {start}
    while stack:
        placed, last_values = stack.pop()
        unplaced = [index for index in range(len(ops)) if not (placed >> index) & 1]
        earliest_end = min((ops[index].end for index in unplaced), default=FOREVER)
        if earliest_end >= FOREVER:  # only indeterminate writes are left
            return True
        for index in unplaced:
            op = ops[index]
            if op.begin > earliest_end or (op.is_read and op.value not in last_values):
                continue
            next_values = last_values if op.is_read else (*last_values, op.value)[-k:]
            state = (placed | (1 << index), next_values)
            if state not in reached:
                if len(reached) > STATES_MAX:
                    return None
                reached.add(state)
                stack.append(state)
    return False
