"""Compares two runs: what broke, how well each served its clients, and which settings and versions differ.

    comparison = compare(Side(result, story, versions), Side(...))
    comparison.headline     # "New in B: acknowledged writes were lost"

The terminal and the page render the same comparison.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal, NamedTuple

from splitbrain.harness.base.words import format_count
from splitbrain.harness.verdicts.result import Result
from splitbrain.harness.verdicts.verdict import Verdict
from splitbrain.reports.story import Story
from splitbrain.reports.summary import ANSWER_GLYPHS
from splitbrain.reports.text import NAME_LIMIT, TITLE_LIMIT, format_name, format_others, lower_first, sanitize

Change = Literal["new", "resolved", "open", "untested"]
HARMLESS_SETTINGS: Final = frozenset({"seed", "check_budget_s"})
"""Settings whose difference does not explain another result by itself."""
SAME: Final = "about the same"
NOISE: Final = 0.1
"""Two figures are about the same if they differ by less than this share of the larger one."""
LIST_MAX: Final = 8
"""A setting with more elements is shown as JSON, and truncated."""
_CHANGES_BY_URGENCY: Final = ("new", "open", "untested", "resolved")


@dataclass(frozen=True)
class Side:
    """One of the two runs.

    Attributes:
        versions: The versions of the system under test and of the tools, by name.
        page: The address of its page; "" without one.
        name: Its directory.
    """

    result: Result
    story: Story
    versions: Mapping[str, str] = field(default_factory=dict)
    page: str = ""
    name: str = ""


@dataclass(frozen=True)
class ComparedFinding:
    """A kind of anomaly. `a` and `b` say what each run shows of it, "" for nothing. `change` is from A to B."""

    headline: str
    a: str
    b: str
    change: Change


class CheckerAnswer(NamedTuple):
    """What a checker says of one run."""

    sign: str
    summary: str


@dataclass(frozen=True)
class ComparedVerdict:
    """What one checker says of both runs."""

    name: str
    a: CheckerAnswer
    b: CheckerAnswer


class ComparedSetting(NamedTuple):
    """A setting or a version that differs, with both values formatted."""

    name: str
    a: str
    b: str


@dataclass(frozen=True)
class Figure:
    """A measure of both runs. It is a duration, of which less is better, or else a share between 0 and 1."""

    name: str
    a: float
    b: float
    format: Callable[[float], str]
    more_is_better: bool = False

    @property
    def change(self) -> str:
        """How B differs from A, such as "30 % less in B"."""
        if self.more_is_better:
            points = round(100 * (self.b - self.a))
            if points == 0:
                return SAME
            direction = "more" if points > 0 else "less"
            return f"{format_count(abs(points), 'point')} {direction} in B"
        larger = max(self.a, self.b)
        if larger <= 0 or abs(self.b - self.a) < NOISE * larger:
            return SAME
        if self.a <= 0:
            return "only in B"
        ratio = self.b / self.a
        if ratio >= 2:
            return f"{ratio:.1f} times as long in B"
        direction = "more" if ratio > 1 else "less"
        return f"{100 * abs(ratio - 1):.0f} % {direction} in B"

    @property
    def is_better(self) -> bool | None:
        """Whether B is better; None if they are about the same."""
        if self.change == SAME:
            return None
        return self.b > self.a if self.more_is_better else self.b < self.a


@dataclass(frozen=True)
class Comparison:
    """Everything that differs between two runs.

    Attributes:
        headline: The most important difference in findings.
        lead: How far the two runs can be compared.
        same: How many settings are equal.
    """

    a: Side
    b: Side
    headline: str
    lead: str
    findings: tuple[ComparedFinding, ...]
    promises: tuple[ComparedVerdict, ...]
    figures: tuple[Figure, ...]
    settings: tuple[ComparedSetting, ...]
    versions: tuple[ComparedSetting, ...]
    same: int


def compare(a: Side, b: Side) -> Comparison:
    """Compare an older or reference run A with a run B."""
    findings = _compare_findings(a.story, b.story, _find_conclusive_checkers(a.result, b.result))
    settings_a = _flatten_plan(a.result.plan)
    settings_b = _flatten_plan(b.result.plan)
    settings = _find_differences(settings_a, settings_b)
    versions = _find_differences(a.versions, b.versions)
    return Comparison(
        a=a,
        b=b,
        headline=_make_headline(findings, a, b),
        lead=_make_lead(settings, versions),
        findings=findings,
        promises=tuple(_compare_verdicts(a.result, b.result)),
        figures=tuple(_compare_measures(a.result, b.result)),
        settings=settings,
        versions=versions,
        same=len(settings_a | settings_b) - len(settings),
    )


def _make_headline(findings: Sequence[ComparedFinding], a: Side, b: Side) -> str:
    for change, opening in (("new", "New in B"), ("resolved", "No longer in B"), ("open", "In both runs")):
        headlines = [finding.headline for finding in findings if finding.change == change]
        if headlines:
            return f"{opening}: {lower_first(headlines[0])}{format_others(len(headlines), 'finding')}"
    if a.result.outcome == b.result.outcome == "valid":
        return "Nothing found in either run"
    return f"A: {a.story.headline}. B: {b.story.headline}."


def _make_lead(settings: Sequence[ComparedSetting], versions: Sequence[ComparedSetting]) -> str:
    has_other_seed = any(setting.name == "seed" for setting in settings)
    lead = "Two runs with different seeds." if has_other_seed else "Two runs with the same seed."
    names = [setting.name for setting in settings if setting.name not in HARMLESS_SETTINGS]
    if not names:
        lead += " No setting differs."
    elif len(names) == 1:
        lead += f" One setting differs: {names[0]}."
    else:
        lead += f" {len(names)} settings differ."
    if versions:
        lead += f" {format_count(len(versions), 'version')} changed."
    return lead


def _find_conclusive_checkers(a: Result, b: Result) -> set[str]:
    """Return the checkers that would have found A's anomalies in B. Only they can show that a finding is resolved.

    There are none if B lacks a kind of fault that took effect in A, since that fault may be the cause.
    """
    faults_a = {fault.kind for fault in a.faults if fault.proven}
    faults_b = {fault.kind for fault in b.faults if fault.proven}
    if b.outcome not in ("valid", "violation") or faults_a - faults_b:
        return set()
    return {verdict.checker for verdict in b.verdicts if verdict.answer != "unknown"}


def _compare_findings(a: Story, b: Story, conclusive_in_b: set[str]) -> tuple[ComparedFinding, ...]:
    """Return what is new in B first, then what both have, then what only A has."""
    groups_a = {group.name: group for group in a.groups}
    groups_b = {group.name: group for group in b.groups}
    findings = []
    for name, group in groups_b.items():
        if name in groups_a:
            findings.append(ComparedFinding(group.headline, a=groups_a[name].text, b=group.text, change="open"))
        else:
            findings.append(ComparedFinding(group.headline, a="", b=group.text, change="new"))
    for name, group in groups_a.items():
        if name not in groups_b:
            change: Change = "resolved" if group.checker in conclusive_in_b else "untested"
            findings.append(ComparedFinding(group.headline, a=group.text, b="", change=change))
    return tuple(sorted(findings, key=lambda finding: _CHANGES_BY_URGENCY.index(finding.change)))


def _compare_verdicts(a: Result, b: Result) -> Iterator[ComparedVerdict]:
    verdicts_a = {verdict.checker: verdict for verdict in a.verdicts}
    verdicts_b = {verdict.checker: verdict for verdict in b.verdicts}
    for checker in verdicts_a | verdicts_b:
        verdict_a = verdicts_a.get(checker)
        verdict_b = verdicts_b.get(checker)
        if all(verdict is None or verdict.role == "measure" for verdict in (verdict_a, verdict_b)):
            continue  # the figures show these
        name = sanitize(checker, NAME_LIMIT).replace("-", " ").capitalize()
        yield ComparedVerdict(name=name, a=_summarize_answer(verdict_a), b=_summarize_answer(verdict_b))


def _summarize_answer(verdict: Verdict | None) -> CheckerAnswer:
    if verdict is None:
        return CheckerAnswer(sign="–", summary="not judged")
    return CheckerAnswer(sign=ANSWER_GLYPHS[verdict.answer].unicode, summary=sanitize(verdict.summary, TITLE_LIMIT))


def _compare_measures(a: Result, b: Result) -> Iterator[Figure]:
    """Yield the measures of latency and availability that both runs have."""
    measures_a = _collect_measures(a)
    measures_b = _collect_measures(b)
    for name, title, format_measure in (
        ("latency_ms_p50", "Half of all operations within", _format_milliseconds),
        ("latency_ms_p99", "99 % within", _format_milliseconds),
        ("unavailable_s_max", "Longest time without service", _format_seconds),
        ("ok_share", "Operations that succeeded", _format_share),
    ):
        if name in measures_a and name in measures_b:
            yield Figure(
                name=title,
                a=measures_a[name],
                b=measures_b[name],
                format=format_measure,
                more_is_better=name == "ok_share",
            )


def _collect_measures(result: Result) -> dict[str, float]:
    return {name: value for verdict in result.verdicts for name, value in verdict.measures.items()}


def _format_milliseconds(value: float) -> str:
    return f"{value:.3g} ms"


def _format_seconds(value: float) -> str:
    return f"{value:.2f} s"


def _format_share(value: float) -> str:
    return f"{100 * value:.1f} %"


def _flatten_plan(plan: Mapping[str, Any]) -> dict[str, Any]:
    """Return every setting of a plan by its name. Nested ones, such as the options, stand beside the others."""
    settings: dict[str, Any] = {}
    for name, value in plan.items():
        if isinstance(value, Mapping):
            settings.update(value)
        else:
            settings[name] = value
    return settings


def _find_differences(a: Mapping[str, Any], b: Mapping[str, Any]) -> tuple[ComparedSetting, ...]:
    return tuple(
        ComparedSetting(name=sanitize(name, NAME_LIMIT), a=_format_setting(a.get(name)), b=_format_setting(b.get(name)))
        for name in sorted({*a, *b})
        if a.get(name) != b.get(name)
    )


def _format_setting(value: Any) -> str:
    if value in (None, "", []):
        return "–"
    if isinstance(value, list) and len(value) <= LIST_MAX:
        return ", ".join(map(_format_setting, value))
    return format_name(value, 80)
