"""Decides whether a FIFO queue is linearizable, if every element is enqueued once.

The algorithm removes the values one by one, in an order in which they can have left the queue. A value can leave next
if both of its calls can come first among the remaining values:

    its enqueue began before the first remaining enqueue ended, and
    its dequeue began before the first remaining dequeue ended.

Removing a value only moves these two limits later, so the choice never matters. If no value can leave, there is no
legal order, and the two values that set the limits show it:

    enqueue 1 → ok, enqueue 2 → ok, dequeue → 2, dequeue → 1          2 overtook 1

If the blocking value was never dequeued, an indeterminate dequeue may have taken it, provided that it began in time.

Sorting takes O(n log n), everything else O(n). After Lee and Mathur (OOPSLA 2025) and Abdulla et al. (PLDI 2025).

Limitations: the rule may not apply to a queue that has indeterminate dequeues, empty dequeues, and values that no
client received, all together. `puts_and_takes` explains these terms, and has further limitations.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import Any, Final

from splitbrain.base.words import format_count
from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.datatypes.puts_and_takes import (
    EmptyPoint,
    PutsAndTakes,
    find_empty_points,
    match_puts_and_takes,
)
from splitbrain.checkers.models.decision import Decision, Order
from splitbrain.history.operations import NEVER
from splitbrain.verdicts.verdict import Anomaly

_BOTH_CALLS: Final = 2
_DEPENDS_ON_INDETERMINATE: Final = Decision(
    inapplicable="the result depends on what the indeterminate dequeues removed"
)


def decide(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Check one queue. The rule applies only if it starts empty."""
    if initial:
        return Decision(inapplicable="the queue does not start empty")
    queue = match_puts_and_takes(calls)
    if queue is None:
        return Decision(inapplicable="the dequeues cannot be matched with their enqueues")
    if isinstance(queue, Anomaly):
        return Decision(anomalies=[queue])
    empty_points = find_empty_points(queue)
    if isinstance(empty_points, Anomaly):
        return Decision(anomalies=[empty_points])
    if queue.indeterminate_takes and queue.empty_takes and queue.find_untaken():
        return _decide_without_indeterminate_takes(queue, empty_points)
    if empty_points is None:
        return _DEPENDS_ON_INDETERMINATE

    exits = _ExitOrder(queue)
    inversion = exits.build()
    if inversion is not None:
        return Decision(anomalies=[inversion])
    return Decision(order=_build_order(queue, exits, empty_points))


def _decide_without_indeterminate_takes(queue: PutsAndTakes, empty_points: list[EmptyPoint] | None) -> Decision:
    """Decide a queue if its indeterminate dequeues cannot help, or are not needed."""
    # They cannot help if the values that clients did dequeue have no legal order on their own.
    inversion = _ExitOrder(queue.without(queue.find_untaken())).build()
    if inversion is not None:
        return Decision(anomalies=[inversion])

    # They are not needed if there is a legal order in which none of them happened.
    queue.indeterminate_takes = []
    exits = _ExitOrder(queue)
    if empty_points is not None and exits.build() is None:
        return Decision(order=_build_order(queue, exits, empty_points))
    return _DEPENDS_ON_INDETERMINATE


class _ExitOrder:
    """Finds the order in which the values leave the queue.

    Attributes:
        values: The order, once `build` has succeeded. Values that stay in the queue come last.
        assumed_takes: For some values that no client received, the indeterminate dequeue that is assumed to have taken
            it.
    """

    def __init__(self, queue: PutsAndTakes) -> None:
        self.values: list[int] = []
        self.assumed_takes: dict[int, Call] = {}
        self._queue = queue
        self._has_left = bytearray(len(queue))
        self._assumed_pairs: list[tuple[int, int]] = []  # (overtaken, overtaker) for each assumed take

    def build(self) -> Anomaly | None:
        """Remove the values one by one. Returns a violation if none can leave next."""
        # The loop below is hot, so it uses only local names.
        queue = self._queue
        put_from = queue.put_from
        put_until = queue.put_until
        take_from = queue.take_from
        take_until = queue.take_until
        has_left = self._has_left
        exits = self.values

        taken = [value for value, take in enumerate(queue.takes) if take is not None]
        value_count = len(queue)
        taken_count = len(taken)

        # Four cursors move forward through four orders. Values are already numbered by the start of their enqueue.
        by_put_end = sorted(range(value_count), key=put_until.__getitem__)
        by_take_end = sorted(taken, key=take_until.__getitem__)
        by_take_start = sorted(taken, key=take_from.__getitem__)
        next_put_end = next_take_end = next_put_start = next_take_start = 0

        # Invariant: `ready_calls[value]` counts how many of its two calls began before their limit. The limits only
        # grow, so a call that is ready stays ready, and a value leaves as soon as both of its calls are.
        ready_calls = bytearray(value_count)
        removed_count = 0
        while removed_count < taken_count:
            while has_left[by_put_end[next_put_end]]:
                next_put_end += 1
            while has_left[by_take_end[next_take_end]]:
                next_take_end += 1
            first_in = by_put_end[next_put_end]
            first_out = by_take_end[next_take_end]
            put_limit = put_until[first_in]
            take_limit = take_until[first_out]

            exits_before = len(exits)
            while next_put_start < value_count and put_from[next_put_start] <= put_limit:
                value = next_put_start
                next_put_start += 1
                ready_calls[value] += 1
                if ready_calls[value] == _BOTH_CALLS:
                    exits.append(value)
                    has_left[value] = True
            while next_take_start < taken_count and take_from[by_take_start[next_take_start]] <= take_limit:
                value = by_take_start[next_take_start]
                next_take_start += 1
                ready_calls[value] += 1
                if ready_calls[value] == _BOTH_CALLS:
                    exits.append(value)
                    has_left[value] = True

            if len(exits) > exits_before:
                removed_count += len(exits) - exits_before
            elif not self._assume_take(first_in, first_out):
                return self._describe_inversion(first_in, first_out)

        exits += [value for value in range(value_count) if not has_left[value]]
        return None

    def _assume_take(self, overtaken: int, overtaker: int) -> bool:
        """Let the next indeterminate dequeue take `overtaken` before `overtaker` leaves. Returns whether it can."""
        queue = self._queue
        used_count = len(self.assumed_takes)
        if queue.takes[overtaken] is not None or used_count == len(queue.indeterminate_takes):
            return False
        take = queue.indeterminate_takes[used_count]
        if take.invoke > queue.take_until[overtaker]:
            return False
        self.assumed_takes[overtaken] = take
        self._assumed_pairs.append((overtaken, overtaker))
        self._has_left[overtaken] = True
        self.values.append(overtaken)
        return True

    def _describe_inversion(self, overtaken: int, overtaker: int) -> Anomaly:
        queue = self._queue
        put = queue.puts[overtaker]
        take = queue.takes[overtaker]
        assert take is not None
        older = format_value(queue.puts[overtaken].argument)
        newer = format_value(put.argument)
        sentence = (
            f"{older} was in the queue before p{put.process} began to enqueue {newer}, but p{take.process} took {newer}"
        )
        if queue.takes[overtaken] is not None:
            sentence += f" before any client began to take {older}."
            return queue.report_values("fifo-inversion", [overtaken, overtaker], take, sentence)

        sentence += f", and {older} was never dequeued."
        indeterminate = [call for call in queue.indeterminate_takes if call.invoke < take.response]
        if not indeterminate:
            return queue.report_values("fifo-inversion", [overtaken, overtaker], take, sentence)

        # Earlier inversions have consumed the indeterminate dequeues, so the witness needs those inversions too.
        dequeues = format_count(len(indeterminate), "indeterminate dequeue")
        sentence += f" Too many elements were overtaken for {dequeues} to have taken them."
        pairs = [*self._assumed_pairs, (overtaken, overtaker)]
        values = list(dict.fromkeys(value for pair in pairs for value in pair))
        return queue.report_values("fifo-inversion", values, take, sentence, *indeterminate)


def _build_order(queue: PutsAndTakes, exit_order: _ExitOrder, empty_points: Sequence[EmptyPoint]) -> Order:
    """Interleave enqueues, dequeues and empty dequeues, so that the values leave in the given order.

    The points at which the queue is empty divide time into periods. Each value goes into the first period that its
    dequeue allows, and within a period everything happens as early as possible.
    """
    boundaries = [point for point, _ in empty_points]
    period_starts = [-1, *boundaries]
    period_of = [0] * len(queue)
    exits = exit_order.values
    if boundaries:
        period_of = [bisect_left(boundaries, point) for point in queue.take_from]
        exits = sorted(exits, key=period_of.__getitem__)

    # Values enter in the order in which they leave. entry_times[i] is the earliest time for exits[i].
    entry_times = []
    now = -1
    for value in exits:
        now = max(now, queue.put_from[value], period_starts[period_of[value]])
        entry_times.append(now)

    # Invariant: `order` has the dequeues of exits[:position], the enqueues of exits[:next_entry], and the empty
    # dequeues before `current_period`. All of them took effect by `now`.
    order: Order = []
    next_entry = 0
    current_period = 0
    now = -1
    for position, value in enumerate(exits):
        period = period_of[value]
        if period > current_period:
            order += [take.invoke for _, take in empty_points[current_period:period]]
            now = max(now, period_starts[period])
            current_period = period
        take = queue.takes[value] or exit_order.assumed_takes.get(value)
        take_start = NEVER if take is None else take.invoke
        now = max(now, take_start, entry_times[position])
        while next_entry < len(exits) and entry_times[next_entry] <= now and period_of[exits[next_entry]] == period:
            order.append(queue.puts[exits[next_entry]].invoke)
            next_entry += 1
        if take is not None:
            order.append(take.invoke)
    order += [take.invoke for _, take in empty_points[current_period:]]
    return order
