"""Finds the states that an object may have been in when a violation begins.

    PriorStateFinder().describe(target, ops)             "[1] or [1,2]": before the first of `ops`; "" if unknown
    add_prior_states(anomalies, calls, QUEUE, header)    the same anomalies, each with its states

A state is possible if some legal order of the earlier calls ends in it: one with all calls that had ended by then, and
any of those that were pending or indeterminate. If there is no such order, the history has an earlier violation.

The frontier computes the states, from the beginning or from a quiescent point. This is exact and can
be expensive, so it runs only for violations and is bounded.

Limitations: per verdict, it searches at most CALLS_MAX operations and CONFIGURATIONS_MAX configurations, and scans at
most SCANNED_MAX calls. Beyond that, no states are given. A long queue or stack can be in very many states, since
concurrent puts can take effect in any order. Then the text only says that the elements of the witness were not in it
yet.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, Final

import msgspec

from splitbrain.base.errors import HistoryError
from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.linearizability.frontier import StepWindow, search_end_states
from splitbrain.checkers.linearizability.objects import ModelObject, RecordedObject, join_states, prepare_object
from splitbrain.checkers.linearizability.steps import TooManyStatesError
from splitbrain.checkers.models import Call, Model
from splitbrain.history.header import Header
from splitbrain.verdicts.verdict import Anomaly

CALLS_MAX: Final = 20_000
CONFIGURATIONS_MAX: Final = 10_000
SCANNED_MAX: Final = 500_000
PUTS: Final = frozenset({"enqueue", "push"})


@dataclass
class PriorStateFinder:
    """Computes the states before violations. The fields are the remaining limits for one verdict."""

    calls: int = CALLS_MAX
    work: int = CONFIGURATIONS_MAX
    scans_left: int = SCANNED_MAX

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

    def states(self, target: ModelObject, event: int, since: int = 0, before: Sequence[Any] = ()) -> list[Any] | None:
        """The possible states just before the event `event`; None where they are not known.

        If all earlier calls had ended at the event `since`, the search starts there, from the states `before`.
        """
        first = _position(target.calls, since)
        end = _position(target.calls, event)
        if any(call.response >= since for call in target.calls[:first]):
            first = 0
            before = ()
        if end - first > self.calls or self.work <= 0:
            return None
        self.calls -= end - first
        part = ModelObject(model=target.model, key=target.key, initial=target.initial, calls=target.calls[first:end])
        certain = {step for step, call in enumerate(part.calls) if call.response < event}
        try:
            starts = [part.number(state) for state in before or [target.initial]]
            window = StepWindow(states=starts, steps=range(len(part)), required=certain, until=event - 1)
            numbers, work = search_end_states(part.steps, window, self.work)
        except (TooManyStatesError, TypeError, ValueError, LookupError):  # or values that the model cannot compare
            return None
        self.work -= work
        if numbers is None:
            return None
        return [part.state(number) for number in numbers]

    def scan_before(self, calls: Sequence[Call], event: int) -> Sequence[Call] | None:
        """The calls that began before an event; None once the limit on scanned calls is reached."""
        count = _position(calls, event)
        self.scans_left -= count
        return calls[:count] if self.scans_left >= 0 else None

    def describe_without(self, calls: Sequence[Call], ops: Collection[int]) -> str:
        """Describe the states of an initially empty object as "any without 7"; "" if 7 may already be in it."""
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
    anomalies: Iterable[Anomaly], calls_by_key: Mapping[Token, Sequence[Call]], model: Model, header: Header
) -> tuple[Anomaly, ...]:
    """Add to each anomaly the states that its object may have been in before the first of its operations.

    Args:
        calls_by_key: The calls on each object that has an anomaly, including failed ones.
    """
    finder = PriorStateFinder()
    annotated = []
    for anomaly in anomalies:
        before = anomaly.before or _describe_states(anomaly, calls_by_key[to_token(anomaly.key)], model, header, finder)
        annotated.append(msgspec.structs.replace(anomaly, before=before))
    return tuple(annotated)


def _describe_states(
    anomaly: Anomaly, calls: Sequence[Call], model: Model, header: Header, finder: PriorStateFinder
) -> str:
    event = min(anomaly.ops)
    before = finder.scan_before(calls, event)
    if before is None:
        return ""
    states = None
    if len(before) <= finder.calls:
        try:
            target = prepare_object(RecordedObject(anomaly.key, before), model, header)
        except (HistoryError, TypeError, ValueError, LookupError):  # the rule accepts a value, and the model does not
            return ""
        states = finder.states(target, event)
    if states is not None:
        return join_states([model.describe_state(state) for state in states])
    if header.initial:
        return ""
    return finder.describe_without(calls, anomaly.ops)
