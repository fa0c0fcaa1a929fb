"""`splitbrain runs list`: one line for each stored run."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

from splitbrain.archive.store import FORMAT, Run, default_store, find_runs
from splitbrain.base.errors import UsageError
from splitbrain.base.output import escape_line
from splitbrain.interfaces.arguments import Parser, add_store


def build_parser() -> Parser:
    parser = Parser(prog="splitbrain runs list", description="List the stored runs, newest last.")
    add_store(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Print the list; returns 0."""
    args = build_parser().parse_args(argv)
    print_runs(args.store or default_store())
    return 0


def print_runs(store: Path) -> None:
    """Print each run's directory with its outcome."""
    directories = find_runs(store)
    if not directories:
        sys.stderr.write(f"There is no run in {store} yet. Start one with `splitbrain run`.\n")
        return
    width = max(len(str(directory)) for directory in directories)
    for directory in directories:
        sys.stdout.write(escape_line(f"{directory!s:<{width}}  {_describe(Run(directory))}".rstrip()) + "\n")


def _describe(run: Run) -> str:
    if (number := run.read_format()) != FORMAT:
        return f"unsupported format {number}: its history can still be checked as a file"
    try:
        result = run.result()
    except UsageError:
        return "no verdict: the run was interrupted; `splitbrain check` checks what was recorded"
    size = f"{result.duration_ns / 1e9:6.1f} s {result.counts.operations:>7} ops"
    return f"{result.outcome:<12} {size}  seed {result.plan.get('seed')}  {result.headline}"
