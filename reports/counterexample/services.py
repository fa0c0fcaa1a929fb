"""Rewrites a counterexample with service names.

A partition isolates n2 from the other two.     →     A partition isolates db from the other two.
"""

from __future__ import annotations

from msgspec.structs import replace

from splitbrain.base.words import name_services
from splitbrain.reports.counterexample.structure import AnomalyGroup, Counterexample


def find_services(counterexample: Counterexample) -> dict[str, str]:
    """Return the service of each node that has one."""
    return {row.node: row.service for row in counterexample.nodes if row.service}


def with_service_names(counterexample: Counterexample) -> Counterexample:
    """Replace nodes by their services; unchanged if the plan has none."""
    services = find_services(counterexample)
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
        tried=tuple(map(rename, counterexample.tried)),
        groups=tuple(map(rename_group, counterexample.groups)),
        guarantees=tuple(replace(row, detail=rename(row.detail)) for row in counterexample.guarantees),
    )
