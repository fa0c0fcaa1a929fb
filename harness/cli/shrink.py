"""`splitbrain shrink`: minimize a failing run, and write a regression test for it."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.archive.store import default_store, open_run
from splitbrain.base.errors import UsageError
from splitbrain.harness.campaigns.shrinking import (
    REAL_LIMIT_S,
    SIMULATED_LIMIT_S,
    ShrunkFinding,
    shrink_finding,
    shrink_simulated,
)
from splitbrain.harness.cli.plan_arguments import check_settings
from splitbrain.harness.cli.result_output import print_result
from splitbrain.harness.cli.stored_runs import find_latest, find_run, open_trusted, parse_run_path
from splitbrain.harness.clients.choices import COMMANDS, with_commands
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.spec import Spec
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.plan_secrets import register_secrets
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.shrink.shrinker import ShrinkResult
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.protocols import Option
from splitbrain.plan.plan import Fields, read_fields

COUNTEREXAMPLE_LINES_MAX: Final = 60


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain shrink",
        description="Shrink a failing run to the faults that it needs. For a simulated run, also minimize"
        " operations, clients and nodes, and write a regression test.",
        epilog=_EXAMPLES,
    )
    add = parser.add_argument
    add(
        "run",
        nargs="?",
        type=parse_run_path,
        metavar="RUN",
        help="a run directory or its plan.json, a hunt, or a plan file for sim (default: the latest run or hunt)",
    )
    add("--anomaly", help="the anomaly that must remain (default: the most serious one)")
    add(
        "--time-limit",
        type=arguments.seconds,
        help=f"time limit for the search (default: {REAL_LIMIT_S:g} s; on sim, {SIMULATED_LIMIT_S:g} s of CPU time)",
    )
    add("--jobs", "-j", type=arguments.jobs, default=1, help="number of parallel runs (default: 1)")
    arguments.add_store(parser)
    arguments.add_json(parser)
    commands = [Option(name, "", "overrides the run's value") for name in COMMANDS]
    arguments.add_options(parser, "commands, if the run has masked a password in them", commands)
    return parser


def main(argv: Sequence[str]) -> int:
    """Shrink; returns 1, since the result is a violation."""
    args = build_parser().parse_args(argv)
    store = args.store or default_store()

    def report(line: str) -> None:
        if not args.json:
            sys.stderr.write(f"  {line}\n")

    commands = arguments.collect_given_options(args)
    source = find_run(args.run or find_latest(store))
    if source.is_file() and not _is_plan_of_real_run(source):
        test = _resolve_file(source, commands)
        reduced = shrink_simulated(test, store, args.time_limit, args.jobs, args.anomaly, report)
    else:
        run = open_trusted(source, args.run, "shrink")
        plan = prepare_test(with_commands(run.plan(), commands)).plan
        reduced = shrink_finding(
            run, plan, store, time_limit_s=args.time_limit, jobs=args.jobs, anomaly=args.anomaly, report=report
        )
    if reduced.shrunk is None:
        print_result(reduced.run, reduced.result, reduced.counterexample, as_json=args.json)
    elif args.json:
        arguments.print_json(msgspec.json.decode(reduced.run.read_optional("shrunk.json")))
    else:
        _print_listing(reduced, reduced.shrunk)
    return 1


def _is_plan_of_real_run(path: Path) -> bool:
    if path.name != "plan.json" or not path.with_name("verdict.json").is_file():
        return False
    return not environment_traits(open_run(path.parent).plan().on).is_simulated


def _print_listing(reduced: ShrunkFinding, shrunk: ShrinkResult) -> None:
    """Print every step of a shrunk simulated run."""
    path = reduced.run.path
    if shrunk.is_minimal:
        minimal = f"All of them are needed to make the run fail ({shrunk.seeds} seeds tried)."
    else:
        minimal = "The time limit expired, so some of them may not be needed."
    counterexample = reduced.run.read_optional("counterexample.txt").decode()
    line_count = counterexample.count("\n")
    if line_count > COUNTEREXAMPLE_LINES_MAX:
        counterexample = f"The counterexample has {line_count} lines: {path / 'counterexample.txt'}\n"
    tried = "".join(f"{sentence}\n" for sentence in reduced.counterexample.tried)
    sys.stdout.write(
        f"Reduced from {shrunk.before.describe()} to {shrunk.after.describe()}. {minimal}\n"
        f"({shrunk.runs} runs, {shrunk.seconds:.1f} CPU seconds)\n\n{counterexample}\n{tried}\n"
        f"  run     {path}\n  test    {next(path.glob('test_no_*.py'))}\n"
        f"  replay  splitbrain replay {path}\n"
    )


def _resolve_file(path: Path, commands: Fields) -> Test:
    fields = read_fields(path)
    register_secrets(fields)
    selection = select(fields)
    if not selection.environment.is_simulated:
        raise UsageError(f"{path} is a plan for {selection.plan.on}. Run it, and name the directory of a failing run.")
    test = prepare_test(fields)
    check_settings((Spec(fields, {"options": commands}), test))
    return test


_EXAMPLES: Final = """examples:
  splitbrain shrink
  splitbrain shrink store/latest --anomaly lost-write --time-limit 30
"""
