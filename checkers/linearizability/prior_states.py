"""Finds the states that an object may have been in when a violation begins.

    PriorStateFinder().describe(target, ops)             "[1] or [1,2]": before the first of `ops`; "" if unknown
    add_prior_states(anomalies, keys, "queue", header)   the same anomalies, each with its states

A state is possible if some legal order of the earlier calls ends in it: one with all calls that had ended by then, and
any of those that were open or indeterminate. If there is no such order, the history was broken before.

The frontier computes the states, from the beginning or from a moment at which nothing was open. This is exact and can
be expensive, so it runs only for violations and is bounded.

Limits: a checker looks at CALLS operations and WORK configurations in all, and reads through LOOKED calls to find them.
Beyond that, no states are given. A long queue or stack can be in very many states, since concurrent puts can take
effect in any order. Then the text only says that the elements of the witness were not in it yet.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any, Final

import msgspec

from splitbrain.checkers.core.json_values import Truth, to_token
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.linearizability.frontier import StepWindow, search_end_states
from splitbrain.checkers.linearizability.objects import ModelObject, join_states
from splitbrain.checkers.linearizability.steps import TooManyStatesError
from splitbrain.checkers.models import IMPOSSIBLE, Call, Model, model
from splitbrain.checkers.models.collections import GROW_SET, SET
from splitbrain.checkers.models.registers import MUTEX
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.operations import FAIL
from splitbrain.harness.verdicts.verdict import Anomaly

CALLS: Final = 20_000
WORK: Final = 10_000
LOOKED: Final = 500_000
PUTS: Final = frozenset({"enqueue", "push"})


@dataclass
class PriorStateFinder:
    """Computes the states before violations. The fields are the remaining limits for one verdict."""

    calls: int = CALLS
    work: int = WORK
    looked: int = LOOKED

    def describe(self, target: ModelObject, ops: Collection[int], since: int = 0, before: Sequence[Any] = ()) -> str:
        """Describe the states before the first of the invocations `ops`. `since` and `before` are as in `states`.

        Returns:
            A text such as "[1] or [1,2]", or "" if the states are unknown.
        """
        states = self.states(target, min(ops), since, before)
        if states is not None:
            return join_states([target.model.describe_state(state) for state in states])
        if target.initial:
            return ""
        return self.describe_without(target.calls, ops)

    def states(self, target: ModelObject, moment: int, since: int = 0, before: Sequence[Any] = ()) -> list[Any] | None:
        """The possible states just before the event `moment`; None where they are not known.

        If all earlier calls had ended at the event `since`, the search starts there, from the states `before`.
        """
        first = _position(target.calls, since)
        end = _position(target.calls, moment)
        if any(call.response >= since for call in target.calls[:first]):
            first = 0
            before = ()
        if end - first > self.calls or self.work <= 0:
            return None
        self.calls -= end - first
        part = ModelObject(model=target.model, key=target.key, initial=target.initial, calls=target.calls[first:end])
        certain = {step for step, call in enumerate(part.calls) if call.response < moment}
        try:
            starts = [part.number(state) for state in before or [target.initial]]
            window = StepWindow(states=starts, steps=range(len(part)), must=certain, until=moment - 1)
            numbers, work = search_end_states(part.steps, window, self.work)
        except (TooManyStatesError, TypeError, ValueError, LookupError):  # or values that the model cannot compare
            return None
        self.work -= work
        if numbers is None:
            return None
        return [part.state(number) for number in numbers]

    def scan_before(self, calls: Sequence[Call], moment: int) -> Sequence[Call] | None:
        """The calls that began before an event; None once the limit on scanned calls is reached."""
        count = _position(calls, moment)
        self.looked -= count
        return calls[:count] if self.looked >= 0 else None

    def describe_without(self, calls: Sequence[Call], ops: Collection[int]) -> str:
        """Describe the states of an initially empty object as "any without 7"; "" if 7 may have been put in earlier."""
        named = [calls[_position(calls, op)] for op in sorted(ops)]
        puts = [call for call in named if call.f in PUTS]
        if not puts:
            return ""
        before = self.scan_before(calls, puts[0].invoke)
        values = [call.argument for call in puts]
        if before is None or any(call.f in PUTS and call.argument in values for call in before):
            return ""
        which = "any" if len(values) == 1 else "those"
        return f"{which} without {join_states([format_value(value) for value in values])}"


def _position(calls: Sequence[Call], event: int) -> int:
    """The number of calls that were invoked before an event."""
    return bisect_left(calls, event, key=attrgetter("invoke"))


def add_prior_states(
    anomalies: Iterable[Anomaly], keys: Iterable[Sequence[Call]], name: str, header: Header
) -> tuple[Anomaly, ...]:
    """Add to each anomaly the states that its object may have been in before the first of its operations.

    Args:
        anomalies: The anomalies that fast rules found.
        keys: The calls on each object, including failed ones.
        name: The name of the objects' model.
        header: The header of the history.
    """
    calls = {to_token(own[0].key): own for own in keys}
    declared: dict[Any, Model] = {}
    finder = PriorStateFinder()
    annotated = list[Anomaly]()
    for anomaly in anomalies:
        key = to_token(anomaly.key)
        if key not in declared:
            declared[key] = _model_of(name, calls[key])
        annotated.append(_add_states(anomaly, calls[key], declared[key], header, finder))
    return tuple(annotated)


def _add_states(
    anomaly: Anomaly, calls: Sequence[Call], declared: Model, header: Header, finder: PriorStateFinder
) -> Anomaly:
    if anomaly.before:
        return anomaly
    moment = min(anomaly.ops)
    before = finder.scan_before(calls, moment)
    if before is None:
        return anomaly
    element = ""
    if declared.name == SET.name:  # a set is judged element by element
        culprit = calls[_position(calls, anomaly.culprit or 0)]
        element = format_value(culprit.argument)
        before = [call for call in before if format_value(call.argument) == element]
    states = None
    if len(before) <= finder.calls:
        try:
            target = ModelObject(model=declared, key=anomaly.key, initial=declared.initial_state(header))
            target.add_calls(before, header)
            states = finder.states(target, moment)
        except (TypeError, ValueError, LookupError):  # a value that the rule accepts and the model does not
            return anomaly
    if states is not None:
        text = join_states([f"{element} {declared.describe_state(state)}".lstrip() for state in states])
    elif header.initial:
        text = ""
    else:
        text = finder.describe_without(calls, anomaly.ops)
    return msgspec.structs.replace(anomaly, before=text)


def _model_of(name: str, calls: Sequence[Call]) -> Model:
    """The model of an object that a rule has judged."""
    if name == MUTEX.name:
        return _MUTEX
    if name == SET.name and any(call.f == "read" for call in calls):
        return GROW_SET  # a read returns the whole set, so it cannot be judged element by element
    return model(name)


def _interpret_mutex(call: Call, _: Header) -> Call | None:
    """Leave out failed calls, except an acquire that was refused because the mutex was held."""
    if call.status != FAIL:
        return call
    if call.f == "acquire" and call.error == "held":
        return call
    return None


def _step_mutex(held: bool, call: Call) -> Any:
    if call.status == FAIL:
        # An acquire is refused only while the mutex is held, and the refusal leaves it so.
        return held if held else IMPOSSIBLE
    return MUTEX.step(held, call)


_MUTEX: Final = replace(
    MUTEX,
    step=_step_mutex,
    initial=lambda value: value in (Truth(True), "held"),
    is_read_only=lambda call: call.status == FAIL,
    interpret=_interpret_mutex,
)
"""A mutex that may be held at first, and whose refusals are observations."""
