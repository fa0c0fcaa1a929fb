"""Compares two runs: what broke, how well each served its clients, and which settings and versions differ.

    comparison = compare(Side(result, story, versions), Side(...))
    comparison.headline     "B loses what A kept: Acknowledged writes were lost"

The terminal and the page render the same comparison.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from splitbrain.harness.history.result import Result
from splitbrain.harness.history.verdict import Verdict
from splitbrain.reports.story import Story
from splitbrain.reports.summary import ANSWER_GLYPHS
from splitbrain.reports.text import format_count, format_value, sanitize

Change = Literal["new", "resolved", "open", "untested"]
LOAD: Final = frozenset({"seed", "check_budget_s"})
"""Settings whose difference does not explain another result by itself."""


SAME: Final = "about the same"


@dataclass(frozen=True)
class Side:
    """One of the two runs.

    Attributes:
        result, story: What it came to.
        versions: Of what was tested, and with what.
        page: The address of its page, "" without one; name: its directory.
    """

    result: Result
    story: Story
    versions: Mapping[str, str] = field(default_factory=dict)
    page: str = ""
    name: str = ""


@dataclass(frozen=True)
class ComparedFinding:
    """A kind of anomaly: what each run shows of it, "" for nothing. `change` is seen from A to B."""

    headline: str
    a: str
    b: str
    change: Change


@dataclass(frozen=True)
class ComparedVerdict:
    """What a checker says of each run: a sign and a sentence."""

    name: str
    a: tuple[str, str]
    b: tuple[str, str]


@dataclass(frozen=True)
class Figure:
    """A measure of both runs, in the unit that `text` formats. Less is better, unless `more_is_better`."""

    name: str
    a: float
    b: float
    text: Callable[[float], str]
    more_is_better: bool = False

    @property
    def change(self) -> str:
        """ "half as much in B"; "about the same" below a tenth."""
        if self.more_is_better:
            points = round(100 * (self.b - self.a))
            direction = "more" if points > 0 else "less"
            return f"{format_count(abs(points), 'point')} {direction} in B" if points else SAME
        if max(self.a, self.b) <= 0 or abs(self.b - self.a) < 0.1 * max(self.a, self.b):
            return SAME
        if self.a <= 0:
            return "only in B"
        ratio = self.b / self.a
        if ratio >= 2:
            return f"{ratio:.1f} times as long in B"
        return f"{100 * abs(ratio - 1):.0f} % {'more' if ratio > 1 else 'less'} in B"

    @property
    def is_better(self) -> bool | None:
        """Whether B is better; None if they are about the same."""
        return None if self.change == SAME else (self.b > self.a) == self.more_is_better


@dataclass(frozen=True)
class Comparison:
    """Everything that differs, and what is the same.

    Attributes:
        headline, lead: What a reader wants to know first.
        settings, versions: What differs, as (name, A, B); same: how many settings are equal.
    """

    a: Side
    b: Side
    headline: str
    lead: str
    findings: tuple[ComparedFinding, ...]
    promises: tuple[ComparedVerdict, ...]
    figures: tuple[Figure, ...]
    settings: tuple[tuple[str, str, str], ...]
    versions: tuple[tuple[str, str, str], ...]
    same: int


def compare(a: Side, b: Side) -> Comparison:
    """Compare an older or reference run A with a run B."""
    findings = tuple(_findings(a.story, b.story, _conclusive_checkers(a.result, b.result)))
    settings, same = _differences(_flat(a.result.plan), _flat(b.result.plan))
    versions, _ = _differences(dict(a.versions), dict(b.versions))
    return Comparison(
        a,
        b,
        _headline(findings, a, b),
        _lead(settings, versions),
        findings,
        tuple(_promises(a.result, b.result)),
        tuple(_figures(a.result, b.result)),
        settings,
        versions,
        same,
    )


def _headline(findings: tuple[ComparedFinding, ...], a: Side, b: Side) -> str:
    for change, words in (("new", "New in B"), ("resolved", "No longer in B"), ("open", "In both runs")):
        named = [finding.headline for finding in findings if finding.change == change]
        if named:
            more = f", and {format_count(len(named) - 1, 'more finding')}" if len(named) > 1 else ""
            return f"{words}: {named[0][:1].lower()}{named[0][1:]}{more}"
    if a.result.outcome == b.result.outcome == "valid":
        return "Nothing found in either run"
    return f"A: {a.story.headline}. B: {b.story.headline}."


def _lead(settings: tuple[tuple[str, str, str], ...], versions: tuple[tuple[str, str, str], ...]) -> str:
    """How far the two runs can be compared."""
    names = [name for name, _, _ in settings if name not in LOAD]
    seeds = "different seeds" if any(name == "seed" for name, _, _ in settings) else "the same seed"
    if len(names) > 1:
        differ = f"{len(names)} settings differ."
    else:
        differ = f"One setting differs: {names[0]}." if names else "No setting differs."
    changed = f" {format_count(len(versions), 'version')} changed." if versions else ""
    return f"Two runs with {seeds}. {differ}{changed}"


def _conclusive_checkers(a: Result, b: Result) -> set[str]:
    """The checkers that would have found A's anomalies in B. Only they can show that a finding is resolved.

    There are none if B lacks a kind of fault that took effect in A, since that fault may be the cause.
    """
    faults_a, faults_b = ({fault.kind for fault in result.faults if fault.proven} for result in (a, b))
    if b.outcome not in ("valid", "violation") or faults_a - faults_b:
        return set()
    return {verdict.checker for verdict in b.verdicts if verdict.answer != "unknown"}


def _findings(a: Story, b: Story, conclusive_in_b: set[str]) -> Iterator[ComparedFinding]:
    """What is new in B first, then what both have, then what A alone has."""
    before, after = ({group.name: group for group in story.groups} for story in (a, b))
    found = []
    for name in dict.fromkeys([*after, *before]):
        group = after.get(name) or before[name]
        absent: Change = "resolved" if group.checker in conclusive_in_b else "untested"
        change: Change = "new" if name not in before else absent if name not in after else "open"
        a_text, b_text = (groups[name].text if name in groups else "" for groups in (before, after))
        found.append(ComparedFinding(group.headline, a_text, b_text, change))
    return iter(sorted(found, key=lambda finding: ("new", "open", "untested", "resolved").index(finding.change)))


def _promises(a: Result, b: Result) -> Iterator[ComparedVerdict]:
    verdicts = [{verdict.checker: verdict for verdict in result.verdicts} for result in (a, b)]
    for name in dict.fromkeys([*verdicts[0], *verdicts[1]]):
        if any(side[name].role != "measure" for side in verdicts if name in side):  # measures are the figures
            yield ComparedVerdict(
                sanitize(name, 60).replace("-", " ").capitalize(), *(_answer(side.get(name)) for side in verdicts)
            )


def _answer(verdict: Verdict | None) -> tuple[str, str]:
    return (ANSWER_GLYPHS[verdict.answer][0], sanitize(verdict.summary, 200)) if verdict else ("–", "not judged")


def _figures(a: Result, b: Result) -> Iterator[Figure]:
    """Measures that both runs have."""
    measures = [
        {name: value for verdict in result.verdicts for name, value in verdict.measures.items()} for result in (a, b)
    ]
    rows: tuple[tuple[str, str, Callable[[float], str], bool], ...] = (
        ("latency_ms_p50", "Half of all operations within", lambda value: f"{value:.3g} ms", False),
        ("latency_ms_p99", "99 % within", lambda value: f"{value:.3g} ms", False),
        ("unavailable_s_max", "Longest time without service", lambda value: f"{value:.2f} s", False),
        ("ok_share", "Operations that succeeded", lambda value: f"{value:.1%}".replace("%", " %"), True),
    )
    for name, title, text, more_is_better in rows:
        if name in measures[0] and name in measures[1]:
            yield Figure(title, measures[0][name], measures[1][name], text, more_is_better)


def _flat(plan: Mapping[str, Any]) -> dict[str, Any]:
    """Every setting of a plan by its name; those of options, thresholds and the world stand beside the others."""
    flat: dict[str, Any] = {}
    for name, value in plan.items():
        flat.update(value if isinstance(value, Mapping) else {name: value})
    return flat


def _differences(a: Mapping[str, Any], b: Mapping[str, Any]) -> tuple[tuple[tuple[str, str, str], ...], int]:
    names = sorted({*a, *b})
    different = [name for name in names if a.get(name) != b.get(name)]
    rows = tuple((sanitize(name, 60), _text(a.get(name)), _text(b.get(name))) for name in different)
    return rows, len(names) - len(different)


def _text(value: Any) -> str:
    if value in (None, "", []):
        return "–"
    if isinstance(value, list) and len(value) < 9:
        return ", ".join(map(_text, value))
    return sanitize(value, 80) if isinstance(value, str) else format_value(value, 80)
