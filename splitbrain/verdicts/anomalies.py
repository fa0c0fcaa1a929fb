"""Lists the anomalies in the verdicts of a run, and counts them by type."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from typing import Final

from msgspec.structs import replace

from splitbrain.verdicts.hierarchy import STRICT, find_tested
from splitbrain.verdicts.result import Finding, Result
from splitbrain.verdicts.verdict import (
    SEARCH_INCOMPLETE,
    Anomaly,
    AnomalyKind,
    Answer,
    Symptom,
    Verdict,
    flatten_verdicts,
)

_WORST_FIRST: Final[dict[Answer, int]] = {"invalid": 0, "unknown": 1, "valid": 2}


@dataclass(frozen=True)
class NumberedAnomaly:
    """An anomaly with the checker that found it; `number` counts from 1 over the whole run."""

    number: int
    verdict: Verdict
    anomaly: Anomaly


def sort_worst_first(verdicts: Iterable[Verdict]) -> list[Verdict]:
    """Sort invalid verdicts first, then unknown ones; otherwise keep their order."""
    return sorted(verdicts, key=lambda verdict: _WORST_FIRST[verdict.answer])


def list_anomalies(result: Result) -> list[NumberedAnomaly]:
    """Return every stored anomaly of a result."""
    return number_anomalies(result.verdicts)


def number_anomalies(verdicts: Iterable[Verdict]) -> list[NumberedAnomaly]:
    """Return every stored anomaly: the worst of each checker, then the second of each, so that none hides another.

    A composed verdict with no direct anomalies contributes its parts' anomalies.
    """
    by_checker = [_list_stored(verdict) for verdict in sort_worst_first(verdicts)]
    numbered: list[NumberedAnomaly] = []
    for same_rank in zip_longest(*by_checker):
        for verdict, anomaly in filter(None, same_rank):
            numbered.append(NumberedAnomaly(number=len(numbered) + 1, verdict=verdict, anomaly=anomaly))
    return numbered


def _list_stored(verdict: Verdict) -> Iterator[tuple[Verdict, Anomaly]]:
    if verdict.anomalies or not verdict.parts:
        yield from ((verdict, anomaly) for anomaly in verdict.anomalies)
        return
    for part in sort_worst_first(verdict.parts):
        yield from _list_stored(part)


def count_anomalies(verdict: Verdict) -> int:
    """Return the total number of anomalies, which may exceed the number stored."""
    stored = sum(1 for _ in _list_stored(verdict))
    return max(stored, verdict.counts.get("anomalies", 0))


def describe_count_limit(verdict: Verdict) -> str:
    """Explain why the history may have more anomalies than the verdict locates, as a clause; "" if it has all."""
    if verdict.per_key:
        return "the checker stops at the first violation of each key"
    if _is_incomplete(verdict):
        return "the checker stopped early, so there may be more"
    return ""


def _is_incomplete(verdict: Verdict) -> bool:
    located = len(verdict.anomalies) + sum(map(len, verdict.unlisted.values()))
    has_unlocated = bool(verdict.anomalies) and count_anomalies(verdict) > located
    return has_unlocated or bool(verdict.counts.get(SEARCH_INCOMPLETE))


def find_kind(name: str, guarantee: str = "", verdicts: Iterable[Verdict] = ()) -> AnomalyKind:
    """Look up an anomaly type in the verdicts. If none describes it, derive it from its name and guarantee."""
    for verdict in flatten_verdicts(verdicts):
        for kind in verdict.kinds:
            if kind.name == name:
                return kind
    subject = (guarantee or name).replace("-", " ")
    words = name.replace("-", " ")
    return AnomalyKind(
        name=name,
        headline=f"{subject[:1].upper()}{subject[1:]} violated",
        one=f"case of {words}",
        many=f"cases of {words}",
    )


def count_findings(verdicts: Sequence[Verdict], selects: Callable[[Anomaly], bool] = lambda _: True) -> list[Finding]:
    """Return a finding per selected anomaly type, the most severe first, not yet classified as bug or expected."""
    by_kind_and_checker: dict[str, dict[str, list[Anomaly]]] = {}
    by_name: dict[str, Verdict] = {}
    for numbered in number_anomalies(verdicts):
        if numbered.verdict.answer == "invalid" and selects(numbered.anomaly):
            checker = numbered.verdict.checker
            by_name[checker] = numbered.verdict
            by_checker = by_kind_and_checker.setdefault(numbered.anomaly.name, {})
            by_checker.setdefault(checker, []).append(numbered.anomaly)

    findings = []
    for by_checker in by_kind_and_checker.values():
        candidates = [_count_kind(verdicts, by_name[checker], anomalies) for checker, anomalies in by_checker.items()]
        # If several checkers found this type, take the one that found most. In a tie, avoid one that stops at the first
        # anomaly of each key.
        findings.append(max(candidates, key=lambda finding: (finding.count, not by_name[finding.checker].per_key)))
    return sorted(findings, key=lambda finding: -finding.kind.severity)


def explain_unclear(verdict: Verdict, findings: Iterable[Finding]) -> str:
    """Explain why an invalid verdict shows no violation, if all its anomalies are unclear; else ""."""
    reasons = {finding.kind.name: finding.reason for finding in findings if finding.is_unclear}
    names = [anomaly.name for _, anomaly in _list_stored(verdict)]
    return reasons[names[0]] if names and reasons.keys() >= set(names) else ""


def list_symptoms(verdicts: Iterable[Verdict]) -> list[tuple[Verdict, Symptom]]:
    """Return the symptoms of all violations, each with its verdict."""
    violations = [verdict for verdict in verdicts if verdict.answer == "invalid"]
    return [(verdict, symptom) for verdict in violations for symptom in verdict.symptoms]


def count_symptoms(verdicts: Iterable[Verdict], findings: Sequence[Finding]) -> list[Finding]:
    """Describe each symptom as a finding, not yet classified as bug or expected.

    Args:
        findings: Those of the verdicts. A symptom violates the same guarantees as the anomalies that it stands for.
    """
    findings_by_name = {finding.kind.name: finding for finding in findings}
    counted = []
    for verdict, symptom in list_symptoms(verdicts):
        original = findings_by_name.get(symptom.anomaly)
        most_general_guarantee = list(verdict.guarantees)[:1]
        guarantees = (symptom.guarantee, *most_general_guarantee) if original is None else original.guarantees
        finding = Finding(
            kind=symptom.kind,
            count=len(symptom.cases),
            out_of=symptom.out_of,
            checker=verdict.checker,
            guarantees=guarantees,
        )
        if original is not None and not symptom.cases:  # it only renames them
            finding = replace(finding, count=original.count, at_least=original.at_least)
        counted.append(finding)
    return counted


def merge_symptoms(result: Result) -> list[Finding]:
    """Return the findings for reports. A symptom replaces the anomaly that it stands for, or comes before it.

    If a symptom explains 3 of 5 anomalies of a type, it comes first, and the other 2 stay under their own name.
    """
    remaining = {finding.kind.name: finding for finding in result.findings or count_findings(result.verdicts)}
    leading: list[Finding] = []
    merged_names = set()
    # A result that was never given its findings has no `symptoms`, so the lengths may differ.
    for (_, symptom), finding in zip(list_symptoms(result.verdicts), result.symptoms, strict=False):
        if symptom.relation == "explains" and finding.guaranteed is not False:
            remaining = {name: other for name, other in remaining.items() if other.checker != finding.checker}
        if symptom.kind.name in merged_names:
            continue  # another checker has found it too
        same = remaining.get(symptom.anomaly or symptom.kind.name)
        if same is not None and same.guaranteed is not False and finding.guaranteed is False:
            continue  # an exempted symptom must not stand for anomalies that count
        merged_names.add(symptom.kind.name)
        original = remaining.get(symptom.anomaly)
        if original is not None and symptom.relation == "replaces":
            remaining[symptom.anomaly] = finding
            continue
        if symptom.yields_to in remaining:
            leading.append(remaining.pop(symptom.yields_to))
        leading.append(finding)
        if original is not None and original.count > finding.count:
            remaining[symptom.anomaly] = replace(original, count=original.count - finding.count, out_of=0)
        elif original is not None:
            del remaining[symptom.anomaly]
    # An anomaly that the settings allow must not hide a bug.
    return sorted([*leading, *remaining.values()], key=rank_by_guarantee)


def list_implying(finding: Finding, result: Result) -> tuple[str, ...]:
    """Name the run's anomaly types from which a finding follows.

    A violation of read-your-writes also violates every stronger guarantee, so their checkers report stale reads.
    Nothing worse than a stale read follows in this way. A title, such as a split brain, implies all but corruption.
    """
    titles = [title.finding.kind.name for title in result.titles if finding.kind.cause != "corruption"]
    if finding.kind.cause != "stale read":
        return tuple(titles)
    weaker, _levels = find_tested(finding.guarantees[:1], STRICT)
    weaker.difference_update(finding.guarantees)
    others = [other for other in (*merge_symptoms(result), *result.findings) if not other.is_unclear]
    return (*titles, *sorted({other.kind.name for other in others if weaker.intersection(other.guarantees[:1])}))


def rank_by_guarantee(finding: Finding) -> int:
    """Sort bugs first, then anomalies with no declared guarantee, then unclear anomalies, and expected ones last."""
    return 2 if finding.is_unclear else {True: 0, None: 1, False: 3}[finding.guaranteed]


def _count_kind(verdicts: Sequence[Verdict], verdict: Verdict, anomalies: Sequence[Anomaly]) -> Finding:
    """Count some or all of the anomalies of one type that one of the verdicts holds."""
    guarantee = anomalies[0].guarantee
    kind = find_kind(anomalies[0].name, guarantee, [verdict, *verdicts])

    # Prefer the checker's own count. Its total of all anomalies will do only if they are all of this type.
    is_only_kind = len(anomalies) == len(verdict.anomalies)
    if len(anomalies) < sum(anomaly.name == kind.name for anomaly in verdict.anomalies):
        count = len(anomalies)
        at_least = True
    elif kind.counted in verdict.counts and (is_only_kind or kind.counted != "anomalies"):
        count = max(verdict.counts[kind.counted], len(anomalies))
        at_least = False
    else:
        count = len(anomalies) + len(verdict.unlisted.get(kind.name, ()))
        at_least = verdict.per_key or _is_incomplete(verdict)
    if verdict.counts.get(kind.lower_bound):
        at_least = True

    most_general_guarantee = list(verdict.guarantees)[:1]
    return Finding(
        kind=kind,
        count=count,
        at_least=at_least,
        out_of=verdict.counts.get(kind.out_of, 0),
        checker=verdict.checker,
        guarantees=tuple(dict.fromkeys([kind.breaks or guarantee, *most_general_guarantee])),
    )
