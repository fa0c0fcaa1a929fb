"""`splitbrain open`: show a run's page in the browser."""

from __future__ import annotations

import os
import sys
import webbrowser
from collections.abc import Mapping, Sequence
from pathlib import Path

from splitbrain.harness.archive.store import default_store, open_run
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.runs import keep


def build_parser() -> Parser:
    """The parser of `splitbrain open`."""
    parser = Parser(prog="splitbrain open", description="Open a run's page in the browser, and print where it is.")
    parser.add_argument("run", type=Path, nargs="?", help="a run directory (default: the latest run)")
    return parser


def main(argv: Sequence[str]) -> int:
    """Open the page; returns 0, also where there is no browser: then the path is what the user needs."""
    given = build_parser().parse_args(argv)
    latest = default_store() / "latest"
    if given.run is None and not latest.exists():
        raise UsageError(
            f"There is no run in {default_store()} yet. Make one with splitbrain run, or name a directory."
        )
    sys.stdout.write(f"{open_page(given.run or latest)}\n")
    return 0


def open_page(path: Path) -> Path:
    """Show the page of a run directory if there is a browser; returns the page's path."""
    run = open_run(path)
    if not run.report_path.is_file():
        keep.write_reports(run, run.result())
    if has_browser(os.environ, sys.platform):
        webbrowser.open(run.report_path.as_uri())
    return run.report_path


def has_browser(environment: Mapping[str, str], platform: str) -> bool:
    """Whether a page can be shown to somebody: never in CI, and on Linux only on a graphical desktop."""
    if environment.get("CI", "").lower() not in ("", "0", "false"):
        return False
    if environment.get("BROWSER"):
        return True
    return platform in ("darwin", "win32") or bool(environment.get("DISPLAY") or environment.get("WAYLAND_DISPLAY"))
