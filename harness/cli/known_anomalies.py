"""`splitbrain demo anomalies`: reproduce published anomalies of real products, each with a control."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Sequence
from typing import Final

from splitbrain.base.errors import SplitbrainError
from splitbrain.base.output import escape_line
from splitbrain.harness.campaigns.nightly.known_anomalies import CONTROLS, build_configurations, select_entries
from splitbrain.harness.campaigns.options import add_campaign_options
from splitbrain.harness.campaigns.tally import AS_EXPECTED_CODE, FAILED_CODE
from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.cli.many_runs import ManyRuns
from splitbrain.harness.runs.preparation import require_available
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser
from splitbrain.plan import Plan

EPILOG: Final = """examples:
  splitbrain demo anomalies --list
  splitbrain demo anomalies etcd postgres-write-skew

exit codes: 0 all found and all controls valid, 1 a control showed a violation,
  2 an anomaly was not found or a control was untested, 255 a run failed
"""


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain demo anomalies",
        description="Reproduce published anomalies, each with a control.",
        epilog=EPILOG,
    )
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help="anomalies or products (default: all)")
    add("--controls", type=arguments.count, default=CONTROLS, help="valid runs that a control needs (default: 2)")
    add("--list", action="store_true", dest="listed", help="list the anomalies, and run nothing")
    add_campaign_options(parser)
    arguments.add_store(parser)
    arguments.add_json(parser)
    parser.warn_if_ignored(
        "--controls",
        "--jobs",
        "--executor",
        "--shard",
        "--store",
        "--json",
        reason="--list runs nothing",
        when=lambda args: args.listed,
    )
    return parser


def main(argv: Sequence[str]) -> int:
    """Run the anomalies and their controls. `EPILOG` lists the exit codes."""
    args = build_parser().parse_args(argv)
    entries = select_entries(args.names)
    if args.listed:
        for entry in entries:
            sys.stdout.write(f"{entry.name}: {entry.title} ({entry.product} {entry.version})\n")
        return 0

    configurations = []
    exit_code = AS_EXPECTED_CODE
    for entry in entries:
        try:
            run = plan_command(entry.run, is_run_here=args.executor is None)
            control = plan_command(entry.control, is_run_here=args.executor is None)
        except SplitbrainError as error:  # the next product may well run
            sys.stderr.write(escape_line(f"{entry.name} cannot be run. {error}") + "\n")
            exit_code = FAILED_CODE
            continue
        configurations += build_configurations(entry, run, control, args.controls)
    if not configurations:
        return exit_code
    result, exit_code = ManyRuns(configurations, args).run(exit_code)
    return result.finish(exit_code)


def plan_command(command: str, *, is_run_here: bool) -> Plan:
    """Resolve the arguments of a `splitbrain run`. With `is_run_here`, also check that this machine can run them."""
    _, test = plan_arguments.parse([*shlex.split(command), "--seed", "1"])
    if is_run_here:
        require_available(test)
    return test.plan
