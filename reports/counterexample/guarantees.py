"""Builds one result row for each guarantee. Every report shows the same rows.

    ✓ linearizability   All 6 keys are linearizable.
    ✗ read-your-writes  2,535 violations in 4,546 reads.
    – durability        Not checked.

A row is valid only if its checker found nothing, and the run has the evidence that the guarantee was tested.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Final

from splitbrain.reports.counterexample.structure import GuaranteeRow, RowOutcome
from splitbrain.reports.text import LABEL_LIMIT, SENTENCE_LIMIT, sanitize
from splitbrain.verdicts.anomalies import describe_count_limit, explain_unclear, sort_worst_first
from splitbrain.verdicts.guarantees import (
    OBJECTS,
    OF_SESSIONS,
    STRICT,
    find_covering,
    find_tested,
    is_isolation_level,
    level_of,
)
from splitbrain.verdicts.result import CoverageGap, Result
from splitbrain.verdicts.verdict import FAILED, Verdict

_ORDER: Final = {name: position for position, name in enumerate(OBJECTS)}


def list_guarantee_rows(result: Result) -> tuple[GuaranteeRow, ...]:
    """List the guarantees that the plan names, then the others that were checked, then those that were left out."""
    requested = _list_requested(result)
    verdicts: dict[str, list[Verdict]] = {name: [] for name in requested}
    for guarantee, verdict in _list_checked(result, requested):
        verdicts.setdefault(guarantee, []).append(verdict)

    rows = []
    for name, own in verdicts.items():
        candidates = own or _find_substitutes(name, result)
        deciding = sort_worst_first(sorted(candidates, key=lambda each: bool(explain_unclear(each, result.findings))))
        rows.append(_build_row(name, deciding[0] if deciding else None, result))
    rows += [_build_row(name, None, result) for name in result.unchecked if name not in verdicts]
    return tuple(rows)


def select_untested(names: Collection[str], rows: Iterable[GuaranteeRow]) -> tuple[str, ...]:
    """Return the guarantees among `names` whose row says that they were not tested."""
    return tuple(row.guarantee for row in rows if row.outcome == "untested" and row.guarantee in names)


def find_gap(guarantees: Collection[str], result: Result) -> CoverageGap | None:
    """Return the first gap in the evidence that leaves one of these guarantees untested."""
    return next((gap for gap in result.gaps if any(name in guarantees for name in gap.guarantees)), None)


def _list_requested(result: Result) -> list[str]:
    requested: list[str] = []
    for names in (result.plan.get("check"), result.plan.get("guarantees")):
        if isinstance(names, list | tuple):
            requested += map(str, names)
    return requested


def _list_checked(result: Result, requested: list[str]) -> Iterator[tuple[str, Verdict]]:
    """Yield each guarantee with the verdict, or the part of one, that is about it."""
    for verdict in result.verdicts:
        if verdict.checker not in requested and not _gets_row(verdict):
            continue
        names = _name_rows(verdict, requested)
        parts = {}
        if verdict.answer != "unknown":  # the parts of a withdrawn verdict still have their answers
            parts = {guarantee: part for part in verdict.parts for guarantee in part.guarantees}
        for name in dict.fromkeys([*names, *(name for name in requested if name in parts)]):
            yield name, parts.get(name, verdict)


def _name_rows(verdict: Verdict, requested: list[str]) -> list[str]:
    if verdict.checker in requested:  # one row for "pram", and not also for its three parts
        return [verdict.checker]
    if verdict.level:  # the plan may name it by a synonym, such as "PL-SI"
        return [name for name in requested if level_of(name) == level_of(verdict.level)] or [verdict.level]
    if not verdict.guarantees:  # such as "log-pattern"
        return [verdict.checker]
    return sorted(verdict.guarantees, key=lambda name: (_ORDER.get(name, len(_ORDER)), name))


def _gets_row(verdict: Verdict) -> bool:
    """A check of the run itself, such as that of the logs, gets a row only if it did not pass."""
    if verdict.answer == "valid":
        return bool(verdict.guarantees)
    return verdict.answer == "invalid" or verdict.role == "guarantee"


def _find_implying(name: str, result: Result) -> Iterator[Verdict]:
    """Yield the verdicts of the checkers that test a guarantee as a part of their own."""
    if name in OF_SESSIONS:
        return  # nothing shows that sessions moved between replicas
    for verdict in result.verdicts:
        guarantees, levels = find_tested(verdict.guarantees, level_of(verdict.level) or STRICT)
        if verdict.role == "guarantee" and name in guarantees | levels:
            yield verdict


def _find_substitutes(name: str, result: Result) -> Iterator[Verdict]:
    """Yield the verdicts that decide a guarantee which has no dedicated checker in this run."""
    for verdict in _find_implying(name, result):
        # The violation of a stronger guarantee says nothing about a weaker one.
        if verdict.answer != "invalid" or find_covering(list(verdict.guarantees), [name]):
            yield verdict


def _build_row(name: str, verdict: Verdict | None, result: Result) -> GuaranteeRow:
    label = sanitize(name, LABEL_LIMIT)
    if verdict is None:
        stronger = next(_find_implying(name, result), None) if name in _list_requested(result) else None
        detail = "Not checked." if stronger is None else f"Checked only as a part of {stronger.checker}."
        return GuaranteeRow(guarantee=label, outcome="untested", detail=sanitize(detail, SENTENCE_LIMIT))
    outcome, detail = _explain(name, verdict, result)
    return GuaranteeRow(
        guarantee=label,
        outcome=outcome,
        detail=sanitize(detail, SENTENCE_LIMIT),
        checker=sanitize(verdict.checker, LABEL_LIMIT),
    )


def _explain(name: str, verdict: Verdict, result: Result) -> tuple[RowOutcome, str]:
    answer = verdict.guarantees.get(name, verdict.answer)
    if answer == "invalid":
        if reason := explain_unclear(verdict, result.findings):
            return "inconclusive", f"Unclear, because {reason}. The checker says: {verdict.summary}"
        limit = describe_count_limit(verdict)
        detail = f"{verdict.summary} {limit.capitalize()}." if limit else verdict.summary
        # A failure of the harness, for example, leaves the anomalies but not the violation.
        return "violation" if result.outcome == "violation" else "inconclusive", detail
    if answer == "unknown":
        return "inconclusive", verdict.reason or verdict.summary

    if gap := find_gap([name, *verdict.guarantees] if name == verdict.checker else [name], result):
        return "untested", f"Not tested. {gap.detail}"
    if result.outcome in FAILED:
        return "untested", "Not tested: the run failed."
    if result.outcome == "untested" or any(not gap.is_tolerated for gap in result.gaps):
        return "untested", "Not tested: no violation, but too little evidence."
    for claim in result.claims:
        if claim.name == name and claim.shown:
            return "valid", claim.shown
    if name == verdict.checker or name in verdict.guarantees or is_isolation_level(name):
        return "valid", verdict.summary
    return "valid", f"Follows from {verdict.level or verdict.checker}."
