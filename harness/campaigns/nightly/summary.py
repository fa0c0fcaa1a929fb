"""Finishes a nightly run: prunes the store, writes the summary in every format, and prints it.

`splitbrain nightly` and `splitbrain runs summary` share these options and this code.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from splitbrain.archive import index
from splitbrain.archive.completeness import NightlyProblem
from splitbrain.archive.known_findings import read_known_findings
from splitbrain.archive.pruning import parse_limit
from splitbrain.archive.store import Run, default_store
from splitbrain.archive.triage import Triage, triage
from splitbrain.base import shutdown
from splitbrain.base.errors import UsageError
from splitbrain.harness.campaigns.tally import UNEXPECTED_CODE, pick_most_urgent
from splitbrain.harness.publishing import overview, records
from splitbrain.interfaces.arguments import add_store
from splitbrain.reports.ci import nightly as formats
from splitbrain.reports.html.nightly_page import render_nightly
from splitbrain.reports.nightly import SEEN, NightlySummary
from splitbrain.reports.terminal.hunt import format_row
from splitbrain.reports.terminal.nightly import format_nightly_summary
from splitbrain.verdicts.hunt import HuntReport
from splitbrain.verdicts.verdict import name_finding


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that `finish_nightly` reads, except --known, whose default depends on the command."""
    parser.add_argument(
        "--fail-on", choices=("any", "new"), default="any", help="which findings cause exit code 1 (default: any)"
    )
    add_store(parser, default=default_store())
    parser.add_argument(
        "--keep", type=parse_limit, metavar="LIMIT", help="afterwards, remove the oldest runs beyond 30d, 500 or 20GB"
    )
    parser.add_argument("--store-url", default="", metavar="URL", help="where the store is published, for links")
    parser.add_argument("--annotate", choices=("github", "gitlab"), help="also report findings to this CI service")


def finish_nightly(
    nightly: str, made: Sequence[Run], problems: Sequence[NightlyProblem], options: argparse.Namespace
) -> int:
    """Write `store/nights/` and the HTML index, and print the findings; returns the exit code.

    Args:
        nightly: Its name, from `name_nightly`.
        made: Its runs, which --keep never removes.
        problems: Its missing or failed jobs and runs, from `find_problems`.
        options: The options from `add_options`, and `known`, the file of known findings.
    """
    summary = _summarize_nightly(nightly, made, problems, options)
    exit_code = summary.exit_code()
    if exit_code == UNEXPECTED_CODE:
        shutdown.exit_code = UNEXPECTED_CODE  # a disk that is too full for the reports must not hide a finding
    sys.stdout.write(format_nightly_summary(summary))
    _write_summary(summary, options)
    return pick_most_urgent(exit_code, *(problem.exit_code for problem in problems))


def _summarize_nightly(
    nightly: str, made: Sequence[Run], problems: Sequence[NightlyProblem], options: argparse.Namespace
) -> NightlySummary:
    store: Path = options.store
    if options.keep:
        overview.prune(store, options.keep, options.known, made)
    triaged = triage(index.read(store), read_known_findings(options.known), nightly)
    if nightly not in triaged.nightlies:  # it has no checked run, and must not show an earlier nightly run's
        triaged = Triage()
    hunt_runs = _find_hunt_runs(store, triaged)
    runs = {hunt_runs.get((finding.example.run, finding.anomaly), finding.example.run) for finding in triaged.of(*SEEN)}
    counterexamples = {}
    for run in runs:
        counterexample = records.read_counterexample(Run(store / run))
        if counterexample is not None:
            counterexamples[run] = counterexample
    return NightlySummary(
        nightly=nightly,
        triage=triaged,
        problems=[problem for problem in problems if not _is_reported_as_error(problem, triaged)],
        counterexamples=counterexamples,
        hunt_runs=hunt_runs,
        fail_on=options.fail_on,
        store=str(store),
        url=options.store_url,
        known=str(options.known),
    )


def _is_reported_as_error(problem: NightlyProblem, triaged: Triage) -> bool:
    """Whether the problem is a failed run whose configuration already has an entry for the same error."""
    if problem.record is None:
        return False
    errors = [finding.example for finding in triaged.findings if finding.is_error]
    return any(error.combination == problem.record.combination and error.reason == problem.detail for error in errors)


def _find_hunt_runs(store: Path, triaged: Triage) -> dict[tuple[str, str], str]:
    """Read `NightlySummary.hunt_runs` from the reports of the hunts that have findings."""
    runs = {}
    for hunt in {finding.example.run for finding in triaged.findings if finding.example.kind == "hunt"}:
        try:
            report = Run(store / hunt).decode("hunt.json", HuntReport)
        except UsageError:  # it was pruned
            continue
        for finding in report.findings:
            run = Path(finding.run)  # the store may have moved since
            runs[hunt, name_finding(finding.anomaly, finding.signature)] = f"{hunt}/runs/{run.parent.name}/{run.name}"
    return runs


def _write_summary(summary: NightlySummary, options: argparse.Namespace) -> None:
    """Write the nightly run's reports, the HTML index, and the annotations for a CI service."""

    directory = Run(Run(options.store).file(overview.NIGHTLIES))
    contents = {
        "html": render_nightly(summary),
        "md": formats.render_nightly_markdown(summary).encode(errors="backslashreplace"),
        "xml": formats.render_nightly_junit(summary),
    }
    for suffix, content in contents.items():
        directory.write(f"{summary.nightly}.{suffix}", content)
        directory.write(f"latest.{suffix}", content)  # a copy, since CI artifacts do not preserve links
    overview.refresh(options.store, options.known, after_batch=True)
    sys.stdout.write(format_row("report", f"{directory.path / summary.nightly}.html\n"))
    if options.annotate == "github":
        sys.stdout.write(formats.render_github_annotations(summary))
    elif options.annotate == "gitlab":
        directory.write("annotations.json", formats.render_gitlab_annotations(summary))
