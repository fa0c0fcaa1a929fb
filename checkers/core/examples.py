"""Selects the anomalies that a verdict lists as examples, and locates the rest, for counts and plots."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from splitbrain.checkers.core.kinds import COMMON_KINDS
from splitbrain.verdicts.verdict import Anomaly, Verdict

EXAMPLES_MAX: Final = 100


def select_examples(anomalies: Sequence[Anomaly]) -> tuple[Anomaly, ...]:
    """Select the first EXAMPLES_MAX anomalies, but at least one of each name. They keep their order."""
    first_of_name: dict[str, int] = {}
    for position, anomaly in enumerate(anomalies):
        first_of_name.setdefault(anomaly.name, position)
    candidates = dict.fromkeys([*first_of_name.values(), *range(min(len(anomalies), EXAMPLES_MAX))])
    return tuple(anomalies[position] for position in sorted(list(candidates)[:EXAMPLES_MAX]))


def with_anomalies(
    verdict: Verdict, anomalies: Sequence[Anomaly], examples: Sequence[Anomaly] | None = None
) -> Verdict:
    """Return the verdict with `examples` as its list, and with the other `anomalies` added to `Verdict.unlisted`.

    Args:
        examples: Some of the anomalies; None for those of `select_examples`.
    """
    if examples is None:
        examples = select_examples(anomalies)
    witnesses = {kind.name: kind.witness for kind in (*COMMON_KINDS, *verdict.kinds)}
    listed = set(map(id, examples))
    others = [anomaly for anomaly in anomalies if id(anomaly) not in listed]
    locations = [(anomaly.name, anomaly.locate(witnesses.get(anomaly.name, "other"))) for anomaly in others]
    unlisted = group_by_name([*list_unlisted(verdict), *locations])
    return replace(verdict, anomalies=tuple(examples), unlisted=unlisted)


def group_by_name(locations: Iterable[tuple[str, int]]) -> dict[str, tuple[int, ...]]:
    """Build `Verdict.unlisted` from pairs of an anomaly's name and its invocation index."""
    by_name: dict[str, list[int]] = {}
    for name, index in locations:
        by_name.setdefault(name, []).append(index)
    return {name: tuple(sorted(indices)) for name, indices in by_name.items()}


def list_unlisted(verdict: Verdict) -> list[tuple[str, int]]:
    """Return the name and the invocation index of each anomaly in `Verdict.unlisted`."""
    return [(name, index) for name, indices in verdict.unlisted.items() for index in indices]
