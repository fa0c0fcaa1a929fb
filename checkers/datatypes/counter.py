"""Counters: every increment counts once, and every number that clients see is the count at some moment.

Which rules apply depends on what the operations return:

    increments return the new number    Each number belongs to one increment: `_Numbered`. Exact for increments by one.
    adds return nothing                 Only their number matters: `_Unnumbered`. Exact for adds of one amount.
    anything else                       Numbers must lie within `Bounds`; beyond that, a search decides (NP-hard).

    increment → 1, increment → 1        the second increment lost the first
    increment → 3, then read → 2        a stale read, or a lost increment
    add 1 → ok, read → 0                a stale read, or a lost add

`Counter` checks linearizability, `CounterBounds` only that reads are within bounds. `counter_stream` judges counters
while a run goes on.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from operator import attrgetter, itemgetter
from types import NoneType
from typing import Any, Final

from msgspec.structs import replace

from splitbrain.checkers.certificates.invariants import verify_counter_bounds
from splitbrain.checkers.certificates.objects import verify_objects
from splitbrain.checkers.datatypes.by_object import Objects, Ruling
from splitbrain.checkers.datatypes.calls import Call, by_key, first_to_end
from splitbrain.checkers.datatypes.decision import BrokenRule, Decision, Order, violation
from splitbrain.checkers.datatypes.ranks import Placed, inversions, order
from splitbrain.checkers.finding import finding, verdict_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_name, format_value, maybe_retried
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History
from splitbrain.harness.history.operations import FAIL, INFO, NEVER
from splitbrain.harness.history.verdict import Anomaly, Verdict

FS: Final = frozenset({"increment", "add", "read"})
ADDS_SHOWN: Final = 4
"""The most adds that an anomaly shows between two reads."""


class Bounds:
    """The range in which a counter must be at any time, whatever the amounts.

    Changes that have ended count; those that are open may count.

        >>> Bounds([(0, 1, 5), (2, 9, -2)], start=0).at(3, 4)      # add 5 has ended, add -2 is open
        (3, 5)

    Args:
        changes: The invocation, response and amount of each change.
        start: The number before all changes.
    """

    def __init__(self, changes: Iterable[tuple[int, int, int]], start: int) -> None:
        known = list(changes)
        begun = sorted((begin, amount) for begin, _, amount in known)
        ended = sorted((end, amount) for _, end, amount in known)
        self._begun = [begin for begin, _ in begun]
        self._ended = [end for end, _ in ended]
        self._sure = list(accumulate((amount for _, amount in ended), initial=start))
        # Prefix sums of the decreases and of the increases, by invocation and by response. The difference between the
        # two is the sum of the changes that are still open.
        self._open = [
            (
                list(accumulate((clamp(amount, 0) for _, amount in begun), initial=0)),
                list(accumulate((clamp(amount, 0) for _, amount in ended), initial=0)),
            )
            for clamp in (min, max)
        ]

    def at(self, begin: int, end: int, own: int = 0) -> tuple[int, int]:
        """Return the least and the greatest number that an operation may show.

        Args:
            begin: The event of its invocation.
            end: The event of its completion.
            own: The amount by which the operation itself changed the counter.
        """
        ended_before = bisect_left(self._ended, begin)
        begun = bisect_left(self._begun, end)
        sure = self._sure[ended_before] + own
        (low_begun, low_ended), (high_begun, high_ended) = self._open
        return (
            sure + low_begun[begun] - low_ended[ended_before] - min(own, 0),
            sure + high_begun[begun] - high_ended[ended_before] - max(own, 0),
        )


def _bounds_of(changes: Sequence[Call], start: int) -> Bounds:
    return Bounds(((call.invoke, call.response, call.argument) for call in changes), start)


def _explain_bounds(call: Call, number: int, bounds: tuple[int, int]) -> str:
    least, most = bounds
    did = "read" if call.f == "read" else "got"
    return (
        f"p{call.process} {did} {number:,} from counter{format_name(call.key)}, which was at least {least:,} and at "
        f"most {most:,} by then."
    )


def _number(read: Call, start: int) -> Any:
    """The number that a call returned. A counter that does not exist yet reads as null and is at its start."""
    return start if read.result is None and read.f == "read" else read.result


@dataclass(frozen=True)
class CounterBounds:
    """Every read lies between what was certainly and what may have been counted by then."""

    info = CheckerInfo(
        name="counter-bounds",
        polls_budget=True,
        models=("counter",),
        cost="O(n)",
        source="the counter test of Jepsen: necessary, not sufficient",
    )
    verify = staticmethod(verify_counter_bounds)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge every counter."""
        keys = by_key(history, FS)
        start = history.header.initial or 0
        anomalies: list[Anomaly] = []
        undecided = "" if keys else "the history has no counter"
        reads = 0
        for calls in keys.values():
            adds = [call for call in calls if call.f != "read" and (call.ok or call.indeterminate)]
            numbers = [call.argument for call in adds]
            if any(type(number) is not int for number in [*numbers, start]):
                undecided = f"counter{format_name(calls[0].key)} is changed by something other than whole numbers"
                continue
            bounds = _bounds_of(adds, start)
            for call in calls:
                if call.f != "read" or not call.ok:
                    continue
                if call.result is not None and type(call.result) is not int:
                    undecided = f"a read of counter{format_name(call.key)} is not a whole number"
                    continue
                reads += 1
                shown = _number(call, start)
                least, most = bounds.at(call.invoke, call.response)
                if not least <= shown <= most:
                    sentence = _explain_bounds(call, shown, (least, most))
                    anomaly = finding("out-of-bounds", "counter-bounds", [], call, sentence)
                    anomalies.append(maybe_retried(anomaly) if shown > most else anomaly)
        return verdict_of(self.info.name, anomalies, {"keys": len(keys), "reads": reads}, _summary(reads), undecided)


def _summary(reads: int) -> str:
    return f"All of {reads:,} reads are within bounds." if reads else "No counter was read, so nothing can be wrong."


@dataclass(frozen=True)
class LinearizableCounter:
    """Increments are counted once each, in an order that agrees with real time."""

    info = CheckerInfo(
        name="counter",
        polls_budget=True,
        models=("counter",),
        cost="O(n log k)",
        source="credits: increments are counted as late as they can be",
    )
    verify = staticmethod(partial(verify_objects, declared="counter"))

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge every counter."""
        rules = partial(_apply_rules, start=history.header.initial or 0)
        objects = Objects.of(history, FS, rules, "counter", budget)
        increments = sum(call.ok and call.f != "read" for calls in objects.keys.values() for call in calls)
        wrong = f"{len(objects.anomalies):,} operations returned impossible numbers."
        right = f"All of {increments:,} acknowledged increments were counted once."
        return objects.verdict(self.info.name, history.header, {"increments": increments}, wrong, right)


def _apply_rules(calls: Sequence[Call], start: Any) -> Ruling:
    """Judge one counter.

    A value that is not a whole number makes the counter undecidable from there on. Contradictions before it stay.
    """
    if type(start) is not int:
        return Ruling(unknowable="counters do not start with a whole number")
    if not any(map(_has_non_integer, calls)):
        return _judge(calls, start)
    # Failed calls count here: one that was still open at the cutoff might have taken effect, as far as was known.
    cutoff = min(event for event in map(_non_integer_event, calls) if event is not None)
    earlier = _calls_before(cutoff, calls)
    anomalies = _judge(earlier, start).anomalies if earlier else ()
    if not anomalies:
        return Ruling(unknowable=f"a value of counter{format_name(calls[0].key)} is not a whole number")
    # The verifier has to stop reading there as well.
    return Ruling([replace(anomaly, certificate={**anomaly.certificate, "before": cutoff}) for anomaly in anomalies])


def _non_integer_event(call: Call) -> int | None:
    """Find the event of a call whose value is not a whole number."""
    if call.f != "read" and type(call.argument) is not int:
        return call.invoke
    return call.response if call.ok and call.f != "add" and type(call.result) not in (int, NoneType) else None


def _has_non_integer(call: Call) -> bool:
    return call.status != FAIL and _non_integer_event(call) is not None


def _calls_before(event: int, calls: Sequence[Call]) -> list[Call]:
    """Return the calls as they were known before an event: those still open then may or may not take effect."""
    return [
        call if call.response < event else replace(call, response=NEVER, status=INFO, result=None)
        for call in calls
        if call.invoke < event
    ]


def _judge(calls: Sequence[Call], start: int) -> Ruling:
    name = f"counter{format_name(calls[0].key)}"
    if _returns_numbers(calls):
        return _NumberedCounter(calls[0].key, calls, start).judge()
    decision = _judge_unnumbered(calls, start)
    if decision is None:
        return Ruling(inapplicable=f"{name} is changed by several amounts")
    return Ruling(order=decision) if isinstance(decision, list) else Ruling([decision.anomaly(calls[0].key)])


def _returns_numbers(calls: Sequence[Call]) -> bool:
    return any(call.f == "increment" and call.ok and call.result is not None for call in calls)


def decide(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Apply the fast rule of the model "counter"; see `decision`."""
    start = initial or 0
    if type(start) is not int or any(call.f not in FS for call in calls):
        return None
    return _apply_rules(calls, start).decision() if calls else []


# ── increments return the new number ─────────────────────────────────────────────────────────────────────────────────


@dataclass
class _NumberedCounter:
    """A counter whose increments return the new number.

    The increment that returns 7 is the seventh, so numbers order all acknowledged increments. A number that no client
    was given belongs to an indeterminate increment. Rules, each with a small witness:

        counter-same      two increments returned the same number: one of them is lost
        counter-order     a higher number was there before an operation that shows a lower one began
        counter-many      the number is higher than increments can have made it
        counter-bounds    the number is outside of its `Bounds`
    """

    key: Any
    calls: Sequence[Call]
    start: int

    def judge(self) -> Ruling:
        """Apply the rules. They are exact for increments by one; otherwise only bounds are checked."""
        name = f"counter{format_name(self.key)}"
        increments = [call for call in self.calls if call.f != "read" and call.status != FAIL]
        seen = [call for call in self.calls if call.ok]
        if any(call.f == "add" or (call.ok and self._number(call) is None) for call in self.calls):
            return Ruling(inapplicable=f"{name} has changes of several kinds")
        if all(call.argument == 1 for call in increments):
            return self._judge_ones(increments, seen)
        bounds = _bounds_of(increments, self.start)
        outside = [self._out_of_bounds(call, bounds) for call in seen if not self._is_within(call, bounds)]
        return Ruling(outside, inapplicable=f"{name} has increments by more or less than one")

    def _judge_ones(self, increments: Sequence[Call], seen: Sequence[Call]) -> Ruling:
        increment_of: dict[int, Call] = {}
        anomalies = []
        for call in sorted((call for call in increments if call.ok), key=attrgetter("response")):
            first = increment_of.setdefault(call.result, call)
            if first is not call:
                anomalies.append(self._duplicate_number(first, call))
        # Increment n has rank 2n, reads of n have rank 2n + 1: they follow it and may come in any order.
        placed = [Placed(2 * self._number(call) + (call.f == "read"), call) for call in seen]
        anomalies += [self._order(higher.call, lower.call) for higher, lower in inversions(placed)]
        low = [call for call in seen if self._number(call) < self.start + (call.f == "increment")]
        if low:
            bounds = _bounds_of(increments, self.start)
            anomalies += [self._out_of_bounds(call, bounds) for call in low]
        indeterminate = [call for call in increments if call.indeterminate]
        filled, too_many = self._fill_gaps(placed, increment_of, indeterminate)
        if too_many is not None:
            anomalies.append(too_many)
        return Ruling(anomalies, () if anomalies else order([*placed, *filled]))

    def _fill_gaps(
        self, placed: Sequence[Placed], increment_of: dict[int, Call], indeterminate: Sequence[Call]
    ) -> tuple[list[Placed], Anomaly | None]:
        """Give the numbers that no increment returned to indeterminate ones, in order of invocation.

        That order is the best one, as they may all take effect arbitrarily late.

        Returns:
            The increments with their ranks, and an anomaly if there are not enough of them.
        """
        ranked = sorted(placed, key=itemgetter(0))
        earliest_ends: list[Call] = []
        ranks = [entry.rank for entry in ranked]
        filled: list[Placed] = []
        value = self.start + 1
        while ranked and 2 * value <= ranks[-1]:
            if value not in increment_of:
                earliest_ends = earliest_ends or first_to_end([call for _, call in ranked])
                first = earliest_ends[bisect_left(ranks, 2 * value)]
                if len(filled) == len(indeterminate) or indeterminate[len(filled)].invoke > first.response:
                    return filled, self._too_many(first, value)
                filled.append(Placed(2 * value, indeterminate[len(filled)]))
            value += 1
        return filled, None

    def _number(self, call: Call) -> Any:
        return _number(call, self.start)

    def _range(self, call: Call, bounds: Bounds) -> tuple[int, int]:
        return bounds.at(call.invoke, call.response, call.argument if call.f == "increment" else 0)

    def _is_within(self, call: Call, bounds: Bounds) -> bool:
        least, most = self._range(call, bounds)
        return bool(least <= self._number(call) <= most)

    # ── anomalies ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _anomaly(self, name: str, rule: str, ops: Sequence[Call], sentence: str, **more: int) -> Anomaly:
        indices = tuple(sorted(call.invoke for call in ops))
        certificate = {"ops": [call.invoke for call in ops], **more}
        return Anomaly(name, "linearizability", sentence, self.key, indices, ops[-1].invoke, "", rule, certificate)

    def _duplicate_number(self, first: Call, other: Call) -> Anomaly:
        counter = f"counter{format_name(self.key)}"
        if first.process == other.process:
            seen = f"p{first.process} incremented {counter} twice and got {other.result} both times"
        else:
            seen = f"p{first.process} and p{other.process} both incremented {counter} and both got {other.result}"
        sentence = f"{seen}. One increment was lost."
        return self._anomaly("lost-increment", "counter-same", (first, other), sentence)

    def _order(self, higher: Call, lower: Call) -> Anomaly:
        is_read = lower.f == "read"
        sentence = (
            f"p{lower.process} {'read' if is_read else 'got'} {self._number(lower)} from "
            f"counter{format_name(self.key)} "
            f"after p{higher.process} had got {self._number(higher)}: the counter went back."
        )
        name = "stale-read" if is_read else "lost-increment"
        return self._anomaly(name, "counter-order", (higher, lower), sentence)

    def _too_many(self, call: Call, value: int) -> Anomaly:
        sentence = (
            f"p{call.process} got {self._number(call)} from counter{format_name(self.key)}, but there were "
            f"too few increments by then to take the counter to {value}."
        )
        return maybe_retried(self._anomaly("counted-twice", "counter-many", (call,), sentence, value=value))

    def _out_of_bounds(self, call: Call, bounds: Bounds) -> Anomaly:
        number = self._number(call)
        limits = self._range(call, bounds)
        name = "lost-increment" if number < limits[0] else "counted-twice"
        anomaly = self._anomaly(name, "counter-bounds", (call,), _explain_bounds(call, number, limits))
        return maybe_retried(anomaly) if number > limits[1] else anomaly


# ── adds return nothing ──────────────────────────────────────────────────────────────────────────────────────────────


def _judge_unnumbered(calls: Sequence[Call], start: int) -> Decision:
    adds = [call for call in calls if call.f != "read" and call.status != FAIL]
    reads = [call for call in calls if call.f == "read" and call.ok]
    amounts = {call.argument for call in adds} - {0}
    if len(amounts) < 2:
        return _UnnumberedCounter(adds, reads, start, amounts.pop() if amounts else 1).judge()
    bounds = _bounds_of(adds, start)
    for read in reads:
        number = _number(read, start)
        limits = bounds.at(read.invoke, read.response)
        if not limits[0] <= number <= limits[1]:
            wrong = violation("out-of-bounds", "counter-range", [], read, _explain_bounds(read, number, limits))
            return wrong.maybe_retried() if number > limits[1] else wrong
    return None


class _UnnumberedCounter:
    """A counter whose adds are all of one amount, so only the number of counted adds matters: its level.

    An add is counted when it ends, not before. If a read shows more than was counted, some open adds must have been
    counted early, and it stays undecided which ones. Each of these is a credit, and is used up by the next add to end
    that had begun before that read, the oldest credit first. One pass over the events takes O(log c) for each of them,
    with c open credits.

    If a read does not fit, another read (or the start) and the adds between the two show it:

        counter-few       more adds lay wholly between the two than their numbers differ by
        counter-excess    fewer adds can have been between the two
        counter-step      the number is not the start plus a multiple of the amount
    """

    def __init__(self, adds: Sequence[Call], reads: Sequence[Call], start: int, amount: int) -> None:
        self.start = start
        self.amount = amount
        self.adds = [call for call in adds if call.argument]
        idle = [call for call in adds if call.ok and not call.argument]  # adds of 0 fit at any level
        self.reads = sorted([*reads, *idle], key=attrgetter("invoke")) if idle else list(reads)
        self.levels: list[int] = []

    def judge(self) -> Decision:
        """Return an order of the operations, or what is wrong."""
        for read in self.reads:
            level, rest = divmod(_number(read, self.start) - self.start, self.amount) if read.f == "read" else (-1, 0)
            if rest:
                return self._impossible_number(read)
            self.levels.append(level)
        counted: list[Call | None] = []
        failed = self._count(counted)
        return self._order(counted) if failed < 0 else self._explain(failed)

    def _count(self, counted: list[Call | None]) -> int:
        """Append adds as they are counted, None for credits that are not used up yet.

        Returns:
            The index of the first read that does not fit, or -1.
        """
        adds = self.adds
        reads = self.reads
        levels = self.levels
        # Sorted by event; the code is 3 * index + what happens: an add ends (0), a read ends (1), a read begins (2).
        events = [(call.response, 3 * index) for index, call in enumerate(adds) if call.response != NEVER]
        events += [(call.response, 3 * index + 1) for index, call in enumerate(reads)]
        events += [(call.invoke, 3 * index + 2) for index, call in enumerate(reads)]
        events.sort()
        credits: list[tuple[int, int]] = []  # (event of the read, position in `counted`)
        least: dict[int, int] = {}  # open read → the level when it began
        begun = ended = 0
        for event, code in events:
            index, kind = divmod(code, 3)
            if kind == 2:
                least[index] = len(counted)
            elif kind == 0:
                ended += 1
                credit = bisect_left(credits, (adds[index].invoke, -1)) if credits else 0
                if credit < len(credits):
                    counted[credits.pop(credit)[1]] = adds[index]
                else:
                    counted.append(adds[index])
            elif reads[index].f != "read":
                levels[index] = len(counted)
            elif least.pop(index) > levels[index]:
                return index
            elif levels[index] > len(counted):
                while begun < len(adds) and adds[begun].invoke < event:
                    begun += 1
                missing = levels[index] - len(counted)
                if begun - ended - len(credits) < missing:
                    return index
                credits += [(event, len(counted) + number) for number in range(missing)]
                counted += [None] * missing
        return -1

    def _order(self, counted: Sequence[Call | None]) -> Order:
        """List the adds as counted, each followed by the reads of its level. Indeterminate adds fill unused credits."""
        indeterminate = (call for call in self.adds if call.response == NEVER)
        reads_of: dict[int, list[int]] = {}
        for level, read in zip(self.levels, self.reads, strict=True):
            reads_of.setdefault(level, []).append(read.invoke)
        order = list(reads_of.get(0, ()))
        for level, call in enumerate(counted, 1):
            order.append((call or next(indeterminate)).invoke)
            order += reads_of.get(level, ())
        return order

    # ── violations ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _explain(self, failed: int) -> BrokenRule | None:
        """Find the latest other read, or else the start, such that the adds in between do not fit."""
        read = self.reads[failed]
        level = self.levels[failed]
        before = sorted(call.invoke for call in self.adds if call.response < read.invoke)
        ends = sorted(call.response for call in self.adds)
        begun = sum(call.invoke < read.response for call in self.adds)
        others = [index for index, call in enumerate(self.reads) if call.f == "read" and call.response < read.response]
        for index in [*reversed(others), -1]:
            other = self.reads[index] if index >= 0 else None
            begin, end, other_level = (other.invoke, other.response, self.levels[index]) if other else (-1, -1, 0)
            certain = len(before) - bisect_right(before, end)
            if end < read.invoke and certain > level - other_level:
                return self._too_few(other, read, certain)
            most = begun - bisect_left(ends, begin)
            if most < level - other_level:
                return self._too_many(other, read, most)
        return None

    def _too_few(self, other: Call | None, read: Call, certain: int) -> BrokenRule:
        end = other.response if other else -1
        between = [call for call in self.adds if end < call.invoke and call.response < read.invoke]
        since = f"p{other.process} had read {_number(other, self.start)}" if other else "the start"
        adds = f"{certain:,} adds of {self.amount}" if certain != 1 else f"an add of {self.amount}"
        least = (_number(other, self.start) if other else self.start) + certain * self.amount
        why = f", but after {adds} since {since} it was at least {least}" if self.amount > 0 else f" after {adds}"
        if not certain and other:
            why = f" after {since}: the counter went back"
        sentence = f"p{read.process} read {_number(read, self.start)} from the counter{why}."
        return self._violation("stale-read", "counter-few", other, read, between, sentence)

    def _too_many(self, other: Call | None, read: Call, most: int) -> BrokenRule:
        since = f"since p{other.process} read {_number(other, self.start)}" if other else "since the start"
        adds = f"{most:,} adds" if most != 1 else "one add"
        sentence = (
            f"p{read.process} read {_number(read, self.start)} from the counter, but {since} there can have been at "
            f"most {adds} of {self.amount}."
        )
        begin = other.invoke if other else -1
        between = [call for call in self.adds if call.response > begin and call.invoke < read.response]
        return self._violation("counted-twice", "counter-excess", other, read, between, sentence).maybe_retried()

    def _violation(
        self, name: str, rule: str, other: Call | None, read: Call, between: Sequence[Call], sentence: str
    ) -> BrokenRule:
        certificate = {"from": other.invoke if other else -1, "to": read.invoke}
        return violation(name, rule, [other, *between[-ADDS_SHOWN:]], read, sentence, **certificate)

    def _impossible_number(self, read: Call) -> BrokenRule:
        sentence = (
            f"p{read.process} read {format_value(read.result)} from the counter, which starts at {self.start} and only "
            f"ever changes by {self.amount}."
        )
        return violation("impossible-number", "counter-step", [], read, sentence)
