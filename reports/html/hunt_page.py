"""Renders the HTML report of a hunt: what it tried, what it found, and what it did not test."""

from __future__ import annotations

import os
from collections.abc import Mapping
from itertools import groupby
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.html.picture import draw_counterexample
from splitbrain.reports.html.shell import render_page
from splitbrain.verdicts.hunt import HuntFinding, HuntReport, name_anomalies

TAGS: Final = {
    "valid": ("valid", "Valid"),
    "violation": ("new", "Violation"),
    "untested": ("untested", "Untested"),
    "harness": ("untested", "Runs failed"),
}
"""The CSS class and the label of each outcome."""
ROW_GROUPS: Final = {
    "faults": "Faults",
    "condition": "Background faults, active during the scenarios",
    "crash point": "Crash points, rarest first",
}


def render_hunt(report: HuntReport, counterexamples: Mapping[str, Counterexample]) -> bytes:
    """Render the report, to be saved at `report.page`. `counterexamples` are keyed by run directory."""
    directory = Path(report.page).parent
    by_name = groupby(report.columns, key=lambda column: column.name)
    return render_page(
        "hunt.html",
        report=report,
        tag=TAGS[report.outcome],
        runs=[_describe_run(findings, counterexamples, directory) for findings in report.group_findings()],
        rows=[row for row in report.rows if row.total.runs or (row.sampled and not report.ended_at_finding)],
        row_groups=ROW_GROUPS,
        column_groups=[(name, len(list(columns))) for name, columns in by_name],
        problems=[(problem, _link(problem.run, directory)) for problem in report.problems],
    )


def _describe_run(
    findings: list[HuntFinding], counterexamples: Mapping[str, Counterexample], directory: Path
) -> dict[str, Any]:
    first = findings[0]
    counterexample = counterexamples.get(first.reduced or first.run)
    return {
        "first": first,
        "anomalies": name_anomalies(findings),
        "counterexample": counterexample,
        "picture": draw_counterexample(counterexample) if counterexample else None,
        "link": _link(first.run, directory),
        "reduced_link": _link(first.reduced, directory),
        "command": first.command,
    }


def _link(run: str, directory: Path) -> str:
    """Return the URL of a run's HTML report, relative to the hunt's directory; "" for no run."""
    if not run:
        return ""
    return f"./{quote(os.path.relpath(run, directory))}/report.html"
