"""FIFO queues, exactly, if every element is put in once; with dequeues that found nothing or are indeterminate.

An element can leave next if its enqueue and its dequeue can both come first: no enqueue of a remaining element ended
before its enqueue began, and no dequeue ended before its dequeue began. Two pointers move along the enqueues and the
dequeues. If both are blocked, by different elements, there is no order, and these two show it:

    enqueue 1 → ok, enqueue 2 → ok, dequeue → 2, dequeue → 1          2 overtook 1

An indeterminate dequeue takes an element that no client got if that unblocks the pointer of enqueues, and if the
dequeue began before the other pointer's limit.

Sorting takes O(n log n), all else O(n). After Lee and Mathur (OOPSLA 2025) and Abdulla et al. (PLDI 2025).

Limits: returns None if indeterminate dequeues, elements that no client got, and dequeues that found nothing come
together, unless the others show a violation by themselves. See also `pool`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.datatypes.decision import BrokenRule, Decision, Order
from splitbrain.checkers.datatypes.pool import PutsAndTakes, empty_moments, pool_of
from splitbrain.checkers.wording import format_count, format_value
from splitbrain.harness.history.operations import NEVER


def decide(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Judge one queue."""
    pool = None if initial else pool_of(calls, "queue", "enqueue", "dequeue")
    if not isinstance(pool, PutsAndTakes):
        return pool
    moments = empty_moments(pool)
    kept = pool.kept()
    if pool.wildcards and pool.empties and kept:
        return _decide_without_wildcards(pool, moments)
    if not isinstance(moments, list):
        return moments
    exits = _ExitOrder(pool)
    stuck = exits.build()
    return stuck if isinstance(stuck, BrokenRule) else _build_order(pool, exits.order, exits.takers, moments)


def _decide_without_wildcards(pool: PutsAndTakes, moments: Any) -> Decision:
    """Decide a queue if its indeterminate dequeues are not needed, or do not help."""
    if isinstance(moments, BrokenRule):
        return moments
    rest = pool.without(frozenset(pool.kept()))
    stuck = _ExitOrder(rest).build()
    if isinstance(stuck, BrokenRule):
        return stuck
    pool.wildcards = []
    exits = _ExitOrder(pool)
    if isinstance(moments, list) and exits.build() is None:
        return _build_order(pool, exits.order, exits.takers, moments)
    return None


class _ExitOrder:
    """The values in the order in which they leave.

    Attributes:
        order: The values; those that stay in the queue come last.
        takers: Value → the indeterminate dequeue that took it.
    """

    def __init__(self, pool: PutsAndTakes) -> None:
        self.pool = pool
        self.order: list[int] = []
        self.takers: dict[int, Call] = {}
        self._gone = bytearray(len(pool))
        self._overtaken: list[tuple[int, int]] = []

    def build(self) -> BrokenRule | None:
        """Remove the values one by one. Returns a violation if none can leave next."""
        pool = self.pool
        gone = self._gone
        order = self.order
        taken = [value for value, take in enumerate(pool.takes) if take is not None]
        by_put = sorted(range(len(pool)), key=pool.put_until.__getitem__)
        by_take = sorted(taken, key=pool.take_until.__getitem__)
        begun_take = sorted(taken, key=pool.take_from.__getitem__)
        put_from = pool.put_from
        put_until = pool.put_until
        take_from = pool.take_from
        take_until = pool.take_until
        values = len(pool)
        taken_count = len(taken)
        at_put = at_take = open_puts = open_takes = removed = 0
        seen = bytearray(values)  # 1: its enqueue may come first; 2: its dequeue may; 3: both
        while removed < taken_count:
            while gone[by_put[at_put]]:
                at_put += 1
            while gone[by_take[at_take]]:
                at_take += 1
            put_limit = put_until[by_put[at_put]]
            take_limit = take_until[by_take[at_take]]
            before = len(order)
            while open_puts < values and put_from[open_puts] <= put_limit:
                seen[open_puts] += 1
                if seen[open_puts] == 3:
                    order.append(open_puts)
                    gone[open_puts] = 1
                open_puts += 1
            while open_takes < taken_count and take_from[begun_take[open_takes]] <= take_limit:
                value = begun_take[open_takes]
                seen[value] += 2
                if seen[value] == 3:
                    order.append(value)
                    gone[value] = 1
                open_takes += 1
            removed += len(order) - before
            if len(order) == before and not self._use_wildcard(by_put[at_put], by_take[at_take]):
                return self._describe_inversion(by_put[at_put], by_take[at_take])
        order += [value for value in range(values) if not gone[value]]
        return None

    def _use_wildcard(self, value: int, other: int) -> bool:
        """Let an indeterminate dequeue take the value before the other one leaves, if possible."""
        pool = self.pool
        used = len(self.takers)
        if pool.takes[value] is not None or used == len(pool.wildcards):
            return False
        taker = pool.wildcards[used]
        if taker.invoke > pool.take_until[other]:
            return False
        self.takers[value] = taker
        self._overtaken.append((value, other))
        self._gone[value] = 1
        self.order.append(value)
        return True

    def _describe_inversion(self, value: int, other: int) -> BrokenRule:
        """Report that `other` overtook `value`, which blocks both pointers."""
        pool = self.pool
        put = pool.puts[value]
        first = pool.puts[other]
        take = pool.takes[other]
        assert take is not None
        overtaken = format_value(put.argument)
        taken = format_value(first.argument)
        start = (
            f"{overtaken} was in the queue before p{first.process} began to put in {taken}, but p{take.process} took "
            f"{taken}"
        )
        if pool.takes[value] is not None:
            sentence = f"{start} before any client began to take {overtaken}."
            return pool.broken("fifo-inversion", [value, other], take, sentence)
        takers = [call for call in pool.wildcards if call.invoke < take.response]
        sentence = f"{start}, and {overtaken} never came out."
        if not takers:
            return pool.broken("fifo-inversion", [value, other], take, sentence)
        several = format_count(len(takers), "indeterminate dequeue")
        sentence += f" Too many elements were overtaken for {several} to have taken them."
        pairs = [*self._overtaken, (value, other)]
        values = list(dict.fromkeys(value for pair in pairs for value in pair))
        return pool.broken("fifo-inversion", values, take, sentence, *takers)


def _build_order(
    pool: PutsAndTakes, exits: Sequence[int], takers: dict[int, Call], moments: Sequence[tuple[int, Call]]
) -> Order:
    """Build an order of the operations in which the values leave in the given order.

    The moments at which the queue is empty cut time into pieces. Each value goes into the first piece that its dequeue
    allows, and within a piece everything happens as early as possible.
    """
    cuts = [moment for moment, _ in moments]
    piece = [0] * len(pool)
    if cuts:
        piece = [bisect_left(cuts, moment) for moment in pool.take_from]
        exits = sorted(exits, key=piece.__getitem__)
    entered = []
    when = -1
    for value in exits:
        when = max(when, pool.put_from[value], cuts[piece[value] - 1] if piece[value] else -1)
        entered.append(when)
    order: Order = []
    at = 0
    at_piece = 0
    when = -1
    for position, value in enumerate(exits):
        its_piece = piece[value]
        if its_piece > at_piece:
            order += [call.invoke for _, call in moments[at_piece:its_piece]]
            when = max(when, cuts[its_piece - 1])
            at_piece = its_piece
        taker = pool.takes[value] or takers.get(value)
        begun = NEVER if taker is None else taker.invoke
        when = max(when, begun, entered[position])
        while at < len(exits) and entered[at] <= when and piece[exits[at]] == its_piece:
            order.append(pool.puts[exits[at]].invoke)
            at += 1
        if taker is not None:
            order.append(taker.invoke)
    return order + [call.invoke for _, call in moments[at_piece:]]
