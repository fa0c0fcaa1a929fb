"""`splitbrain replay`: reproduce a simulated run exactly, or a finding on a real cluster."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from splitbrain.archive.store import Run, default_store, reject_planted_link
from splitbrain.base.errors import UsageError
from splitbrain.base.output import warn
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.reproducing import DEFAULT_RUNS, Reproduction, list_plans
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.cli.result_output import print_result
from splitbrain.harness.cli.stored_runs import find_latest, find_run, open_trusted, parse_run_path
from splitbrain.harness.clients.choices import COMMANDS, with_commands
from splitbrain.harness.publishing.counterexamples import read_result
from splitbrain.harness.publishing.records import read_counterexample
from splitbrain.harness.runs.preparation import prepare_test, require_available
from splitbrain.harness.shrink.replay import replay
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.interfaces.protocols import Option


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain replay",
        description="Rerun a simulated run and verify that it is identical. On a real cluster, rerun a violation"
        " until its finding shows again. Some runs repeat only a few of the faults before it.",
        epilog=_EXAMPLES,
    )
    parser.add_argument(
        "run",
        type=parse_run_path,
        nargs="?",
        metavar="RUN",
        help="a run directory or its plan.json (default: the latest run)",
    )
    parser.add_argument("--trace", nargs=2, metavar=("FORM", "FILE"), help="also write a trace: text or chrome")
    parser.add_argument(
        "--runs",
        type=arguments.count,
        metavar="N",
        help=f"on a real cluster, give up after N runs (default: {DEFAULT_RUNS})",
    )
    arguments.add_store(parser)
    arguments.add_json(parser)
    commands = [Option(name, "", "overrides the run's value") for name in COMMANDS]
    arguments.add_options(parser, "commands, if the run has masked a password in them", commands)
    return parser


def main(argv: Sequence[str]) -> int:
    """Replay; returns 0 if a simulated run was identical, else 255. On a real cluster, 1 if the finding showed."""
    args = build_parser().parse_args(argv)
    trace_format, trace_file = args.trace or (None, "")
    if trace_format not in (None, "text", "chrome"):
        raise UsageError(f"The format of --trace must be text or chrome, not {trace_format!r}.")
    path = args.run or find_latest(args.store or default_store())
    run = open_trusted(find_run(path), args.run, "replay")
    if not environment_traits(run.plan().on).is_simulated:
        return _reproduce(run, args)
    if args.runs or arguments.collect_given_options(args):
        raise UsageError(f"{run.path} was simulated, so it is replayed once, as it is. Leave out --runs and commands.")
    if args.store and args.run:
        warn("--store does not apply: RUN is a path, not a name in a store.")
    facts, trace = replay(run, trace_format)
    if trace_format is not None:
        reject_planted_link(Path(trace_file))
        try:
            Path(trace_file).write_bytes(trace)
        except OSError as error:
            raise UsageError(f"{trace_file}: the trace cannot be written: {error.strerror}.") from error
        facts["trace"] = trace_file
    if args.json:
        arguments.print_json(facts)
    else:
        _print_comparison(facts)
    return 0 if facts["same"] else 255


def _reproduce(run: Run, args: argparse.Namespace) -> int:
    if args.trace:
        raise UsageError(f"{run.path} ran on {run.plan().on}. Only simulated runs can be traced.")
    test = prepare_test(with_commands(run.plan(), arguments.collect_given_options(args)))
    original = read_result(run)
    if original.outcome != "violation":
        raise UsageError(
            f"{run.path} has no finding to reproduce. To rerun it, pass its plan.json to `splitbrain run`."
        )
    require_available(test)
    campaign = Reproduction(list_plans(run, test), original, args.runs or DEFAULT_RUNS)
    with open_workers(1, None, [test.plan]) as workers:
        result = run_campaign(campaign, workers, args.store or default_store())
    rerun = campaign.shown_in
    if args.json:
        shown_in = None if rerun is None else str(rerun.path)
        arguments.print_json(
            {"shown_in": shown_in, "runs": campaign.outcomes.total(), "outcomes": dict(campaign.outcomes)}
        )
    else:
        if rerun is not None and (counterexample := read_counterexample(rerun)) is not None:
            print_result(rerun, rerun.result(), counterexample, as_json=False)
        sys.stdout.write(f"{campaign.describe()}\n")
    return result.finish(campaign.find_exit_code())


def _print_comparison(facts: Mapping[str, Any]) -> None:
    """Print whether the run was the same, and each digest of the replay beside the stored one."""
    conclusion = "the same run again" if facts["same"] else "NOT the same run"
    lines = [f"{facts['outcome']}: {conclusion}"]
    for name, digests in facts["digests"].items():
        stored = digests["stored"]
        again = digests["again"]
        if not stored:
            lines.append(f"  ? {name:<8} {again}  stored: -")
        elif stored == again:
            lines.append(f"  = {name:<8} {again}")
        else:
            lines.append(f"  ≠ {name:<8} {again}  stored: {stored}")
    if facts["first_difference"]:
        lines.append(f"  {facts['first_difference']}")
    if "trace" in facts:
        lines.append(f"  trace    {facts['trace']}")
    sys.stdout.write("\n".join(lines) + "\n")


_EXAMPLES: Final = """examples:
  splitbrain replay
  splitbrain replay store/latest --trace text trace.txt
  splitbrain replay --trace chrome trace.json    # open it in ui.perfetto.dev
"""
