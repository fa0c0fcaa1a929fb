"""Renders Markdown for GitHub's step summary and for issues: verdict, counterexample, checkers, faults and command.

    splitbrain show store/latest --format markdown >> "$GITHUB_STEP_SUMMARY"

Values from the system under test appear in the text, so every character that is special to Markdown, HTML or GitHub
(`@name`) is escaped. GitHub drops a summary above 1 MiB; ten anomalies and fifty faults stay far below.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from splitbrain.base import plugin_files
from splitbrain.base.words import format_count
from splitbrain.observations.circumstances import PHASES
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.counterexample.structure import AnomalyGroup
from splitbrain.reports.coverage import list_guarantee_rows
from splitbrain.reports.summary import (
    GLYPHS,
    RESULT_GLYPHS,
    ROW_GLYPHS,
    describe_faults,
    describe_outcomes,
    format_fault_name,
    format_outcome,
    list_facts,
    list_shown_verdicts,
    summarize_faults,
    summarize_verdict,
)
from splitbrain.reports.terminal.fault_coverage import (
    FIGURES,
    describe_roles_and_phase,
    format_figures,
    list_coverage_lines,
    list_coverage_rows,
    summarize_coverage,
)
from splitbrain.reports.terminal.report import format_counterexample
from splitbrain.reports.text import LABEL_LIMIT, SENTENCE_LIMIT, format_duration, format_json, format_name, sanitize
from splitbrain.verdicts.anomalies import count_anomalies, list_anomalies
from splitbrain.verdicts.result import FaultEvidence, Result
from splitbrain.verdicts.verdict import Verdict

_ANOMALIES_MAX: Final = 10
_FAULTS_MAX: Final = 50
_SPECIAL: Final = re.compile(r"""[\\`*_{}\[\]#+!|~@&<>"$]|:(?=\S)|^[-=]""")


def escape_markdown(text: str) -> str:
    """Escape text for Markdown and HTML, including table cells."""
    return _SPECIAL.sub(lambda match: f"&#{ord(match.group())};", text)


def render_markdown(result: Result, counterexample: Counterexample | None = None) -> str:
    """Render the whole summary. If there is a counterexample, it comes first."""
    paragraphs = _render_paragraphs(result, counterexample)
    return "\n\n".join(paragraph for paragraph in paragraphs if paragraph) + "\n"


def _render_paragraphs(result: Result, counterexample: Counterexample | None) -> Iterator[str]:
    headline = counterexample.headline if counterexample else sanitize(result.headline, SENTENCE_LIMIT)
    yield f"## {GLYPHS[result.outcome].unicode} {format_outcome(result)} · {escape_markdown(headline)}"
    if counterexample:
        yield escape_markdown(counterexample.summary)
    yield _clean(result.title, 120)
    yield escape_markdown(" · ".join([*list_facts(result), describe_outcomes(result), summarize_faults(result)]))
    if rows := list_guarantee_rows(result):
        cells = [(f"{ROW_GLYPHS[row.outcome].unicode} {row.outcome}", row.guarantee, row.detail) for row in rows]
        yield _render_table(("", "guarantee", "result"), cells)
    if result.faults or result.failovers:
        yield f"**Faults:** {escape_markdown(describe_faults(result))}"
    if result.reason:
        yield f"> **Why:** {_clean(result.reason, 2000)}"
    for note in (result.truncated, *result.notes):
        if note:
            yield f"> **Note:** {_clean(note, 600)}"
    yield from _render_anomalies(result, counterexample)
    checkers_with_rows = {row.checker for row in rows}
    if others := tuple(verdict for verdict in list_shown_verdicts(result) if verdict.checker not in checkers_with_rows):
        yield _render_details("Other checkers", _render_checkers(others))
    if result.faults:
        yield _render_faults(result.faults)
    if result.coverage:
        yield _render_coverage(result)
    if result.repeat:
        yield "### Reproduce"
        yield _render_code(sanitize(plugin_files.add_to_command(result.repeat), limit=4000), "sh")
    if result.plan:
        plan = sanitize(format_json(result.plan), limit=20000)
        yield _render_details("Plan", _render_code(plan, "json"))


def _clean(text: str, limit: int) -> str:
    return escape_markdown(sanitize(text, limit))


def _render_anomalies(result: Result, counterexample: Counterexample | None) -> Iterator[str]:
    numbered_anomalies = list_anomalies(result)[:_ANOMALIES_MAX]
    unclear = {finding.kind.name for finding in result.findings if finding.is_unclear}
    if not numbered_anomalies:
        return
    if counterexample is not None and counterexample.moments:
        yield "### Counterexample"
        yield _render_code(format_counterexample(counterexample, width=100), "text")
    yield "### Anomalies"
    if counterexample is not None:
        yield "\n".join(f"- {escape_markdown(_describe_group(group))}" for group in counterexample.groups)
    lines = []
    for numbered in numbered_anomalies:
        anomaly = numbered.anomaly
        guarantee = _clean(anomaly.guarantee or numbered.verdict.checker, 40)
        key = "" if anomaly.key is None else f" key {escape_markdown(format_name(anomaly.key))}:"
        mark = " (unclear)" if anomaly.name in unclear else ""
        lines.append(f"{numbered.number}. **{guarantee}**{mark}{key} {_clean(anomaly.sentence, 2000)}")
    yield "\n".join(lines)
    counts = (
        map(count_anomalies, result.verdicts)
        if counterexample is None
        else (group.count for group in counterexample.groups)
    )
    omitted = sum(counts) - len(numbered_anomalies)
    if omitted > 0:
        yield f"and {format_count(omitted, 'more anomaly', 'more anomalies')}"


def _describe_group(group: AnomalyGroup) -> str:
    text = group.text
    if group.cause:
        text += f", {group.cause}"
    if group.more:
        text += f"; {group.more}"
    return text


def _render_checkers(verdicts: tuple[Verdict, ...]) -> str:
    rows = []
    for verdict in verdicts:
        answer = f"{RESULT_GLYPHS[verdict.answer].unicode} {verdict.answer}"
        rows.append((answer, sanitize(verdict.checker, LABEL_LIMIT), summarize_verdict(verdict)))
    return _render_table(("", "checker", "summary"), rows)


def _render_faults(faults: Sequence[FaultEvidence]) -> str:
    head = ("fault", "what", "from", "healed after", "evidence", "hit", *FIGURES)
    body = _render_table(head, [_list_fault_cells(fault) for fault in faults[:_FAULTS_MAX]])
    if len(faults) > _FAULTS_MAX:
        body += f"\n\nand {format_count(len(faults) - _FAULTS_MAX, 'more fault')}"
    return _render_details(format_count(len(faults), "fault"), body)


def _list_fault_cells(fault: FaultEvidence) -> tuple[str, ...]:
    return (
        sanitize(fault.fault, LABEL_LIMIT),
        format_fault_name(fault),
        f"{fault.start_ns / 1e9:.2f} s",
        "never" if fault.stop_ns is None else format_duration(fault.stop_ns - fault.start_ns),
        "proven" if fault.proven else "UNPROVEN",
        describe_roles_and_phase(fault),
        *format_figures(fault),
    )


def _render_coverage(result: Result) -> str:
    """Render the coverage table, followed by a list of the gaps."""
    rows = [(row.kind, row.role, *row.cells) for row in list_coverage_rows(result)]
    body = _render_table(("fault", "role", *PHASES), rows)
    gaps = []
    for line in list_coverage_lines(result):
        if line.never:
            gaps.append(f"- {escape_markdown(line.kind)} never: {escape_markdown(line.never)}")
    if gaps:
        body += "\n\n" + "\n".join(gaps)
    return _render_details(f"Coverage: {summarize_coverage(result)}", body)


def _render_table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [head, ["---"] * len(head)]
    for row in rows:
        lines.append([escape_markdown(cell) or " " for cell in row])
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def _render_code(text: str, language: str) -> str:
    """Render a code block whose fence is longer than any run of backticks inside."""
    longest_run = max(map(len, re.findall("`+", text)), default=0)
    fence = "`" * max(3, longest_run + 1)
    return f"{fence}{language}\n{text}\n{fence}"


def _render_details(title: str, body: str) -> str:
    return f"<details><summary>{title}</summary>\n\n{body}\n\n</details>"
