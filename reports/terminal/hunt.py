"""The summary of a hunt in the terminal."""

from __future__ import annotations

import shlex
import textwrap
from collections.abc import Iterable, Iterator
from typing import Final

from splitbrain.reports.hunt import Finding, HuntReport
from splitbrain.reports.text import counted, inert

WIDTH: Final = 100
LABEL_WIDTH: Final = 13
TEXT_MAX: Final = 1000
WORDS: Final = {"valid": "VALID", "violation": "VIOLATION", "untested": "UNTESTED", "harness": "FAILED"}


def format_summary(report: HuntReport) -> str:
    """The verdict, the findings, what was learned, and what was not shown."""
    lines = ["", f"{WORDS[report.outcome]}  {inert(report.headline)}"]
    lines.append(f"{inert(report.title)}   seed {report.seed}   {report.describe_effort()}")
    lines.append("")
    for position, finding in enumerate(report.findings):
        lines += _wrap("finding", [f"{finding.headline} ({finding.anomaly}, in {counted(finding.rounds, 'round')})"])
        is_last_of_round = all(later.round != finding.round for later in report.findings[position + 1 :])
        if is_last_of_round:
            lines += _describe_round(finding)
    for problem in report.problems:
        text = f"{counted(problem.rounds, 'round')}, first round {problem.round}: {problem.reason}"
        lines += _wrap(problem.outcome, [text])
        if problem.run:
            lines.append(_label("", problem.run))
    lines += _wrap("learned", report.learned)
    lines += _wrap("not shown", [*report.describe_gaps(), *report.blind_spots])
    lines.append(_label("page", report.page))
    return "".join(f"{line}\n" for line in lines)


def _describe_round(finding: Finding) -> Iterator[str]:
    yield from _wrap("", [f"Found after {finding.found_s:,.0f} s, in round {finding.round}: {finding.means}."])
    yield from _wrap("", finding.tried)
    yield _label("", f"splitbrain run {shlex.quote(finding.plan)}")


def _label(label: str, text: str) -> str:
    """One line that is not wrapped, so that it can be copied."""
    return f"  {label:<{LABEL_WIDTH}} {text}"


def _wrap(label: str, sentences: Iterable[str]) -> Iterator[str]:
    for sentence in sentences:
        for line in textwrap.wrap(inert(sentence, TEXT_MAX), WIDTH - LABEL_WIDTH - 3, break_on_hyphens=False):
            yield _label(label, line)
            label = ""
