"""`splitbrain view`: stored runs in a full-screen viewer for the terminal."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.harness.archive.store import default_store, open_run
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.cli.browse import open_page
from splitbrain.harness.cli.compare import read_side
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.runs import keep, overview

if TYPE_CHECKING:
    from splitbrain.reports.viewer.app import Viewer
    from splitbrain.reports.viewer.loaded import LoadedRun


def build_parser() -> Parser:
    """The parser of `splitbrain view`."""
    parser = Parser(
        prog="splitbrain view",
        description="Browse runs in the terminal: story, findings, operations, timeline and logs. ? lists the keys.",
    )
    parser.add_argument("run", type=Path, nargs="?", help="a run directory (default: begin with the list of runs)")
    parser.add_argument("--store", type=Path, help="where runs are kept (default: $SPLITBRAIN_STORE, else ./store)")
    parser.add_argument("--known", type=Path, metavar="FILE", help="findings marked as known (default: known.toml)")
    return parser


def main(argv: Sequence[str]) -> int:
    """Show the viewer until the user quits; returns 0, or 255 if the viewer crashed."""
    given = build_parser().parse_args(argv)
    if not all(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr)):
        raise UsageError("The viewer needs a terminal. To print a run, use splitbrain report --format details RUN.")
    viewer = make_viewer(given.run, given.store or default_store(), given.known)
    viewer.run()
    return 255 if viewer.return_code else 0


def make_viewer(run: Path | None, store: Path, known: Path | None = None) -> Viewer:
    """Read what the first screen shows.

    Args:
        run: The run to show; None for the list of all runs in the store.
        store: The folder of run directories.
        known: The file with marks.

    Raises:
        UsageError: There is no such run, or the store has none.
    """
    from splitbrain.reports.comparison import compare
    from splitbrain.reports.viewer.app import Commands, RunScreen, RunsScreen, Viewer

    commands = Commands(load_run, lambda a, b: compare(read_side(a, Path()), read_side(b, Path())), open_page)
    if run is not None:
        return Viewer(RunScreen(run, commands))
    triage = overview.triage_store(store, known)
    if not triage.records:
        raise UsageError(f"There is no run in {store} yet. Make one with splitbrain run, or name a directory.")
    return Viewer(RunsScreen(store, triage, commands))


def load_run(path: Path) -> LoadedRun:
    """Read a run directory; of very long logs, the lines around the finding."""
    from splitbrain.reports.story import tell
    from splitbrain.reports.viewer.loaded import LoadedRun

    run = open_run(path)
    result = run.result()
    stored = keep.load_stored(run, result)
    story = tell(result, stored.known)
    decisive_ns = next((moment.time_ns for moment in story.moments if moment.decisive), None)
    return LoadedRun(result, story, stored.known.history, stored.lines(decisive_ns or 0), stored.trouble)
