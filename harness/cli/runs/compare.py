"""`splitbrain runs compare`: what two runs have in common, and what differs."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.harness.archive.store import open_run
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.publishing import pages, records, stories

if TYPE_CHECKING:
    from splitbrain.reports.comparison import Side


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain runs compare",
        description="Compare two stored runs: findings, service, settings and versions.",
        epilog="example:\n  splitbrain runs compare last-good-run store/latest --html compare.html\n",
    )
    parser.add_argument("a", type=Path, metavar="A", help="a run directory, such as the last good run")
    parser.add_argument("b", type=Path, metavar="B", help="the run directory to compare with it")
    parser.add_argument("--html", type=Path, metavar="PAGE", help="write the comparison as a page, too")
    return parser


def main(argv: Sequence[str]) -> int:
    """Print the comparison; returns 0, whatever differs."""
    from splitbrain.reports.comparison import compare
    from splitbrain.reports.terminal.comparison import print_comparison

    args = build_parser().parse_args(argv)
    folder = args.html.resolve().parent if args.html else Path()
    comparison = compare(read_side(args.a, folder), read_side(args.b, folder))
    print_comparison(comparison)
    if args.html:
        from splitbrain.reports.html.compare_page import render_comparison

        pages.save_page(args.html, render_comparison(comparison))
        sys.stdout.write(f"\n{args.html}\n")
    return 0


def read_side(path: Path, folder: Path) -> Side:
    """Read a run directory as one side of a comparison.

    Args:
        folder: Where the comparison's page will be. The link to the run's own page is relative to it.

    Raises:
        UsageError: It is not a run directory, or its verdict or the history of its violation cannot be read.
    """
    from splitbrain.reports.comparison import Side
    from splitbrain.reports.story import build_story

    run = open_run(path)
    result = run.result()
    stored = stories.load_stored(run, result)
    if stored.history_error and result.outcome == "violation":
        # Findings that come from the history would seem resolved.
        raise UsageError(f"{path} cannot be compared without its history. {stored.history_error}")
    versions = records.versions_of(run.first_log_entry(), run.product())
    page = os.path.relpath(run.report_path, folder) if run.report_path.is_file() else ""
    story = build_story(result, stored.sources)
    return Side(result=result, story=story, versions=versions, page=page, name=str(path))
