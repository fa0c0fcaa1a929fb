"""What queues and stacks have in common: every element is put in once, and taken out at most once.

A `Pool` holds the operations by element, without those that reveal nothing:

    an indeterminate put whose element was never taken     need not have happened: left out
    an indeterminate take                                  may have got any element that no client got: `wildcards`
    a take that found nothing                              `empties`: it returned null, or failed with "empty"

The times of a put and its take limit each other: the take ends after the element was put in, which happened before the
take ended. So an element is certainly inside between `put_until` and `take_from`, its *span*. A take that found nothing
needs a moment outside all spans, and that is its only effect: if each has one, the object is linearizable exactly if it
is without them (Abdulla et al., PLDI 2025; Lee and Mathur, OOPSLA 2025).

Limits: elements that are put in twice, and null as an element, need the search.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.datatypes.decision import BrokenRule, violation
from splitbrain.checkers.json_values import token_of
from splitbrain.checkers.wording import format_value
from splitbrain.harness.history.operations import FAIL, INFO, NEVER, OK

SHOWN_MAX: Final = 20
"""The maximum number of values of a chain that a witness shows. The certificate has all of them."""


@dataclass
class PutsAndTakes:
    """The values of a queue or stack as parallel lists, numbered in order of their puts.

    Attributes:
        noun: "queue" or "stack".
        puts, takes: The calls that put each value in and took it out; None if no client is known to have taken it.
        put_from, put_until, take_from, take_until: The event indices between which each can have happened, or NEVER.
        empties: The takes that found nothing, in order of invocation.
        wildcards: The indeterminate takes, in order of invocation.
    """

    noun: str
    puts: list[Call] = field(default_factory=list)
    takes: list[Call | None] = field(default_factory=list)
    put_from: list[int] = field(default_factory=list)
    put_until: list[int] = field(default_factory=list)
    take_from: list[int] = field(default_factory=list)
    take_until: list[int] = field(default_factory=list)
    empties: list[Call] = field(default_factory=list)
    wildcards: list[Call] = field(default_factory=list)

    def __len__(self) -> int:
        return len(self.puts)

    def spans(self, without: frozenset[int] = frozenset()) -> list[tuple[int, int, int]]:
        """(after, before, value) for every value that is certainly inside for a while, by `after`."""
        values = range(len(self))
        pairs = zip(self.put_until, self.take_from, values, strict=True)
        return sorted(span for span in pairs if span[0] < span[1] and span[2] not in without)

    def kept(self) -> list[int]:
        """List the values that no client is known to have taken."""
        return [value for value, take in enumerate(self.takes) if take is None]

    def only(self, values: Sequence[int]) -> PutsAndTakes:
        """Keep only some values, and no indeterminate takes. Valid if the whole pool is. Values get new numbers."""
        columns: list[Any] = [self.puts, self.takes, self.put_from, self.put_until, self.take_from, self.take_until]
        part = PutsAndTakes(self.noun, *([column[value] for value in values] for column in columns))
        part.empties = self.empties
        return part

    def without(self, values: frozenset[int]) -> PutsAndTakes:
        """Like `only`, but drop these values."""
        return self.only([value for value in range(len(self)) if value not in values])

    def ops(self, values: Sequence[int]) -> list[Call | None]:
        """The puts and takes of some values."""
        return [*(self.puts[value] for value in values), *(self.takes[value] for value in values)]

    def broken(self, name: str, values: Sequence[int], culprit: Call, sentence: str, *others: Call) -> BrokenRule:
        """Build a violation of the rule "<noun>-values": the operations on these values have no legal order.

        Args:
            name: The name of the anomaly.
            values: The numbers of the values.
            culprit: The call that reveals it.
            sentence: Explains it to a user.
            *others: More calls to show.
        """
        names = [self.puts[value].argument for value in values]
        rule = f"{self.noun}-values"
        return violation(name, rule, [*self.ops(values), *others], culprit, sentence, values=names, observers=[])


def pool_of(calls: Sequence[Call], noun: str, put: str, take: str) -> PutsAndTakes | BrokenRule | None:
    """Collect the calls on a queue or stack by value.

    Args:
        calls: All calls on the object, in order of invocation.
        noun: "queue" or "stack", for sentences and rules.
        put: The function that puts a value in.
        take: The function that takes one out.

    Returns:
        The pool; a violation if a value was taken twice, too early, or was never put in; or None if a value was put in
        twice.
    """
    pool = PutsAndTakes(noun)
    numbers: dict[Hashable, int] = {}
    puts = pool.puts
    empties = pool.empties
    wildcards = pool.wildcards
    takes: list[Call] = []
    for call in calls:
        status = call.status
        f = call.f
        if f == put:
            if status != FAIL:
                value = token_of(call.argument)
                if value is None or value in numbers:
                    return None
                numbers[value] = len(puts)
                puts.append(call)
        elif f != take:
            return None
        elif status == OK:
            (empties if call.result is None else takes).append(call)
        elif status == INFO:
            wildcards.append(call)
        elif call.error == "empty":
            empties.append(call)
    take_of: list[Call | None] = [None] * len(puts)
    for call in takes:
        number = numbers.get(token_of(call.result))
        if number is None:
            return _describe_invented(noun, call, calls, put)
        other = take_of[number]
        if other is not None:
            return _describe_duplicate(pool, number, other, call)
        if call.response < puts[number].invoke:
            return _describe_early_take(pool, number, call)
        take_of[number] = call
    _fill_intervals(pool, take_of)
    return pool


def _fill_intervals(pool: PutsAndTakes, take_of: Sequence[Call | None]) -> None:
    """Fill the pool's lists, dropping indeterminate puts whose value was never taken."""
    calls = pool.puts
    pool.puts = []
    for put, take in zip(calls, take_of, strict=True):
        if take is None and put.status == INFO:
            continue
        begun = put.invoke
        ended = put.response
        pool.puts.append(put)
        pool.takes.append(take)
        pool.put_from.append(begun)
        if take is None:
            pool.put_until.append(ended)
            pool.take_from.append(NEVER)
            pool.take_until.append(NEVER)
        else:
            taken_from = take.invoke
            taken_until = take.response
            pool.put_until.append(ended if ended < taken_until else taken_until)
            pool.take_from.append(taken_from if taken_from > begun else begun)
            pool.take_until.append(taken_until)


def empty_moments(pool: PutsAndTakes) -> list[tuple[int, Call]] | BrokenRule | None:
    """Find a moment outside all spans for every take that found nothing.

    Returns:
        (moment, take) in ascending order; a violation if a take has no such moment; or None if the only values in the
            way may have gone to an indeterminate take.
    """
    if not pool.empties:
        return []
    moments = _find_empty_moments(pool.empties, pool.spans())
    if not isinstance(moments, Call):
        return sorted(moments, key=lambda moment: moment[0])
    kept = frozenset(pool.kept()) if any(call.invoke < moments.response for call in pool.wildcards) else frozenset()
    spans = pool.spans(kept)
    blocked = _find_empty_moments(pool.empties, spans)
    if not isinstance(blocked, Call):
        return None
    chain = _find_cover(blocked, spans)
    inside = ", then ".join(format_value(pool.puts[value].argument) for value in chain[:4])
    more = f" and {len(chain) - 4} more in turn" if len(chain) > 4 else ""
    sentence = f"p{blocked.process} found the {pool.noun} empty, although it held {inside}{more} all the time."
    names = [pool.puts[value].argument for value in chain]
    shown = chain if len(chain) <= SHOWN_MAX else [*chain[: SHOWN_MAX - 1], chain[-1]]
    rule = f"{pool.noun}-covered"
    return violation("false-empty", rule, pool.ops(shown), blocked, sentence, values=names, observer=blocked.invoke)


def _find_empty_moments(
    empties: Sequence[Call], spans: Sequence[tuple[int, int, int]]
) -> list[tuple[int, Call]] | Call:
    """Return the earliest moment outside all spans for each take, or the first take that has none."""
    merged: list[list[int]] = []
    for after, before, _ in spans:
        if merged and after < merged[-1][1]:
            merged[-1][1] = max(merged[-1][1], before)
        else:
            merged.append([after, before])
    begins = [begin for begin, _ in merged]
    moments = []
    for call in empties:
        index = bisect_left(begins, call.invoke) - 1
        moment = max(call.invoke, merged[index][1] if index >= 0 else 0)
        if moment > call.response:
            return call
        moments.append((moment, call))
    return moments


def _find_cover(call: Call, spans: Sequence[tuple[int, int, int]]) -> list[int]:
    """Find the fewest values whose spans together cover a call, greedily."""
    chain: list[int] = []
    reached = call.invoke
    at = 0
    best = (-1, -1)
    while reached <= call.response:
        while at < len(spans) and spans[at][0] < reached:
            best = max(best, spans[at][1:])
            at += 1
        reached, value = best
        chain.append(value)
    return chain


# ── in words ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def _describe_invented(noun: str, take: Call, calls: Sequence[Call], put: str) -> BrokenRule:
    element = token_of(take.result)
    failed = next((c for c in calls if c.f == put and c.status == FAIL and token_of(c.argument) == element), None)
    why = f"although p{failed.process} had failed to put it in" if failed else "a value that was never put in"
    sentence = f"p{take.process} took {format_value(take.result)} out of the {noun}, {why}."
    certificate = {"values": [take.result], "observers": []}
    name = "aborted-element" if failed else "invented-element"
    return violation(name, f"{noun}-values", [failed], take, sentence, **certificate)


def _describe_duplicate(pool: PutsAndTakes, number: int, first: Call, other: Call) -> BrokenRule:
    put = pool.puts[number]
    sentence = (
        f"p{first.process} and p{other.process} both took {format_value(put.argument)} out of the {pool.noun}, into "
        f"which it was put once."
    )
    certificate = {"values": [put.argument], "observers": []}
    duplicate = violation("duplicate-element", f"{pool.noun}-values", [put, first], other, sentence, **certificate)
    return duplicate.maybe_retried()


def _describe_early_take(pool: PutsAndTakes, number: int, take: Call) -> BrokenRule:
    put = pool.puts[number]
    sentence = (
        f"p{take.process} took {format_value(put.argument)} out of the {pool.noun} before p{put.process} "
        "began to put it in."
    )
    certificate = {"values": [put.argument], "observers": []}
    return violation("element-from-the-future", f"{pool.noun}-values", [put], take, sentence, **certificate)
