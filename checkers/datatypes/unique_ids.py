"""Checks that no ID is issued twice, like the unique ids test of Jepsen.

    generate → 7, generate → 7          7 was issued twice

IDs are compared as JSON, across all keys, in one pass over the history. Only acknowledged operations count.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Final

from splitbrain.base.deadline import check_deadline
from splitbrain.base.memory import gc_paused
from splitbrain.checkers.certificates.invariants import verify_unique_ids
from splitbrain.checkers.core.calls import Call, iterate_calls
from splitbrain.checkers.core.json_values import to_token
from splitbrain.checkers.core.protocol import Budget, CheckerInfo
from splitbrain.checkers.core.verdict_builders import build_verdict, record_anomaly
from splitbrain.checkers.core.wording import format_plain, format_times, format_value
from splitbrain.history import History
from splitbrain.verdicts.verdict import AnomalyKind, Verdict

KINDS: Final = (
    AnomalyKind(
        name="duplicate-id",
        headline="Duplicate IDs",
        single="Duplicate ID",
        one="ID was issued twice",
        many="IDs were issued twice",
        severity=91,
        counted="duplicated_ids",
        cause="lost write",
    ),
)

REPEATS_SHOWN: Final = 3
"""An anomaly shows the first call that received an ID, and at most this many that received it again."""


@dataclass(frozen=True)
class UniqueIds:
    """Checks that no ID is issued twice, like Jepsen's unique-ids checker.

    The IDs are the results of the acknowledged operations. They are compared as JSON, across all keys. If no operation
    was acknowledged, the result is "unknown".

    Attributes:
        f: The function that issues IDs.
    """

    verify = staticmethod(verify_unique_ids)
    f: str = "generate"

    @property
    def info(self) -> CheckerInfo:
        """With another `f`, it checks one function of any model."""
        return CheckerInfo(
            name="unique-ids",
            models=("unique-ids",) if self.f == "generate" else (),
            kinds=KINDS,
            needs_real_time=False,
            polls_budget=True,
            cost="O(n)",
            source="the unique ids test of Jepsen",
        )

    @gc_paused()
    def check(self, history: History, budget: Budget) -> Verdict:
        first_call_of: dict[Hashable, Call] = {}
        repeats_of: dict[Hashable, list[Call]] = {}
        requested = 0
        issued = 0
        for call in iterate_calls(history):
            if call.f != self.f:
                continue
            requested += 1
            if not call.ok:
                continue
            issued += 1
            token = to_token(call.result)
            if token in first_call_of:
                repeats_of.setdefault(token, []).append(call)
            else:
                first_call_of[token] = call

        anomalies = []
        for token, repeats in repeats_of.items():
            check_deadline()
            first = first_call_of[token]
            second = repeats[0]
            times = format_times(1 + len(repeats))
            sentence = f"ID {format_value(first.result)} was issued {times}: {_name_receivers(first, second)}."
            calls = [first, *repeats[:REPEATS_SHOWN]]
            anomalies.append(record_anomaly("duplicate-id", "unique-ids", calls, second, sentence, f=self.f))

        counts = {"asked": requested, "acknowledged": issued, "duplicated_ids": len(repeats_of)}
        summary = f"All {issued:,} IDs are different."
        why_inconclusive = "" if issued else f"no operation {self.f} was acknowledged"
        return build_verdict(self.info.name, anomalies, counts, summary, why_inconclusive, f=self.f)


def _name_receivers(first: Call, second: Call) -> str:
    """Describe the two receivers, with their keys if these differ, such as two Kubernetes nodes."""
    if first.key == second.key:
        return f"to p{first.process}, then to p{second.process}"
    return (
        f"to p{first.process} for {format_plain(first.key)}, then to p{second.process} for {format_plain(second.key)}"
    )
