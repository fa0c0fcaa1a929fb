"""`splitbrain list`: list the installed plug-ins or the stored runs."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from splitbrain.harness.archive.store import Run, default_store
from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import PlanError, UsageError
from splitbrain.harness.base.output import one_line
from splitbrain.harness.interfaces.arguments import Parser, add_store

THINGS: Final = ("systems", "workloads", "faults", "checkers", "models", "environments", "runs")


def build_parser() -> Parser:
    """The parser of `splitbrain list`."""
    parser = Parser(prog="splitbrain list", description="List the installed plug-ins or the stored runs.")
    parser.add_argument("what", choices=THINGS)
    add_store(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Print a table; returns 0."""
    given = build_parser().parse_args(argv)
    rows = _runs(given.store or default_store()) if given.what == "runs" else _plugins(given.what)
    width = max((len(row[0]) for row in rows), default=0)
    for name, description in rows:
        sys.stdout.write(one_line(f"{name:<{width}}  {description}".rstrip()) + "\n")
    return 0


def _plugins(group: str) -> list[tuple[str, str]]:
    return [(name, _summary(group, name)) for name in registry.names(group)]


def _summary(group: str, name: str) -> str:
    """Return a plug-in's summary, or its import error, so that a broken plug-in does not hide the others."""
    try:
        return registry.summary(registry.load(group, name))
    except PlanError as error:
        return str(error)


def _runs(store: Path) -> list[tuple[str, str]]:
    """Stored runs, newest last."""
    folders = [plan.parent for plan in store.glob("*/*/plan.json") if not plan.parent.is_symlink()]
    return [(str(folder), _describe(Run(folder))) for folder in sorted(folders, key=lambda folder: folder.name)]


def _describe(run: Run) -> str:
    try:
        result = run.result()
    except UsageError:
        return "no verdict: the run was cut off; `splitbrain check` judges what was recorded"
    size = f"{result.duration_ns / 1e9:6.1f} s {result.counts.operations:>7} ops"
    return f"{result.outcome:<12} {size}  seed {result.plan.get('seed')}  {result.headline}"
