"""Finds an order of writes that meets conditions of the form "this write comes after all others in this list".

    lists = Lists.of(items, group, time)         lists of writes: one for each group, sorted by time
    lists.until(group, time)                     (start, stop): the part of a list before a time
    arrange(conditions, writes, rank, ...)       an order, or writes that form dependency cycles

The search starts with a likely order and changes it only where conditions are violated. There, it takes the writes one
by one. Each waits for the last write in its lists that is not placed yet, and is looked at again when that one is. This
is Kahn's topological sort (1962), but a condition on n writes costs one entry instead of n edges. That is why it does
not use `checkers.core.graphs.walk_topologically`.

Cost: O(n log n) in NumPy if the likely order holds. Otherwise, a write waits at most once for each write in its lists.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import numpy as np

from splitbrain.checkers.core.graphs import find_shortest_path
from splitbrain.checkers.sessions.columns import Column, running_max

STARTS_MAX: Final = 64
"""How many start writes the search for a short cycle tries. More could only shorten the explanation."""
WRITES_PER_BUDGET_CHECK: Final = 10_000


class WriteLists(NamedTuple):
    """Lists of writes, concatenated in `items`. `ends` holds the sort key of each item: group * span + time.

    Both are int64 arrays of the shape (items,). With span 100, items = [4, 9, 6] and ends = [3, 8, 105] mean that
    group 0 has write 4 at time 3 and write 9 at time 8, and that group 1 has write 6 at time 5.
    """

    items: Column
    ends: Column
    span: int

    @classmethod
    def of(cls, items: Column, group: Column, time: Column) -> WriteLists:
        """Build one list for each group, sorted by time. The three arrays have one entry for each write."""
        span = int(time.max(initial=0)) + 2
        ends = group * span + time
        order: Column = np.argsort(ends, kind="stable")
        return cls(items=items[order], ends=ends[order], span=span)

    def until(self, group: Column, time: Column) -> tuple[Column, Column]:
        """Where the list of a group begins in `items`, and where its part before a time ends."""
        start = np.searchsorted(self.ends, group * self.span)
        stop = np.searchsorted(self.ends, group * self.span + np.minimum(time, self.span - 1))
        return start, stop

    def running_max(self, score: Column) -> Column:
        """For each position in `items`, the maximum score (indexed by write) from the start of its list up to there."""
        return running_max(self.ends // self.span, score[self.items])


class WriteDependency(NamedTuple):
    """`after` must follow `before` because of `rule`. `read` is the read that requires it, or -1."""

    before: int
    after: int
    rule: str
    read: int


Cycle = list[WriteDependency]
"""The `after` of each dependency is the `before` of the next."""


@dataclass(frozen=True)
class OrderConditions:
    """Conditions of one type: the write `after` comes after all others of lists.items[start:stop].

    The arrays are int64, of the shape (conditions,). The row after=7, start=0, stop=2, read=9 says that write 7 follows
    the first two items, because of read 9. `read` is None if the rule is not about reads.
    """

    rule: str
    lists: WriteLists
    after: Column
    start: Column
    stop: Column
    read: Column | None = None

    @classmethod
    def after_prefix(cls, rule: str, lists: WriteLists, writes: Column, group: Column, time: Column) -> OrderConditions:
        """Order each write after the prefix of its group's list that ends at its time."""
        start, stop = lists.until(group, time)
        return cls(rule=rule, lists=lists, after=writes, start=start, stop=stop)

    @classmethod
    def of_pairs(cls, rule: str, before: Column, after: Column, read: Column) -> OrderConditions:
        """Order each write after one other."""
        start = np.arange(len(before))
        return cls(rule, WriteLists(items=before, ends=start, span=1), after, start, start + 1, read)

    def only(self, selection: Column) -> OrderConditions:
        """Select conditions by mask or by index."""
        return replace(
            self,
            after=self.after[selection],
            start=self.start[selection],
            stop=self.stop[selection],
            read=None if self.read is None else self.read[selection],
        )

    def unmet(self, rank: Column) -> tuple[Column, Column]:
        """For each violated condition, the rank of its write and the rank of the last write that must precede it."""
        nonempty = np.flatnonzero(self.stop > self.start)
        own_rank = rank[self.after[nonempty]]
        last_rank = self.lists.running_max(rank)[self.stop[nonempty] - 1]
        is_violated = last_rank > own_rank
        return own_rank[is_violated], last_rank[is_violated]


def arrange(
    conditions: Sequence[OrderConditions],
    writes: Column,
    rank: Column,
    is_out_of_time: Callable[[], bool],
    cycles_max: int,
) -> Column | list[Cycle] | None:
    """Put the writes into an order that meets all conditions.

    Args:
        writes: The numbers of the writes.
        rank: For each write, its position in a likely order, from 0.

    Returns:
        The order; or up to `cycles_max` dependency cycles; or None on timeout.
    """
    order = writes[np.argsort(rank[writes])]
    # A violated condition spans a range of ranks. For each rank, count the ranges that begin there less those that end.
    opened = np.zeros(len(order) + 1, np.int64)
    for batch in conditions:
        first, last = batch.unmet(rank)
        np.add.at(opened, first, 1)
        np.add.at(opened, last, -1)
    if not opened.any():
        return order
    # Writes need to move only within the intervals that violated conditions span. A position is covered if it lies in
    # the same interval as the next one.
    covered = np.cumsum(opened)[:-1] > 0
    inside = covered | np.append(False, covered[:-1])
    result = _Arrangement(conditions, order[inside], len(rank)).run(is_out_of_time, cycles_max)
    if not isinstance(result, np.ndarray):
        return result
    interval = np.append(0, np.cumsum(~covered))
    order[inside] = result[np.argsort(interval[rank[result]], kind="stable")]
    return order


class _Arrangement:
    """The search for an order of some writes, when all the others are placed; see the module docstring."""

    def __init__(self, conditions: Sequence[OrderConditions], writes: Column, count: int) -> None:
        offsets = np.cumsum([0, *(len(batch.lists.items) for batch in conditions)]).tolist()
        self.items: list[int] = np.concatenate([batch.lists.items for batch in conditions]).tolist()
        self.writes: list[int] = writes.tolist()
        free = np.zeros(count, np.bool_)
        free[writes] = True
        self.placed: list[bool] = (~free).tolist()
        # All items between skip[p] and p are placed. A missing entry means skip[p] = p.
        self.skip: dict[int, int] = {}
        # Write → its conditions as (start, stop, index of the rule, read or -1). There can be millions, hence tuples.
        self.conditions: dict[int, list[tuple[int, int, int, int]]] = {write: [] for write in self.writes}
        self.rules = [batch.rule for batch in conditions]
        for rule, whole_batch in enumerate(conditions):
            batch = whole_batch.only(np.flatnonzero(free[whole_batch.after] & (whole_batch.stop > whole_batch.start)))
            starts = (batch.start + offsets[rule]).tolist()
            stops = (batch.stop + offsets[rule]).tolist()
            reads = [-1] * len(starts) if batch.read is None else batch.read.tolist()
            for after, start, stop, read in zip(batch.after.tolist(), starts, stops, reads, strict=True):
                self.conditions[after].append((start, stop, rule, read))

    def run(self, is_out_of_time: Callable[[], bool], cycles_max: int) -> Column | list[Cycle] | None:
        """Place the writes one by one; the result is as in `arrange`."""
        order: list[int] = []
        met = dict.fromkeys(self.writes, 0)  # how many of its conditions are known to be met
        waiting: dict[int, list[int]] = {}
        ready = self.writes[::-1]
        cycles: list[Cycle] = []
        # Invariant: each unplaced write is ready, or waits for an unplaced write that must precede it. So if none is
        # ready and some are left, they wait in a cycle.
        while len(order) < len(self.writes):
            if not ready:
                cycles.append(self._find_cycle())
                if len(cycles) == cycles_max:
                    break
                ready = [dependency.after for dependency in cycles[-1]]  # place them anyway, to find further cycles
                self.conditions |= {write: [] for write in ready}
            write = ready.pop()
            if self.placed[write]:
                continue
            if len(order) % WRITES_PER_BUDGET_CHECK == 0 and is_out_of_time():
                return None
            conditions = self.conditions[write]
            while met[write] < len(conditions):
                start, stop, _, _ = conditions[met[write]]
                blocker = self._find_blocker(start, stop, write)
                if blocker >= 0:
                    waiting.setdefault(blocker, []).append(write)
                    break
                met[write] += 1
            else:
                self.placed[write] = True
                order.append(write)
                ready += waiting.pop(write, ())
        return cycles or np.array(order, np.int64)

    def _find_blocker(self, start: int, stop: int, write: int) -> int:
        """The last unplaced write in items[start:stop] other than `write`, or -1."""
        position = self._skip_placed(stop)
        while position > start and self.items[position - 1] == write:
            position = self._skip_placed(position - 1)
        return self.items[position - 1] if position > start else -1

    def _skip_placed(self, stop: int) -> int:
        """The largest position up to `stop` that directly follows an unplaced item, or 0."""
        items = self.items
        placed = self.placed
        skip = self.skip
        position = skip.get(stop, stop)
        while position and placed[items[position - 1]]:
            position = skip.get(position - 1, position - 1)
        # Point every position on the way straight to the result, so that it is not walked again.
        while stop > position:
            next_stop = min(skip.get(stop, stop), stop - 1)
            skip[stop] = position
            stop = next_stop
        return position

    # ── why there is no order ────────────────────────────────────────────────────────────────────────────────────────

    def _find_cycle(self) -> Cycle:
        """Find any cycle, then return the shortest cycle through one of its writes."""
        write = next(write for write in self.writes if not self.placed[write])
        path: list[int] = []
        seen: set[int] = set()
        while write not in seen:  # following the dependencies leads into a cycle
            seen.add(write)
            path.append(write)
            write = next(self._dependencies(write)).before
        on_cycle = path[path.index(write) :]
        return min((self._cycle_through(start) for start in on_cycle[:STARTS_MAX]), key=len)

    def _cycle_through(self, write: int) -> Cycle:
        """Find the shortest cycle through a write."""

        def blockers(after: int) -> Iterator[tuple[int, WriteDependency]]:
            return ((dependency.before, dependency) for dependency in self._dependencies(after))

        backwards = find_shortest_path(write, blockers, is_goal=lambda other: other == write)
        return backwards[::-1]

    def _dependencies(self, write: int) -> Iterator[WriteDependency]:
        """Yield a dependency for each unplaced write that must precede this one."""
        for start, stop, rule, read in self.conditions[write]:
            position = self._skip_placed(stop)
            while position > start:
                before = self.items[position - 1]
                if before != write:
                    yield WriteDependency(before=before, after=write, rule=self.rules[rule], read=read)
                position = self._skip_placed(position - 1)
