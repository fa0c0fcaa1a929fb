"""Sets by element, exactly, if every element is added and removed at most once: add, remove, contains.

    add x, remove x       true or false says whether the set changed; any other answer reveals nothing
    contains x            true or false

Elements are independent, so each is judged by itself (Horn and Kroening, FORTE 2015). Every operation that shows an
element inside ends after it was added, and begins before it was removed. Let `seen` be the first such end, and `last`
the last such beginning. Then a `false` entirely between the two is wrong, and there are few other ways to go wrong:

    add 1 → ok, contains 1 → false                              1 is lost
    contains 1 → true, contains 1 → false, contains 1 → true    1 cannot come back

An indeterminate add happened if its element was seen. An indeterminate remove happened if that explains the answers.
Takes O(n).

Limits: elements that are added or removed twice, and removes that may have had nothing to remove, need the search
unless another element shows a violation.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.datatypes.decision import BrokenRule, Decision, violation
from splitbrain.checkers.json_values import Truth, changed, denies, token_of
from splitbrain.checkers.wording import format_value
from splitbrain.harness.history.operations import FAIL, INFO, NEVER

_begin = attrgetter("invoke")
_end = attrgetter("response")
Moment = tuple[int, int, int]
"""The sort key of an operation: (event at which it takes effect, tie-breaker within its element, invocation)."""


def decide(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Judge one set; `initial` is empty or a list of elements that are in it."""
    if initial:
        return None
    elements: dict[Hashable, _Element] = {}
    simple = True
    for call in calls:
        f = call.f
        status = call.status
        if f not in _FS:
            return None
        if status == FAIL or (f == "contains" and status == INFO):
            continue
        value = token_of(call.argument)
        element = elements.get(value)
        if element is None:
            element = elements[value] = _Element()
        if not element.record(call):
            element.simple = simple = False
    moments: list[Moment] = []
    for element in elements.values():
        if element.simple:
            result = element.judge()
            if isinstance(result, BrokenRule):
                return result
            simple = simple and result is not None
            if result is not None:
                moments += result
    moments.sort()
    return [index for _, _, index in moments] if simple else None


_FS = frozenset({"add", "remove", "contains"})


@dataclass(slots=True)
class _Element:
    """The operations on one element. `inside` and `outside` observed it without changing it."""

    add: Call | None = None
    remove: Call | None = None
    inside: list[Call] = field(default_factory=list)
    outside: list[Call] = field(default_factory=list)
    simple: bool = True

    def record(self, call: Call) -> bool:
        """Record a call. Returns False if the rules no longer apply, as after a second add."""
        f = call.f
        unchanged = call.ok and changed(call.argument, call.result) is False
        if f == "contains" or unchanged:
            if type(call.result) not in (bool, Truth):
                return False
            (self.inside if (f == "add") != call.result else self.outside).append(call)
            return True
        if f == "add":
            first = self.add is None
            self.add = call
        else:
            first = self.remove is None
            self.remove = call
        return first

    def judge(self) -> list[Moment] | BrokenRule | None:
        """Return a moment for each operation, or a violation; None if a remove may have had nothing to remove."""
        remove = self.remove
        added = NEVER if self.add is None else self.add.response
        blind = remove is not None and remove.ok and changed(remove.argument, remove.result) is None
        blind = blind and remove is not None and remove.invoke < added
        witnesses = [*self.inside, remove] if remove is not None and remove.ok and not blind else self.inside
        if self.add is None and witnesses:
            culprit = min(witnesses, key=_end)
            return _violation([], culprit, f"{_describe_sighting(culprit)} in the set, although it was never added.")
        if not witnesses and (self.add is None or self.add.status == INFO):
            idle = [remove] if blind and remove is not None else []
            return [(call.invoke, 0, call.invoke) for call in (*self.outside, *idle)]
        assert self.add is not None
        result = self._judge_added(self.add, remove)
        return None if blind and isinstance(result, BrokenRule) else result

    def _judge_added(self, add: Call, remove: Call | None) -> list[Moment] | BrokenRule:
        """Judge an element that was added, assuming that its remove found it."""
        witnesses = [*self.inside, remove] if remove is not None and remove.ok else self.inside
        seen = min([*witnesses, add], key=_end)
        if seen.response < add.invoke:
            return _violation([add], seen, f"{_describe_sighting(seen)} in the set before any client began to add it.")
        last = max([*witnesses, add], key=_begin)
        absence = self._find_absence(seen, None)
        if remove is None or (remove.status == INFO and absence is None):
            return self._moments(add, None, seen, last) if absence is None else _describe_loss(add, seen, absence)
        if remove.response < last.invoke:
            return _violation([add, remove], last, f"{_describe_sighting(last)} in the set after it had been removed.")
        last = max(last, remove, key=_begin)
        between = self._find_absence(seen, last)
        if between is not None:
            return _describe_gap(add, remove, seen, last, between)
        return self._moments(add, remove, seen, last)

    def _find_absence(self, seen: Call, last: Call | None) -> Call | None:
        """Find an operation that missed the element between `seen` and `last`, when it must have been present."""
        limit = NEVER if last is None else last.invoke
        return next((call for call in self.outside if seen.response < call.invoke and call.response < limit), None)

    def _moments(self, add: Call, remove: Call | None, seen: Call, last: Call) -> list[Moment]:
        """Place the add as late and the remove as early as possible, and the observers around them."""
        added = seen.response
        removed = NEVER if remove is None else max(last.invoke, add.invoke)
        added = min(added, max(removed, add.invoke))
        moments = [(added, 1, add.invoke)]
        if remove is not None:
            removed = max(removed, added)
            moments.append((removed, 3, remove.invoke))
        moments += [(max(added, call.invoke), 2, call.invoke) for call in self.inside]
        for call in self.outside:
            early = call.invoke <= added
            moments.append((call.invoke if early else max(removed, call.invoke), 0 if early else 4, call.invoke))
        return moments


# ── in words ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def _describe_sighting(call: Call) -> str:
    did = {"contains": "found", "remove": "removed", "add": "found"}[call.f]
    return f"p{call.process} {did} {format_value(call.argument)}" + (", which was" if did == "removed" else "")


def _violation(ops: Sequence[Call], culprit: Call, sentence: str, name: str = "phantom-element") -> BrokenRule:
    observers = [call.invoke for call in (*ops, culprit) if call.f == "contains" or denies(call.result)]
    certificate = {"values": [culprit.argument], "observers": observers}
    return violation(name, "set-values", ops, culprit, sentence, **certificate)


def _describe_loss(add: Call, seen: Call, outside: Call) -> BrokenRule:
    since = "its add was acknowledged" if seen is add else f"p{seen.process} had seen it"
    subject = f"p{outside.process} did not find {format_value(outside.argument)} in the set after {since}"
    sentence = f"{subject}, although it was never removed."
    return _violation([add, seen], outside, sentence, "lost-element")


def _describe_gap(add: Call, remove: Call, seen: Call, last: Call, outside: Call) -> BrokenRule:
    sentence = (
        f"p{outside.process} did not find {format_value(outside.argument)} in the set, but it was there from when "
        f"p{seen.process} had {'added' if seen is add else 'seen'} it until p{last.process} began to "
        f"{'remove' if last is remove else 'see'} it."
    )
    return _violation([add, remove, seen, last], outside, sentence, "lost-element")
