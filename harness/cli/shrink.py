"""`splitbrain shrink`: reduce a failing run to a few faults, and write a plan that tests for its finding."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from splitbrain.archive.store import Run, default_store
from splitbrain.base.errors import UsageError
from splitbrain.harness.campaigns.shrinking import REAL_LIMIT_S, SIMULATED_LIMIT_S, shrink_finding
from splitbrain.harness.cli.plan_arguments import check_settings
from splitbrain.harness.cli.result_output import build_json, print_result
from splitbrain.harness.cli.stored_runs import find_latest, find_run, open_trusted, parse_run_path
from splitbrain.harness.clients.choices import COMMANDS, with_commands
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.spec import Spec
from splitbrain.harness.publishing.saving import begin_run, save_run
from splitbrain.harness.runs.execute import execute
from splitbrain.harness.runs.plan_secrets import register_secrets
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser
from splitbrain.interfaces.protocols import Option
from splitbrain.plan.plan import Fields, read_fields


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain shrink",
        description="Reduce a failing run to a few faults that reproduce its finding, and write them as a short plan"
        " that can be committed as a regression test.",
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
        help=f"time limit for the search (default: {REAL_LIMIT_S:g} s; on sim, {SIMULATED_LIMIT_S:g} s)",
    )
    add("--jobs", "-j", type=arguments.jobs, help="number of parallel runs (default: as in a hunt)")
    arguments.add_store(parser)
    arguments.add_json(parser)
    commands = [Option(name, "", "overrides the run's value") for name in COMMANDS]
    arguments.add_options(parser, "commands, if the run has masked a password in them", commands)
    return parser


def main(argv: Sequence[str]) -> int:
    """Shrink; returns 1, since the result is a violation."""
    args = build_parser().parse_args(argv)
    store = args.store or default_store()
    commands = arguments.collect_given_options(args)
    source = find_run(args.run or find_latest(store))
    if source.is_file() and not _is_plan_of_run(source):
        run = _simulate(source, commands, store)
    else:
        run = open_trusted(source, args.run, "shrink")
    test = prepare_test(with_commands(run.plan(), commands))
    shrunk = shrink_finding(run, test, store, time_limit_s=args.time_limit, jobs=args.jobs, anomaly=args.anomaly)
    if args.json:
        data = build_json(shrunk.run, shrunk.result, shrunk.counterexample)
        plan_file = str(shrunk.run.plan_path) if shrunk.run.is_shrunk else None
        arguments.print_json(data | {"plan_file": plan_file, "trials": shrunk.trials})
    else:
        print_result(shrunk.run, shrunk.result, shrunk.counterexample, as_json=False)
    return 1


def _is_plan_of_run(path: Path) -> bool:
    return path.name == "plan.json" and path.with_name("verdict.json").is_file()


def _simulate(path: Path, commands: Fields, store: Path) -> Run:
    """Run a plan file for the simulation, and store the run."""
    fields = read_fields(path)
    register_secrets(fields)
    selection = select(fields)
    if not selection.environment.is_simulated:
        raise UsageError(f"{path} is a plan for {selection.plan.on}. Run it, and name the directory of a failing run.")
    test = prepare_test(fields)
    check_settings((Spec(fields, {"options": commands}), test))
    return save_run(execute(test, begin_run(test, store)), store).run


_EXAMPLES: Final = """examples:
  splitbrain shrink
  splitbrain shrink store/latest --anomaly lost-write --time-limit 30
"""
