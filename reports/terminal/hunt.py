"""Formats the summary of a hunt for the terminal."""

from __future__ import annotations

import shlex
import textwrap
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from splitbrain.base import plugin_files
from splitbrain.base.words import format_count
from splitbrain.reports.terminal.console import make_console
from splitbrain.reports.terminal.report import WIDEST
from splitbrain.reports.text import sanitize
from splitbrain.verdicts.hunt import HuntFinding, HuntReport, name_anomalies

NARROWEST: Final = 40
LABEL_WIDTH: Final = 10
TEXT_MAX: Final = 1000
WORDS: Final = {"valid": "VALID", "violation": "VIOLATION", "untested": "UNTESTED", "harness": "FAILED"}


def format_summary(report: HuntReport) -> str:
    """Format the verdict, the findings, what was not shown, and what was learned."""
    lines = ["", *wrap(f"{WORDS[report.outcome]}  ", report.headline)]
    lines += wrap("", report.advise())
    lines += wrap("", f"{report.title}   seed {report.seed}   {report.describe_effort()}")
    lines += wrap("", report.ending)
    lines.append("")
    for findings in report.group_findings():
        lines += _describe_round(findings)
    for problem in report.problems:
        others = f" (and {format_count(problem.rounds - 1, 'more round')})" if problem.rounds > 1 else ""
        lines += _wrap_all("no verdict", [f"Round {problem.round}{others}, {problem.outcome}: {problem.reason}"])
        if problem.run:
            lines.append(_label("its logs", problem.run))
    gaps = report.describe_gaps(briefly=True)
    if gaps != report.describe_gaps():
        gaps.append("The page has the whole list.")
    lines += _wrap_all("not shown", gaps)
    lines += _wrap_all("learned", report.learned)
    lines += _wrap_all("time", report.describe_time_use())
    lines.append(_label("page", report.page))
    if report.findings:
        directory = shlex.quote(str(Path(report.page).parent))
        lines.append(_label("next", f"splitbrain show {directory}"))
        if not report.findings[0].tried:
            lines.append(_label("", plugin_files.add_to_command(f"splitbrain shrink {directory}")))
    return "".join(f"{line}\n" for line in lines)


def wrap(lead: str, text: str) -> list[str]:
    """Fit `text` to the terminal, behind `lead` and indented as far. No text gives no line."""
    width = max(NARROWEST, min(make_console().width, WIDEST))
    indent = " " * len(lead)
    return textwrap.wrap(
        sanitize(text, TEXT_MAX),
        width,
        initial_indent=lead,
        subsequent_indent=indent,
        break_on_hyphens=False,
        break_long_words=False,
    )


def _describe_round(findings: list[HuntFinding]) -> Iterator[str]:
    first = findings[0]
    discovery = f"Found after {first.found_s:,.0f} s, in round {first.round}: {first.means}."
    headline = first.counterexample_headline
    yield from _wrap_all("finding", [headline, discovery, f"Anomalies: {name_anomalies(findings)}."])
    yield from _wrap_all("", first.tried)
    yield _label("again", plugin_files.add_to_command(f"splitbrain run {shlex.quote(first.plan)}"))


def _label(label: str, text: str) -> str:
    """Return one line that is not wrapped, so that it can be copied."""
    return f"  {label:<{LABEL_WIDTH}} {text}"


def _wrap_all(label: str, sentences: Iterable[str]) -> Iterator[str]:
    """Start each sentence on a new line. Only the first gets the label."""
    for sentence in sentences:
        yield from wrap(_label(label, ""), sentence)
        label = ""
