"""Formats the summary of a nightly run for the terminal. Lines are not wrapped, since most go to a CI log."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from splitbrain.reports.nightly import DETAIL_MAX, NightlySummary, describe_configuration
from splitbrain.reports.terminal.hunt import format_row
from splitbrain.reports.text import TEXT_LIMIT, sanitize

SYMBOLS: Final = {"FAILED": "✗", "INCOMPLETE": "?", "PASSED": "✓"}


def format_nightly_summary(summary: NightlySummary) -> str:
    """Format the verdict, each problem and bug, and what was and was not tested."""
    rows = []
    for problem in summary.problems:
        rows += [(problem.state, sanitize(problem.subject)), ("", sanitize(problem.detail, DETAIL_MAX))]
    for entry in summary.entries():
        rows += [(entry.first.word, entry.headline), ("", entry.configuration)]
        if entry.why:
            rows.append(("", f"why: {entry.why}"))
        if entry.reproduce:
            rows.append(("reproduce", entry.reproduce))
        if entry.first.is_error:
            rows.append(("logs", sanitize(str(Path(summary.store, entry.run)))))
    for combination in summary.combinations():
        if combination.result == "error" and not any(finding.is_error for finding in combination.findings):
            crash = combination.crashed[0]
            rows += [("error", sanitize(crash.reason, TEXT_LIMIT)), ("", describe_configuration(crash))]
            rows.append(("logs", sanitize(str(Path(summary.store, crash.run)))))
    rows.append(("tested", summary.describe_tested()))
    rows += [("", f"{combination.description}: {combination.tested}") for combination in summary.combinations()]
    for position, gap in enumerate(summary.list_gaps()):
        rows.append(("" if position else "not tested", gap))
    lines = [f"{summary.verdict} {SYMBOLS[summary.verdict]}  {summary.headline}", *(format_row(*row) for row in rows)]
    return "".join(f"{line}\n" for line in lines)
