"""`splitbrain show`: a stored run in the terminal's viewer, in the browser, or as text."""

from __future__ import annotations

import argparse
import os
import sys
import webbrowser
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from splitbrain.archive.store import Run, default_store, find_runs, latest_run, open_run
from splitbrain.base import system_files
from splitbrain.base.errors import UsageError
from splitbrain.harness.cli import web_reports
from splitbrain.harness.cli.check_result import CheckResult
from splitbrain.harness.cli.result_output import print_result
from splitbrain.harness.cli.runs.index import write_index
from splitbrain.harness.cli.runs.listing import print_runs
from splitbrain.harness.cli.stored_runs import find_latest, find_run, parse_run_path, read_hunt
from splitbrain.harness.publishing import counterexamples, overview, saving
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser

if TYPE_CHECKING:
    from splitbrain.reports.counterexample import Counterexample
    from splitbrain.reports.viewer.app import Viewer
    from splitbrain.reports.viewer.loaded import LoadedRun
    from splitbrain.verdicts.hunt import HuntReport
    from splitbrain.verdicts.result import Result

FORMATS: Final = ("terminal", "details", "markdown", "junit", "json", "files")
DESCRIPTION: Final = """Show a stored run. In a terminal, open a viewer with the counterexample, the
operations, the timeline and the logs; ? lists its keys, and q quits. Without
a terminal, it prints the verdict."""
EXAMPLES: Final = """examples:
  splitbrain show                      the latest run
  splitbrain show --web                its HTML report, in the browser
  splitbrain show --format markdown    its summary, for an issue
  splitbrain show store                all runs of a store
  splitbrain show history.jsonl        any history, checked first
"""


def build_parser() -> Parser:
    parser = Parser(prog="splitbrain show", description=DESCRIPTION, epilog=EXAMPLES)
    parser.add_argument(
        "run",
        type=parse_run_path,
        nargs="?",
        metavar="RUN",
        help="a run directory, a hunt, a store, or a history file (default: the latest run or hunt)",
    )
    add = parser.add_mutually_exclusive_group().add_argument
    add("--web", action="store_true", help="open the HTML report in a browser, and print its path")
    add(
        "--format",
        choices=FORMATS,
        metavar="FORMAT",
        help="print the verdict (terminal), with every checker's result (details), or as markdown, junit or json;"
        " or regenerate the run's report files (files)",
    )
    arguments.add_store(parser)
    arguments.add_known(parser)
    parser.warn_if_ignored(
        "--store", reason="RUN is a path, not a name in a store", when=lambda args: args.run is not None
    )
    parser.warn_if_ignored(
        "--known",
        reason="only the viewer and the HTML report of a whole store show known findings",
        when=_shows_no_marks,
    )
    return parser


def _shows_no_marks(args: argparse.Namespace) -> bool:
    is_store = args.run is not None and args.run.is_dir() and not (args.run / "plan.json").exists()
    return not (is_store and (args.web or _has_terminal()))


def main(argv: Sequence[str]) -> int:
    """Show the run; returns 0 whatever its verdict is, or 255 if the viewer crashed."""
    args = build_parser().parse_args(argv)
    store = args.store or default_store()
    path = args.run or find_latest(store)
    if (path / "hunt").is_dir() and not find_runs(path):  # a store that has only hunts
        path = find_latest(path)
    hunt = read_hunt(path)
    if hunt is not None:
        # By default, a hunt with findings stands for its first finding.
        if args.web or args.format == "details" or not (hunt.findings or args.format):
            _show_hunt(hunt, web=args.web, details=args.format == "details")
            return 0
        path = find_run(path)
    if path.is_file():
        return _show_history(path, args.format, web=args.web)
    if not (path / "plan.json").exists() and find_runs(path):
        return _show_store(path, args.format, args.known, web=args.web)
    if args.web:
        sys.stdout.write(f"{open_report(path)}\n")
    elif args.format or not _has_terminal():
        _print_run(path, args.format or "terminal")
    else:
        return _run_viewer(make_viewer(path, store, args.known))
    return 0


def _has_terminal() -> bool:
    """Whether a full-screen viewer can be displayed, and a user can quit it."""
    return os.environ.get("TERM") != "dumb" and all(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))


def _show_history(file: Path, form: str | None, *, web: bool) -> int:
    """Check a history file, and show it like a run."""
    from splitbrain.harness.cli.history_report import check_file, write_temporary_report

    if form == "files":
        raise UsageError(
            f"{file} is a history file. To write its HTML report: splitbrain check {file} --html page.html"
        )
    checked = check_file(file)
    if web:
        page = write_temporary_report(file, checked)
        _open_in_browser(page)
        sys.stdout.write(f"{page}\n")
    elif form or not _has_terminal():
        _print_in_format(None, checked.result, checked.counterexample, form or "terminal")
    else:
        return _run_viewer(make_history_viewer(file, checked))
    return 0


def _show_hunt(hunt: HuntReport, *, web: bool, details: bool) -> None:
    from splitbrain.reports.terminal.hunt import format_summary

    if web:
        target = Path(hunt.page).parent
        if has_browser(os.environ, sys.platform):
            target = web_reports.make_directory() / "hunt" / "latest"  # as deep as in a store: it links two levels up
        page = web_reports.write_hunt(hunt, target)
        _open_in_browser(page)
        sys.stdout.write(f"{page}\n")
    else:
        sys.stdout.write(format_summary(hunt, details=details))


def _show_store(store: Path, form: str | None, known: Path | None, *, web: bool) -> int:
    if form is not None:
        raise UsageError(f"--format is for one run, and {store} holds many: name one, such as {latest_run(store)}.")
    if web:
        page = write_index(store, known)
        if has_browser(os.environ, sys.platform):
            page = web_reports.write_store(store, known, web_reports.make_directory())
        _open_in_browser(page)
        sys.stdout.write(f"{page}\n")
    elif _has_terminal():
        return _run_viewer(make_viewer(None, store, known))
    else:
        print_runs(store)
    return 0


def _print_run(path: Path, form: str) -> None:
    run = open_run(path)
    result = counterexamples.read_result(run)
    system_files.warn_unless_loaded(str(result.plan.get("system", "")))
    if form == "files":
        saving.write_reports(run, result)
        sys.stdout.write(f"{run.report_path}\n{run.path / 'junit.xml'}\n")
        return
    _print_in_format(run, result, counterexamples.build_run_counterexample(run, result), form)


def _print_in_format(run: Run | None, result: Result, counterexample: Counterexample, form: str) -> None:
    if form == "markdown":
        from splitbrain.reports.ci.markdown import render_markdown

        sys.stdout.write(render_markdown(result, counterexample))
    elif form == "junit":
        from splitbrain.reports.ci.junit import render_junit

        sys.stdout.write(render_junit(result, counterexample, str(run.report_path) if run else "").decode())
    else:
        print_result(run, result, counterexample, as_json=form == "json", details=form == "details")


# ── in the browser ───────────────────────────────────────────────────────────────────────────────────────────────────


def open_report(path: Path) -> Path:
    """Render the report of a run directory, open it if there is a browser, and return its path."""
    run = open_run(path)
    page = web_reports.write_run(run, run.path)
    _open_in_browser(page)
    return page


def _open_in_browser(page: Path) -> None:
    if has_browser(os.environ, sys.platform):
        webbrowser.open(page.absolute().as_uri())


def has_browser(environment: Mapping[str, str], platform: str) -> bool:
    """Whether an HTML report can be opened in a browser: never in CI, and on Linux only on a graphical desktop."""
    if environment.get("CI", "").lower() not in ("", "0", "false"):
        return False
    if environment.get("BROWSER"):
        return True
    return platform in ("darwin", "win32") or bool(environment.get("DISPLAY") or environment.get("WAYLAND_DISPLAY"))


# ── in the viewer ────────────────────────────────────────────────────────────────────────────────────────────────────


def _run_viewer(viewer: Viewer) -> int:
    viewer.run()
    return 255 if viewer.return_code else 0


def make_viewer(run: Path | None, store: Path, known: Path | None = None) -> Viewer:
    """Create the viewer, with the data of its first screen.

    Args:
        run: The run to show; None for the list of all runs in the store.
        known: The file of known findings; None for the default.

    Raises:
        UsageError: There is no such run, or the store has none.
    """
    from splitbrain.reports.viewer.app import Commands, RunScreen, RunsScreen, Viewer

    commands = Commands(load=load_run, open_report=open_report)
    if run is not None:
        return Viewer(RunScreen(run, commands))
    triage = overview.triage_store(store, known)
    if not triage.records:
        raise UsageError(f"There is no run in {store} yet. Start one with splitbrain run, or specify a directory.")
    return Viewer(RunsScreen(store, triage, commands))


def make_history_viewer(file: Path, checked: CheckResult) -> Viewer:
    """Create the viewer of a history file, which has no logs."""
    from splitbrain.harness.cli.history_report import write_temporary_report
    from splitbrain.reports.viewer.app import Commands, RunScreen, Viewer
    from splitbrain.reports.viewer.loaded import LoadedRun

    def open_history_report(_file: Path) -> Path:
        page = write_temporary_report(file, checked)
        _open_in_browser(page)
        return page

    loaded = LoadedRun(checked.result, checked.counterexample, checked.history, logs=[])
    return Viewer(RunScreen(file, Commands(load=lambda _file: loaded, open_report=open_history_report)))


def load_run(path: Path) -> LoadedRun:
    """Read a run directory for the viewer. Of a very long log, only the lines around the finding are read."""
    from splitbrain.reports.counterexample import build_counterexample
    from splitbrain.reports.viewer.loaded import LoadedRun

    run = open_run(path)
    result = counterexamples.read_result(run)
    stored = counterexamples.load_stored(run, result)
    counterexample = build_counterexample(result, stored.sources)
    decisive_ns = next((step.time_ns for step in counterexample.moments if step.decisive), None)
    return LoadedRun(
        result, counterexample, stored.sources.history, stored.read_log_lines(decisive_ns or 0), stored.history_error
    )
