"""`splitbrain hunt`: run one plan many times in the simulation, with different faults each time."""

from __future__ import annotations

import argparse
import re
import shlex
import sys
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from typing import Final

from splitbrain.harness.archive.store import default_store
from splitbrain.harness.base.errors import UsageError
from splitbrain.harness.base.output import Table
from splitbrain.harness.base.system_files import short_name
from splitbrain.harness.campaigns import planted_bugs
from splitbrain.harness.campaigns.cases import CaseResult
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.explore.campaign import Hunt, HuntOptions
from splitbrain.harness.campaigns.explore.trial import Explored
from splitbrain.harness.campaigns.options import WHOLE, add_campaign_options
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.campaigns.statistics import describe_rate
from splitbrain.harness.campaigns.tally import CampaignResult, most_urgent
from splitbrain.harness.cli import planning
from splitbrain.harness.history.verdict import EXIT_CODES
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.interfaces.protocols import Simulated
from splitbrain.harness.plan import Plan
from splitbrain.harness.products.client_programs import CLIENT
from splitbrain.harness.products.own_server import OwnServer
from splitbrain.harness.runs.resolve import Selection, resolve, select

RUNS_FOR_A_BUG: Final = 32
"""With --bugs: the fewest runs for a bug, so that the table can say how many of them show it."""
DEFAULT_KINDS: Final = ("partition", "kill", "pause")
DEFAULT_SINGLE_KINDS: Final = ("partition", "kill")
_ONLY_FOR_RUN: Final = {
    "runs": "use --seeds N",
    "dry": "`splitbrain run --dry` checks a plan",
    "twice": "`splitbrain run --twice` repeats a run",
    "keep": "`splitbrain run --keep` removes old runs",
    "matrix": "`splitbrain run --matrix` tests a table of promises",
}
"""Options of `splitbrain run` that are refused here, with what to do instead."""


def build_parser() -> Parser:
    """The parser of `splitbrain hunt`. It leaves the options of `splitbrain run` to that command's parser."""
    parser = Parser(
        prog="splitbrain hunt",
        usage="splitbrain hunt [SYSTEM | FILE.py | PLAN.toml] [OPTIONS]",
        description="Run one plan many times in the simulation, with different faults each time. The options of"
        " `splitbrain run` that describe a plan work here, too; --nemesis says which kinds of faults the system"
        " must survive. The hunt decides where they hit, and when.",
        epilog=_EXAMPLES,
    )
    parser.add_argument(
        "--seeds", type=_parse_seeds, default=range(200), metavar="A..B", help="range of seeds (default: 0..199)"
    )
    add_campaign_options(parser)
    parser.add_argument("--budget", type=arguments.seconds, help="start no more runs after this time: 90s, 10m, 2h")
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
    """Hunt; returns 255 if a run was odd, else 1 if one failed, 2 if none was decided, else 0.

    After Ctrl-C it reports the runs so far.
    """
    given, rest = build_parser().parse_known_args(argv)
    options = HuntOptions(
        seeds=given.seeds,
        budget_s=given.budget,
        stop_from=1 if given.first else None,
        single_faults=given.single_faults,
        shard=given.shard or WHOLE,
    )
    if given.bugs is not None:
        if rest:
            raise UsageError(f"splitbrain hunt --bugs decides the plan itself: leave out {rest[0]!r}.")
        return _hunt_bugs(given, options)
    plan = _parse_plan(rest, single_faults=given.single_faults, is_shard=given.shard is not None)
    from splitbrain.reports.terminal.exploration import Grid, summary_lines

    grid = Grid(sys.stderr if given.json else sys.stdout)

    def draw_run(result: CaseResult[Explored], seconds: float) -> None:
        explored = result.facts or Explored()
        grid.add(result.outcome, next(iter(explored.anomalies), None), differs=bool(explored.differs))
        grid.rate(seconds)

    hunt = Hunt(plan, options, draw_run)
    with open_workers(given.jobs, given.executor, [plan]) as workers:
        result = run_campaign(hunt, workers, given.store or default_store())
    assert result.folder is not None
    grid.end()
    if given.json:
        arguments.print_json(hunt.report)
    elif result.total.runs:
        sys.stdout.writelines(f"{line}\n" for line in summary_lines(hunt.report, result.total.describe_rate()))
        sys.stdout.write(f"\n  results   {result.folder.path / 'explore.json'}\n")
    # If equal runs differ, no failure can be trusted.
    return result.finish(EXIT_CODES["harness"] if hunt.odd_runs else None)


def _parse_plan(words: Sequence[str], *, single_faults: bool, is_shard: bool) -> Plan:
    base: dict[str, object] = {"nemesis": DEFAULT_SINGLE_KINDS if single_faults else DEFAULT_KINDS}
    if single_faults and is_shard:  # the shards divide the faults of one run, so they must not each draw a seed
        base["seed"] = 1
    typed, fields = planning.parse_fields(words, base)
    _require_simulation(select(fields))
    for name, advice in _ONLY_FOR_RUN.items():
        if getattr(typed, name):
            raise UsageError(f"splitbrain hunt does not take --{name}: {advice}.")
    plan = resolve(fields).plan
    planning.hint_at_time_limit(typed, plan)
    if single_faults or (plan.nemesis and plan.faults is None):
        _check_freedom(plan, typed)
    return plan


def _require_simulation(selection: Selection) -> None:
    """Suggest --on sim only to a user whom that would help."""
    refusal = "splitbrain hunt works in the simulation only"
    system = selection.plan.system
    if selection.plan.options.get(CLIENT.name) or isinstance(selection.system, OwnServer):
        raise UsageError(f"{refusal}, where your programs cannot run: use `splitbrain run` with --runs N.")
    if not isinstance(selection.system, Simulated):
        command = f"splitbrain run {shlex.quote(system)} --runs N"
        raise UsageError(f"{refusal}, where {short_name(system)} cannot run: use `{command}`.")
    if not selection.environment.is_simulated:
        raise UsageError(f"{refusal}: use --on sim.")


def _check_freedom(plan: Plan, typed: argparse.Namespace) -> None:
    """Refuse a plan that rules out faults which the hunt would inject: it would accuse a system that is correct."""
    for name in ("target", "partition"):
        chosen = getattr(plan, name)
        free = getattr(Plan(), name)
        if chosen != free:
            raise UsageError(
                f"splitbrain hunt aims its faults itself, so it cannot keep to the {name} {chosen!r}:"
                f" use splitbrain run --runs N, or allow all with --{name} {free}."
            )
    if typed.interval_s is not None or typed.duration_s is not None:
        sys.stderr.write("hint: splitbrain hunt times its faults itself, so --interval and --duration do nothing.\n")


@dataclass(frozen=True, kw_only=True)
class _BugHunt:
    """One row of --bugs.

    Attributes:
        bug: The planted bug; "" for the correct system.
        setting: The name of the setting that was explored.
        runs, decided, failures: How many were made, how many of them are evidence, and how many failed.
        seeds: How many seeds it took to the first failure; None if none failed.
        anomaly, template: Of the first failure.
        processor_s: Processor time of all runs.
    """

    bug: str
    setting: str
    runs: int
    decided: int
    failures: int
    seeds: int | None
    anomaly: str
    template: str
    processor_s: float


def _hunt_bugs(given: argparse.Namespace, options: HuntOptions) -> int:
    """Hunt each planted bug, then the correct system in the same settings; returns 1 unless only the bugs fail.

    A setting only gives workload, options and kinds of faults here; templates decide when faults happen, and where.
    """
    bugs = planted_bugs.load()
    names = bugs.choose(given.bugs)
    targets = [(name, bugs.bugs[name].setting) for name in names]
    targets += [("", setting) for setting in bugs.settings_of(names)]
    columns = ("bug", "setting", "seeds to find it", "anomaly", "template", "failed", "processor seconds")
    table = Table(columns, quiet=given.json)
    rows = []
    exit_code = 0
    result = CampaignResult()
    with open_workers(given.jobs, given.executor, [Plan()]) as workers:
        for bug, setting in options.shard.select(targets):
            stop_from = (options.stop_from or RUNS_FOR_A_BUG) if bug else None
            own_options = replace(options, stop_from=stop_from, keeps_runs=False, shard=WHOLE)
            hunt = Hunt(bugs.plan(setting, bug, options.seeds[0]), own_options)
            result = run_campaign(hunt, workers, given.store or default_store())
            if not result.is_complete:
                break
            row = _sum_up(bug, setting, hunt, result, options.seeds)
            rows.append(row)
            exit_code = most_urgent(exit_code, int(row.seeds is None) if bug else result.exit_code)
            name = f"`{bug}`" if bug else "none"
            seeds = row.seeds or (f"not in {row.runs}" if bug else "–")
            table.add(name, setting, seeds, row.anomaly, row.template, f"{row.failures} of {row.runs}", row.processor_s)
    correct = [row for row in rows if not row.bug]
    if given.json:
        arguments.print_json([asdict(row) for row in rows])
    elif correct:
        rate = describe_rate(sum(row.failures for row in correct), sum(row.decided for row in correct))
        sys.stdout.write(f"\nWithout a bug: {rate}\n")
    return result.finish(exit_code)


def _sum_up(bug: str, setting: str, hunt: Hunt, result: CampaignResult, seeds: range) -> _BugHunt:
    first = next(iter(hunt.groups.values()), None)
    return _BugHunt(
        bug=bug,
        setting=setting,
        runs=result.total.runs,
        decided=result.total.decided,
        failures=result.total.surprises,
        seeds=first.first_seed - seeds[0] + 1 if first else None,
        anomaly=first.anomaly if first else "",
        template=first.template if first else "",
        processor_s=round(hunt.processor_ns / 1e9, 1),
    )


def _parse_seeds(text: str) -> range:
    """Parse an inclusive range A..B, or a number N, which means 0..N-1."""
    if (match := re.fullmatch(r"(\d{1,18})\.\.(\d{1,18})", text)) is not None and int(match[1]) <= int(match[2]):
        return range(int(match[1]), int(match[2]) + 1)
    if re.fullmatch(r"\d{1,18}", text) and int(text) > 0:
        return range(int(text))
    raise argparse.ArgumentTypeError(f"must be A..B or a number of seeds, not {text!r}")


_EXAMPLES: Final = """examples:
  splitbrain hunt plan.toml --seeds 0..999 --jobs 4
  splitbrain hunt --bug no-fencing --nodes 3 --time-limit 3 --first
  splitbrain hunt --nodes 3 --time-limit 1 --nemesis kill,power --single-faults
  splitbrain hunt --bugs all --seeds 1..96 --jobs 2
"""
