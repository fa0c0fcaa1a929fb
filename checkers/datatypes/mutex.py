"""Decides whether a mutex is linearizable: acquires, releases, and acquires that were rejected because it was held.

Acquires and releases must alternate, and any client may release, so calls of one type are interchangeable. The
algorithm is greedy. It places a call only when that call ends. If the lock is in the wrong state for it, it first
places the pending call of the other type that will end first. Waiting loses nothing, because every call that could be
placed earlier is still pending. Indeterminate calls never end, so they are used last. This takes O(n log n).

If a call cannot be placed, an interval usually proves it: at least two more calls of one type lie within it than calls
of the other type overlap it. (One more is enough if the interval includes the start, where the state is known.)
Otherwise, the witness is the whole history up to that call.

    p1: acquire → ok       p2: acquire → ok         and no release was pending between the two

An acquire that failed with "held" saw the lock held at some point. Other failures reveal nothing.

Limitations: it does not matter which client releases. See `fenced_lock` for locks that know their holder.
"""

from __future__ import annotations

from collections.abc import Sequence
from heapq import heappop, heappush
from operator import attrgetter
from typing import Any, Final

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.wording import format_times
from splitbrain.checkers.models.decision import Decision, Order, build_anomaly_from_calls
from splitbrain.history.operations import FAIL, NEVER
from splitbrain.verdicts.verdict import Anomaly

# The types of calls.
ACQUIRE: Final = 0
RELEASE: Final = 1
REJECTION: Final = 2
SHOWN_MAX: Final = 12
"""The maximum number of operations in a witness. The certificate still counts all of them."""


def decide(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Check one mutex; `initial` is true, or "held", if it is held before the first operation."""
    relevant: list[Call] = []
    kinds: list[int] = []
    for call in calls:
        if call.f not in ("acquire", "release"):
            return Decision(inapplicable=f"a mutex has no {call.f}")
        if call.status != FAIL:
            relevant.append(call)
            kinds.append(ACQUIRE if call.f == "acquire" else RELEASE)
        elif call.f == "acquire" and call.error == "held":
            relevant.append(call)
            kinds.append(REJECTION)

    starts_held = initial is True or initial == "held"
    builder = _LazyOrder(relevant, kinds, starts_held)
    decisive_op = builder.place_all()
    if decisive_op is None:
        return Decision(order=builder.order)
    anomaly = _find_unbalanced_interval(relevant, decisive_op, starts_held) or _describe_prefix(relevant, decisive_op)
    return Decision(anomalies=[anomaly])


class _LazyOrder:
    """Builds `order`, a list of invocations, by placing each acquire and release as late as possible."""

    def __init__(self, calls: Sequence[Call], kinds: Sequence[int], held: bool) -> None:
        self.order: Order = []
        self._calls = calls
        self._kinds = kinds
        self._held = held
        self._is_placed = bytearray(len(calls))
        # For ACQUIRE and for RELEASE, a heap of (response, index) of the calls that have begun.
        self._pending: tuple[list[tuple[int, int]], list[tuple[int, int]]] = ([], [])
        self._waiting_rejections: list[int] = []  # placed as soon as the lock is held

    def place_all(self) -> Call | None:
        """Place the calls in the order of their ends. Returns the first that cannot be placed, if any."""
        calls = self._calls
        kinds = self._kinds
        call_count = len(calls)
        ends = sorted((call.response, index) for index, call in enumerate(calls) if call.response != NEVER)
        begun = 0
        # Invariant: every call that ended before `now` is placed, and `_held` is the state after `order`.
        for now, ending in ends:
            while begun < call_count and calls[begun].invoke < now:
                if kinds[begun] != REJECTION:
                    heappush(self._pending[kinds[begun]], (calls[begun].response, begun))
                elif self._held:
                    self._place(begun)
                else:
                    self._waiting_rejections.append(begun)
                begun += 1
            if not self._is_placed[ending] and not self._place_ending_call(kinds[ending]):
                return calls[ending]
        return None

    def _place_ending_call(self, kind: int) -> bool:
        """Place the call that ends now, after one of the other type if necessary. Returns whether that worked."""
        if kind == REJECTION:
            return self._toggle()  # the lock is free, or the rejection would be placed already
        needs_held = kind == RELEASE
        if self._held != needs_held and not self._toggle():
            return False
        return self._toggle()  # picks the ending call, since no pending call ends earlier

    def _toggle(self) -> bool:
        """Place the pending call that can change the lock's state and ends first. Returns False if there is none."""
        candidates = self._pending[RELEASE if self._held else ACQUIRE]
        if not candidates:
            return False
        _, index = heappop(candidates)
        self._place(index)
        self._held = not self._held
        if self._held:
            for rejection in self._waiting_rejections:
                self._place(rejection)
            self._waiting_rejections.clear()
        return True

    def _place(self, index: int) -> None:
        self._is_placed[index] = True
        self.order.append(self._calls[index].invoke)


def _find_unbalanced_interval(calls: Sequence[Call], decisive_op: Call, starts_held: bool) -> Anomaly | None:
    """Find the shortest interval that ends with the decisive operation and has too many calls of its type."""
    if decisive_op.status == FAIL:
        return None
    until = decisive_op.response
    effective = [call for call in calls if call.status != FAIL]
    same_kind = [call for call in effective if call.f == decisive_op.f and call.response <= until]
    opposite = [call for call in effective if call.f != decisive_op.f and call.invoke < until]

    # Move the start of the interval back, one call at a time. Invariant: `inside` calls of the decisive op's type lie
    # within the interval, and `overlapping` calls of the opposite type overlap it.
    not_overlapping = sorted(opposite, key=attrgetter("response"))
    overlapping = 0
    for inside, first in enumerate(reversed(same_kind), 1):
        while not_overlapping and not_overlapping[-1].response >= first.invoke:
            not_overlapping.pop()
            overlapping += 1
        if inside >= overlapping + 2:
            return _describe_imbalance(same_kind, opposite, since=first.invoke, until=until)

    # From the start, the function that must come first may be one call ahead.
    first_turn = "release" if starts_held else "acquire"
    allowed_lead = 1 if decisive_op.f == first_turn else 0
    if len(same_kind) > len(opposite) + allowed_lead:
        return _describe_imbalance(same_kind, opposite, since=-1, until=until)
    return None


def _describe_imbalance(same_kind: Sequence[Call], opposite: Sequence[Call], since: int, until: int) -> Anomaly:
    """Report the interval from `since` (-1 for the start) to `until`. The calls are already truncated at `until`."""
    inside = [call for call in same_kind if call.invoke >= since]
    overlapping = [call for call in opposite if call.response >= since]
    decisive_op = max(inside, key=attrgetter("response"))
    if decisive_op.f == "acquire":
        name = "two-holders"
        verb = "acquired"
        opposite_verb = "released"
    else:
        name = "released-unheld"
        verb = "released"
        opposite_verb = "acquired"

    if len(inside) == 2 and not overlapping:
        sentence = (
            f"p{inside[0].process} and p{inside[1].process} both {verb} the lock, and it cannot have been "
            f"{opposite_verb} in between."
        )
    else:
        when = "From the start" if since < 0 else f"Between events {since} and {until}"
        sentence = (
            f"{when} the lock was {verb} {format_times(len(inside))}, but can have been {opposite_verb} "
            f"{format_times(len(overlapping))} at most."
        )
    shown = [*inside, *overlapping]
    if len(shown) > SHOWN_MAX:
        shown = inside[-SHOWN_MAX:]
    return build_anomaly_from_calls(
        name, shown, decisive_op, sentence, rule="mutex-stretch", f=decisive_op.f, since=since, until=until
    )


def _describe_prefix(calls: Sequence[Call], decisive_op: Call) -> Anomaly:
    """Report all calls up to the decisive operation's end, and show the last few."""
    if decisive_op.status == FAIL:
        name = "refused-a-free-lock"
        sentence = (
            f"p{decisive_op.process} could not acquire the lock because it was held, but no client can have held it."
        )
    elif decisive_op.f == "acquire":
        name = "two-holders"
        sentence = f"p{decisive_op.process} acquired the lock although it was held."
    else:
        name = "released-unheld"
        sentence = f"p{decisive_op.process} released the lock although it was free."
    earlier = [call for call in calls if call.invoke < decisive_op.response and call is not decisive_op]
    earlier.sort(key=lambda call: min(call.response, decisive_op.response))
    shown = earlier[-(SHOWN_MAX - 1) :]
    return build_anomaly_from_calls(name, shown, decisive_op, sentence, rule="mutex-run", until=decisive_op.response)
