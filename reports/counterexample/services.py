"""Rewrites a counterexample with service names, and suggests where to look in an application.

    A partition isolates n2 from the other two.     →     A partition isolates db from the other two.

Limitations: splitbrain does not see what an application sends to its database, so the advice names only the usual
causes.
"""

from __future__ import annotations

from msgspec.structs import replace

from splitbrain.reports.counterexample.relations import Relations
from splitbrain.reports.counterexample.structure import Counterexample
from splitbrain.reports.text import name_services


def with_services(counterexample: Counterexample, relations: Relations) -> Counterexample:
    """Replace nodes by their services, and add advice; unchanged if services have no roles."""
    services = {row.node: row.service for row in counterexample.nodes if row.service}
    if not services:
        return counterexample

    def rename(text: str) -> str:
        return name_services(text, services)

    advice = _advise(relations) if relations.backend_nodes else ""
    return replace(
        counterexample,
        summary=rename(counterexample.summary),
        moments=tuple(replace(step, text=rename(step.text)) for step in counterexample.moments),
        conclusion=rename(counterexample.conclusion),
        explanation=rename(f"{counterexample.explanation} {advice}".strip()),
    )


def _advise(relations: Relations) -> str:
    example = relations.example
    may_be_repeated = example.anomaly is not None and bool(example.anomaly.other_cause)
    if example.repeated is not None or (may_be_repeated and example.missed is None):
        return "Look for a retry without an idempotency key, between the application and the services behind it."
    if example.missed is None:
        return ""
    if example.is_loss:
        return "Look for a write that is acknowledged before it is stored, or before a replica that takes over has it."
    return "Look for a read from a replica or a cache that lags behind."
