"""`splitbrain hunt`: run one plan many times in the simulation, with different faults each time."""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.harness.archive.store import Run, create_folder, create_run, default_store
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.base.output import Table
from splitbrain.harness.campaigns import batch_records, planted_bugs
from splitbrain.harness.campaigns.executors import executor
from splitbrain.harness.campaigns.explore.campaign import Exploration
from splitbrain.harness.cli import planning
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.interfaces.environment_kind import find_environment
from splitbrain.harness.plan import Plan
from splitbrain.harness.testing import run_plan

DEFAULT_KINDS: Final = ("partition", "kill", "pause")


def build_parser() -> Parser:
    """The parser of `splitbrain hunt`. It leaves the options of `splitbrain run` to that command's parser."""
    parser = Parser(
        prog="splitbrain hunt",
        usage="splitbrain hunt [PLAN] [OPTIONS] [options of splitbrain run]",
        description="Run one plan many times in the simulation, with different faults each time. All options of"
        " `splitbrain run` work here, too; --nemesis says which kinds of faults the system must survive.",
        epilog=_EXAMPLES,
    )
    parser.add_argument(
        "--seeds", type=_parse_seeds, default=(0, 199), metavar="A..B", help="range of seeds (default: 0..199)"
    )
    parser.add_argument("--jobs", "-j", type=arguments.jobs, default=1, help="number of worker processes (default: 1)")
    parser.add_argument("--budget", type=arguments.seconds, help="start no more runs after this time: 90s, 10m, 2h")
    parser.add_argument("--executor", default="", help="dask://HOST:PORT: make the runs on a Dask cluster")
    parser.add_argument(
        "--branch",
        type=arguments.count,
        default=0,
        metavar="N",
        help="when a run reaches a new state, continue it in N different ways",
    )
    parser.add_argument(
        "--single-faults",
        action="store_true",
        help="instead: inject one fault at each use of a disk and at each message, then pairs of them",
    )
    parser.add_argument(
        "--bugs",
        type=arguments.names,
        metavar="NAMES",
        help="instead: count how many seeds it takes to find each of these planted bugs, or all",
    )
    parser.add_argument("--first", action="store_true", help="stop after the first failure")
    arguments.add_store(parser)
    arguments.add_json(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Explore; returns 1 if a run failed, 255 if equal runs differed, 2 if none was valid, else 0.

    After Ctrl-C it reports the runs so far.
    """
    given, rest = build_parser().parse_known_args(argv)
    if given.bugs is not None:
        return _explore_bugs(given, rest)
    typed, parts = planning.parse(rest, {"nemesis": DEFAULT_KINDS})
    planning.hint_at_time_limit(typed, parts.plan)
    if not find_environment(parts.plan.on).is_simulated:
        raise UsageError("splitbrain hunt works in the simulation only: use --on sim.")
    from splitbrain.reports.terminal.exploration import Grid, summary_lines

    grid = Grid(sys.stderr if given.json else sys.stdout)
    folder = create_folder(given.store or default_store(), "explore")
    exploration = Exploration(parts.plan, given.seeds, given.branch, given.budget, given.first, given.single_faults)
    interrupted = False
    try:
        with executor(given.executor, given.jobs) as execute:
            exploration.explore(execute, grid.add, grid.rate)
        kept = exploration.keep_failures(folder.path / "runs", _keep_run)
    except KeyboardInterrupt:  # running all failures again takes long, so keep their plans only
        interrupted = True
        kept = exploration.keep_failures(folder.path / "runs", create_run)
    grid.end()
    report = exploration.report(kept)
    folder.write("explore.json", msgspec.json.format(msgspec.json.encode(report), indent=1))
    batch_records.remember_exploration(folder, parts.plan, report)
    if given.json:
        arguments.print_json(report)
    else:
        sys.stdout.writelines(f"{line}\n" for line in summary_lines(report))
        sys.stdout.write(f"\n  results   {folder.path / 'explore.json'}\n")
    if interrupted:
        raise KeyboardInterrupt
    return exploration.exit_code


def _keep_run(store: Path, plan: Plan) -> Run:
    return run_plan(plan, store=store).run


def _explore_bugs(given: Any, rest: Sequence[str]) -> int:
    """Print how soon each planted bug was found; returns 0 if each was, and nothing else, else 1."""
    if rest:
        raise UsageError(f"splitbrain hunt --bugs decides the plan itself: leave out {rest[0]!r}.")
    bugs = planted_bugs.load()
    names = bugs.choose(given.bugs)
    table = Table(
        ("bug", "setting", "seeds to find it", "anomaly", "template", "failed", "processor seconds"), quiet=given.json
    )
    rows = []
    with executor(given.executor, given.jobs) as execute:
        for row in bugs.explore(names, given.seeds, execute, budget_s=given.budget, branches=given.branch):
            rows.append(row)
            missed = f"not in {row.runs}" if row.bug else "–"
            seeds = missed if row.seeds is None else str(row.seeds)
            failed = f"{row.failures} of {row.runs}"
            name = f"`{row.bug}`" if row.bug else "none"
            table.add(name, row.setting, seeds, row.anomaly, row.template, failed, row.processor_s)
    if given.json:
        arguments.print_json(rows)
    else:
        from splitbrain.harness.campaigns.statistics import upper_bound
        from splitbrain.reports.intervals import share_below

        correct = [row for row in rows if not row.bug]
        runs, alarms = sum(row.runs for row in correct), sum(row.failures for row in correct)
        below = share_below(upper_bound(alarms, runs))
        sys.stdout.write(f"\n{alarms} of {runs} runs without a bug failed: with 95 % confidence below {below}.\n")
    return 0 if all((row.seeds is not None) == bool(row.bug) for row in rows) else 1


def _parse_seeds(text: str) -> tuple[int, int]:
    """Parse an inclusive range A..B, or a number N, which means 0..N-1."""
    if (match := re.fullmatch(r"(\d+)\.\.(\d+)", text)) is not None and int(match[1]) <= int(match[2]):
        return int(match[1]), int(match[2])
    if text.isdecimal() and int(text) > 0:
        return 0, int(text) - 1
    raise argparse.ArgumentTypeError(f"must be A..B or a number of seeds, not {text!r}")


_EXAMPLES: Final = """examples:
  splitbrain hunt plan.toml --seeds 0..999 --jobs 4
  splitbrain hunt --bug no-fencing --nodes 3 --time-limit 3 --first
  splitbrain hunt --nodes 3 --time-limit 1 --nemesis kill,power --single-faults
  splitbrain hunt --bugs all --seeds 1..96 --jobs 2
"""
