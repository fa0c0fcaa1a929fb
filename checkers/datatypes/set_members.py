"""Decides whether a set with add, remove and contains is linearizable, if each element is added and removed once.

    add x, remove x       true or false says whether the set changed; any other result reveals nothing
    contains x            true or false

Elements are independent, so each is checked independently (Horn and Kroening, FORTE 2015). An element is present during
one interval, from its add to its remove. Every call that found it present must touch that interval. So the interval
starts no later than the first end of such a call, and lasts at least until the last start of one. A call that found the
element absent is wrong if it lies entirely between these two points:

    add 1 → ok, contains 1 → false                              1 is lost
    contains 1 → true, contains 1 → false, contains 1 → true    1 cannot come back

The other violations are calls that found the element before its add, after its remove, or without any add.
An indeterminate add happened if its element was seen. An indeterminate remove happened if that explains the results.
Deciding takes O(n), and sorting the legal order O(n log n).

Limitations: elements that are added or removed twice, and removes that may have had nothing to remove, need the search
unless another element shows a violation.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any, Final

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import JsonBool, is_false, parse_reported_change, to_token
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.models.decision import Decision, build_anomaly_from_calls
from splitbrain.history.operations import FAIL, INFO, NEVER
from splitbrain.verdicts.verdict import Anomaly

_FS: Final = frozenset({"add", "remove", "contains"})
_START: Final = attrgetter("invoke")
_END: Final = attrgetter("response")

# The phases of an element's life. They order its calls that take effect at the same event.
_BEFORE_ADD, _ADD, _PRESENT, _REMOVE, _AFTER_REMOVE = range(5)

Placement = tuple[int, int, int]
"""The sort key of a call in the legal order: (the event at which it takes effect, phase, invocation)."""


def decide(calls: Sequence[Call], initial: Any = None) -> Decision:
    """Check one set. The rule applies only if it starts empty."""
    if initial:
        return Decision(inapplicable="the set does not start empty")
    elements: dict[Hashable, _ElementCalls] = {}
    for call in calls:
        if call.f not in _FS:
            return Decision(inapplicable=f"{call.f} is not about one element")
        if call.status == FAIL or (call.status == INFO and call.f == "contains"):
            continue
        token = to_token(call.argument)
        element = elements.get(token)
        if element is None:
            element = elements[token] = _ElementCalls()
        element.record(call)

    placements: list[Placement] = []
    needs_search = False
    for element in elements.values():
        outcome = element.check()
        if isinstance(outcome, Anomaly):
            return Decision(anomalies=[outcome])
        if outcome is None:
            needs_search = True
        else:
            placements += outcome
    if needs_search:
        return Decision(inapplicable="an element may have been added or removed twice")
    placements.sort()
    return Decision(order=[invoke for _, _, invoke in placements])


@dataclass(slots=True)
class _ElementCalls:
    """The calls on one element.

    Attributes:
        add, remove: The calls that changed the set, or may have.
        found_present, found_absent: The calls that observed the element without changing anything.
        needs_search: Whether the rule does not apply, as after a second add.
    """

    add: Call | None = None
    remove: Call | None = None
    found_present: list[Call] = field(default_factory=list)
    found_absent: list[Call] = field(default_factory=list)
    needs_search: bool = False

    def record(self, call: Call) -> None:
        """Classify a call that did not fail."""
        if call.f == "contains":
            if type(call.result) not in (bool, JsonBool):
                self.needs_search = True
            elif call.result:
                self.found_present.append(call)
            else:
                self.found_absent.append(call)
            return

        changed_nothing = call.ok and parse_reported_change(call.argument, call.result) is False
        if call.f == "add":
            if changed_nothing:
                self.found_present.append(call)
            elif self.add is None:
                self.add = call
            else:
                self.needs_search = True
        elif changed_nothing:
            self.found_absent.append(call)
        elif self.remove is None:
            self.remove = call
        else:
            self.needs_search = True

    def check(self) -> list[Placement] | Anomaly | None:
        """Return a placement for each call, a violation, or None if the element needs the search."""
        if self.needs_search:
            return None
        add = self.add
        remove = self.remove

        # An acknowledged remove proves that the element was there, unless it is *blind*: it does not report whether it
        # changed the set, and it may have come before the add.
        sightings = self.found_present
        blind_removes = []
        if remove is not None and remove.ok:
            may_precede_add = add is None or remove.invoke < add.response
            if may_precede_add and parse_reported_change(remove.argument, remove.result) is None:
                blind_removes = [remove]
            else:
                sightings = [*sightings, remove]

        if add is None and sightings:
            decisive_op = min(sightings, key=_END)
            return _describe_phantom([], decisive_op, ", although it was never added")
        if add is None or (add.status == INFO and not sightings):
            # The element was never there, so each call can take effect as soon as it begins.
            return [(call.invoke, _BEFORE_ADD, call.invoke) for call in self.found_absent + blind_removes]

        outcome = self._check_added(add, remove)
        if blind_removes and isinstance(outcome, Anomaly):
            return None
        return outcome

    def _check_added(self, add: Call, remove: Call | None) -> list[Placement] | Anomaly:
        """Check an element that was added, assuming that an acknowledged remove found it."""
        # Each of these calls shows that the element was present at some point while the call was pending.
        if remove is not None and remove.ok:
            proofs = [*self.found_present, remove, add]
        else:
            proofs = [*self.found_present, add]
        first = min(proofs, key=_END)
        last = max(proofs, key=_START)
        if first.response < add.invoke:
            return _describe_phantom([add], first, " before any client began to add it")

        absence = self._find_absence(after=first.response, before=NEVER)
        if remove is None and absence is not None:
            return _describe_loss(add, first, absence)
        if remove is None or (remove.status == INFO and absence is None):
            return self._place_calls(add, None, first, last)

        # The remove happened.
        if remove.response < last.invoke:
            return _describe_phantom([add, remove], last, " after it had been removed")
        last = max(last, remove, key=_START)
        absence = self._find_absence(after=first.response, before=last.invoke)
        if absence is not None:
            return _describe_gap(add, remove, first, last, absence)
        return self._place_calls(add, remove, first, last)

    def _find_absence(self, after: int, before: int) -> Call | None:
        """Find a call that lies entirely between two events and did not find the element."""
        for call in self.found_absent:
            if after < call.invoke and call.response < before:
                return call
        return None

    def _place_calls(self, add: Call, remove: Call | None, first: Call, last: Call) -> list[Placement]:
        """Place the add as late and the remove as early as possible, and the other calls around them."""
        removed_at = NEVER if remove is None else max(last.invoke, add.invoke)
        added_at = min(first.response, removed_at)
        placements = [(added_at, _ADD, add.invoke)]
        if remove is not None:
            placements.append((removed_at, _REMOVE, remove.invoke))
        placements += [(max(added_at, call.invoke), _PRESENT, call.invoke) for call in self.found_present]
        for call in self.found_absent:
            if call.invoke <= added_at:
                placements.append((call.invoke, _BEFORE_ADD, call.invoke))
            else:
                placements.append((max(removed_at, call.invoke), _AFTER_REMOVE, call.invoke))
        return placements


# ── violations ───────────────────────────────────────────────────────────────────────────────────────────────────────


def _report_element(name: str, ops: Sequence[Call], decisive_op: Call, sentence: str) -> Anomaly:
    observers = [call.invoke for call in (*ops, decisive_op) if call.f == "contains" or is_false(call.result)]
    return build_anomaly_from_calls(
        name, ops, decisive_op, sentence, rule="set-values", values=[decisive_op.argument], observers=observers
    )


def _describe_phantom(ops: Sequence[Call], call: Call, ending: str) -> Anomaly:
    """Report a call that found the element when it cannot have been there. `ending` completes the sentence."""
    element = format_value(call.argument)
    if call.f == "remove":
        sentence = f"p{call.process} removed {element}, which was in the set{ending}."
    else:
        sentence = f"p{call.process} found {element} in the set{ending}."
    return _report_element("phantom-element", ops, call, sentence)


def _describe_loss(add: Call, first: Call, absence: Call) -> Anomaly:
    since = "its add was acknowledged" if first is add else f"p{first.process} had seen it"
    sentence = (
        f"p{absence.process} did not find {format_value(absence.argument)} in the set after {since}, although it was "
        "never removed."
    )
    return _report_element("lost-element", [add, first], absence, sentence)


def _describe_gap(add: Call, remove: Call, first: Call, last: Call, absence: Call) -> Anomaly:
    first_verb = "added" if first is add else "seen"
    last_verb = "remove" if last is remove else "see"
    sentence = (
        f"p{absence.process} did not find {format_value(absence.argument)} in the set, but it was there from when "
        f"p{first.process} had {first_verb} it until p{last.process} began to {last_verb} it."
    )
    return _report_element("lost-element", [add, remove, first, last], absence, sentence)
