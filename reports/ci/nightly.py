"""Renders a nightly run for CI servers: as Markdown for the job's page, as annotations, and as JUnit."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import quote
from xml.etree import ElementTree

from splitbrain.archive.triage import URGENT, TriagedFinding
from splitbrain.reports.ci.junit_xml import add_outcome_counts, serialize_suite
from splitbrain.reports.ci.markdown import escape_markdown
from splitbrain.reports.nightly import DETAIL_MAX, SEEN, NightlyCombination, NightlyEntry, NightlySummary
from splitbrain.reports.terminal.report import format_counterexample
from splitbrain.reports.text import TEXT_LIMIT, format_json, sanitize

_ROWS_MAX: Final = 200


def render_nightly_markdown(summary: NightlySummary) -> str:
    """Render the verdict, links to the HTML reports, each problem, and tables of the bugs and configurations."""
    lead = " ".join([f"{summary.describe_tested()}.", *summary.list_gaps()])
    lines = [f"## {summary.verdict}: {escape_markdown(summary.headline)}", "", escape_markdown(lead), ""]
    if summary.url:
        lines += [" · ".join(f"[{label}]({url})" for label, url in _link_overviews(summary)), ""]
    if summary.problems:
        lines += ["**Missing or failed jobs and runs**", ""]
        for problem in summary.problems[:_ROWS_MAX]:
            text = f"{sanitize(problem.clause)}. {sanitize(problem.detail, DETAIL_MAX)}"
            lines.append(f"- {escape_markdown(text)}")
        lines.append("")
    lines += _render_table(("state", "finding", "configuration", "reproduce", "run"), list(_list_rows(summary)))
    tested = [map(escape_markdown, (each.result, each.description, each.tested)) for each in summary.combinations()]
    lines += _render_table(("result", "configuration", "tested"), tested)
    return "\n".join(lines)


def _render_table(head: Sequence[str], rows: Sequence[Iterable[str]]) -> list[str]:
    if not rows:
        return []
    lines = [f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rows[:_ROWS_MAX])]
    if len(rows) > _ROWS_MAX:
        lines += ["", f"and {len(rows) - _ROWS_MAX} more"]
    return [*lines, ""]


def _list_rows(summary: NightlySummary) -> Iterator[tuple[str, ...]]:
    for entry in summary.entries():
        finding = f"{entry.headline}: {entry.why}" if entry.why else entry.headline
        if entry.why.startswith(entry.headline):
            finding = entry.why
        run = escape_markdown(sanitize(entry.run))
        if link := _link_run(summary, entry.first):
            run = f"[{run}]({link})"
        yield *map(escape_markdown, (entry.first.word, finding, entry.configuration, entry.reproduce)), run


def _list_urgent(summary: NightlySummary) -> list[NightlyEntry]:
    return [entry for entry in summary.entries() if entry.first.state in URGENT]


def _link(summary: NightlySummary, page: str) -> str:
    """Return the URL of a file in the store; "" if the store is not published."""
    if not summary.url:
        return ""
    store_url = quote(summary.url.rstrip("/"), safe=":/%@")
    return f"{store_url}/{quote(page)}"


def _link_run(summary: NightlySummary, finding: TriagedFinding) -> str:
    record = finding.example
    if not record.page:
        return ""
    return _link(summary, f"{record.run}/{record.page}")


def _link_overviews(summary: NightlySummary) -> list[tuple[str, str]]:
    return [
        ("This nightly run", _link(summary, f"nights/{summary.nightly}.html")),
        ("All runs", _link(summary, "index.html")),
    ]


def render_github_annotations(summary: NightlySummary) -> str:
    """Render workflow commands: an error for each problem and new finding, a warning for other urgent findings."""
    lines = []
    for problem in summary.problems:
        text = f"{sanitize(problem.clause)}. {sanitize(problem.detail, DETAIL_MAX)}"
        lines.append(_format_annotation("error", problem.state, text))
    for entry in _list_urgent(summary):
        if entry.first.tonight:
            level = "error" if entry.first.state == "new" else "warning"
            run = _link_run(summary, entry.first) or entry.reproduce or sanitize(entry.run)
            lines.append(_format_annotation(level, entry.first.word, f"{entry.headline}: {entry.configuration}. {run}"))
    return "".join(lines)


def _format_annotation(level: str, state: str, text: str) -> str:
    escaped = text.replace("%", "%25")  # the text is sanitized, so it has no line breaks to escape
    return f"::{level} title=splitbrain ({state})::{escaped}\n"


def render_gitlab_annotations(summary: NightlySummary) -> bytes:
    """Render the report `artifacts:reports:annotations`: links that GitLab shows beside the job's log."""
    links = _link_overviews(summary)
    for entry in _list_urgent(summary)[:_ROWS_MAX]:
        label = f"{entry.first.word}: {entry.headline}: {entry.configuration}"
        links.append((label, _link_run(summary, entry.first)))
    annotations = [{"external_link": {"label": label, "url": url}} for label, url in links if url]
    return format_json({"splitbrain": annotations}).encode()


def render_nightly_junit(summary: NightlySummary) -> bytes:
    """Render one case for each problem, and one for each configuration and fault.

    Known findings are skipped cases, so that a server shows only what needs attention as failed.
    """
    combinations = summary.combinations()
    tests = len(summary.problems) + len(combinations)
    suite = ElementTree.Element("testsuite", name=f"splitbrain {summary.nightly}", tests=str(tests))
    for problem in summary.problems:
        case = ElementTree.SubElement(suite, "testcase", classname="incomplete", name=sanitize(problem.subject))
        error = ElementTree.SubElement(case, "error", message=sanitize(problem.clause), type=problem.state)
        error.text = sanitize(problem.detail, DETAIL_MAX)
    entries: dict[tuple[str, str], list[NightlyEntry]] = {}
    for entry in summary.entries():
        if entry.first.tonight:
            entries.setdefault(entry.first.example.combination, []).append(entry)
    for combination in combinations:
        _add_case(suite, summary, combination, entries.get((combination.configuration, combination.fault), ()))
    add_outcome_counts(suite)
    return serialize_suite(suite, root_attributes={})


def _add_case(
    suite: ElementTree.Element,
    summary: NightlySummary,
    combination: NightlyCombination,
    entries: Sequence[NightlyEntry],
) -> None:
    seconds = sum(record.duration_s for record in combination.records)
    case = ElementTree.SubElement(
        suite,
        "testcase",
        classname=sanitize(combination.label),
        name=sanitize(combination.fault),
        time=f"{seconds:.1f}",
    )
    if combination.crashed and combination.state not in URGENT:
        crash = combination.crashed[0]
        error = ElementTree.SubElement(case, "error", message=sanitize(crash.reason, TEXT_LIMIT), type=crash.outcome)
        error.text = sanitize(crash.run)
    elif entries:
        _add_entries(case, summary, entries)
    ElementTree.SubElement(case, "system-out").text = combination.tested


def _add_entries(case: ElementTree.Element, summary: NightlySummary, entries: Sequence[NightlyEntry]) -> None:
    """Add the result of a test case from its entries, the most urgent of which comes first."""
    worst = entries[0].first
    message = f"{worst.word}: {entries[0].headline}"
    if worst.state not in URGENT:
        ElementTree.SubElement(case, "skipped", message=message)
        return
    lines = []
    for entry in entries:
        lines += [f"{entry.first.word}: {entry.headline}", entry.why, *entry.evidence]
        if counterexample := summary.counterexamples.get(entry.run):
            lines.append(format_counterexample(counterexample))
        example = entry.first.example
        if example.page:
            page = f"{entry.run}/{example.page if entry.run == example.run else 'report.html'}"
            lines.append(f"report: {sanitize(_link(summary, page) or str(Path(summary.store, page)), DETAIL_MAX)}")
        lines.append(f"reproduce: {entry.reproduce}" if entry.reproduce else sanitize(entry.run))
    tag = "failure" if worst.state in SEEN else "error"
    ElementTree.SubElement(case, tag, message=message, type=worst.state).text = "\n".join(filter(None, lines))
