"""Decides whether a stack is linearizable, if every element is pushed once.

The algorithm removes values from the outermost to the innermost. A value can be the outermost one, at the bottom of the
stack, if its push and its pop can both happen at *free* points, at which no remaining value is certainly present.
Removing the value frees more points. If all values can be removed, `stack_nesting` builds a legal order from these
points. Otherwise the remaining values have no legal order, and usually two or three of them show it:

    push 1 → ok, push 2 → ok, pop → 1, pop → 2          1 was taken from under 2

Leaving out values never makes a valid history invalid, so bisection finds these few.

Cost: O(n log n) if values stay in the stack briefly. Each long stay adds O(n / BLOCK_SIZE) in `stack_spans`, so the
worst case is O(n²), with a small constant. Source: Abdulla et al. (PLDI 2025); Lee and Mathur (OOPSLA 2025).

Limitations: the rule returns None if the verdict may depend on what indeterminate pops took. `puts_and_takes` explains
spans and empty takes, and has further limitations.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from operator import attrgetter, itemgetter
from typing import Any, Final

import numpy as np
from numpy.typing import ArrayLike

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.datatypes.puts_and_takes import (
    EmptyPoint,
    PutsAndTakes,
    find_empty_points,
    match_puts_and_takes,
)
from splitbrain.checkers.datatypes.stack_nesting import POP, PUSH, Nesting
from splitbrain.checkers.datatypes.stack_spans import SpanCover
from splitbrain.checkers.models.decision import Decision, Order
from splitbrain.history.operations import NEVER
from splitbrain.verdicts.verdict import Anomaly

SHOWN_MAX: Final = 40
"""Minimizing a witness stops after this many values; all remaining candidates are then included."""
NAMED_MAX: Final = 6
"""A message lists at most this many values."""

Peeled = tuple[int, int, int]
"""(value, a free position for its push, a free position for its pop)."""
TimedCall = tuple[int, int]
"""(the event at which a call takes effect, its invocation)."""


def decide(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Check one stack. The rule applies only if it starts empty."""
    if initial:
        return Decision(inapplicable="the stack does not start empty")
    stack = match_puts_and_takes(calls, "stack", put="push", take="pop")
    if stack is None:
        return Decision(inapplicable="the pops cannot be matched with their pushes")
    if isinstance(stack, Anomaly):
        return Decision(anomalies=[stack])
    empty_points = find_empty_points(stack)
    if isinstance(empty_points, Anomaly):
        return Decision(anomalies=[empty_points])

    # A value whose push and pop overlap can be pushed and popped at one point, so it constrains nothing.
    brief_values = [value for value in range(len(stack)) if stack.take_from[value] <= stack.put_until[value]]
    lasting = stack.without(frozenset(brief_values)) if brief_values else stack

    # Look for a legal order in which no indeterminate pop happened.
    if empty_points is not None:
        timeline = _CompressedTimes(lasting)
        peeled = _peel(timeline)
        if len(peeled) == len(lasting):
            nested = _nest(lasting, timeline, peeled, empty_points)
            return Decision(order=_merge_brief_values(stack, brief_values, nested))

    # Look for a violation. Values that an indeterminate pop may have taken cannot be part of it.
    maybe_gone = lasting.find_untaken() if stack.indeterminate_takes else frozenset()
    suspects = lasting.without(maybe_gone)
    peeled = _peel(_CompressedTimes(suspects))
    if len(peeled) == len(suspects):
        return Decision(inapplicable="the result depends on what the indeterminate pops removed")
    stuck = suspects.without(frozenset(value for value, _, _ in peeled))
    return Decision(anomalies=[_report_stuck_values(stuck)])


class _CompressedTimes:
    """The times of a stack's calls as *positions*, which number the distinct events from 0.

    NEVER becomes the position `end`, so values that stay in the stack are popped there.

    Attributes:
        events: int64, shape (end,), ascending: the event at each position. With [4, 7, 9], event 7 has position 1.
        put_from, put_until, take_from, take_until: As in `PutsAndTakes`, but as positions.
    """

    def __init__(self, stack: PutsAndTakes) -> None:
        # Shape (4, values). Column v holds the four times of value v, such as [4, 7, 9, 12].
        times = np.array([stack.put_from, stack.put_until, stack.take_from, stack.take_until], dtype=np.int64)
        empty_take_starts = np.array([take.invoke for take in stack.empty_takes], dtype=np.int64)
        events = np.sort(np.concatenate([*times, empty_take_starts]))
        is_distinct = np.diff(events, prepend=-1) > 0
        self.events = events[is_distinct & (events < NEVER)]
        self.end = len(self.events)
        self.put_from: list[int] = self.to_positions(times[0])
        self.put_until: list[int] = self.to_positions(times[1])
        self.take_from: list[int] = self.to_positions(times[2])
        self.take_until: list[int] = self.to_positions(times[3])

    def to_positions(self, events: ArrayLike) -> list[int]:
        """Convert event indices to positions."""
        positions: list[int] = np.searchsorted(self.events, np.asarray(events, dtype=np.int64)).tolist()
        return positions


def _peel(timeline: _CompressedTimes) -> list[Peeled]:
    """Remove values from the outside in, for as long as possible. Returns them in the order of their removal."""
    # A value covers the positions strictly between the end of its push and the start of its pop.
    spans = []
    for put_until, take_from in zip(timeline.put_until, timeline.take_from, strict=True):
        if put_until + 1 < take_from:
            spans.append((put_until + 1, take_from))
    cover = SpanCover(timeline.end + 1, spans)
    calls = _IntervalIndex(timeline)

    to_visit = cover.list_free()[::-1]  # reversed, so that pop() visits neighbouring positions from left to right
    is_free = bytearray(timeline.end + 2)  # one spare entry, so that is_free[-1] is false
    for position in to_visit:
        is_free[position] = True

    # Invariant: every free position is visited or in `to_visit`. `half_placed` has the remaining values for which one
    # of the two calls has found a free position, with that position.
    peeled: list[Peeled] = []
    half_placed: dict[int, int] = {}
    while to_visit:
        check_deadline()
        position = to_visit.pop()
        for call_id in calls.take_containing(position, follows_free=is_free[position - 1]):
            value = call_id // 2
            if value not in half_placed:
                half_placed[value] = position
                continue
            other_position = half_placed.pop(value)
            if call_id % 2 == POP:
                peeled.append((value, other_position, position))
            else:
                peeled.append((value, position, other_position))

            span_start = timeline.put_until[value] + 1
            span_end = timeline.take_from[value]
            if span_start < span_end:
                freed = cover.remove(span_start, span_end)
                for freed_position in freed:
                    is_free[freed_position] = True
                to_visit += freed[::-1]
    return peeled


class _IntervalIndex:
    """Finds the calls whose interval contains a position, and returns each call only once.

    A call's id is 2 * value + PUSH or 2 * value + POP. Calls are indexed by their start, and in grids whose cells are
    2^level positions wide. An interval goes into the finest grid whose cells are wider than it, so it touches at most
    two cells. For example, 6–9 has level 2 and is listed in the cells 4–7 and 8–11.
    """

    def __init__(self, timeline: _CompressedTimes) -> None:
        self._by_start: dict[int, list[int]] = {}
        self._grids: dict[int, dict[int, list[int]]] = {}  # level → cell → call ids
        self._is_taken = bytearray(2 * len(timeline.put_from))
        self._intervals = {
            PUSH: (timeline.put_from, timeline.put_until),
            POP: (timeline.take_from, timeline.take_until),
        }
        for kind, (starts, ends) in self._intervals.items():
            for value, (start, end) in enumerate(zip(starts, ends, strict=True)):
                call_id = 2 * value + kind
                self._by_start.setdefault(start, []).append(call_id)
                level = (end - start).bit_length()
                cells = self._grids.setdefault(level, {})
                first_cell = start >> level
                last_cell = end >> level
                cells.setdefault(first_cell, []).append(call_id)
                if last_cell != first_cell:
                    cells.setdefault(last_cell, []).append(call_id)

    def take_containing(self, position: int, follows_free: int) -> list[int]:
        """Remove and return the calls that contain a position.

        Args:
            follows_free: Whether the position before is free. Then a visit of that one finds all calls that start
                earlier, and the grids can be skipped.
        """
        is_taken = self._is_taken
        call_ids = [call_id for call_id in self._by_start.get(position, ()) if not is_taken[call_id]]
        for call_id in call_ids:
            is_taken[call_id] = True
        if not follows_free:
            for level, cells in self._grids.items():
                cell = cells.get(position >> level)
                if cell:
                    call_ids += self._take_from_cell(cell, position)
        return call_ids

    def _take_from_cell(self, cell: list[int], position: int) -> list[int]:
        containing = []
        remaining = []
        for call_id in cell:
            if self._is_taken[call_id]:
                continue
            value = call_id // 2
            starts, ends = self._intervals[call_id % 2]
            if starts[value] <= position <= ends[value]:
                self._is_taken[call_id] = True
                containing.append(call_id)
            else:
                remaining.append(call_id)
        cell[:] = remaining
        return containing


# ── a legal order ────────────────────────────────────────────────────────────────────────────────────────────────────


def _nest(
    stack: PutsAndTakes, timeline: _CompressedTimes, peeled: Sequence[Peeled], empty_points: Sequence[EmptyPoint]
) -> list[TimedCall]:
    """List the calls in a properly nested order in which the stack is empty at the given points."""
    empty_positions = timeline.to_positions([point for point, _ in empty_points])
    nesting = Nesting(timeline.end + 1, empty_positions)
    for value, push, pop in peeled:
        nesting.add(value, push, pop, timeline.take_from[value])

    event_at = [*timeline.events.tolist(), NEVER]
    timed_calls = []
    for entry, position in nesting.list_entries():
        call: Call | None
        if entry < 0:
            _, call = empty_points[-1 - entry]
        elif entry % 2 == POP:
            call = stack.takes[entry // 2]  # None for a value that stays in the stack
        else:
            call = stack.puts[entry // 2]
        if call is not None:
            timed_calls.append((event_at[position], call.invoke))
    return timed_calls


def _merge_brief_values(stack: PutsAndTakes, brief_values: Sequence[int], nested: list[TimedCall]) -> Order:
    """Add the values that are pushed and popped at one point, and return the order of all invocations."""
    timed_calls = list(nested)
    for value in brief_values:
        for call in (stack.puts[value], stack.takes[value]):
            if call is not None:
                timed_calls.append((stack.take_from[value], call.invoke))
    timed_calls.sort(key=itemgetter(0))  # stable, so calls at the same point keep their order
    return [invoke for _, invoke in timed_calls]


# ── a violation ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _report_stuck_values(stuck: PutsAndTakes) -> Anomaly:
    """Reduce values that have no legal order to a few that still have none, and report these."""

    def is_invalid(values: Sequence[int]) -> bool:
        peeled = _peel(_CompressedTimes(stuck.only(values)))
        return len(peeled) < len(values)

    values = sorted(_minimize(range(len(stuck)), is_invalid))
    takes = [stuck.takes[value] for value in values]
    decisive_op = max((take for take in takes if take is not None), key=attrgetter("response"))
    return stuck.report_values("lifo-violation", values, decisive_op, _describe_violation(stuck, values))


def _minimize(values: Sequence[int], is_invalid: Callable[[Sequence[int]], bool]) -> list[int]:
    """Find a minimal invalid subset. Every superset of an invalid set must be invalid."""
    needed: list[int] = []
    candidates = list(values)
    # Invariant: `needed` and `candidates` together are invalid. Each iteration finds the shortest prefix of the
    # candidates that keeps this true. The last value of that prefix is needed, and the values after it are not.
    while not needed or not is_invalid(needed):
        check_deadline()
        if len(needed) == SHOWN_MAX:
            return needed + candidates

        # Double the prefix until it is invalid, then bisect.
        size = 1
        while size < len(candidates) and not is_invalid(needed + candidates[:size]):
            size *= 2
        valid_size = size // 2
        invalid_size = min(size, len(candidates))
        while invalid_size - valid_size > 1:
            middle = (valid_size + invalid_size) // 2
            if is_invalid(needed + candidates[:middle]):
                invalid_size = middle
            else:
                valid_size = middle

        *candidates, last = candidates[:invalid_size]
        needed.append(last)
        candidates.reverse()  # the other needed values are probably close to this one
    return needed


def _describe_violation(stack: PutsAndTakes, values: Sequence[int]) -> str:
    names = {value: format_value(stack.puts[value].argument) for value in values}
    if len(values) == 2:
        for lower, upper in (values, values[::-1]):
            take = stack.takes[lower]
            if take is None:
                continue
            lies_on_top = stack.put_until[lower] < stack.put_from[upper]
            is_inside_during_take = stack.put_until[upper] < take.invoke and take.response < stack.take_from[upper]
            if lies_on_top and is_inside_during_take:
                return f"p{take.process} took {names[lower]} out of the stack while {names[upper]} was on top of it."

    *others, last = names.values()
    listed = ", ".join(others[: NAMED_MAX - 1])
    if len(names) > NAMED_MAX:
        listed += f", {len(names) - NAMED_MAX} more"
    return f"The operations on {listed} and {last} have no LIFO order."
