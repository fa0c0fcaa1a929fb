"""Checks the objects of a history one by one, until the time limit.

    tally = check_keys(history, LIST, rule, budget)
    tally.build_verdict(...)

Every object goes through a rule first. Those that the rule leaves undecided are then searched, the smallest first. The
checker `linearizability` applies the model's fast rule. The checkers of counters, lists, sets and locks supply their
own rules.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from splitbrain.base.deadline import DeadlineExceeded, check_deadline, deadline_after
from splitbrain.checkers.core.calls import Call, group_by_key
from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.protocol import SEARCH_HARD_LIMIT, Budget
from splitbrain.checkers.core.proven_anomalies import record_proven
from splitbrain.checkers.linearizability.by_model import decide_object
from splitbrain.checkers.linearizability.objects import RecordedObject, prepare_object
from splitbrain.checkers.linearizability.prior_states import add_prior_states
from splitbrain.checkers.linearizability.steps import Undecided
from splitbrain.checkers.linearizability.tally import Tally
from splitbrain.checkers.models import Decision, Model
from splitbrain.history import Header, History
from splitbrain.verdicts.verdict import Anomaly

Rule = Callable[[Sequence[Call]], Decision]
"""Checks all calls on one object, including failed ones, in order of invocation."""


def check_keys(history: History, model: Model, rule: Rule, budget: Budget) -> ObjectTally:
    """Check each key as one object. Functions outside the model are ignored; if all are, the result is "unknown"."""
    calls_by_key = group_by_key(history, frozenset(model.fs))
    objects = [RecordedObject(calls[0].key, calls) for calls in calls_by_key.values()]
    tally = check_objects(objects, model, history.header, rule, budget)
    if not objects:
        tally.unknowable = f"no operation is {' or '.join(sorted(model.fs))}"
    return tally


def check_objects(
    objects: Sequence[RecordedObject], model: Model, header: Header, rule: Rule, budget: Budget
) -> ObjectTally:
    """Apply the rule to every object, and then search those that it leaves undecided.

    Raises:
        HistoryError: The model cannot interpret a call.
    """
    tally = ObjectTally(total=len(objects), objects=objects, model=model, header=header)
    with suppress(DeadlineExceeded), deadline_after(budget.limit_s(SEARCH_HARD_LIMIT)):
        undecided_by_rule: list[tuple[int, Decision]] = []
        for number, target in enumerate(objects):
            check_deadline()
            if budget.spent():
                tally.record(number, target, Undecided(until=0))
                continue
            decision = rule(target.calls)
            tally.record_decision(number, decision)
            if decision.inapplicable and not decision.anomalies:
                undecided_by_rule.append((number, decision))

        undecided_by_rule.sort(key=lambda item: len(objects[item[0]]))
        for number, decision in undecided_by_rule:
            if budget.spent():
                break
            try:
                tally.search(number, decision, budget)
            except (TypeError, ValueError, LookupError) as error:  # the model cannot handle one of the values
                tally.note_unknowable(
                    f"{decision.inapplicable}, and the search failed with {type(error).__name__}: {error}"
                )
    return tally


@dataclass(kw_only=True)
class ObjectTally(Tally):
    """The results for objects of one model, and the data needed to search and explain them."""

    objects: Sequence[RecordedObject]
    model: Model
    header: Header

    def record_decision(self, number: int, decision: Decision) -> None:
        """Record the decision of a rule or the search for an object."""
        target = self.objects[number]
        if decision.anomalies:
            anomalies = tuple(msgspec.structs.replace(anomaly, key=target.key) for anomaly in decision.anomalies)
            if number not in self.violations:  # otherwise this is a smaller witness of the same violation
                for anomaly in anomalies:
                    record_proven(anomaly)
            self.record(number, target, anomalies)
        elif decision.inapplicable:
            self.record(number, target, Undecided(until=0))
        elif decision.unknowable:
            self.record(number, target, Undecided(until=0))
            self.note_unknowable(decision.unknowable)
        else:
            self.record(number, target, list(decision.order))

    def note_unknowable(self, why: str) -> None:
        """Keep the first reason why an object cannot be decided."""
        self.unknowable = self.unknowable or why

    def search(self, number: int, by_rule: Decision, budget: Budget) -> None:
        """Decide an object by search. Record a violation immediately, and replace it if a smaller witness is found."""
        recorded = self.objects[number]
        target = prepare_object(recorded, self.model, self.header)
        if why := self.model.explain_undecidable(target.initial, target.calls):
            self.note_unknowable(why)
            return
        self.searched += 1
        for result in decide_object(target, self.build_timeout_check(recorded, budget)):
            if isinstance(result, Undecided):
                self.record(number, recorded, result)
            elif isinstance(result, Anomaly):
                self.record_decision(number, Decision(anomalies=[result]))
            else:
                order = [target.calls[step].invoke for step in result]
                self.record_decision(number, Decision(order=order, unknowable=by_rule.unknowable))

    def complete_anomalies(self, listed: Sequence[Anomaly]) -> tuple[Anomaly, ...]:
        if not listed:
            return ()
        violations = [self.objects[number] for number in self.violations]
        calls_by_key = {to_token(target.key): target.calls for target in violations}
        return add_prior_states(listed, calls_by_key, self.model, self.header)
