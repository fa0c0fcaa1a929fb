"""Judges the objects of a history one by one, until the budget is spent.

    objects = judge_objects(history, {"append", "read"}, rules, "log", budget)
    objects.anomalies, objects.orders, objects.why_inconclusive

All objects go through the checker's rules first. Those that the rules cannot decide are then searched, smallest first.
Results are kept when time runs out, so a slow object never hides the violation of another.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from splitbrain.checkers.core.calls import Call, group_by_key, select_anomalies
from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.protocol import SEARCH_ENDS, Budget
from splitbrain.checkers.core.proven_anomalies import record_proven
from splitbrain.checkers.models.decision import BrokenRule, Decision
from splitbrain.harness.base.deadline import TimeIsUp, deadline_after
from splitbrain.harness.history import History
from splitbrain.harness.history.header import Header
from splitbrain.harness.verdicts.verdict import UNDECIDED_KEYS_MAX, Anomaly, Verdict


class Ruling(NamedTuple):
    """The result of the rules for one object.

    Attributes:
        anomalies: The violations that the rules found.
        order: If there are none, the invocations in an order that explains all answers.
        inapplicable: Why the rules do not apply; a search may still decide.
        unknowable: Why no checker can decide, whatever the order.
    """

    anomalies: Sequence[Anomaly] = ()
    order: Sequence[int] = ()
    inapplicable: str = ""
    unknowable: str = ""

    def to_decision(self) -> Decision:
        """Reduce the ruling to a `Decision`, keeping the anomaly with the fewest operations."""
        if self.anomalies:
            smallest = min(self.anomalies, key=lambda anomaly: (len(anomaly.ops), anomaly.culprit or 0))
            return BrokenRule(
                name=smallest.name,
                rule=smallest.rule,
                ops=smallest.ops,
                culprit=smallest.culprit or smallest.ops[-1],
                sentence=smallest.sentence,
                certificate=smallest.certificate,
                other_cause=smallest.other_cause,
            )
        if self.inapplicable or self.unknowable:
            return None
        return list(self.order)


Rules = Callable[[Sequence[Call]], Ruling]


def judge_objects(history: History, fs: Collection[str], rules: Rules, model: str, budget: Budget) -> ObjectResults:
    """Judge every object that has a call of one of the functions `fs`.

    Args:
        rules: Judges one object without a search.
        model: The name of the model for the search, where the rules do not apply.
        budget: The time for all objects together.
    """
    objects = ObjectResults(calls_by_key=group_by_key(history, frozenset(fs)), model=model)
    if not objects.calls_by_key:
        objects.why_inconclusive = f"no operation is {' or '.join(sorted(fs))}"
    try:
        with deadline_after(budget.limit_s(SEARCH_ENDS)):
            objects.judge(rules, history.header, budget)
    except TimeIsUp:
        objects.why_inconclusive = "the time ran out"
    return objects


@dataclass
class ObjectResults:
    """The results for the objects of a history.

    Attributes:
        calls_by_key: The calls on each object, by the token of its key.
        model: The name of the objects' model.
        orders: The certificate's entry for each decided object.
        decided: The number of decided objects.
        why_inconclusive: Why some objects are undecided, or "".
    """

    calls_by_key: Mapping[Hashable, Sequence[Call]]
    model: str
    anomalies: list[Anomaly] = field(default_factory=list)
    orders: list[dict[str, Any]] = field(default_factory=list)
    decided: int = 0
    why_inconclusive: str = ""

    def judge(self, rules: Rules, header: Header, budget: Budget) -> None:
        """Apply the rules to every object, and then search the objects that they leave open."""
        to_search: list[tuple[Sequence[Call], Ruling]] = []
        for calls in self.calls_by_key.values():
            if budget.spent():
                self.why_inconclusive = "the time ran out"
                return
            ruling = rules(calls)
            if ruling.inapplicable and not ruling.anomalies:
                to_search.append((calls, ruling))
            else:
                self._record(calls, ruling)
        to_search.sort(key=lambda pair: len(pair[0]))  # fewest calls first
        for calls, ruling in to_search:
            self._search(calls, ruling, header, budget)

    def _record(self, calls: Sequence[Call], ruling: Ruling) -> None:
        self.anomalies += map(record_proven, ruling.anomalies)
        if ruling.unknowable and not ruling.anomalies:
            self.why_inconclusive = self.why_inconclusive or ruling.unknowable
            return
        self.decided += 1
        self.orders.append({"key": calls[0].key, "order": list(ruling.order)})

    def _search(self, calls: Sequence[Call], ruling: Ruling, header: Header, budget: Budget) -> None:
        """Decide an object by search. A violation is recorded at once, and replaced when a better witness is found."""
        from splitbrain.checkers.linearizability.by_model import decide_object
        from splitbrain.checkers.linearizability.objects import build_object
        from splitbrain.checkers.models import model

        decided_before = self.decided
        anomalies_before = self.anomalies
        try:
            target = build_object(model(self.model), calls, header)
            for decision in decide_object(target, budget.spent):
                if isinstance(decision, list):
                    order = [target.calls[step].invoke for step in decision]
                    self._record(calls, Ruling(order=order, unknowable=ruling.unknowable))
                elif isinstance(decision, Anomaly):
                    self.anomalies = [*anomalies_before, record_proven(decision)]
                    self.decided = decided_before + 1
                else:
                    self.why_inconclusive = self.why_inconclusive or ruling.inapplicable
        except (TypeError, ValueError, LookupError):  # the model cannot handle one of the values
            self.why_inconclusive = self.why_inconclusive or ruling.inapplicable

    def build_verdict(
        self, checker: str, header: Header, counts: Mapping[str, int], *, invalid_summary: str, valid_summary: str
    ) -> Verdict:
        """Combine the results for all objects. `counts` are added to the numbers of anomalies and keys."""
        counts = {"anomalies": len(self.anomalies), "keys": len(self.calls_by_key), **counts}
        if self.anomalies:
            from splitbrain.checkers.linearizability.prior_states import add_prior_states

            anomalies = add_prior_states(
                select_anomalies(self.anomalies), self.calls_by_key.values(), self.model, header
            )
            return Verdict(
                checker=checker,
                answer="invalid",
                summary=invalid_summary,
                anomalies=anomalies,
                counts=counts,
                undecided_keys=self._list_undecided_keys(),
            )
        if self.why_inconclusive:
            return Verdict(
                checker=checker,
                answer="unknown",
                summary="Not every object could be decided.",
                counts=counts,
                reason=f"{self.why_inconclusive}; objects decided: {self.decided} of {len(self.calls_by_key)}.",
                undecided_keys=self._list_undecided_keys(),
            )
        return Verdict(
            checker=checker, answer="valid", summary=valid_summary, counts=counts, certificate={"keys": self.orders}
        )

    def _list_undecided_keys(self) -> tuple[Any, ...]:
        decided = {to_token(entry["key"]) for entry in self.orders}
        decided |= {to_token(anomaly.key) for anomaly in self.anomalies}
        keys = [calls[0].key for calls in self.calls_by_key.values() if to_token(calls[0].key) not in decided]
        return tuple(keys[:UNDECIDED_KEYS_MAX])
