"""`splitbrain run --matrix`: run a system's table of promises, and compare it with what happens."""

from __future__ import annotations

import dataclasses
import shlex
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from splitbrain.harness.archive.store import create_folder, default_store
from splitbrain.harness.campaigns import batch_records
from splitbrain.harness.campaigns.matrix import ROWS, MatrixRunner, TableOptions
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.interfaces.environment_kind import all_environments


def build_parser() -> Parser:
    """The parser of `splitbrain run --matrix`."""
    parser = Parser(
        prog="splitbrain run --matrix",
        description="Run a system's table of promises, and compare it with what happens.",
        epilog=_EXAMPLES,
    )
    add = parser.add_argument
    add("system", help="a system that says what it promises, such as leader-follower")
    # Each row starts servers with its own settings, and the command has no options that name machines.
    environments = [name for name, kind in all_environments().items() if not (kind.attaches or kind.is_remote)]
    add("--on", choices=environments, help="where nodes run (default: sim, for products docker)")
    add("--rows", choices=ROWS, default="all", help="named rows, rows that cover every pair of options, or all")
    add("--only", default="", metavar="TEXT", help="run only rows that contain this text")
    add("--runs", type=arguments.count, help="number of runs of each row (default: 4 on sim, 1 on docker)")
    add("--seed", type=int, default=1, help="seed of each row's first run (default: 1)")
    add(
        "--time-limit",
        type=arguments.seconds,
        help="length of each run (default: 6 s for most, 30 s for slow products)",
    )
    add("--jobs", "-j", type=arguments.jobs, help="number of worker processes (default: one per core; 1 on docker)")
    add("--dry", action="store_true", help="print the rows and the promises, and run nothing")
    arguments.add_store(parser)
    arguments.add_json(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Run the table; returns 1 if a promise was broken."""
    parser = build_parser()
    given = parser.parse_args(argv)
    values = {field.name: getattr(given, field.name) for field in dataclasses.fields(TableOptions)}
    runner = MatrixRunner(TableOptions(**values | {"on": given.on or ""}), _command(parser, given))
    if given.dry:
        table, path = runner.predicted(), None
    else:
        from splitbrain.reports.html.matrix_page import render_matrix_page
        from splitbrain.reports.terminal.matrix import Progress

        folder = create_folder(given.store or default_store(), f"matrix-{given.system}")
        with Progress(len(runner.cells) * runner.runs_each, quiet=given.json) as progress:
            table, path = runner.run(folder.path / "runs", progress.advance), folder.path
        folder.write("matrix.json", msgspec.json.format(msgspec.json.encode(table), indent=1))
        folder.write("matrix.html", render_matrix_page(table).encode())
        batch_records.remember_matrix(folder, table)
    exit_code = 0 if given.dry else table.exit_code
    if given.json:
        facts = {"counts": table.counts(), "exit_code": exit_code, "path": str(path) if path else None}
        arguments.print_json(msgspec.to_builtins(table) | facts)
    else:
        from splitbrain.reports.terminal.matrix import print_table

        print_table(table, path)
    return exit_code


def _command(parser: Parser, given: Any) -> str:
    """The command with all options that are not at their defaults."""
    words = ["splitbrain", "run", given.system, "--matrix"]
    for name in ("on", "rows", "only", "runs", "seed", "time_limit"):
        if (value := getattr(given, name)) != parser.get_default(name):
            words += [arguments.flag(name), f"{value:g}" if isinstance(value, float) else str(value)]
    return shlex.join(words)


_EXAMPLES: Final = """examples:
  splitbrain run leader-follower --matrix                        the whole table, simulated
  splitbrain run leader-follower --matrix --dry                  list the promises, and run nothing
  splitbrain run leader-follower --matrix --rows named --runs 1  check what the documents say about the store
  splitbrain run leader-follower --matrix --only replication=async --json
  splitbrain run leader-follower --matrix --on docker
"""
