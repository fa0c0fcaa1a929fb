"""Unique IDs: no ID is issued twice.

    generate → 7, generate → 7          7 was issued twice

IDs are compared as JSON, across all keys. Only acknowledged operations count. Takes O(n).
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Final

from splitbrain.checkers.certificates.invariants import verify_unique_ids
from splitbrain.checkers.datatypes.calls import Call, calls_of
from splitbrain.checkers.finding import finding, verdict_of
from splitbrain.checkers.json_values import token_of
from splitbrain.checkers.protocol import Budget, CheckerInfo
from splitbrain.checkers.wording import format_plain, format_times, format_value
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.base.memory import gc_paused
from splitbrain.harness.history import History
from splitbrain.harness.history.verdict import AnomalyKind, Verdict

KINDS: Final = (
    AnomalyKind(
        name="duplicate-id",
        headline="Ids were given out twice",
        single="An id was given out twice",
        one="id was given out twice",
        many="ids were given out twice",
        severity=91,
        counted="duplicated_ids",
    ),
)


@dataclass(frozen=True)
class UniqueIds:
    """No id is given out twice.

    Attributes:
        f: the function that gives out ids.
    """

    info = CheckerInfo(
        name="unique-ids",
        kinds=KINDS,
        needs_real_time=False,
        polls_budget=True,
        cost="O(n)",
        source="the unique ids test of Jepsen",
    )
    verify = staticmethod(verify_unique_ids)
    f: str = "generate"

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        """Judge all ids."""
        first: dict[Hashable, Call] = {}
        repeats: dict[Hashable, list[Call]] = {}
        requests = issued = 0
        for call in calls_of(history):
            requests += call.f == self.f
            if call.f == self.f and call.ok:
                issued += 1
                token = token_of(call.result)
                if first.setdefault(token, call) is not call:
                    repeats.setdefault(token, []).append(call)
        anomalies = []
        for token, others in repeats.items():
            checkpoint()
            owner = first[token]
            times = format_times(len(others) + 1)
            sentence = f"ID {format_value(owner.result)} was issued {times}: {_name_receivers(owner, others[0])}."
            ops = [owner, *others[:3]]
            anomalies.append(finding("duplicate-id", "unique-ids", ops, others[0], sentence, f=self.f))
        counts = {"asked": requests, "acknowledged": issued, "duplicated_ids": len(repeats)}
        undecided = "" if issued else f"no operation {self.f} was acknowledged"
        return verdict_of(
            self.info.name, anomalies, counts, f"All of {issued:,} IDs are different.", undecided, f=self.f
        )


def _name_receivers(first: Call, second: Call) -> str:
    """Keys that differ say what the ids were for, such as two Nodes of Kubernetes."""
    if first.key == second.key:
        return f"to p{first.process}, then to p{second.process}"
    return (
        f"to p{first.process} for {format_plain(first.key)}, then to p{second.process} for {format_plain(second.key)}"
    )
