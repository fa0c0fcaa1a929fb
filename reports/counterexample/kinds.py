"""Formats the headline and the count of an anomaly group."""

from __future__ import annotations

import msgspec

from splitbrain.reports.counterexample.structure import AnomalyGroup
from splitbrain.reports.text import TITLE_LIMIT, sanitize
from splitbrain.verdicts.verdict import AnomalyKind


def with_count(
    group: AnomalyGroup, kind: AnomalyKind, count: int, total: int = 0, *, at_least: bool = False
) -> AnomalyGroup:
    """Return the group with this number of anomalies, and with the matching wording.

    Args:
        total: Out of how many, as in "8 of 29 … are gone"; 0 if that is unknown.
        at_least: Whether the count is a lower bound.
    """
    return msgspec.structs.replace(
        group,
        name=kind.name,
        count=count,
        at_least=at_least,
        headline=sanitize(kind.choose_headline(count), TITLE_LIMIT),
        phrase=sanitize(kind.choose_phrase(count, total), TITLE_LIMIT),
        text=sanitize(kind.describe_count(count, total, at_least=at_least), TITLE_LIMIT),
    )
