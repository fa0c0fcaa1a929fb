"""Formats the summary of a hunt for the terminal."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Iterator
from typing import Final

from splitbrain.archive.store import Run
from splitbrain.base.words import format_count, format_failovers
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.terminal.console import make_console
from splitbrain.reports.terminal.report import WIDEST, print_verdict
from splitbrain.reports.text import TEXT_LIMIT, sanitize
from splitbrain.verdicts.hunt import HuntFinding, HuntReport, name_anomalies

NARROWEST: Final = 40
LABEL_WIDTH: Final = 11
VERDICTS: Final = {"valid": "VALID ✓", "violation": "VIOLATION ✗", "untested": "UNTESTED ?", "harness": "FAILED !"}


def format_summary(report: HuntReport, *, details: bool = False, command: str = "splitbrain hunt ...") -> str:
    """Format the verdict, the findings or the coverage, and what to do next.

    Args:
        details: Whether to add every coverage gap, what was measured, and where the time went.
        command: The command line of the hunt, without --time-limit and --runs.
    """
    headline = report.headline
    if report.outcome == "valid":
        headline += f", seed {report.seed}, {report.seconds:,.0f} s"
    lines = ["", *wrap(f"{VERDICTS[report.outcome]}  ", headline)]
    if _shows_effort(report, details=details):
        lines += _describe_effort(report)
    lines += _wrap_all("warning", report.warnings)
    groups = report.group_findings()
    for findings in groups:
        lines += _describe_run(findings, with_headline=len(groups) > 1)
    lines += _describe_search(report, details=details)
    if time_limit := report.suggest_time_limit():
        lines.append(format_row("next", f"{command} --time-limit {time_limit}"))
    lines.append(format_row("report", report.page))
    return "".join(f"{line}\n" for line in lines)


def print_finding(report: HuntReport, run: Run, counterexample: Counterexample) -> None:
    """Print the report of the run of a hunt's first finding, and end it with the summary of the hunt."""
    [first, *_], *other_groups = report.group_findings()
    found = f"found in run {first.run_number}, after {first.found_s:,.0f} s"
    lines = list(_wrap_all("hunt", ["; ".join(filter(None, (found, first.settings)))]))
    lines.append(format_row("reproduce", first.command))
    for findings in other_groups:
        lines += _describe_run(findings, with_headline=True)
    if not report.ended_at_finding:
        lines += _describe_effort(report)
        lines += _wrap_all("warning", report.warnings)
    lines += _describe_search(report, details=False)
    lines.append(format_row("report", report.page))
    console = make_console()
    console.print()
    print_verdict(run.result(), counterexample, run, console, ending=lines)


def _shows_effort(report: HuntReport, *, details: bool) -> bool:
    return details or report.outcome != "valid" or report.decided < report.runs


def _describe_effort(report: HuntReport) -> Iterator[str]:
    return _wrap_all("hunt", [f"{report.title}, seed {report.seed}, {report.describe_effort()}"])


def _describe_search(report: HuntReport, *, details: bool) -> list[str]:
    """Return the rows on why the hunt ended, on its runs without a verdict, and on its coverage."""
    lines: list[str] = []
    if details or not report.is_complete or report.outcome in ("untested", "harness"):
        lines += _wrap_all("stopped", [report.ending])
    for problem in report.problems:
        others = f" (and {format_count(problem.runs - 1, 'more run')})" if problem.runs > 1 else ""
        lines += _wrap_all("no verdict", [f"Run {problem.run_number}{others}, {problem.outcome}: {problem.reason}"])
        if problem.run:
            lines.append(format_row("logs", problem.run))
    has_coverage = report.decided and not report.ended_at_finding
    if has_coverage:
        failovers = "" if _shows_effort(report, details=details) else format_failovers(report.failovers)
        lines += _wrap_all("covered", ["; ".join(filter(None, (report.describe_coverage(), failovers)))])
    if details:
        lines += _wrap_all("not tested", report.describe_gaps())
        lines += _wrap_all("observed", report.learned)
        lines += _wrap_all("time", report.describe_time_use())
    elif has_coverage:
        lines += _wrap_all("not tested", filter(None, ["; ".join(report.not_tested), *report.common_gaps]))
    return lines


def wrap(lead: str, text: str) -> list[str]:
    """Fit `text` to the terminal, behind `lead` and indented as far. No text gives no line."""
    width = max(NARROWEST, min(make_console().width, WIDEST))
    indent = " " * len(lead)
    return textwrap.wrap(
        sanitize(text, TEXT_LIMIT),
        width,
        initial_indent=lead,
        subsequent_indent=indent,
        break_on_hyphens=False,
        break_long_words=False,
    )


def format_row(label: str, text: str) -> str:
    """Return a labeled row. It is not wrapped, so that it can be copied."""
    return f" {label:<{LABEL_WIDTH}} {text}"


def _describe_run(findings: list[HuntFinding], *, with_headline: bool) -> Iterator[str]:
    first = findings[0]
    found = f"{name_anomalies(findings)} in run {first.run_number}, after {first.found_s:,.0f} s"
    yield from _wrap_all("found", [first.counterexample_headline, found] if with_headline else [found])
    yield from _wrap_all("faults", ["; ".join(filter(None, (first.means, first.settings)))])
    yield from _wrap_all("reruns", [" ".join(first.tried)])
    yield format_row("reproduce", first.command)


def _wrap_all(label: str, sentences: Iterable[str]) -> Iterator[str]:
    """Start each sentence on a new line. Only the first gets the label."""
    for sentence in sentences:
        yield from wrap(format_row(label, ""), sentence)
        label = ""
