"""Stacks, exactly, if every element is pushed once: push, pop, and pops that found nothing.

An element can be the outermost of those that are left if its push and its pop can both happen at moments at which no
element is certainly inside. Removing it frees more such moments. If all elements can be removed, they have an order,
built from the outside in (`stack_nesting`). Otherwise the remaining ones have none, and usually two or three show it:

    push 1 → ok, push 2 → ok, pop → 1, pop → 2          1 was taken from under 2

Leaving out elements never makes a valid history invalid, so these few are found by bisection. Takes O(n sqrt n), see
`stack_layers`. After Abdulla et al. (PLDI 2025) and Lee and Mathur (OOPSLA 2025).

Limits: indeterminate pops need the search, unless they are not needed, or the popped elements show a violation by
themselves. See also `pool`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.datatypes.decision import BrokenRule, Decision, Order
from splitbrain.checkers.datatypes.pool import PutsAndTakes, empty_moments, pool_of
from splitbrain.checkers.datatypes.stack_layers import Layers
from splitbrain.checkers.datatypes.stack_nesting import Nesting
from splitbrain.checkers.wording import format_value
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history.operations import NEVER

SHOWN_MAX: Final = 40
"""Minimizing a witness stops after this many values; all remaining candidates are then included."""


def decide(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Judge one stack."""
    pool = None if initial else pool_of(calls, "stack", "push", "pop")
    if not isinstance(pool, PutsAndTakes):
        return pool
    moments = empty_moments(pool)
    if isinstance(moments, BrokenRule):
        return moments
    values = range(len(pool))
    # A value whose push and pop overlap can come and go at one moment, and constrains nothing.
    brief = [value for value in values if pool.take_from[value] <= pool.put_until[value]]
    inside = pool.without(frozenset(brief)) if brief else pool
    if moments is not None:
        line = _Positions.of(inside)
        removed = _peel(line)
        if len(removed) == len(inside):
            return _merge_brief_values(pool, brief, _nest(inside, line, removed, moments))
    kept = frozenset(inside.kept()) if pool.wildcards else frozenset()
    stuck = inside.without(kept)
    removed = _peel(_Positions.of(stuck))
    if len(removed) == len(stuck):
        return None
    return _violation(stuck.without(frozenset(value for value, _, _ in removed)))


@dataclass(frozen=True)
class _Positions:
    """A pool with its event indices compressed to 0 … `length`. Values that stay are popped at `length`.

    Attributes:
        events: of the pool, ascending.
        put_from, put_until, take_from, take_until: as in the pool, as positions.
    """

    events: NDArray[np.int64]
    put_from: list[int]
    put_until: list[int]
    take_from: list[int]
    take_until: list[int]

    @classmethod
    def of(cls, pool: PutsAndTakes) -> _Positions:
        """Number the events."""
        columns = np.array([pool.put_from, pool.put_until, pool.take_from, pool.take_until], dtype=np.int64)
        events = np.sort(np.concatenate([*columns, np.array([call.invoke for call in pool.empties], np.int64)]))
        events = events[(np.diff(events, prepend=-1) > 0) & (events < NEVER)]
        return cls(events, *(np.searchsorted(events, column).tolist() for column in columns))

    @property
    def length(self) -> int:
        """The number of distinct events."""
        return len(self.events)

    def positions(self, moments: Sequence[int]) -> list[int]:
        """Moments of the history as positions."""
        positions: list[int] = np.searchsorted(self.events, np.array(moments, dtype=np.int64)).tolist()
        return positions


def _peel(line: _Positions) -> list[tuple[int, int, int]]:
    """Remove values from the outside in. Returns (value, push position, pop position) for those that are not stuck."""
    spans = [
        (until + 1, begun) for until, begun in zip(line.put_until, line.take_from, strict=True) if until + 1 < begun
    ]
    layers = Layers(line.length + 1, spans)
    intervals = _IntervalIndex(line)
    removed: list[tuple[int, int, int]] = []
    first: dict[int, int] = {}
    free = bytearray(line.length + 2)
    todo = layers.free().tolist()[::-1]
    for position in todo:
        free[position] = 1
    while todo:
        checkpoint()
        position = todo.pop()
        for end in intervals.at(position, not free[position - 1]):
            value = end >> 1
            if value not in first:
                first[value] = position
                continue
            other = first.pop(value)
            removed.append((value, other, position) if end & 1 else (value, position, other))
            after = line.put_until[value] + 1
            before = line.take_from[value]
            if after < before:
                freed = layers.lift(after, before)
                for newly in freed:
                    free[newly] = 1
                todo += freed[::-1]
    return removed


class _IntervalIndex:
    """Finds the pushes (2 v) and pops (2 v + 1) whose time contains a position; each is returned once.

    Intervals are indexed by their start, and in grids with cells of 2^level positions. An interval goes into the finest
    grid whose cells are wider than it, so it touches at most two cells.
    """

    def __init__(self, line: _Positions) -> None:
        self._begins: dict[int, list[int]] = {}
        self._levels: dict[int, dict[int, list[int]]] = {}
        self._reported = bytearray(2 * len(line.put_from))
        self._intervals = (line.put_from, line.put_until), (line.take_from, line.take_until)
        for odd, (begins, ends) in enumerate(self._intervals):
            for value, (begin, end) in enumerate(zip(begins, ends, strict=True)):
                name = 2 * value + odd
                self._begins.setdefault(begin, []).append(name)
                level = (end - begin).bit_length()
                cells = self._levels.setdefault(level, {})
                cells.setdefault(begin >> level, []).append(name)
                if end >> level != begin >> level:
                    cells.setdefault(end >> level, []).append(name)

    def at(self, position: int, starts_run: bool) -> list[int]:
        """List new intervals that contain a position. Within a run of positions, only those that start here are new."""
        reported = self._reported
        hits = [name for name in self._begins.get(position, ()) if not reported[name]]
        for name in hits:
            reported[name] = 1
        if starts_run:
            for level, cells in self._levels.items():
                names = cells.get(position >> level)
                if names:
                    hits += self._in_cell(names, position)
        return hits

    def _in_cell(self, names: list[int], position: int) -> list[int]:
        hits = []
        remaining = []
        for name in names:
            begins, ends = self._intervals[name & 1]
            if self._reported[name]:
                continue
            if begins[name >> 1] <= position <= ends[name >> 1]:
                self._reported[name] = 1
                hits.append(name)
            else:
                remaining.append(name)
        names[:] = remaining
        return hits


def _merge_brief_values(pool: PutsAndTakes, brief: Sequence[int], nested: list[tuple[int, int]]) -> Order:
    """Add the values that are pushed and popped at one moment, and return the order of all invocations."""
    extra = [
        (pool.take_from[value], call.invoke)
        for value in brief
        for call in (pool.puts[value], pool.takes[value])
        if call
    ]
    return [invoke for _, invoke in sorted(nested + extra, key=itemgetter(0))]


def _nest(
    pool: PutsAndTakes, line: _Positions, removed: Sequence[tuple[int, int, int]], moments: Sequence[tuple[int, Call]]
) -> list[tuple[int, int]]:
    """List (moment, invocation) in a properly nested order in which the stack is empty at the given moments."""
    nesting = Nesting(line.length + 1, line.positions([moment for moment, _ in moments]))
    for value, push, pop in removed:
        nesting.put(value, push, pop, line.take_from[value])
    entries = []
    events = [*line.events.tolist(), NEVER]
    for name, position in nesting.sequence():
        call = moments[-1 - name][1] if name < 0 else (pool.takes if name & 1 else pool.puts)[name >> 1]
        if call is not None:
            entries.append((events[position], call.invoke))
    return entries


# ── a violation ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _violation(stuck: PutsAndTakes) -> BrokenRule:
    """Reduce values that have no legal order to a few that still have none, and report these."""

    def is_invalid(values: Sequence[int]) -> bool:
        return len(_peel(_Positions.of(stuck.only(values)))) < len(values)

    values = sorted(_minimize(range(len(stuck)), is_invalid))
    takes = [take for value in values if (take := stuck.takes[value]) is not None]
    culprit = max(takes, key=lambda call: call.response)
    return stuck.broken("lifo-violation", values, culprit, _describe(stuck, values))


def _minimize(values: Sequence[int], is_invalid: Callable[[Sequence[int]], bool]) -> list[int]:
    """Find a minimal invalid subset by galloping search. Every superset of an invalid set must be invalid."""
    needed: list[int] = []
    candidates = list(values)
    while not (needed and is_invalid(needed)):
        checkpoint()
        if len(needed) == SHOWN_MAX:
            return needed + candidates
        size = 1
        while size < len(candidates) and not is_invalid([*needed, *candidates[:size]]):
            size *= 2
        low, high = size // 2, min(size, len(candidates))  # a prefix of `low` is valid, one of `high` is not
        while high - low > 1:
            middle = (low + high) // 2
            low, high = (low, middle) if is_invalid([*needed, *candidates[:middle]]) else (middle, high)
        needed.append(candidates[high - 1])
        candidates = candidates[: high - 1][::-1]
    return needed


def _describe(pool: PutsAndTakes, values: Sequence[int]) -> str:
    names = [format_value(pool.puts[value].argument) for value in values]
    if len(values) == 2:
        for low, high in (values, values[::-1]):
            take = pool.takes[low]
            is_above = pool.put_until[low] < pool.put_from[high]
            if take and is_above and pool.put_until[high] < take.invoke < take.response < pool.take_from[high]:
                lower = names[values.index(low)]
                higher = names[values.index(high)]
                return f"p{take.process} took {lower} out of the stack while {higher} lay on it."
    listed = ", ".join(names[:-1][:5]) + (f", {len(names) - 6} more" if len(names) > 6 else "")
    return f"No order of what was done with {listed} and {names[-1]} is last in, first out."
