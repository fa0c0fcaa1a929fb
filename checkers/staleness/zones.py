"""Measures the staleness of a whole key if all written values are different, without knowing the order of its writes.

For each value, f is the first end of an operation on it, and s the last beginning. Two values conflict if an operation
on each began after one on the other had ended: then no order is correct (Gibbons & Korach).

    gamma     the least by which all operations must be longer, half of it at each end, so that no two values conflict:
              the greatest min(s(v) - f(u), s(u) - f(v)) of conflicting values, or how much too early a read was
    delta     the least by which all reads must begin earlier for that
    k         the least number such that every read returned one of the last k writes; by search, for small keys

Sources: Golab, Hurwitz, Li (ICDCS 2013 and 2014); Golab, Li, Shah (PODC 2011). Times are in nanoseconds.

All values are compared at once. Along the values in order of f, the first term of the minimum falls and the second
grows, so the greatest minimum is where they cross.

Limits: delta is found by bisection, to a microsecond. k above 1 is searched for only on keys with up to SEARCHED_MAX
operations, up to K_MAX, in at most STATES_MAX steps.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.base.deadline import checkpoint

SEARCHED_MAX: Final = 40
K_MAX: Final = 8
STATES_MAX: Final = 50_000
PRECISION_NS: Final = 1_000
FOREVER: Final = 1 << 60

Times = NDArray[np.int64]


class Done(NamedTuple):
    """The operations on one key, in columns. Values are numbered, and 0 is the initial one."""

    reads: NDArray[np.bool_]
    value: Times
    begin: Times
    end: Times


@dataclass(frozen=True)
class KeyZones:
    """The zones of one key.

    Attributes:
        f, s, wrote: For each value: the first end, the last beginning, and the beginning of its write.
        begin, end, value: One entry for each read.
    """

    done: Done
    f: Times
    s: Times
    begin: Times
    end: Times
    value: Times
    wrote: Times

    @classmethod
    def of(cls, done: Done) -> KeyZones:
        """Compute the zones. The initial value counts as written before everything else."""
        count = 1 + int(done.value.max(initial=0))
        f = np.full(count, FOREVER)
        s = np.full(count, -FOREVER)
        wrote = np.full(count, -FOREVER)
        np.minimum.at(f, done.value, done.end)
        np.maximum.at(s, done.value, done.begin)
        f[0] = -FOREVER
        writes = ~done.reads
        wrote[done.value[writes]] = done.begin[writes]
        return cls(done, f, s, done.begin[done.reads], done.end[done.reads], done.value[done.reads], wrote)

    def early(self) -> int:
        """The longest time by which a read ended before the write of its value began."""
        return max(0, int((self.wrote[self.value] - self.end).max(initial=0)))

    def atomic(self, f: Times, s: Times) -> bool:
        """Whether no two values conflict."""
        forward = np.flatnonzero(f < s)
        forward = forward[np.argsort(f[forward], kind="stable")]
        if len(forward) > 1 and np.any(f[forward[1:]] < np.maximum.accumulate(s[forward])[:-1]):
            return False
        if not len(forward):
            return True
        backward = np.flatnonzero(f >= s)
        index = np.searchsorted(f[forward], s[backward]) - 1  # the last forward zone that begins below s
        inside = (index >= 0) & (s[forward[np.maximum(index, 0)]] > f[backward])
        return not bool(np.any(inside))

    def gamma(self) -> int:
        """By how much all operations must be widened to make the key linearizable."""
        early = self.early()
        if self.atomic(self.f, self.s):
            return early
        return max(early, int(self._overlap(self.s, np.arange(len(self.f))).max()))

    def gammas(self) -> Times:
        """For each read, the largest widening that one of its conflicts requires."""
        if self.atomic(self.f, self.s):
            return np.zeros(len(self.value), np.int64)
        return self._overlap(self.begin, self.value)

    def _overlap(self, begin: Times, value: Times) -> Times:
        """For operations that began at `begin` on `value`, the size of their largest conflict, or 0.

        That is the greatest min(begin - f(u), s(u) - f(value)) of other values u.
        """
        order = np.argsort(self.f, kind="stable")
        f = self.f[order]
        s = self.s[order]
        newest = np.maximum.accumulate(s)
        before = np.append(-FOREVER, newest[:-1])
        newest_value = order[np.maximum.accumulate(np.where(s > before, np.arange(len(s)), 0))]
        second = np.maximum.accumulate(np.minimum(s, before))

        def terms(index: Times) -> tuple[Times, Times]:
            others = np.where(newest_value[index] == value, second[index], newest[index])
            return begin - f[index], others - self.f[value]

        low = np.zeros(len(begin), np.int64)
        high = np.full(len(begin), len(f))
        while np.any(low < high):  # bisect for the first index at which the growing term reaches the falling one
            middle = (low + high) // 2
            falls, grows = terms(np.minimum(middle, len(f) - 1))
            met = grows >= falls
            low, high = np.where(met | (low >= high), low, middle + 1), np.where(met & (low < high), middle, high)
        candidates = np.maximum(low - 1, 0), np.minimum(low, len(f) - 1)
        overlap: Times = np.maximum(*(np.minimum(*terms(index)) for index in candidates))
        return np.maximum(overlap, 0)

    def delta(self) -> int:
        """By how much all reads must begin earlier to make the key linearizable; FOREVER if that does not help."""
        if self.atomic(self.f, self.s):
            return 0
        conflicting = self._overlap(self.s, np.arange(len(self.f))) > 0  # shifting reads creates no new conflict
        index = np.cumsum(conflicting) - 1
        reads = conflicting[self.value]
        f = self.f[conflicting]
        wrote = self.wrote[conflicting]
        begin = self.begin[reads]
        value = index[self.value[reads]]

        def enough(shift: int) -> bool:
            s = wrote.copy()
            np.maximum.at(s, value, begin - shift)
            return self.atomic(f, s)

        return self._bisect(enough) if enough(FOREVER // 2) else FOREVER

    def _bisect(self, enough: Callable[[int], bool]) -> int:
        """Find the smallest sufficient shift, to within PRECISION_NS."""
        low = 0
        high = 2 * int(max(abs(self.begin).max(initial=1), abs(self.wrote[1:]).max(initial=1))) + 2
        while high - low > PRECISION_NS:
            checkpoint()
            middle = (low + high) // 2
            low, high = (low, middle) if enough(middle) else (middle, high)
        return high

    def least_k(self) -> int | None:
        """The smallest k for which the key is k-atomic, or None if it is unknown."""
        if self.early():
            return None
        if self.atomic(self.f, self.s):
            return 1
        if len(self.done.value) > SEARCHED_MAX:
            return None
        for k in range(2, K_MAX + 1):
            if (atomic := _k_atomic(self.done, k)) or atomic is None:
                return k if atomic else None
        return None


class _ZoneOperation(NamedTuple):
    """One operation, as in `Done`."""

    reads: bool
    value: int
    begin: int
    end: int


def _k_atomic(done: Done, k: int) -> bool | None:
    """Whether some real-time order lets every read return one of the last k writes; None if the search gives up."""
    columns = (column.tolist() for column in done)
    ops = sorted((_ZoneOperation(*op) for op in zip(*columns, strict=True)), key=lambda op: op.begin)
    start: tuple[int, tuple[int, ...]] = (0, (0,))
    todo: list[tuple[int, tuple[int, ...]]] = [start]
    tried = {start}
    while todo:
        placed, last = todo.pop()
        unplaced = [index for index in range(len(ops)) if not placed >> index & 1]
        if all(ops[index].end >= FOREVER for index in unplaced):
            return True
        soonest = min(ops[index].end for index in unplaced)
        for index in unplaced:
            op = ops[index]
            if op.begin > soonest or (op.reads and op.value not in last):
                continue
            state = (placed | 1 << index, last if op.reads else (*last, op.value)[-k:])
            if state not in tried:
                if len(tried) > STATES_MAX:
                    return None
                tried.add(state)
                todo.append(state)
    return False
