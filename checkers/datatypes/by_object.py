"""Judges the objects of a history one by one until the budget is spent: by rules, else by search.

    objects = Objects.of(history, {"append", "read"}, rules, "log", budget)
    objects.anomalies, objects.orders, objects.undecided

What is known of an object when time runs out is kept, so a slow object never hides the violation of another.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from splitbrain.checkers.datatypes.calls import Call, by_key, first_anomalies
from splitbrain.checkers.datatypes.decision import BrokenRule, Decision
from splitbrain.checkers.json_values import token_of
from splitbrain.checkers.protocol import SEARCH_ENDS, Budget
from splitbrain.checkers.proven import record_proven
from splitbrain.harness.base.deadline import TimeIsUp, deadline_after
from splitbrain.harness.history import History
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.verdict import UNDECIDED_KEYS_MAX, Anomaly, Verdict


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

    def decision(self) -> Decision:
        """Reduce the ruling to a `Decision`, keeping the violation with the fewest operations."""
        if not self.anomalies:
            return None if self.inapplicable or self.unknowable else list(self.order)
        best = min(self.anomalies, key=lambda anomaly: (len(anomaly.ops), anomaly.culprit or 0))
        return BrokenRule(
            name=best.name,
            rule=best.rule,
            ops=best.ops,
            culprit=best.culprit or best.ops[-1],
            sentence=best.sentence,
            certificate=best.certificate,
            other_cause=best.other_cause,
        )


Rules = Callable[[Sequence[Call]], Ruling]


@dataclass
class Objects:
    """The results for the objects of a history.

    Attributes:
        keys: The calls on each object, by the token of its key.
        model: The name of the objects' model.
        orders: The certificate's entry for each decided object.
        decided: The number of decided objects.
        undecided: Why some objects are undecided, or "".
    """

    keys: Mapping[Hashable, Sequence[Call]]
    model: str
    anomalies: list[Anomaly] = field(default_factory=list)
    orders: list[dict[str, Any]] = field(default_factory=list)
    decided: int = 0
    undecided: str = ""

    @classmethod
    def of(cls, history: History, fs: Collection[str], rules: Rules, model: str, budget: Budget) -> Objects:
        """Judge every object that has a call of these functions.

        Args:
            history: The history to judge.
            fs: The functions of the objects.
            rules: Judges one object without a search.
            model: The model for the search, where the rules do not apply.
            budget: The time for all objects together.
        """
        objects = cls(by_key(history, frozenset(fs)), model)
        if not objects.keys:
            objects.undecided = f"no operation is {' or '.join(sorted(fs))}"
        try:
            with deadline_after(budget.limit_s(SEARCH_ENDS)):
                objects._judge(rules, history.header, budget)
        except TimeIsUp:
            objects.undecided = "the time ran out"
        return objects

    def _judge(self, rules: Rules, header: Header, budget: Budget) -> None:
        to_search: list[tuple[Sequence[Call], Ruling]] = []
        for calls in self.keys.values():
            if budget.spent():
                self.undecided = "the time ran out"
                return
            ruling = rules(calls)
            if ruling.inapplicable and not ruling.anomalies:
                to_search.append((calls, ruling))
            else:
                self._record(calls, ruling)
        for calls, ruling in sorted(to_search, key=lambda item: len(item[0])):
            self._search(calls, ruling, header, budget)

    def _record(self, calls: Sequence[Call], ruling: Ruling) -> None:
        self.anomalies += map(record_proven, ruling.anomalies)
        if ruling.unknowable and not ruling.anomalies:
            self.undecided = self.undecided or ruling.unknowable
            return
        self.decided += 1
        self.orders.append({"key": calls[0].key, "order": list(ruling.order)})

    def _search(self, calls: Sequence[Call], ruling: Ruling, header: Header, budget: Budget) -> None:
        """Decide an object by search. A violation is recorded at once, and replaced when a better witness is found."""
        from splitbrain.checkers.datatypes.models import model
        from splitbrain.checkers.linearizability.by_model import decide_object
        from splitbrain.checkers.linearizability.objects import object_of

        decided = self.decided
        anomalies = self.anomalies
        try:
            target = object_of(model(self.model), calls, header)
            for decision in decide_object(target, budget.spent):
                if isinstance(decision, list):
                    order = [target.calls[step].invoke for step in decision]
                    self._record(calls, Ruling(order=order, unknowable=ruling.unknowable))
                elif isinstance(decision, Anomaly):
                    self.anomalies = [*anomalies, record_proven(decision)]
                    self.decided = decided + 1
                else:
                    self.undecided = self.undecided or ruling.inapplicable
        except (TypeError, ValueError, LookupError):  # the model cannot handle one of the values
            self.undecided = self.undecided or ruling.inapplicable

    def verdict(self, name: str, header: Header, counts: Mapping[str, int], wrong: str, right: str) -> Verdict:
        """The verdict of a checker on all objects.

        Args:
            name: The name of the checker.
            header: The header of the history.
            counts: Counts in addition to those of anomalies and objects.
            wrong: The summary if the verdict is invalid.
            right: The summary if it is valid.
        """
        counts = {"anomalies": len(self.anomalies), "keys": len(self.keys), **counts}
        if self.anomalies:
            from splitbrain.checkers.linearizability.entering import entered

            anomalies = entered(first_anomalies(self.anomalies), self.keys.values(), self.model, header)
            return Verdict(name, "invalid", wrong, anomalies, counts, undecided_keys=self._list_undecided_keys())
        if self.undecided:
            reason = f"{self.undecided}; objects decided: {self.decided} of {len(self.keys)}."
            summary = "Not every object could be decided."
            keys = self._list_undecided_keys()
            return Verdict(name, "unknown", summary, counts=counts, reason=reason, undecided_keys=keys)
        return Verdict(name, "valid", right, counts=counts, certificate={"keys": self.orders})

    def _list_undecided_keys(self) -> tuple[Any, ...]:
        decided = {token_of(entry["key"]) for entry in self.orders}
        decided |= {token_of(anomaly.key) for anomaly in self.anomalies}
        keys = [calls[0].key for calls in self.keys.values() if token_of(calls[0].key) not in decided]
        return tuple(keys[:UNDECIDED_KEYS_MAX])
