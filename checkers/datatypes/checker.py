"""Linearizability of queues, stacks, sets and locks by their fast rules alone, without a search.

    FastPathChecker("queue").check(history, Budget(60))

Limits: the answer is "unknown" where no rule applies, such as for a queue into which a value is put twice.
`checkers.linearizability` searches there.
"""

from __future__ import annotations

from dataclasses import dataclass

from splitbrain.checkers.certificates.objects import verify_objects
from splitbrain.checkers.core.calls import group_by_key, select_anomalies
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.proven_anomalies import record_proven
from splitbrain.checkers.core.wording import format_name
from splitbrain.checkers.datatypes.fast_paths import FAST_PATHS
from splitbrain.checkers.models.decision import BrokenRule
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History
from splitbrain.harness.verdicts.verdict import UNDECIDED_KEYS_MAX, Anomaly, Verdict


@dataclass(frozen=True)
class FastPathChecker:
    """Checks that all objects of one model are linearizable.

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
        from splitbrain.checkers.linearizability.prior_states import add_prior_states

        decide = FAST_PATHS[self.model]
        anomalies: list[Anomaly] = []
        orders = []
        why_inconclusive = ""
        undecided_keys = []
        keys = group_by_key(history)
        for calls in keys.values():
            key = calls[0].key
            decision = None if budget.spent() else decide(calls, history.header.initial)
            if isinstance(decision, BrokenRule):
                anomalies.append(record_proven(decision.to_anomaly(key)))
            elif decision is None:
                undecided_keys.append(key)
                if budget.spent():
                    why_inconclusive = "the time ran out"
                else:
                    why_inconclusive = f"{self.model}{format_name(key)} takes a search"
            else:
                orders.append({"key": key, "order": decision})
        decided = len(orders) + len(anomalies)
        counts = {"anomalies": len(anomalies), "keys": len(keys), "keys_decided": decided}
        if anomalies:
            listed = add_prior_states(select_anomalies(anomalies), keys.values(), self.model, history.header)
            return Verdict(
                checker=self.info.name,
                answer="invalid",
                summary=f"{len(anomalies):,} of {len(keys):,} objects are not linearizable.",
                anomalies=listed,
                counts=counts,
                certificate={"model": self.model},
            )
        if why_inconclusive:
            return Verdict(
                checker=self.info.name,
                answer="unknown",
                summary="Not every object could be decided.",
                counts=counts,
                reason=f"{why_inconclusive}; objects decided: {decided} of {len(keys)}.",
                undecided_keys=tuple(undecided_keys[:UNDECIDED_KEYS_MAX]),
            )
        return Verdict(
            checker=self.info.name,
            answer="valid",
            summary=f"All {len(keys):,} objects are linearizable.",
            counts=counts,
            certificate={"model": self.model, "keys": orders},
        )


def linearizable_queue() -> FastPathChecker:
    """Checks that first-in, first-out queues are linearizable."""
    return FastPathChecker("queue", cost="O(n log n)", source="Lee, Mathur, OOPSLA 2025; Abdulla et al., PLDI 2025")


def linearizable_stack() -> FastPathChecker:
    """Checks that last-in, first-out stacks are linearizable."""
    return FastPathChecker("stack", cost="O(n log n) typical, O(n²) at worst", source="Lee, Mathur, OOPSLA 2025")


def linearizable_set() -> FastPathChecker:
    """Checks that sets with add, remove and contains are linearizable."""
    return FastPathChecker("set", cost="O(n log n)", source="Abdulla et al., PLDI 2025")


def linearizable_mutex() -> FastPathChecker:
    """Checks that the acquires and releases of a lock alternate."""
    return FastPathChecker("mutex", cost="O(n log n)", source="sections as zones")
