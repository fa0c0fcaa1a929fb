"""Matches each removal (take) from a queue with the insertion (put) of its element.

This works if every element is inserted once. Elements that are inserted twice, and null as an element, need the search.
Three types of calls have no partner:

    an indeterminate put whose element was never taken     need not have happened, and is dropped
    an indeterminate take                                  may have removed any element that no client received
    an *empty take*                                        found nothing: it returned null, or failed with "empty"

An element is certainly present from the end of its put to the start of its take. That interval is its *span*:

    put  |-----|
    take                  |-----|
    span       |==========|

An empty take needs one point outside all spans, and has no other effect. If each has such a point, the object is
linearizable exactly if it is so without the empty takes (Abdulla et al., PLDI 2025; Lee and Mathur, OOPSLA 2025).
Matching takes O(n), and finding these points O(n log n).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Final

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.wording import add_retry_note, format_value
from splitbrain.checkers.models.decision import build_anomaly_from_calls
from splitbrain.history.operations import FAIL, INFO, NEVER, OK
from splitbrain.verdicts.verdict import Anomaly

SHOWN_MAX: Final = 20
"""The witness of a false empty take shows at most this many values. The certificate has all of them."""
NAMED_MAX: Final = 4
"""Its message lists at most this many."""

Span = tuple[int, int, int]
"""(start, end, value): the value is certainly present between these two events."""
EmptyPoint = tuple[int, Call]
"""(event, take): the empty take can have taken effect at this event."""


@dataclass
class PutsAndTakes:
    """The values of a queue, as parallel lists. A *value* is an index into them, in order of the puts.

    For "put a" at events 0–1, "put b" at 2–5, and "take → a" at 3–4:

        value   put_from   put_until   take_from   take_until
        0 (a)   0          1           3           4
        1 (b)   2          5           NEVER       NEVER

    Attributes:
        puts, takes: The calls that put each value in and took it out; None if no client is known to have taken it.
        put_from, put_until, take_from, take_until: The events between which each call can have taken effect. These are
            narrower than the calls if the two overlap, since the put must come first.
        empty_takes, indeterminate_takes: In order of invocation.
    """

    puts: list[Call] = field(default_factory=list)
    takes: list[Call | None] = field(default_factory=list)
    put_from: list[int] = field(default_factory=list)
    put_until: list[int] = field(default_factory=list)
    take_from: list[int] = field(default_factory=list)
    take_until: list[int] = field(default_factory=list)
    empty_takes: list[Call] = field(default_factory=list)
    indeterminate_takes: list[Call] = field(default_factory=list)

    def __len__(self) -> int:
        return len(self.puts)

    def list_spans(self, without: frozenset[int] = frozenset()) -> list[Span]:
        """List the spans that are not empty, sorted by start."""
        spans = zip(self.put_until, self.take_from, range(len(self)), strict=True)
        return sorted((start, end, value) for start, end, value in spans if start < end and value not in without)

    def find_untaken(self) -> frozenset[int]:
        """Find the values that no client is known to have taken."""
        return frozenset(value for value, take in enumerate(self.takes) if take is None)

    def without(self, dropped: frozenset[int]) -> PutsAndTakes:
        """Return a copy without these values and the indeterminate takes. The other values are renumbered from 0."""
        values = [value for value in range(len(self)) if value not in dropped]
        return PutsAndTakes(
            puts=[self.puts[value] for value in values],
            takes=[self.takes[value] for value in values],
            put_from=[self.put_from[value] for value in values],
            put_until=[self.put_until[value] for value in values],
            take_from=[self.take_from[value] for value in values],
            take_until=[self.take_until[value] for value in values],
            empty_takes=self.empty_takes,
        )

    def list_calls(self, values: Sequence[int]) -> list[Call | None]:
        """List the puts and takes of these values."""
        puts = [self.puts[value] for value in values]
        takes = [self.takes[value] for value in values]
        return [*puts, *takes]

    def report_values(
        self, name: str, values: Sequence[int], decisive_op: Call, sentence: str, *others: Call
    ) -> Anomaly:
        """Report that the calls on these values have no legal order. The witness also shows the calls `others`."""
        elements = [self.puts[value].argument for value in values]
        calls = [*self.list_calls(values), *others]
        return build_anomaly_from_calls(
            name, calls, decisive_op, sentence, rule="queue-values", values=elements, observers=[]
        )


def match_puts_and_takes(calls: Sequence[Call]) -> PutsAndTakes | Anomaly | None:
    """Group all calls on a queue, which must be in order of invocation, by value.

    Returns:
        The values; a violation if one was taken twice, too early, or without being inserted; or None if the rules do
        not apply.
    """
    puts: list[Call] = []
    put_index_of: dict[Hashable, int] = {}
    takes: list[Call] = []
    empty_takes: list[Call] = []
    indeterminate_takes: list[Call] = []
    for call in calls:
        status = call.status
        if call.f == "enqueue":
            if status == FAIL:
                continue
            token = to_token(call.argument)
            if token is None or token in put_index_of:
                return None
            put_index_of[token] = len(puts)
            puts.append(call)
        elif call.f != "dequeue":
            return None
        elif status == OK and call.result is not None:
            takes.append(call)
        elif status == INFO:
            indeterminate_takes.append(call)
        elif status == OK or call.error == "empty":
            empty_takes.append(call)

    take_of_put: list[Call | None] = [None] * len(puts)
    for call in takes:
        index = put_index_of.get(to_token(call.result))
        if index is None:
            failed_puts = [other for other in calls if other.f == "enqueue" and other.status == FAIL]
            return _describe_invented(call, failed_puts)
        earlier_take = take_of_put[index]
        if earlier_take is not None:
            return _describe_duplicate(puts[index], earlier_take, call)
        if call.response < puts[index].invoke:
            return _describe_early_take(puts[index], call)
        take_of_put[index] = call

    matched = PutsAndTakes(empty_takes=empty_takes, indeterminate_takes=indeterminate_takes)
    _add_values(matched, puts, take_of_put)
    return matched


def _add_values(matched: PutsAndTakes, puts: Sequence[Call], takes: Sequence[Call | None]) -> None:
    """Add a value for each put, except for indeterminate puts whose element was never taken."""
    for put, take in zip(puts, takes, strict=True):
        if take is None and put.status == INFO:
            continue
        put_until = put.response
        take_from = NEVER
        take_until = NEVER
        if take is not None:
            take_from = take.invoke
            take_until = take.response
            # The put takes effect before the take. In this hot loop, `if` is faster than min() and max().
            if put_until > take_until:
                put_until = take_until
            if take_from < put.invoke:
                take_from = put.invoke
        matched.puts.append(put)
        matched.takes.append(take)
        matched.put_from.append(put.invoke)
        matched.put_until.append(put_until)
        matched.take_from.append(take_from)
        matched.take_until.append(take_until)


def find_empty_points(matched: PutsAndTakes) -> list[EmptyPoint] | Anomaly | None:
    """Find a point outside all spans for every empty take.

    Returns:
        The points in ascending order; a violation if a take has no such point; or None if an indeterminate take may
        have removed the only values that block it.
    """
    if not matched.empty_takes:
        return []
    outcome = _place_outside_spans(matched.empty_takes, matched.list_spans())
    if not isinstance(outcome, Call):
        return sorted(outcome, key=itemgetter(0))

    # A take is blocked. If an indeterminate take had begun by its end, the untaken values may be gone: ignore them.
    maybe_gone: frozenset[int] = frozenset()
    if any(take.invoke < outcome.response for take in matched.indeterminate_takes):
        maybe_gone = matched.find_untaken()
    spans = matched.list_spans(without=maybe_gone)
    outcome = _place_outside_spans(matched.empty_takes, spans)
    if not isinstance(outcome, Call):
        return None
    return _describe_false_empty(matched, outcome, _find_cover(outcome, spans))


def _place_outside_spans(empty_takes: Sequence[Call], spans: Sequence[Span]) -> list[EmptyPoint] | Call:
    """Return the earliest point outside all spans for each take, or the first take that has none."""
    # Merge overlapping spans into disjoint intervals, during which the object is certainly not empty.
    starts: list[int] = []
    ends: list[int] = []
    for start, end, _ in spans:
        if ends and start < ends[-1]:
            ends[-1] = max(ends[-1], end)
        else:
            starts.append(start)
            ends.append(end)

    points = []
    for take in empty_takes:
        point = take.invoke
        previous = bisect_left(starts, take.invoke) - 1  # the last interval that starts before the take
        if previous >= 0:
            point = max(point, ends[previous])
        if point > take.response:
            return take
        points.append((point, take))
    return points


def _find_cover(call: Call, spans: Sequence[Span]) -> list[int]:
    """Find the fewest values whose spans together cover a call. Such values must exist."""
    cover: list[int] = []
    covered_until = call.invoke
    next_span = 0
    furthest = (-1, -1)  # (end, value)
    # Greedy: of all spans that start within the covered part, take the one that reaches furthest.
    while covered_until <= call.response:
        while next_span < len(spans):
            start, end, value = spans[next_span]
            if start >= covered_until:
                break
            furthest = max(furthest, (end, value))
            next_span += 1
        covered_until, value = furthest
        cover.append(value)
    return cover


# ── violations ───────────────────────────────────────────────────────────────────────────────────────────────────────


def _describe_false_empty(matched: PutsAndTakes, take: Call, cover: Sequence[int]) -> Anomaly:
    elements = [matched.puts[value].argument for value in cover]
    contents = ", then ".join(map(format_value, elements[:NAMED_MAX]))
    if len(cover) > NAMED_MAX:
        contents += f" and {len(cover) - NAMED_MAX} more in succession"
    sentence = f"p{take.process} found the queue empty, although it held {contents} throughout."
    if len(cover) > SHOWN_MAX:
        cover = [*cover[: SHOWN_MAX - 1], cover[-1]]
    calls = matched.list_calls(cover)
    return build_anomaly_from_calls(
        "false-empty", calls, take, sentence, rule="queue-covered", values=elements, observer=take.invoke
    )


def _describe_invented(take: Call, failed_puts: Sequence[Call]) -> Anomaly:
    token = to_token(take.result)
    begun = (put for put in failed_puts if put.invoke < take.response)
    failed_put = next((put for put in begun if to_token(put.argument) == token), None)
    if failed_put is None:
        name = "invented-element"
        why = "a value that was never inserted"
    else:
        name = "aborted-element"
        why = f"although p{failed_put.process} had failed to insert it"
    sentence = f"p{take.process} took {format_value(take.result)} out of the queue, {why}."
    return build_anomaly_from_calls(
        name, [failed_put], take, sentence, rule="queue-values", values=[take.result], observers=[]
    )


def _describe_duplicate(put: Call, first: Call, second: Call) -> Anomaly:
    sentence = (
        f"p{first.process} and p{second.process} both took {format_value(put.argument)} out of the queue, into "
        "which it was put once."
    )
    duplicate = build_anomaly_from_calls(
        "duplicate-element", [put, first], second, sentence, rule="queue-values", values=[put.argument], observers=[]
    )
    return add_retry_note(duplicate)


def _describe_early_take(put: Call, take: Call) -> Anomaly:
    sentence = (
        f"p{take.process} took {format_value(put.argument)} out of the queue before p{put.process} began to insert it."
    )
    return build_anomaly_from_calls(
        "element-from-the-future", [put], take, sentence, rule="queue-values", values=[put.argument], observers=[]
    )
