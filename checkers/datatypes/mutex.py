"""Mutexes, exactly: acquire, release, and acquires that found the lock held. Any client may release.

Acquires and releases take turns, and each kind is interchangeable. So an operation is placed only when it ends. If it
is not its turn, one operation of the other kind is placed first: the open one that will end first. Waiting costs
nothing, as everything that could be placed earlier can be placed now. Indeterminate operations end last and so are used
last. Takes O(n log n).

If that fails, an interval usually proves it: it contains at least two more operations of one kind than the other kind
can match (or one more acquire, from the start). Otherwise, all operations up to that point are the witness.

    p1: acquire → ok       p2: acquire → ok         and no release was open between the two

An acquire that failed with "held" saw the lock held at some moment. Other failures reveal nothing.

Limits: which client releases is ignored. See `fenced_lock` for locks that know their holder.
"""

from __future__ import annotations

from collections.abc import Sequence
from heapq import heappop, heappush
from operator import attrgetter
from typing import Any, Final

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.datatypes.decision import BrokenRule, Decision, Order, violation
from splitbrain.checkers.wording import format_times
from splitbrain.harness.history.operations import FAIL, NEVER

ACQUIRE: Final = 0
RELEASE: Final = 1
TRY: Final = 2
SHOWN_MAX: Final = 12
"""The maximum number of operations in a witness. The certificate still counts all of them."""


def decide(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Judge one mutex; `initial` is true, or "held", when it is held before the first operation."""
    kinds: list[int] = []
    relevant: list[Call] = []
    for call in calls:
        if call.f not in ("acquire", "release"):
            return None
        if call.status != FAIL:
            kinds.append(ACQUIRE if call.f == "acquire" else RELEASE)
            relevant.append(call)
        elif call.f == "acquire" and call.error == "held":
            kinds.append(TRY)
            relevant.append(call)
    held = initial is True or initial == "held"
    builder = _LazyOrder(relevant, kinds, held)
    culprit = builder.run()
    if culprit < 0:
        return builder.order
    return _find_unbalanced_interval(relevant, kinds, held, culprit) or _describe_prefix(relevant, culprit)


class _LazyOrder:
    """Builds `order`, a list of invocations, by placing each operation as late as possible."""

    def __init__(self, calls: Sequence[Call], kinds: Sequence[int], held: bool) -> None:
        self._calls = calls
        self._kinds = kinds
        self._held = held
        self._open: tuple[list[tuple[int, int]], list[tuple[int, int]]] = ([], [])
        self._tries: list[int] = []
        self._done = bytearray(len(calls))
        self.order: Order = []

    def run(self) -> int:
        """Place all operations. Returns the index of the first that cannot be placed, or -1."""
        calls = self._calls
        kinds = self._kinds
        done = self._done
        ending = sorted((call.response, index) for index, call in enumerate(calls) if call.response != NEVER)
        begun = 0
        count = len(calls)
        for moment, index in ending:
            while begun < count and calls[begun].invoke < moment:
                if kinds[begun] != TRY:
                    heappush(self._open[kinds[begun]], (calls[begun].response, begun))
                elif self._held:
                    self._place(begun)
                else:
                    self._tries.append(begun)
                begun += 1
            if not done[index] and not self._force(kinds[index]):
                return index
        return -1

    def _force(self, kind: int) -> bool:
        """Place the operation that ends now, after one of the other kind if necessary."""
        needs_held = kind == RELEASE
        if kind == TRY:
            return self._toggle()
        return (self._held == needs_held or self._toggle()) and self._toggle()

    def _toggle(self) -> bool:
        """Place the open operation that can change the lock's state and ends first. Returns False if there is none."""
        waiting = self._open[RELEASE if self._held else ACQUIRE]
        while waiting:
            _, index = heappop(waiting)
            if not self._done[index]:
                self._place(index)
                self._held = not self._held
                if self._held:
                    for seen in self._tries:
                        self._place(seen)
                    self._tries.clear()
                return True
        return False

    def _place(self, index: int) -> None:
        self._done[index] = 1
        self.order.append(self._calls[index].invoke)


def _find_unbalanced_interval(
    calls: Sequence[Call], kinds: Sequence[int], held: bool, culprit: int
) -> BrokenRule | None:
    """Find the shortest interval that ends with the culprit and has too many operations of its kind."""
    until = calls[culprit].response
    kind = kinds[culprit]
    if kind == TRY:
        return None
    same_kind = [
        call for call, its_kind in zip(calls, kinds, strict=True) if its_kind == kind and call.response <= until
    ]
    others = [call for call, its_kind in zip(calls, kinds, strict=True) if its_kind == 1 - kind and call.invoke < until]
    others.sort(key=attrgetter("response"))
    matched = 0
    for within, call in enumerate(reversed(same_kind), 1):
        while others and others[-1].response >= call.invoke:
            others.pop()
            matched += 1
        if within >= matched + 2:
            return _describe_imbalance(calls, kinds, kind, call.invoke, until, matched)
    if len(same_kind) >= matched + len(others) + (1 if held == (kind == ACQUIRE) else 2):
        return _describe_imbalance(calls, kinds, kind, -1, until, matched + len(others))
    return None


def _describe_prefix(calls: Sequence[Call], culprit: int) -> BrokenRule:
    """Blame all operations up to the culprit's end, and show the last few."""
    last = calls[culprit]
    before = [call for call in calls if call.invoke < last.response and call is not last]
    before.sort(key=lambda call: min(call.response, last.response))
    if last.status == FAIL:
        sentence = f"p{last.process} was refused the lock because it was held, but no client can have held it."
        name = "refused-a-free-lock"
    else:
        state = "was held" if last.f == "acquire" else "was free"
        sentence = f"p{last.process} could {last.f} the lock although it {state}."
        name = "two-holders" if last.f == "acquire" else "released-unheld"
    return violation(name, "mutex-run", before[-SHOWN_MAX + 1 :], last, sentence, until=last.response)


def _describe_imbalance(
    calls: Sequence[Call], kinds: Sequence[int], kind: int, since: int, until: int, matched: int
) -> BrokenRule:
    pairs = list(zip(calls, kinds, strict=True))
    same_kind = [
        call for call, its_kind in pairs if its_kind == kind and call.invoke >= since and call.response <= until
    ]
    others = [
        call for call, its_kind in pairs if its_kind == 1 - kind and call.invoke < until and call.response >= since
    ]
    last = max(same_kind, key=attrgetter("response"))
    did, undid = ("acquired", "released") if kind == ACQUIRE else ("released", "acquired")
    if len(same_kind) == 2 and not matched:
        who = f"p{same_kind[0].process} and p{same_kind[1].process} both {did} the lock"
        sentence = f"{who}, and it cannot have been {undid} in between."
    else:
        when = "From the start" if since < 0 else f"Between events {since} and {until}"
        sentence = (
            f"{when} the lock was {did} {format_times(len(same_kind))}, but can have been {undid} "
            f"{format_times(matched)} at most."
        )
    name = "two-holders" if kind == ACQUIRE else "released-unheld"
    shown = [*same_kind, *others] if len(same_kind) + len(others) <= SHOWN_MAX else same_kind[-SHOWN_MAX:]
    certificate = {"f": "acquire" if kind == ACQUIRE else "release", "since": since, "until": until}
    return violation(name, "mutex-stretch", shown, last, sentence, **certificate)
