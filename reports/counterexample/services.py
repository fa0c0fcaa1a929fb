"""Rewrites a counterexample with service names, and suggests where to look in an application.

    A partition isolates n2 from the other two.     →     A partition isolates db from the other two.

Limitations: the advice names only the usual causes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from splitbrain.base.words import name_services
from splitbrain.reports.counterexample.structure import AnomalyGroup, Counterexample

if TYPE_CHECKING:
    from splitbrain.reports.counterexample.relations import Relations

ADVICE: Final = {
    "other-keys-value": "Look for a driver whose responses are out of step after a timeout or a reconnect.",
    "lost-job": "Look for a job that leaves the queue before its worker has recorded or finished it.",
    "stuck-job": "Look for a worker that does not reconnect, or waits on a dead connection.",
    "duplicate-job": "Look for a job that is not idempotent, and is delivered again after a lost acknowledgement.",
    "wrong-total": "Look for a transfer or a read that is not one transaction, or that continues after an error.",
    "no-recovery": "Look for broken connections that stay in a pool, or are never returned to it.",
}
"""By the name of an anomaly or a symptom."""


def with_service_names(counterexample: Counterexample) -> Counterexample:
    """Replace nodes by their services; unchanged if the plan has none."""
    services = {row.node: row.service for row in counterexample.nodes if row.service}
    if not services:
        return counterexample

    def rename(text: str) -> str:
        return name_services(text, services)

    def rename_group(group: AnomalyGroup) -> AnomalyGroup:
        parts = tuple(replace(part, text=rename(part.text)) for part in group.parts)
        return replace(group, cause=rename(group.cause), parts=parts)

    return replace(
        counterexample,
        summary=rename(counterexample.summary),
        moments=tuple(replace(step, text=rename(step.text)) for step in counterexample.moments),
        conclusion=rename(counterexample.conclusion),
        explanation=rename(counterexample.explanation),
        forced_kills=tuple(map(rename, counterexample.forced_kills)),
        disturbed=tuple(map(rename, counterexample.disturbed)),
        groups=tuple(map(rename_group, counterexample.groups)),
        guarantees=tuple(replace(row, detail=rename(row.detail)) for row in counterexample.guarantees),
    )


def advise(relations: Relations, anomaly_name: str) -> str:
    """Suggest where to look in an application; "" for a cluster of replicas."""
    example = relations.example
    if not relations.backend_nodes:
        return ""
    if anomaly_name in ADVICE:
        return ADVICE[anomaly_name]
    may_be_repeated = example.anomaly is not None and bool(example.anomaly.other_cause)
    if example.repeated is not None or (may_be_repeated and example.missed is None):
        return "Look for a retry whose idempotency key is missing or ignored, in the application or in its driver."
    if example.missed is None:
        return ""
    if example.is_loss:
        return "Look for a write that is acknowledged before it is durable, or although it failed."
    if len(relations.backend_nodes) == 1:
        return "Look for a cache that lags behind, or a response that belongs to an earlier request."
    return "Look for a read from a replica or a cache that lags behind."
