"""`splitbrain run --matrix`: run a system's guarantee table, and compare it with what happens."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final

import msgspec

from splitbrain.base.errors import UsageError
from splitbrain.base.output import escape_line
from splitbrain.guarantees.cells import Cell
from splitbrain.harness.campaigns.nightly.matrix import build_configuration, build_row_plan, list_rows
from splitbrain.harness.campaigns.options import add_campaign_options
from splitbrain.harness.cli.many_runs import ManyRuns
from splitbrain.harness.planning.selection import select
from splitbrain.harness.runs.preparation import prepare_test, require_available
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser
from splitbrain.interfaces.environment_kind import all_environments


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain run --matrix",
        usage="splitbrain run [SYSTEM] --matrix [OPTIONS]",
        description="Run a system's guarantee table, and compare it with what happens.",
        epilog=_EXAMPLES,
    )
    add = parser.add_argument
    add("system", help="a system with a guarantee table, such as leader-follower")
    # Each row starts servers with its own settings, and the command has no options that name machines.
    environments = [name for name, kind in all_environments().items() if not (kind.attaches or kind.is_remote)]
    add("--on", choices=environments, help="where nodes run (default: sim, for products docker)")
    add("--only", default="", metavar="TEXT", help="run only rows that contain this text")
    add("--runs", type=arguments.count, help="number of runs of each row (default: 4 on sim, 1 on docker)")
    add("--seed", type=int, default=1, help="seed of each row's first run (default: 1)")
    add(
        "--time-limit",
        type=arguments.seconds,
        help="length of each run (default: 6 s for most, 30 s for slow products)",
    )
    add_campaign_options(parser)
    add("--dry-run", action="store_true", help="print the rows and the guarantees; executes a .py system")
    arguments.add_store(parser)
    arguments.add_json(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Run the table; returns 1 for a violation, else 255 if a run failed, 2 if a row is undecided, else 0."""
    args = build_parser().parse_args(argv)
    on = args.on or select({"system": args.system}).plan.on
    cells = [cell for cell in list_rows(args.system, on) if args.only in cell.describe()]
    if not cells:
        raise UsageError(f"No row of the table contains {args.only!r}; --dry-run without --only lists them.")
    # If the system cannot run in this environment, report it once instead of in every row.
    test = prepare_test({"system": args.system, "on": on, "nemesis": ()})
    if args.dry_run:
        _print_guarantees(cells, as_json=args.json)
    if args.executor is None:
        require_available(test)
    if args.dry_run:
        return 0

    configurations = []
    for cell in cells:
        plan = build_row_plan(cell, args.system, on, seed=args.seed, time_limit_s=args.time_limit)
        configurations.append(build_configuration(cell, plan, args.runs))
    result, exit_code = ManyRuns(configurations, args).run()
    return result.finish(exit_code)


def _print_guarantees(cells: Sequence[Cell], *, as_json: bool) -> None:
    if as_json:
        arguments.print_json({"rows": msgspec.to_builtins(cells)})
        return
    for cell in cells:
        lines = [cell.describe()]
        for guarantee, status in cell.guarantees.items():
            lines.append(f"  {guarantee} must hold" if status.holds else f"  {guarantee} may break: {status.reason}")
        sys.stdout.writelines(escape_line(line) + "\n" for line in lines)


_EXAMPLES: Final = """examples:
  splitbrain run --matrix        leader-follower, simulated
  splitbrain run --matrix --dry-run  list its guarantees; run nothing
  splitbrain run --matrix --only replication=async --json
  splitbrain run etcd --matrix
"""
