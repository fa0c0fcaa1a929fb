"""Ends a nightly run: prunes the store, writes the summary in every format, and prints it.

`splitbrain nightly` and `splitbrain runs summary` share these options and this ending.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from splitbrain.archive import index
from splitbrain.archive.evidence import NightlyGap
from splitbrain.archive.marks import read_marks
from splitbrain.archive.pruning import parse_limit
from splitbrain.archive.store import Run, default_store
from splitbrain.archive.triage import Triage, triage
from splitbrain.base import shutdown
from splitbrain.harness.campaigns.statistics import describe_rate
from splitbrain.harness.campaigns.tally import SURPRISE_CODE, pick_most_urgent
from splitbrain.harness.publishing import overview, records
from splitbrain.interfaces.arguments import add_store
from splitbrain.reports.ci import nightly as formats
from splitbrain.reports.html.nightly_page import render_nightly
from splitbrain.reports.nightly import DETAIL_MAX, NightlySummary, describe_place, format_frequency
from splitbrain.reports.text import sanitize


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that `finish_nightly` reads, except --known, whose default depends on the command."""
    parser.add_argument("--fail-on", choices=("any", "new"), default="any", help="exit with 1 for these (default: any)")
    add_store(parser, default=default_store())
    parser.add_argument(
        "--keep", type=parse_limit, metavar="LIMIT", help="afterwards, remove the oldest runs beyond 30d, 500 or 20GB"
    )
    parser.add_argument("--store-url", default="", metavar="URL", help="where the store is published, for links")
    parser.add_argument("--annotate", choices=("github", "gitlab"), help="also report findings to this CI service")


def finish_nightly(nightly: str, made: Sequence[Run], gaps: Sequence[NightlyGap], options: argparse.Namespace) -> int:
    """Write `store/nights/` and the page of all runs, and print the findings; returns the exit code.

    Args:
        nightly: Its name, from `name_nightly`.
        made: Its runs, which --keep never removes.
        gaps: The evidence that it lacks, from `find_gaps`.
        options: The options from `add_options`, and `known`, the file of marks.
    """
    summary = _summarize_nightly(nightly, made, gaps, options)
    exit_code = summary.exit_code(options.fail_on)
    if exit_code == SURPRISE_CODE:
        shutdown.exit_code = SURPRISE_CODE  # a disk that is too full for the pages must not hide a finding
    _print_summary(summary)
    _write_summary(summary, options)
    return pick_most_urgent(exit_code, *(gap.exit_code for gap in gaps))


def _summarize_nightly(
    nightly: str, made: Sequence[Run], gaps: Sequence[NightlyGap], options: argparse.Namespace
) -> NightlySummary:
    store: Path = options.store
    if options.keep:
        overview.prune(store, options.keep, options.known, made)
    triaged = triage(index.read(store), read_marks(options.known), nightly)
    if nightly not in triaged.nightlies:  # it has no checked run, and must not show an earlier nightly run's
        triaged = Triage()
    counterexamples = {}
    for run in {finding.example.run for finding in triaged.of("new")}:
        counterexample = records.read_counterexample(Run(store / run))
        if counterexample is not None:
            counterexamples[run] = counterexample
    return NightlySummary(
        nightly=nightly,
        triage=triaged,
        gaps=gaps,
        counterexamples=counterexamples,
        store=str(store),
        url=options.store_url,
        known=str(options.known),
    )


def _print_summary(summary: NightlySummary) -> None:

    sys.stdout.write(f"{summary.headline}\n{summary.lead}\n")
    failed = sum(combination.failed for combination in summary.combinations())
    decided = sum(record.decided for record in summary.records)
    if failed:
        sys.stdout.write("In brackets: the share of runs that show the finding (95 % confidence interval).\n")
    elif not any(record.kind == "hunt" for record in summary.records):  # its rounds differ, so they have no one rate
        sys.stdout.write(f"{describe_rate(0, decided)}\n")
    sys.stdout.write("\n")
    for gap in summary.gaps:
        sys.stdout.write(f"  {gap.state:<10} {sanitize(gap.subject)}\n")
        sys.stdout.write(f"             {sanitize(gap.detail, DETAIL_MAX)}\n")
    for finding in summary.triage.findings:
        sys.stdout.write(f"  {finding.word:<10} {sanitize(finding.headline)}: {format_frequency(finding)}\n")
        sys.stdout.write(f"             {describe_place(finding)}\n")
        if finding.state in ("untested", "known") and finding.why:
            sys.stdout.write(f"             why: {sanitize(finding.why)}\n")


def _write_summary(summary: NightlySummary, options: argparse.Namespace) -> None:
    """Write the nightly run's pages, the page of all runs, and the annotations for a CI service."""

    directory = Run(Run(options.store).file(overview.NIGHTLIES))
    contents = {
        "html": render_nightly(summary),
        "md": formats.render_nightly_markdown(summary).encode(errors="backslashreplace"),
        "xml": formats.render_nightly_junit(summary),
    }
    for suffix, content in contents.items():
        directory.write(f"{summary.nightly}.{suffix}", content)
        directory.write(f"latest.{suffix}", content)  # a copy, since artefacts of CI services lose links
    overview.refresh(options.store, options.known, after_batch=True)
    sys.stdout.write(f"\nsummary  {directory.path / summary.nightly}.html\n")
    if options.annotate == "github":
        sys.stdout.write(formats.render_github_annotations(summary))
    elif options.annotate == "gitlab":
        directory.write("annotations.json", formats.render_gitlab_annotations(summary))
