"""Markdown for GitHub's step summary and for issues: verdict, proof, checkers, faults, and how to repeat it.

    splitbrain show store/latest --format markdown >> "$GITHUB_STEP_SUMMARY"

Values from the system under test appear in the text, so every character that is special to Markdown, HTML or GitHub
(`@name`) is escaped. GitHub drops a summary above 1 MiB; ten anomalies and fifty faults stay far below.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final

from splitbrain.harness.history.circumstances import PHASES
from splitbrain.harness.history.result import FaultProof, Result
from splitbrain.reports.story import Story
from splitbrain.reports.story.structure import AnomalyGroup
from splitbrain.reports.summary import (
    ANSWER_GLYPHS,
    GLYPHS,
    count_anomalies,
    describe_outcomes,
    format_fault_name,
    format_outcome,
    list_facts,
    list_findings,
    sort_worst_first,
    summarize_faults,
    summarize_verdict,
)
from splitbrain.reports.terminal.coverage import (
    FIGURES,
    describe_circumstance,
    format_figures,
    list_coverage_lines,
    list_coverage_rows,
    summarize_coverage,
)
from splitbrain.reports.terminal.report import format_story
from splitbrain.reports.text import format_count, format_duration, format_json, format_name, sanitize

_ANOMALIES_MAX: Final = 10
_FAULTS_MAX: Final = 50
_SPECIAL: Final = re.compile(r"""[\\`*_{}\[\]#+!|~@&<>"$]|:(?=\S)|^[-=]""")


def escape_markdown(text: str) -> str:
    """Escape text for Markdown and HTML, including table cells."""
    return _SPECIAL.sub(lambda match: f"&#{ord(match.group())};", text)


def render_markdown(result: Result, story: Story | None = None) -> str:
    """The whole summary, with the story first where there is one."""
    headline = story.headline if story else sanitize(result.headline, 600)
    parts = [
        f"## {GLYPHS[result.outcome][0]} {format_outcome(result)} · {escape_markdown(headline)}",
        *([escape_markdown(story.summary)] if story and story.summary else []),
        escape_markdown(sanitize(result.title, 120)),
        escape_markdown(" · ".join([*list_facts(result), describe_outcomes(result), summarize_faults(result)])),
        *(f"> **Why:** {escape_markdown(sanitize(text, 2000))}" for text in (result.reason,) if text),
        *(f"> **Note:** {escape_markdown(sanitize(text, 600))}" for text in (result.truncated, *result.notes) if text),
        *_render_anomalies(result, story),
        _render_checkers(result),
        *([_render_faults(result.faults)] if result.faults else []),
        *([_render_coverage(result)] if result.coverage else []),
        *([_render_repeat(result)] if result.repeat else []),
        *(
            [_render_details("Plan", _render_code(sanitize(format_json(result.plan), 20_000), "json"))]
            if result.plan
            else []
        ),
    ]
    return "\n\n".join(part for part in parts if part) + "\n"


def _render_anomalies(result: Result, story: Story | None) -> Iterable[str]:
    all_findings = list_findings(result)
    if not all_findings:
        return
    if story is not None and story.moments:
        yield "### What happened"
        yield _render_code(format_story(story, 100), "text")
    yield "### What went wrong"
    if story is not None:
        yield "\n".join(f"- {escape_markdown(_describe_group(group))}" for group in story.groups)
    lines: list[str] = []
    for finding in all_findings[:_ANOMALIES_MAX]:
        anomaly = finding.anomaly
        key = f" key {escape_markdown(format_name(anomaly.key))}:" if anomaly.key is not None else ""
        guarantee = escape_markdown(sanitize(anomaly.guarantee or finding.verdict.checker, 40))
        lines.append(f"{len(lines) + 1}. **{guarantee}**{key} {escape_markdown(sanitize(anomaly.sentence, 2000))}")
    yield "\n".join(lines)
    rest = sum(count_anomalies(verdict) for verdict in result.verdicts) - len(lines)
    if rest > 0:
        yield f"and {format_count(rest, 'more anomaly', 'more anomalies')}"


def _describe_group(group: AnomalyGroup) -> str:
    return "; ".join(filter(None, (f"{group.text}, {group.cause}" if group.cause else group.text, group.more)))


def _render_checkers(result: Result) -> str:
    rows = [
        (
            f"{ANSWER_GLYPHS[verdict.answer][0]} {verdict.answer}",
            sanitize(verdict.checker, 40),
            summarize_verdict(verdict),
        )
        for verdict in sort_worst_first(result.verdicts)
    ]
    return _render_table(("", "checker", "what it says"), rows) if rows else ""


def _render_faults(faults: Sequence[FaultProof]) -> str:
    rows = [
        (
            sanitize(fault.fault, 40),
            format_fault_name(fault),
            f"{fault.start_ns / 1e9:.2f} s",
            "never" if fault.stop_ns is None else format_duration(fault.stop_ns - fault.start_ns),
            "proven" if fault.proven else "UNPROVEN",
            describe_circumstance(fault),
            *format_figures(fault),
        )
        for fault in faults[:_FAULTS_MAX]
    ]
    table = _render_table(("fault", "what", "from", "lifted after", "evidence", "hit", *FIGURES), rows)
    rest = f"\n\nand {format_count(len(faults) - _FAULTS_MAX, 'more fault')}" if len(faults) > _FAULTS_MAX else ""
    return _render_details(format_count(len(faults), "fault"), table + rest)


def _render_coverage(result: Result) -> str:
    """Render the coverage table, followed by a list of the gaps."""
    table = _render_table(
        ("fault", "role", *PHASES), [(row.kind, row.role, *row.cells) for row in list_coverage_rows(result)]
    )
    gaps = [
        f"- {escape_markdown(line.kind)} never: {escape_markdown(line.never)}"
        for line in list_coverage_lines(result)
        if line.never
    ]
    return _render_details(
        f"Coverage: {summarize_coverage(result)}", "\n\n".join(filter(None, (table, "\n".join(gaps))))
    )


def _render_repeat(result: Result) -> str:
    return "### Repeat it\n\n" + _render_code(sanitize(result.repeat, 4000), "sh")


def _render_table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [head, ["---"] * len(head), *([escape_markdown(cell) or " " for cell in row] for row in rows)]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def _render_code(text: str, language: str) -> str:
    """A code block whose fence is longer than any run of backticks inside."""
    fence = "`" * max(3, 1 + max((len(run) for run in re.findall("`+", text)), default=0))
    return f"{fence}{language}\n{text}\n{fence}"


def _render_details(title: str, body: str) -> str:
    return f"<details><summary>{title}</summary>\n\n{body}\n\n</details>"
