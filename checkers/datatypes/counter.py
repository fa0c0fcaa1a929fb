"""Checks counters: every increment counts once, and every value that a client sees was the count at some point.

    increment → 1, increment → 1        the second increment overwrote the first
    increment → 3, then read → 2        a stale read, or a lost increment
    add 1 → ok, read → 0                a stale read, or a lost add

`LinearizableCounter` chooses an algorithm by what the operations return:

    increments by one return the new number   `_NumberedCounter`: the numbers give the order. Exact, O(n log n).
    adds of one amount return nothing         `_UnnumberedCounter`: only how many were counted matters. Exact.
    anything else                             Values must lie within `Bounds`. Then a search decides (NP-hard).

`CounterBounds` checks only the bounds, like the counter test of Jepsen.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from operator import attrgetter, itemgetter
from types import NoneType
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from splitbrain.base.memory import gc_paused
from splitbrain.checkers.certificates.invariants import verify_counter_bounds
from splitbrain.checkers.certificates.objects import verify_objects
from splitbrain.checkers.core.calls import Call, find_earliest_ends, group_by_key
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.verdict_builders import build_verdict, record_anomaly
from splitbrain.checkers.core.wording import add_retry_note, format_name, format_value
from splitbrain.checkers.datatypes.ranks import RankedCall, find_inversions, order_by_rank
from splitbrain.checkers.linearizability.by_object import check_keys
from splitbrain.checkers.linearizability.tally import PerKeyChecker, choose_summary
from splitbrain.checkers.models.collections import COUNTER
from splitbrain.checkers.models.decision import Decision, Order, build_anomaly_from_calls
from splitbrain.history import History
from splitbrain.history.operations import FAIL, INFO, NEVER
from splitbrain.verdicts.verdict import Anomaly, Answer, Verdict

FS: Final = frozenset({"increment", "add", "read"})
ADDS_SHOWN: Final = 4
"""The maximum number of adds that an anomaly shows between two reads."""


class _RunningTotals:
    """Prefix sums of the amounts of changes, in the order of one of their two events.

    For the changes +5 at event 1 and -2 at event 9:

        events      [1, 9]
        increases   [0, 5, 5]       entry i is the sum over the first i changes
        decreases   [0, 0, -2]
    """

    def __init__(self, events_and_amounts: Iterable[tuple[int, int]]) -> None:
        changes = sorted(events_and_amounts)
        self.events = [event for event, _ in changes]
        self.increases = list(accumulate((max(amount, 0) for _, amount in changes), initial=0))
        self.decreases = list(accumulate((min(amount, 0) for _, amount in changes), initial=0))


class Bounds:
    """The range of numbers that a call can return, whatever the amounts of the changes.

    Changes that ended before the call began must count. Those that began before it ended may count. If "add 5" has
    ended and "add -2" is pending, a read returns 3 to 5. Building takes O(n log n), and each query O(log n).
    """

    def __init__(self, changes: Sequence[Call], start: int) -> None:
        self._start = start
        self._begun = _RunningTotals((call.invoke, call.argument) for call in changes)
        self._ended = _RunningTotals((call.response, call.argument) for call in changes)

    def find_range(self, call: Call) -> tuple[int, int]:
        """Return the least and the greatest number that a read or an increment may return."""
        begun = self._begun
        ended = self._ended
        begun_count = bisect_left(begun.events, call.response)
        ended_count = bisect_left(ended.events, call.invoke)
        lower_bound = self._start + ended.increases[ended_count] + begun.decreases[begun_count]
        upper_bound = self._start + begun.increases[begun_count] + ended.decreases[ended_count]
        if call.f == "increment":
            # So far its own amount is among those that may count, but it must count.
            lower_bound += max(call.argument, 0)
            upper_bound += min(call.argument, 0)
        return lower_bound, upper_bound


def _get_number(call: Call, start: int) -> Any:
    """Return the number that a call returned. A counter that does not exist yet reads as null, and is at its start."""
    if call.result is None and call.f == "read":
        return start
    return call.result


def _explain_range(call: Call, number: int, lower_bound: int, upper_bound: int) -> str:
    verb = "read" if call.f == "read" else "got"
    return (
        f"p{call.process} {verb} {number:,} from counter{format_name(call.key)}, which was at least {lower_bound:,} "
        f"and at most {upper_bound:,} by then."
    )


@dataclass(frozen=True)
class CounterBounds:
    """Checks that every read lies between the lower and upper bounds implied by the adds."""

    info = CheckerInfo(
        name="counter-bounds",
        polls_budget=True,
        models=("counter",),
        cost="O(n log n)",
        source="the counter test of Jepsen: necessary, not sufficient",
    )
    verify = staticmethod(verify_counter_bounds)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        keys = group_by_key(history, FS)
        start = history.header.initial or 0
        anomalies: list[Anomaly] = []
        why_inconclusive = "" if keys else "the history has no counter"
        read_count = 0
        for calls in keys.values():
            changes = [call for call in calls if call.f != "read" and call.status != FAIL]
            if type(start) is not int or any(type(call.argument) is not int for call in changes):
                why_inconclusive = f"counter{format_name(calls[0].key)} is changed by a non-integer amount"
                continue
            bounds = Bounds(changes, start)
            for call in calls:
                if call.f != "read" or not call.ok:
                    continue
                number = _get_number(call, start)
                if type(number) is not int:
                    why_inconclusive = f"a read of counter{format_name(call.key)} is not an integer"
                    continue
                read_count += 1
                lower_bound, upper_bound = bounds.find_range(call)
                if not lower_bound <= number <= upper_bound:
                    sentence = _explain_range(call, number, lower_bound, upper_bound)
                    anomaly = record_anomaly("out-of-bounds", "counter-bounds", [], call, sentence)
                    if number > upper_bound:
                        anomaly = add_retry_note(anomaly)
                    anomalies.append(anomaly)

        if read_count:
            summary = f"All {read_count:,} reads are within bounds."
        else:
            summary = "No counter was read, so there is nothing to check."
        counts = {"keys": len(keys), "reads": read_count}
        return build_verdict(self.info.name, anomalies, counts, summary, why_inconclusive)


@dataclass(frozen=True)
class LinearizableCounter(PerKeyChecker):
    """Checks that increments are counted once each, in an order that agrees with real time."""

    info = CheckerInfo(
        name="counter",
        polls_budget=True,
        models=("counter",),
        cost="O(n log k)",
        source="greedy: increments are linearized as late as possible",
    )
    verify = staticmethod(partial(verify_objects, declared=COUNTER))

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        rule = partial(_apply_rules, start=history.header.initial or 0)
        tally = check_keys(history, COUNTER, rule, budget)
        increments = sum(call.ok and call.f != "read" for counter in tally.objects for call in counter.calls)
        counts = {**tally.counts, "increments": increments}
        return tally.build_verdict(self.info.name, self.summarize(tally.answer, counts), counts, budget)

    def summarize(self, answer: Answer, counts: Mapping[str, int]) -> str:
        """Return the verdict's summary, given its counts."""
        return choose_summary(
            answer,
            invalid=f"{counts['anomalies']:,} operations returned impossible values.",
            valid=f"All {counts['increments']:,} acknowledged increments were counted once.",
        )


def decide(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Check one counter, as the model's fast rule. Numbers such as 2.0 are left to the search."""
    if not calls:
        return Decision()
    decision = _apply_rules(calls, initial or 0)
    if decision.unknowable:
        return Decision(inapplicable=decision.unknowable)
    return decision


def _apply_rules(calls: Sequence[Call], start: Any) -> Decision:
    """Check one counter. From the first value that is not an integer, it is undecidable."""
    if type(start) is not int:
        return Decision(unknowable="the initial counter value is not an integer")
    if all(call.status == FAIL or _find_non_integer_event(call) is None for call in calls):
        return _check_integers(calls, start)

    # A violation before that value still counts. Failed calls matter for the cutoff: one that was still pending then
    # might have taken effect, as far as was known.
    cutoff = min(event for event in map(_find_non_integer_event, calls) if event is not None)
    earlier_calls = _truncate_at(calls, cutoff)
    anomalies = _check_integers(earlier_calls, start).anomalies if earlier_calls else ()
    if not anomalies:
        return Decision(unknowable=f"a value of counter{format_name(calls[0].key)} is not an integer")
    # The verifier has to stop reading at the cutoff as well.
    anomalies = [replace(anomaly, certificate={**anomaly.certificate, "before": cutoff}) for anomaly in anomalies]
    return Decision(anomalies=anomalies)


def _find_non_integer_event(call: Call) -> int | None:
    """Find the event of a call whose value is not an integer. The result of an add is ignored."""
    if call.f != "read" and type(call.argument) is not int:
        return call.invoke
    if call.ok and call.f != "add" and type(call.result) not in (int, NoneType):
        return call.response
    return None


def _truncate_at(calls: Sequence[Call], cutoff: int) -> list[Call]:
    """Return the calls as they were known before an event: those that were still pending become indeterminate."""
    known = []
    for call in calls:
        if call.response < cutoff:
            known.append(call)
        elif call.invoke < cutoff:
            known.append(replace(call, response=NEVER, status=INFO, result=None))
    return known


def _check_integers(calls: Sequence[Call], start: int) -> Decision:
    if any(call.f == "increment" and call.ok and call.result is not None for call in calls):
        return _NumberedCounter(key=calls[0].key, calls=calls, start=start).check()
    return _check_unnumbered(calls, start)


# ── increments return the new number ─────────────────────────────────────────────────────────────────────────────────


@dataclass
class _NumberedCounter:
    """A counter whose increments return the new number.

    The increment that returns 7 is the seventh, so the numbers order all acknowledged increments; see `ranks`. The
    increment that returns n has rank 2n, and the reads of n follow it with rank 2n + 1. A number that no increment
    returned must belong to an indeterminate one. Each rule has a small witness:

        counter-same      two increments returned the same number, so one of them is lost
        counter-order     a call returned a higher number before one that returned a lower number began
        counter-many      the number is higher than the increments can have made it
        counter-bounds    the number is outside its `Bounds`
    """

    key: Any
    calls: Sequence[Call]
    start: int

    @property
    def name(self) -> str:
        """The counter's name for a message, such as "counter k3"."""
        return f"counter{format_name(self.key)}"

    def check(self) -> Decision:
        """Apply the rules. They are exact for increments by one; otherwise only bounds are checked."""
        increments = [call for call in self.calls if call.f != "read" and call.status != FAIL]
        completed = [call for call in self.calls if call.ok]
        has_adds = any(call.f == "add" for call in self.calls)
        if has_adds or any(call.result is None and call.f != "read" for call in completed):
            return Decision(inapplicable=f"{self.name} has updates of several types")
        if all(call.argument == 1 for call in increments):
            return self._check_increments_by_one(increments, completed)
        return Decision(
            anomalies=self._find_out_of_bounds(completed, increments),
            inapplicable=f"{self.name} has increments other than 1",
        )

    def _check_increments_by_one(self, increments: Sequence[Call], completed: Sequence[Call]) -> Decision:
        anomalies = []
        increment_by_number: dict[int, Call] = {}
        acknowledged = [call for call in increments if call.ok]
        for call in sorted(acknowledged, key=attrgetter("response")):
            first = increment_by_number.setdefault(call.result, call)
            if first is not call:
                anomalies.append(self._describe_same_number(first, call))

        ranked = []
        for call in completed:
            if call.f == "read":
                ranked.append(RankedCall(2 * _get_number(call, self.start) + 1, call))
            else:
                ranked.append(RankedCall(2 * call.result, call))
        for higher, lower in find_inversions(ranked):
            anomalies.append(self._describe_inversion(higher.call, lower.call))

        lowest_rank = 2 * self.start + 1  # the rank of a read before all increments
        too_low = [call for rank, call in ranked if rank < lowest_rank]
        if too_low:
            anomalies += self._find_out_of_bounds(too_low, increments)

        indeterminate = [call for call in increments if call.indeterminate]
        fillers = self._fill_gaps(ranked, increment_by_number, indeterminate)
        if isinstance(fillers, Anomaly):
            return Decision(anomalies=[*anomalies, fillers])
        if anomalies:
            return Decision(anomalies=anomalies)
        return Decision(order=order_by_rank(ranked + fillers))

    def _fill_gaps(
        self, ranked: Sequence[RankedCall], returned: Container[int], indeterminate: Sequence[Call]
    ) -> list[RankedCall] | Anomaly:
        """Give the numbers that no increment returned to the indeterminate increments, in order of invocation.

        No other order is better, since they may all take effect arbitrarily late.

        Returns:
            The increments with their ranks, or an anomaly if too few of them began in time.
        """
        if not ranked:
            return []
        by_rank = sorted(ranked, key=itemgetter(0))
        ranks = [entry.rank for entry in by_rank]
        earliest_ends: list[Call] = []  # computed at the first gap; most histories have none
        unused = iter(indeterminate)
        fillers = []
        highest_number = ranks[-1] // 2
        for number in range(self.start + 1, highest_number + 1):
            if number in returned:
                continue
            if not earliest_ends:
                earliest_ends = find_earliest_ends([entry.call for entry in by_rank])
            # The increment must have begun before any call that returned this number or a higher one ended.
            first_to_need_it = earliest_ends[bisect_left(ranks, 2 * number)]
            increment = next(unused, None)
            if increment is None or increment.invoke > first_to_need_it.response:
                return self._describe_too_high(first_to_need_it, number)
            fillers.append(RankedCall(2 * number, increment))
        return fillers

    def _find_out_of_bounds(self, calls: Sequence[Call], increments: Sequence[Call]) -> list[Anomaly]:
        bounds = Bounds(increments, self.start)
        anomalies = []
        for call in calls:
            number = _get_number(call, self.start)
            lower_bound, upper_bound = bounds.find_range(call)
            if lower_bound <= number <= upper_bound:
                continue
            sentence = _explain_range(call, number, lower_bound, upper_bound)
            if number < lower_bound:
                anomalies.append(self._build_anomaly("lost-increment", "counter-bounds", [call], sentence))
            else:
                anomaly = self._build_anomaly("counted-twice", "counter-bounds", [call], sentence)
                anomalies.append(add_retry_note(anomaly))
        return anomalies

    def _build_anomaly(self, name: str, rule: str, calls: Sequence[Call], sentence: str, **certificate: int) -> Anomaly:
        """The last of the calls is the decisive operation."""
        invocations = [call.invoke for call in calls]
        return Anomaly(
            name=name,
            guarantee="linearizability",
            sentence=sentence,
            key=self.key,
            ops=tuple(sorted(invocations)),
            decisive_op=invocations[-1],
            rule=rule,
            certificate={"ops": invocations, **certificate},
        )

    def _describe_same_number(self, first: Call, second: Call) -> Anomaly:
        if first.process == second.process:
            sentence = f"p{first.process} incremented {self.name} twice and got {second.result} both times."
        else:
            sentence = (
                f"p{first.process} and p{second.process} both incremented {self.name} and both got {second.result}."
            )
        sentence += " One increment was lost."
        return self._build_anomaly("lost-increment", "counter-same", [first, second], sentence)

    def _describe_inversion(self, higher: Call, lower: Call) -> Anomaly:
        if lower.f == "read":
            name = "stale-read"
            verb = "read"
        else:
            name = "lost-increment"
            verb = "got"
        sentence = (
            f"p{lower.process} {verb} {_get_number(lower, self.start)} from {self.name} "
            f"after p{higher.process} had seen {_get_number(higher, self.start)}: the counter went backwards."
        )
        return self._build_anomaly(name, "counter-order", [higher, lower], sentence)

    def _describe_too_high(self, call: Call, unreachable: int) -> Anomaly:
        sentence = (
            f"p{call.process} got {_get_number(call, self.start)} from {self.name}, but there were "
            f"too few increments by then to take the counter to {unreachable}."
        )
        return add_retry_note(self._build_anomaly("counted-twice", "counter-many", [call], sentence, value=unreachable))


# ── adds return nothing ──────────────────────────────────────────────────────────────────────────────────────────────

# The types of events in the sweep of `_UnnumberedCounter`.
_ADD_ENDS, _READ_ENDS, _READ_BEGINS = range(3)


def _check_unnumbered(calls: Sequence[Call], start: int) -> Decision:
    adds = [call for call in calls if call.f != "read" and call.status != FAIL]
    reads = [call for call in calls if call.f == "read" and call.ok]
    amounts = {call.argument for call in adds} - {0}
    if len(amounts) <= 1:
        amount = amounts.pop() if amounts else 1
        return _UnnumberedCounter(adds, reads, start, amount).check()

    # With several amounts, the bounds can prove a violation, but not that there is none.
    bounds = Bounds(adds, start)
    for read in reads:
        number = _get_number(read, start)
        lower_bound, upper_bound = bounds.find_range(read)
        if not lower_bound <= number <= upper_bound:
            sentence = _explain_range(read, number, lower_bound, upper_bound)
            violation = build_anomaly_from_calls("out-of-bounds", [], read, sentence, rule="counter-range")
            if number > upper_bound:
                violation = add_retry_note(violation)
            return Decision(anomalies=[violation])
    return Decision(inapplicable=f"counter{format_name(calls[0].key)} is changed by different amounts")


class _UnnumberedCounter:
    """A counter whose adds all have the same amount. Its state is its *level*: how many adds were counted.

    One sweep over the events counts each add as late as possible, which is when it ends. If a read shows a higher
    level, some pending adds must have been counted early. The sweep does not decide which ones, but issues a *credit*
    for each. An add that ends consumes the oldest credit that was issued while it was pending, and raises the level
    only if there is none. With c credits outstanding, that lookup takes O(log c).

    If a read does not fit, the witness is another read (or the start), and the adds between the two:

        counter-few       more adds lay entirely between the two than their levels differ by
        counter-excess    fewer adds can have been between the two than their levels differ by
        counter-step      the number is not the start plus a multiple of the amount

    Attributes:
        adds: The adds that may have happened, in order of invocation, without adds of 0.
        reads: The successful reads, in order of invocation. Adds of 0 are among them, as reads that fit any level.
        levels: The level at which each of `reads` took effect.
        counted: The add that raised the counter to each level from 1 on; None for an unused credit.
    """

    def __init__(self, adds: Sequence[Call], reads: Sequence[Call], start: int, amount: int) -> None:
        self.start = start
        self.amount = amount
        self.adds = [call for call in adds if call.argument != 0]
        zero_adds = [call for call in adds if call.ok and call.argument == 0]
        self.reads = sorted([*reads, *zero_adds], key=attrgetter("invoke"))
        self.levels: list[int] = []
        self.counted: list[Call | None] = []

    def check(self) -> Decision:
        """Find a legal order, or the first violation."""
        for read in self.reads:
            if read.f != "read":
                self.levels.append(-1)  # the sweep chooses the level of an add of 0
                continue
            level, remainder = divmod(_get_number(read, self.start) - self.start, self.amount)
            if remainder:
                return Decision(anomalies=[self._describe_impossible_number(read)])
            self.levels.append(level)
        illegal_read = self._sweep()
        if illegal_read is None:
            return Decision(order=self._build_order())
        witness = self._find_witness(self.reads[illegal_read], self.levels[illegal_read])
        if witness is None:
            return Decision(inapplicable="no pair of counter reads demonstrates the violation")
        return Decision(anomalies=[witness])

    def _sweep(self) -> int | None:
        """Fill `counted`. Returns the index of the first read that does not fit, if any."""
        adds = self.adds
        reads = self.reads
        levels = self.levels
        counted = self.counted
        events = [(call.response, _ADD_ENDS, index) for index, call in enumerate(adds) if call.response != NEVER]
        events += [(call.response, _READ_ENDS, index) for index, call in enumerate(reads)]
        events += [(call.invoke, _READ_BEGINS, index) for index, call in enumerate(reads)]
        events.sort()

        credits: list[tuple[int, int]] = []  # (event at which it was issued, position in `counted`), oldest first
        level_at_start: dict[int, int] = {}  # for each pending read
        begun_adds = 0
        ended_adds = 0
        # Invariant: len(counted) is the lowest level that the counter can have at this event.
        for now, kind, index in events:
            if kind == _READ_BEGINS:
                level_at_start[index] = len(counted)
            elif kind == _ADD_ENDS:
                ended_adds += 1
                add = adds[index]
                oldest_usable = bisect_left(credits, (add.invoke, -1)) if credits else 0
                if oldest_usable < len(credits):
                    _, position = credits.pop(oldest_usable)
                    counted[position] = add
                else:
                    counted.append(add)
            elif reads[index].f != "read":
                levels[index] = len(counted)
            elif levels[index] < level_at_start.pop(index):
                return index  # too low
            elif levels[index] > len(counted):
                while begun_adds < len(adds) and adds[begun_adds].invoke < now:
                    begun_adds += 1
                available = begun_adds - ended_adds - len(credits)
                needed = levels[index] - len(counted)
                if needed > available:
                    return index  # too high
                credits += [(now, position) for position in range(len(counted), levels[index])]
                counted += [None] * needed
        return None

    def _build_order(self) -> Order:
        """List the adds as counted, each followed by the reads of its level. Indeterminate adds fill unused credits."""
        indeterminate = (call for call in self.adds if call.response == NEVER)
        reads_by_level: dict[int, list[int]] = {}
        for level, read in zip(self.levels, self.reads, strict=True):
            reads_by_level.setdefault(level, []).append(read.invoke)
        order = list(reads_by_level.get(0, ()))
        for level, add in enumerate(self.counted, 1):
            if add is None:
                add = next(indeterminate)
            order.append(add.invoke)
            order += reads_by_level.get(level, ())
        return order

    def _find_witness(self, read: Call, level: int) -> Anomaly | None:
        """Find the latest other read, or else the start, such that the adds between it and `read` do not fit."""
        baselines = [_Baseline(read=None, invoke=-1, response=-1, level=0)]
        for other, other_level in zip(self.reads, self.levels, strict=True):
            if other.f == "read" and other.response < read.response:
                baselines.append(_Baseline(read=other, invoke=other.invoke, response=other.response, level=other_level))

        starts_of_finished = sorted(add.invoke for add in self.adds if add.response < read.invoke)
        ends = sorted(add.response for add in self.adds)
        begun_count = sum(add.invoke < read.response for add in self.adds)
        for baseline in reversed(baselines):
            growth = level - baseline.level
            # These adds lie entirely between the two reads, so they were counted in between.
            lower_bound = len(starts_of_finished) - bisect_right(starts_of_finished, baseline.response)
            if baseline.response < read.invoke and growth < lower_bound:
                return self._describe_too_low(baseline, read, lower_bound)
            # Only these adds overlap the time from the start of one read to the end of the other.
            upper_bound = begun_count - bisect_left(ends, baseline.invoke)
            if growth > upper_bound:
                return self._describe_too_high(baseline, read, upper_bound)
        return None

    def _describe_too_low(self, baseline: _Baseline, read: Call, add_count: int) -> Anomaly:
        number_before = self.start + baseline.level * self.amount
        since = "the start" if baseline.read is None else f"p{baseline.read.process} had read {number_before}"
        adds = f"an add of {self.amount}" if add_count == 1 else f"{add_count:,} adds of {self.amount}"

        sentence = f"p{read.process} read {_get_number(read, self.start)} from the counter"
        if add_count == 0 and baseline.read is not None:
            sentence += f" after {since}: the counter went backwards."
        elif self.amount > 0:
            lower_bound = number_before + add_count * self.amount
            sentence += f", but after {adds} since {since} it was at least {lower_bound}."
        else:
            sentence += f" after {adds}."
        between = [add for add in self.adds if baseline.response < add.invoke and add.response < read.invoke]
        return _report_interval("stale-read", "counter-few", baseline, read, between, sentence)

    def _describe_too_high(self, baseline: _Baseline, read: Call, add_count: int) -> Anomaly:
        number_before = self.start + baseline.level * self.amount
        since = "the start" if baseline.read is None else f"p{baseline.read.process} read {number_before}"
        adds = "one add" if add_count == 1 else f"{add_count:,} adds"
        sentence = (
            f"p{read.process} read {_get_number(read, self.start)} from the counter, but since {since} there can have "
            f"been at most {adds} of {self.amount}."
        )
        between = [add for add in self.adds if baseline.invoke < add.response and add.invoke < read.response]
        return add_retry_note(_report_interval("counted-twice", "counter-excess", baseline, read, between, sentence))

    def _describe_impossible_number(self, read: Call) -> Anomaly:
        sentence = (
            f"p{read.process} read {format_value(read.result)} from the counter, which starts at {self.start} and only "
            f"ever changes by {self.amount}."
        )
        return build_anomaly_from_calls("impossible-number", [], read, sentence, rule="counter-step")


class _Baseline(NamedTuple):
    """The reference point for a read: an earlier read, or the start of the history, whose events are -1."""

    read: Call | None
    invoke: int
    response: int
    level: int


def _report_interval(
    name: str, rule: str, baseline: _Baseline, read: Call, adds: Sequence[Call], sentence: str
) -> Anomaly:
    certificate: dict[str, Any] = {"from": baseline.invoke, "to": read.invoke}
    return build_anomaly_from_calls(
        name, [baseline.read, *adds[-ADDS_SHOWN:]], read, sentence, rule=rule, **certificate
    )
