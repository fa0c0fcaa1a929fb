"""Finds an order of writes that meets conditions of the form "this write comes after all others in this list".

    lists = Lists.of(items, group, moment)         lists of writes: one for each group, sorted by moment
    lists.until(group, moment)                     (start, stop): the part of a list before a moment
    arrange(conditions, writes, rank, spent)       an order, or writes that wait for one another in a cycle

The search starts with a likely order and changes it only where conditions are broken. There, it takes the writes one by
one. Each waits for the last write in its lists that is not placed yet, and is looked at again when that one is. This is
Kahn's topological sort (1962), but a condition on n writes costs one entry instead of n edges.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from splitbrain.checkers.sessions.trace import Column
from splitbrain.harness.base.deadline import checkpoint

STARTS_MAX: Final = 64
"""How many start writes the search for a short cycle tries. More could only shorten the explanation."""
WRITES_PER_BUDGET_CHECK: Final = 10_000


class Lists(NamedTuple):
    """Lists of writes, concatenated in `items`. `ends` holds the sort key of each item: group * span + moment.

    With span 100, ends = [3, 8, 105] means that group 0 has writes at moments 3 and 8, and group 1 has one at moment 5.
    """

    items: Column
    ends: Column
    span: int

    @classmethod
    def of(cls, items: Column, group: Column, moment: Column) -> Lists:
        """Build one list for each group.

        Args:
            items: The writes.
            group: The group of each.
            moment: By what to sort them within their group.
        """
        span = int(moment.max(initial=0)) + 2
        ends = group * span + moment
        order: Column = np.argsort(ends, kind="stable")
        return cls(items[order], ends[order], span)

    def until(self, group: Column, moment: Column) -> tuple[Column, Column]:
        """Where the list of a group begins in `items`, and where its part before a moment ends."""
        start = np.searchsorted(self.ends, group * self.span)
        return start, np.searchsorted(self.ends, group * self.span + np.minimum(moment, self.span - 1))

    def running_max(self, score: Column) -> Column:
        """For each position in `items`, the maximum score (indexed by write) from the start of its list up to there."""
        scores = score[self.items] + 1
        height = int(scores.max(initial=0)) + 1
        # Raising each list above the previous one makes a single accumulate restart at every list.
        lists = np.cumsum(np.append(0, np.diff(self.ends // self.span) > 0)[: len(self.items)]) * height
        most: Column = np.maximum.accumulate(lists + scores) - lists - 1
        return most


class Wait(NamedTuple):
    """`after` must follow `before` because of `rule`. `read` is the read that requires it, or -1."""

    before: int
    after: int
    rule: str
    read: int


@dataclass(frozen=True)
class Conditions:
    """Conditions of one kind: the write `after` comes after all others of lists.items[start:stop]."""

    rule: str
    lists: Lists
    after: Column
    start: Column
    stop: Column
    read: Column | None = None

    def only(self, selection: Column) -> Conditions:
        """Select conditions by mask or by index."""
        read = None if self.read is None else self.read[selection]
        return Conditions(
            self.rule, self.lists, self.after[selection], self.start[selection], self.stop[selection], read
        )

    def unmet(self, rank: Column) -> tuple[Column, Column]:
        """For each violated condition, the rank of its write and the rank of the last write that must precede it."""
        nonempty = np.flatnonzero(self.stop > self.start)
        first, last = rank[self.after[nonempty]], self.lists.running_max(rank)[self.stop[nonempty] - 1]
        return first[last > first], last[last > first]


def arrange(
    conditions: Sequence[Conditions], writes: Column, rank: Column, spent: Callable[[], bool]
) -> Column | list[Wait] | None:
    """Put the writes into an order that meets all conditions.

    Args:
        conditions: The conditions, in batches.
        writes: The numbers of the writes.
        rank: For each write, its position in a likely order, from 0.
        spent: Says whether the budget is spent.

    Returns:
        The order; or writes that have to wait for one another in a cycle; or None when the time was spent.
    """
    order = writes[np.argsort(rank[writes])]
    opened = np.zeros(len(order) + 1, np.int64)
    for batch in conditions:
        first, last = batch.unmet(rank)
        np.add.at(opened, first, 1)
        np.add.at(opened, last, -1)
    if not opened.any():
        return order
    # Writes need to move only within the stretches that violated conditions span. A position is covered if it lies in
    # the same stretch as the next one.
    covered = np.cumsum(opened)[:-1] > 0
    inside = covered | np.append(False, covered[:-1])
    result = _Arrangement(conditions, order[inside], len(rank)).run(spent)
    if not isinstance(result, np.ndarray):
        return result
    stretch = np.append(0, np.cumsum(~covered))
    order[inside] = result[np.argsort(stretch[rank[result]], kind="stable")]
    return order


class _Arrangement:
    """The search for an order of some writes, when all the others are placed; see the module docstring."""

    def __init__(self, conditions: Sequence[Conditions], writes: Column, count: int) -> None:
        offsets = np.cumsum([0, *(len(batch.lists.items) for batch in conditions)]).tolist()
        self.items: list[int] = np.concatenate([batch.lists.items for batch in conditions]).tolist()
        self.writes: list[int] = writes.tolist()
        free = np.zeros(count, np.bool_)
        free[writes] = True
        self.placed: list[bool] = (~free).tolist()
        # All items between skip[p] and p are placed. A missing entry means skip[p] = p.
        self.skip: dict[int, int] = {}
        self.conditions: dict[int, list[tuple[int, int, int, int]]] = {write: [] for write in self.writes}
        self.rules = [batch.rule for batch in conditions]
        for kind, (batch, offset) in enumerate(zip(conditions, offsets, strict=False)):
            batch = batch.only(np.flatnonzero(free[batch.after] & (batch.stop > batch.start)))
            read = np.full(len(batch.after), -1) if batch.read is None else batch.read
            columns = (batch.after, batch.start + offset, batch.stop + offset, read)
            for after, start, stop, by in zip(*(column.tolist() for column in columns), strict=True):
                self.conditions[after].append((start, stop, kind, by))

    def run(self, spent: Callable[[], bool]) -> Column | list[Wait] | None:
        """Place the writes one by one; returns what `arrange` returns."""
        order: list[int] = []
        met = dict.fromkeys(self.writes, 0)  # how many of its conditions are known to be met
        waiting: dict[int, list[int]] = {}
        ready = self.writes[::-1]
        while ready:
            write = ready.pop()
            if not len(order) % WRITES_PER_BUDGET_CHECK and spent():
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
        return np.array(order, np.int64) if len(order) == len(self.writes) else self._find_cycle()

    def _find_blocker(self, start: int, stop: int, write: int) -> int:
        """The last unplaced write in items[start:stop] other than `write`, or -1."""
        position = self._skip_placed(stop)
        while position > start and self.items[position - 1] == write:
            position = self._skip_placed(position - 1)
        return self.items[position - 1] if position > start else -1

    def _skip_placed(self, stop: int) -> int:
        """The largest position up to `stop` that directly follows an unplaced item, or 0."""
        items, placed, skip = self.items, self.placed, self.skip
        position = skip.get(stop, stop)
        while position and placed[items[position - 1]]:
            position = skip.get(position - 1, position - 1)
        while stop > position:  # path compression
            skip[stop], stop = position, min(skip.get(stop, stop), stop - 1)
        return position

    # ── why there is no order ────────────────────────────────────────────────────────────────────────────────────────

    def _find_cycle(self) -> list[Wait]:
        """Find any cycle, then return the shortest cycle through one of its writes."""
        write, path = next(write for write in self.writes if not self.placed[write]), list[int]()
        seen: set[int] = set()
        while write not in seen:  # following what each write waits for leads into a cycle
            seen.add(write)
            path.append(write)
            write = next(self._waits(write)).before
        best: list[Wait] = []
        for start in path[path.index(write) :][:STARTS_MAX]:
            cycle = self._cycle_through(start)
            best = cycle if not best or len(cycle) < len(best) else best
        return best

    def _cycle_through(self, write: int) -> list[Wait]:
        """Find the shortest cycle through a write, breadth first."""
        parent: dict[int, Wait] = {}
        queue = deque([write])
        while queue:
            checkpoint()
            after = queue.popleft()
            for wait in self._waits(after):
                if wait.before == write:
                    cycle = [wait]
                    while cycle[-1].after != write:
                        cycle.append(parent[cycle[-1].after])
                    return cycle
                if wait.before not in parent:
                    parent[wait.before] = wait
                    queue.append(wait.before)
        return []

    def _waits(self, write: int) -> Iterator[Wait]:
        for start, stop, kind, by in self.conditions[write]:
            position = self._skip_placed(stop)
            while position > start:
                if self.items[position - 1] != write:
                    yield Wait(self.items[position - 1], write, self.rules[kind], by)
                position = self._skip_placed(position - 1)
