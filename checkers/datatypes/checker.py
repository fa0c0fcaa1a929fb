"""Linearizability of queues, stacks, sets and locks by their fast rules alone, without a search.

    Structure("queue").check(history, Budget(60))

Limits: the answer is "unknown" where no rule applies, such as for a queue into which a value is put twice.
`checkers.linearizability` searches there.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from splitbrain.checkers.certificates.objects import verify_objects
from splitbrain.checkers.datatypes.calls import by_key, first_anomalies
from splitbrain.checkers.datatypes.decision import BrokenRule
from splitbrain.checkers.datatypes.fast_paths import FAST_PATHS
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.proven import record_proven
from splitbrain.checkers.wording import format_name
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import UNDECIDED_KEYS_MAX, Anomaly, Verdict


@dataclass(frozen=True)
class Structure:
    """Linearizability of objects of one kind.

    Attributes:
        model: A key of `FAST_PATHS`.
        cost, source: As in `CheckerInfo`.
    """

    model: str
    cost: str = ""
    source: str = ""
    verify = staticmethod(verify_objects)

    @property
    def info(self) -> CheckerInfo:
        return CheckerInfo(name=f"linearizable-{self.model}", polls_budget=True, cost=self.cost, source=self.source)

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge every object."""
        from splitbrain.checkers.linearizability.entering import entered

        anomalies: list[Anomaly] = []
        orders = []
        undecided = ""
        undecided_keys = []
        keys = by_key(history)
        for calls in keys.values():
            key = calls[0].key
            decision = None if budget.spent() else FAST_PATHS[self.model](calls, history.header.initial)
            if isinstance(decision, BrokenRule):
                anomalies.append(record_proven(decision.anomaly(key)))
            elif decision is None:
                undecided = "the time ran out" if budget.spent() else f"{self.model}{format_name(key)} takes a search"
                undecided_keys.append(key)
            else:
                orders.append({"key": key, "order": decision})
        decided = len(orders) + len(anomalies)
        counts = {"anomalies": len(anomalies), "keys": len(keys), "keys_decided": decided}
        certificate: dict[str, Any] = {"model": self.model}
        if anomalies:
            summary = f"{len(anomalies):,} of {len(keys):,} objects are not linearizable."
            shown = entered(first_anomalies(anomalies), keys.values(), self.model, history.header)
            return Verdict(self.info.name, "invalid", summary, shown, counts, certificate=certificate)
        if undecided:
            reason = f"{undecided}; objects decided: {decided} of {len(keys)}."
            summary = "Not every object could be decided."
            left = tuple(undecided_keys[:UNDECIDED_KEYS_MAX])
            return Verdict(self.info.name, "unknown", summary, counts=counts, reason=reason, undecided_keys=left)
        summary = f"All {len(keys):,} objects are linearizable."
        return Verdict(self.info.name, "valid", summary, counts=counts, certificate=certificate | {"keys": orders})


def linearizable_queue() -> Structure:
    """First in, first out."""
    return Structure("queue", cost="O(n log n)", source="Lee, Mathur, OOPSLA 2025; Abdulla et al., PLDI 2025")


def linearizable_stack() -> Structure:
    """Last in, first out."""
    return Structure("stack", cost="O(n log n) typical, O(n²) at worst", source="Lee, Mathur, OOPSLA 2025")


def linearizable_set() -> Structure:
    """Adds, removes and contains, by element."""
    return Structure("set", cost="O(n)", source="Abdulla et al., PLDI 2025")


def linearizable_mutex() -> Structure:
    """Acquires and releases take turns."""
    return Structure("mutex", cost="O(n log n)", source="sections as zones")
