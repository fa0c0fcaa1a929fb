"""A night as Markdown, for the page of a CI job, and as JUnit: one case per configuration and fault."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final
from urllib.parse import quote
from xml.etree import ElementTree

from splitbrain.harness.archive.triage import STATES, URGENT, TriagedFinding
from splitbrain.reports.ci.markdown import escape_markdown
from splitbrain.reports.night import DETAIL_MAX, SEEN, NightCombination, NightSummary, describe_place, format_frequency
from splitbrain.reports.text import format_json, sanitize

_ROWS_MAX: Final = 200


def render_night_markdown(summary: NightSummary) -> str:
    """The summary: what is new first, then every other finding, then how to look at it."""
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
    rows = list(_rows(summary))
    if rows:
        lines += ["| state | finding | where | failed | since | run |", "| --- | --- | --- | --- | --- | --- |"]
        lines += [f"| {' | '.join(row)} |" for row in rows[:_ROWS_MAX]]
    if len(rows) > _ROWS_MAX:
        lines += ["", f"and {len(rows) - _ROWS_MAX} more"]
    return "\n".join(lines) + "\n"


def _rows(summary: NightSummary) -> Iterator[tuple[str, ...]]:
    for finding in summary.triage.of(*STATES):
        cells = (
            finding.word,
            sanitize(finding.headline),
            describe_place(finding),
            format_frequency(finding),
            finding.since,
        )
        run = escape_markdown(sanitize(finding.example.run))
        link = _link_run(summary, finding)
        yield *map(escape_markdown, cells), f"[{run}]({link})" if link else run


def _link(summary: NightSummary, page: str) -> str:
    """The address of a page of the store; "" if the store is not published."""
    return f"{quote(summary.url.rstrip('/'), safe=':/%@')}/{quote(page)}" if summary.url else ""


def _link_run(summary: NightSummary, finding: TriagedFinding) -> str:
    return _link(summary, f"{finding.example.run}/{finding.example.page}") if finding.example.page else ""


def _link_overviews(summary: NightSummary) -> list[tuple[str, str]]:
    return [("This night", _link(summary, f"nights/{summary.night}.html")), ("All runs", _link(summary, "index.html"))]


def render_github_annotations(summary: NightSummary) -> str:
    """Workflow commands: an error for each gap and new finding, a warning for other findings that need a look."""
    lines = []
    for gap in summary.gaps:
        text = f"{sanitize(gap.clause)}. {sanitize(gap.detail, DETAIL_MAX)}"
        lines.append(f"::error title=splitbrain ({gap.state})::{text.replace('%', '%25')}\n")
    for finding in summary.triage.of(*URGENT):
        if finding.tonight:
            level = "error" if finding.state == "new" else "warning"
            run = _link_run(summary, finding) or sanitize(finding.example.run)
            text = f"{sanitize(finding.headline)}: {describe_place(finding)}; {format_frequency(finding)}. {run}"
            lines.append(f"::{level} title=splitbrain ({finding.word})::{text.replace('%', '%25')}\n")
    return "".join(lines)


def render_gitlab_annotations(summary: NightSummary) -> bytes:
    """The report `artifacts:reports:annotations`: links that GitLab shows beside the job's log."""
    links = _link_overviews(summary) + [
        (f"{finding.word}: {sanitize(finding.headline)} ({describe_place(finding)})", _link_run(summary, finding))
        for finding in summary.triage.of(*URGENT)[:_ROWS_MAX]
    ]
    annotations = [{"external_link": {"label": label, "url": url}} for label, url in links if url]
    return format_json({"splitbrain": annotations}).encode()


def render_night_junit(summary: NightSummary) -> bytes:
    """The file. Known findings are skipped cases, so that a server shows only what needs a look as failed."""
    combinations = summary.combinations()
    tests = len(combinations) + len(summary.gaps)
    suite = ElementTree.Element("testsuite", name=f"splitbrain {summary.night}", tests=str(tests))
    for gap in summary.gaps:
        case = ElementTree.SubElement(suite, "testcase", classname="not shown", name=sanitize(gap.subject))
        error = ElementTree.SubElement(case, "error", message=sanitize(gap.clause), type=gap.state)
        error.text = sanitize(gap.detail, DETAIL_MAX)
    for combination in combinations:
        _add_case(suite, combination)
    for name, tag in (("failures", "failure"), ("errors", "error"), ("skipped", "skipped")):
        suite.set(name, str(len(suite.findall(f"testcase/{tag}"))))
    suites = ElementTree.Element("testsuites", name="splitbrain")
    suites.append(suite)
    ElementTree.indent(suites)
    text: bytes = ElementTree.tostring(suites, encoding="utf-8", xml_declaration=True)
    return text + b"\n"


def _add_case(suite: ElementTree.Element, combination: NightCombination) -> None:
    seconds = sum(record.duration_s for record in combination.records)
    name = sanitize(combination.fault)
    group = sanitize(combination.configuration)
    case = ElementTree.SubElement(suite, "testcase", classname=group, name=name, time=f"{seconds:.1f}")
    if combination.crashed and combination.state not in URGENT:
        crash = combination.crashed[0]
        ElementTree.SubElement(case, "error", message=sanitize(crash.reason), type=crash.outcome).text = sanitize(
            crash.run
        )
    elif combination.findings:
        worst = min(combination.findings, key=lambda finding: STATES.index(finding.state))
        tag = "failure" if worst.state in SEEN else "error" if worst.state == "untested" else "skipped"
        element = ElementTree.SubElement(case, tag, message=sanitize(f"{worst.word}: {worst.headline}"))
        if tag != "skipped":
            element.set("type", worst.state)
            element.text = "\n".join(
                f"{one.word}: {sanitize(one.headline)}, {one.example.run}" for one in combination.findings
            )
