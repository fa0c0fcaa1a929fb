"""Renders a nightly run for CI servers: as Markdown for the job's page, as annotations, and as JUnit."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final
from urllib.parse import quote
from xml.etree import ElementTree

from splitbrain.archive.triage import STATES, URGENT, TriagedFinding
from splitbrain.reports.ci.junit_xml import add_outcome_counts, serialize_suite
from splitbrain.reports.ci.markdown import escape_markdown
from splitbrain.reports.nightly import (
    DETAIL_MAX,
    SEEN,
    NightlyCombination,
    NightlySummary,
    describe_place,
    format_frequency,
)
from splitbrain.reports.text import format_json, sanitize

_ROWS_MAX: Final = 200


def render_nightly_markdown(summary: NightlySummary) -> str:
    """Render the headline, links to the pages, the gaps in the evidence, and a table of all findings."""
    lines = [f"## {escape_markdown(summary.headline)}", "", escape_markdown(summary.lead), ""]
    if summary.url:
        lines += [" · ".join(f"[{label}]({url})" for label, url in _link_overviews(summary)), ""]
    if summary.gaps:
        lines += ["**Not shown**", ""]
        for gap in summary.gaps[:_ROWS_MAX]:
            lines.append(
                f"- {escape_markdown(sanitize(gap.clause))}. {escape_markdown(sanitize(gap.detail, DETAIL_MAX))}"
            )
        lines.append("")
    rows = list(_list_rows(summary))
    if rows:
        lines += ["| state | finding | where | failed | since | run |", "| --- | --- | --- | --- | --- | --- |"]
        lines += [f"| {' | '.join(row)} |" for row in rows[:_ROWS_MAX]]
    if len(rows) > _ROWS_MAX:
        lines += ["", f"and {len(rows) - _ROWS_MAX} more"]
    return "\n".join(lines) + "\n"


def _list_rows(summary: NightlySummary) -> Iterator[tuple[str, ...]]:
    for finding in summary.triage.of(*STATES):
        cells = (
            finding.word,
            sanitize(finding.headline),
            describe_place(finding),
            format_frequency(finding),
            finding.since,
        )
        run = escape_markdown(sanitize(finding.example.run))
        if link := _link_run(summary, finding):
            run = f"[{run}]({link})"
        yield *map(escape_markdown, cells), run


def _link(summary: NightlySummary, page: str) -> str:
    """Return the address of a page of the store; "" if the store is not published."""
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
    """Render workflow commands: an error for each gap and new finding, a warning for other urgent findings."""
    lines = []
    for gap in summary.gaps:
        text = f"{sanitize(gap.clause)}. {sanitize(gap.detail, DETAIL_MAX)}"
        lines.append(_format_annotation("error", gap.state, text))
    for finding in summary.triage.of(*URGENT):
        if finding.tonight:
            level = "error" if finding.state == "new" else "warning"
            run = _link_run(summary, finding) or sanitize(finding.example.run)
            text = f"{sanitize(finding.headline)}: {describe_place(finding)}; {format_frequency(finding)}. {run}"
            lines.append(_format_annotation(level, finding.word, text))
    return "".join(lines)


def _format_annotation(level: str, state: str, text: str) -> str:
    escaped = text.replace("%", "%25")  # the text is sanitized, so it has no line breaks to escape
    return f"::{level} title=splitbrain ({state})::{escaped}\n"


def render_gitlab_annotations(summary: NightlySummary) -> bytes:
    """Render the report `artifacts:reports:annotations`: links that GitLab shows beside the job's log."""
    links = _link_overviews(summary)
    for finding in summary.triage.of(*URGENT)[:_ROWS_MAX]:
        label = f"{finding.word}: {sanitize(finding.headline)} ({describe_place(finding)})"
        links.append((label, _link_run(summary, finding)))
    annotations = [{"external_link": {"label": label, "url": url}} for label, url in links if url]
    return format_json({"splitbrain": annotations}).encode()


def render_nightly_junit(summary: NightlySummary) -> bytes:
    """Render one case for each gap, and one for each configuration and fault.

    Known findings and untested guarantees are skipped cases, so that a server shows only what needs a look as failed.
    """
    combinations = summary.combinations()
    tests = len(summary.gaps) + sum(1 + len(combination.untested) for combination in combinations)
    suite = ElementTree.Element("testsuite", name=f"splitbrain {summary.nightly}", tests=str(tests))
    for gap in summary.gaps:
        case = ElementTree.SubElement(suite, "testcase", classname="not shown", name=sanitize(gap.subject))
        error = ElementTree.SubElement(case, "error", message=sanitize(gap.clause), type=gap.state)
        error.text = sanitize(gap.detail, DETAIL_MAX)
    for combination in combinations:
        _add_case(suite, combination)
        for guarantee in combination.untested:
            name = sanitize(f"{combination.fault}: {guarantee}")
            case = ElementTree.SubElement(suite, "testcase", classname=sanitize(combination.configuration), name=name)
            ElementTree.SubElement(case, "skipped", message="Not tested. The report of each run says why.")
    add_outcome_counts(suite)
    return serialize_suite(suite, root_attributes={})


def _add_case(suite: ElementTree.Element, combination: NightlyCombination) -> None:
    seconds = sum(record.duration_s for record in combination.records)
    case = ElementTree.SubElement(
        suite,
        "testcase",
        classname=sanitize(combination.configuration),
        name=sanitize(combination.fault),
        time=f"{seconds:.1f}",
    )
    if combination.crashed and combination.state not in URGENT:
        crash = combination.crashed[0]
        error = ElementTree.SubElement(case, "error", message=sanitize(crash.reason), type=crash.outcome)
        error.text = sanitize(crash.run)
    elif combination.findings:
        _add_findings(case, combination)


def _add_findings(case: ElementTree.Element, combination: NightlyCombination) -> None:
    findings = combination.findings
    worst = min(findings, key=lambda finding: STATES.index(finding.state))
    message = sanitize(f"{worst.word}: {worst.headline}")
    if worst.state in SEEN:
        tag = "failure"
    elif worst.state == "untested":
        tag = "error"
    else:
        ElementTree.SubElement(case, "skipped", message=message)
        return
    lines = [f"{finding.word}: {sanitize(finding.headline)}, {finding.example.run}" for finding in findings]
    ElementTree.SubElement(case, tag, message=message, type=worst.state).text = "\n".join(lines)
