"""`splitbrain run --matrix`: run a system's table of promises, and compare it with what happens."""

from __future__ import annotations

import argparse
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.harness.archive.store import default_store
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.matrix import ROWS, MatrixCampaign, TableOptions
from splitbrain.harness.campaigns.options import WHOLE, add_campaign_options
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.campaigns.tally import pick_most_urgent
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.interfaces.environment_kind import all_environments
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.flags import format_flag
from splitbrain.harness.promises import MatrixTable
from splitbrain.harness.runs.resolve import require_available, resolve


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain run --matrix",
        usage="splitbrain run [SYSTEM] --matrix [OPTIONS]",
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
    add_campaign_options(parser)
    add("--dry", action="store_true", help="print the rows and the promises; executes a .py system")
    arguments.add_store(parser)
    arguments.add_json(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Run the table; returns 1 if a promise was broken."""
    parser = build_parser()
    args = parser.parse_args(argv)
    options = TableOptions(
        system=args.system,
        on=args.on or "",
        rows=args.rows,
        only=args.only,
        runs=args.runs,
        seed=args.seed,
        time_limit=args.time_limit,
        shard=args.shard or WHOLE,
    )
    campaign = MatrixCampaign(options, _format_command(parser, args))
    # If the system cannot run in this environment, say so once instead of in every row.
    test = resolve({"system": args.system, "on": campaign.on, "nemesis": ()})
    if args.dry:
        _print_table(campaign.table, None, 0, as_json=args.json)
    if args.executor is None:
        require_available(test)
    if args.dry:
        return 0
    with open_workers(args.jobs, args.executor, [Plan(on=campaign.on)]) as workers:
        result = run_campaign(campaign, workers, args.store or default_store())
    assert result.folder is not None
    exit_code = pick_most_urgent(result.exit_code, campaign.table.exit_code)
    if args.json or result.total.runs:
        _print_table(campaign.table, result.folder.path, result.final_exit_code(exit_code), as_json=args.json)
    if result.total.runs and not args.json:
        total = result.total
        sys.stdout.write(f"\nRuns: {total.format_outcomes()}. A run fails only if it breaks a promise.\n")
        sys.stdout.write(f"{total.describe_rate()}\n")
    return result.finish(exit_code)


def _print_table(table: MatrixTable, folder: Path | None, exit_code: int, *, as_json: bool) -> None:
    if as_json:
        data = msgspec.to_builtins(table)
        data["counts"] = table.counts()
        data["exit_code"] = exit_code
        data["path"] = str(folder) if folder else None
        arguments.print_json(data)
        return
    from splitbrain.reports.terminal.matrix import print_table

    print_table(table, folder)


def _format_command(parser: Parser, args: argparse.Namespace) -> str:
    """The command with all options that are not at their defaults."""
    words = ["splitbrain", "run", args.system, "--matrix"]
    for name in ("on", "rows", "only", "runs", "seed", "time_limit", "shard"):
        value = getattr(args, name)
        if value == parser.get_default(name):
            continue
        text = f"{value:g}" if isinstance(value, float) else str(value)
        words += [format_flag(name), text]
    return shlex.join(words)


_EXAMPLES: Final = """examples:
  splitbrain run --matrix                        the built-in store, simulated
  splitbrain run --matrix --dry                  list its promises; run nothing
  splitbrain run --matrix --rows named --runs 1  check what its documents say
  splitbrain run --matrix --only replication=async --json
  splitbrain run etcd --matrix
"""
