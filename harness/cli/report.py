"""`splitbrain report`: write a stored run's reports again, or print one; or write the page of a history file."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness.archive.store import open_run
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.runs import checking, keep
from splitbrain.harness.runs.progress import progress


def build_parser() -> Parser:
    """The parser of `splitbrain report`."""
    parser = Parser(
        prog="splitbrain report",
        description="Write a stored run's reports again, or print one. For a history file, write its page.",
    )
    parser.add_argument("run", type=Path, help="a run directory, such as store/latest, or a history file")
    formats = ("files", "terminal", "details", "markdown", "junit")
    parser.add_argument("--format", choices=formats, default="files", help="what to print instead (default: files)")
    return parser


def main(argv: Sequence[str]) -> int:
    """Write or print; returns 0."""
    given = build_parser().parse_args(argv)
    if given.run.is_file():
        if given.format != "files":
            raise UsageError(f"{given.run} is a history file. Use splitbrain check to print its verdict.")
        page = Path(f"{given.run.stem}.html")
        checking.validate_page(page, given.run)
        with progress("reading the history") as step:
            checking.check_for_page(given.run, step).write_page(page, checking.CheckOptions(given.run))
        sys.stdout.write(f"{page}\n")
        return 0
    run = open_run(given.run)
    result = run.result()
    match given.format:
        case "files":
            keep.write_reports(run, result)
            sys.stdout.write(f"{run.report_path}\n{run.path / 'junit.xml'}\n")
        case "markdown":
            from splitbrain.reports.ci.markdown import render_markdown

            sys.stdout.write(render_markdown(result, keep.story_of(run, result)))
        case "junit":
            from splitbrain.reports.ci.junit import render_junit

            sys.stdout.write(render_junit(result, keep.story_of(run, result)).decode())
        case _:
            story = keep.story_of(run, result)
            keep.show(run, result, story, as_json=False, details=given.format == "details")
    return 0
