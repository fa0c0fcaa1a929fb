"""`splitbrain hunt`: search for a bug with many runs, each with different faults, workloads and settings."""

from __future__ import annotations

import argparse
import shlex
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, TextIO

import msgspec

from splitbrain.archive.store import Run, default_store
from splitbrain.base import plugin_files, shutdown
from splitbrain.base.errors import SplitbrainError, UsageError
from splitbrain.base.output import escape_line
from splitbrain.harness.campaigns.executors import choose_jobs, open_workers
from splitbrain.harness.campaigns.hunt.campaign import FinishedHuntRun, Hunt, HuntOptions, write_report
from splitbrain.harness.campaigns.options import WHOLE, add_campaign_options
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.campaigns.shrinking import shrink_finding
from splitbrain.harness.campaigns.tally import CampaignResult
from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.planning.selection import select
from splitbrain.harness.publishing.records import read_counterexample
from splitbrain.harness.runs.preparation import enter_namespace, prepare_test, require_available
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser
from splitbrain.plan.flags import format_flag
from splitbrain.reports.terminal.hunt import format_summary, print_finding, wrap
from splitbrain.verdicts.hunt import HuntReport
from splitbrain.verdicts.verdict import EXIT_CODES, FAILED

SHRUNK_MAX: Final = 3
"""How many runs with findings are shrunk. Each may take minutes."""
_ONLY_FOR_RUN: Final = {
    "dry_run": "`splitbrain run --dry-run` checks a plan",
    "keep": "`splitbrain run --keep` removes old runs",
    "matrix": "`splitbrain run --matrix` tests a guarantee table",
}
"""Options of `splitbrain run` that are rejected here, with what to do instead."""
_EXAMPLES: Final = """examples:
  splitbrain hunt etcd --time-limit 1h
  splitbrain hunt --client ./client.py --time-limit 5m \\
      --server './db {node} {peers} {data} --snapshot-every {choose:20,5000}'
  splitbrain hunt --nodes 3 --bug ack-before-fsync --seed 1 --nemesis power \\
      --no-shrink
"""


def build_parser() -> Parser:
    """Build a parser that leaves the options of `splitbrain run` to that command's parser."""
    parser = Parser(
        prog="splitbrain hunt",
        usage="splitbrain hunt [SYSTEM | FILE.py | PLAN.toml] [OPTIONS]",
        description="Search for a bug with many runs. Each run has different faults, workload and"
        " server settings. The options of `splitbrain run` that describe a plan work here too, such as --server,"
        " --client, --on and --seed. Options that you set, such as --nemesis or --nodes, are not varied.",
        epilog=_EXAMPLES,
    )
    add = parser.add_argument
    add("--time-limit", type=arguments.seconds, metavar="TIME", help="length of the search (default: 5m)")
    add("--runs", type=arguments.count, metavar="N", help="stop after N runs (disables the default time limit)")
    add("--run-time", type=arguments.seconds, metavar="TIME", help="length of a run (default: suits the system)")
    add("--keep-going", action="store_true", help="continue after the first finding")
    add("--no-shrink", action="store_true", help="do not shrink findings")
    add_campaign_options(parser, usual_jobs="one per core on sim, else up to 8 while cores are idle")
    arguments.add_store(parser)
    arguments.add_json(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Hunt; returns 1 for a finding, else 255 if a run failed, 2 if too few were decided, else 0."""
    parser = build_parser()
    args, rest = parser.parse_known_args(argv)
    run_args, fields = _parse_plan(rest, args, parser)
    if args.executor is None:  # a namespace has no route to a scheduler; each worker enters its own
        enter_namespace(select(fields).plan.on)
    options = HuntOptions(
        time_limit_s=args.time_limit,
        runs=args.runs,
        keep_going=args.keep_going,
    )
    hunt = Hunt(
        fields,
        options,
        shard=args.shard or WHOLE,
        base_image=run_args.base_image,
        on_run=lambda ended: _print_run(ended, as_json=args.json, keeps_going=args.keep_going),
    )
    spec = replace(run_args.spec, varies_options=True)
    plan_arguments.check_settings(*((spec, test) for test in hunt.swarm.list_tests()))
    if args.executor is None:
        require_available(hunt.swarm.test)

    jobs = args.jobs or choose_jobs(hunt.swarm.test, args.executor)
    with open_workers(jobs, args.executor, [hunt.swarm.plan]) as workers:
        result = run_campaign(hunt, workers, args.store or default_store())
    if result.manifest is None:  # the store cannot be written
        return result.finish()
    if hunt.findings and result.is_complete and not args.no_shrink:
        _shrink_findings(hunt, result, args)

    has_runs = hunt.size != 0  # a shard may get none
    exit_code = EXIT_CODES[hunt.report.outcome] if has_runs else 0
    if args.json:
        data = msgspec.to_builtins(hunt.report)
        data["interrupted"] = result.is_interrupted
        data["exit_code"] = result.final_exit_code(exit_code)
        arguments.print_json(data)
    elif has_runs and (hunt.report.runs or result.error is None):
        _print_summary(hunt.report, _format_command(argv, hunt))
    return result.finish(exit_code)


def _print_summary(report: HuntReport, command: str) -> None:
    """Print the first finding, shrunk if it was, with the summary of the hunt. Without one, print only the summary."""
    if report.findings:
        run = Run(Path(report.findings[0].reduced or report.findings[0].run))
        if (counterexample := read_counterexample(run)) is not None:
            print_finding(report, run, counterexample)
            return
    sys.stdout.write(format_summary(report, command=command))


def _format_command(argv: Sequence[str], hunt: Hunt) -> str:
    """Return the command line without --time-limit and --runs. If it may contain a password, it is elided."""
    if hunt.swarm.plan.masked() != hunt.swarm.plan:
        return "splitbrain hunt ..."
    limits = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    limits.add_argument("--time-limit")
    limits.add_argument("--runs")
    _, others = limits.parse_known_args(argv)
    return plugin_files.add_to_command(shlex.join(["splitbrain", "hunt", *others]))


def _parse_plan(
    words: Sequence[str], args: argparse.Namespace, parser: Parser
) -> tuple[argparse.Namespace, dict[str, Any]]:
    """Parse the remaining arguments, and return them both as arguments of `run` and as the fields of a plan."""
    if args.shard is not None:
        words = [*words, "--shard", str(args.shard)]  # shards must agree on their first seed
    run_args, fields = plan_arguments.parse_fields(words, {}, caller=parser)
    for name, advice in _ONLY_FOR_RUN.items():
        if getattr(run_args, name):
            raise UsageError(f"splitbrain hunt does not take {format_flag(name)}: {advice}.")
    if args.run_time is not None:
        fields["time_limit_s"] = args.run_time
    return run_args, fields


def _print_run(ended: FinishedHuntRun, *, as_json: bool, keeps_going: bool) -> None:
    """Print a line for each real, failed or violating run, and one for each new finding."""
    out: TextIO = sys.stderr if as_json else sys.stdout
    planned_run = ended.planned_run
    has_failed = ended.outcome in FAILED
    if ended.findings or has_failed or not planned_run.is_simulated:
        lead = f"{ended.seconds:6.0f} s  run {planned_run.number:<3} {ended.outcome:<9} "
        _write_line(out, lead, ended.sample.describe())
    if has_failed:
        _write_line(out, " " * 10, ended.result.reason)
    if ended.findings:
        shutdown.exit_code = 1
        _write_line(out, " " * 10, ended.findings[0].counterexample_headline)
        if keeps_going:  # the summary, which names it, may be hours away
            out.write(f"Saved in {escape_line(ended.findings[0].run)}\n")
    out.flush()


def _write_line(out: TextIO, lead: str, text: str) -> None:
    """Wrap the text in a terminal. A log gets one line, which can be searched."""
    lines = wrap(lead, text) if out.isatty() else [lead + escape_line(text)]
    out.write("".join(f"{line}\n" for line in lines))


def _shrink_findings(hunt: Hunt, result: CampaignResult, args: argparse.Namespace) -> None:
    """Reproduce and shrink the first runs with findings, and add the results to the hunt's report."""
    assert result.directory is not None
    findings = list(hunt.report.findings)
    for number in list(hunt.plans)[:SHRUNK_MAX]:
        if number in hunt.slow_runs:
            sys.stderr.write(f"Run {number} is not shrunk: each failing run would wait for its recovery limit.\n")
            continue
        first = next(finding for finding in findings if finding.run_number == number)
        sys.stderr.write(
            f"Reproducing and shrinking run {number}.\nCtrl-C keeps the finding; --no-shrink skips this.\n"
        )
        try:
            reduced = shrink_finding(
                Run(Path(first.run)),
                prepare_test(hunt.plans[number], base_image=hunt.swarm.test.base_image),
                result.directory.path / "runs",
                jobs=args.jobs,
                executor=args.executor,
            )
        except KeyboardInterrupt:
            result.is_interrupted = True
            break
        except SplitbrainError as error:  # the finding stands
            sys.stderr.write(f"Run {number} could not be shrunk. {error}\n")
            continue
        is_other_run = reduced.run.path != Path(first.run)
        for position, finding in enumerate(findings):
            if finding.run_number == number:
                findings[position] = msgspec.structs.replace(
                    finding,
                    plan=str(reduced.run.plan_path),
                    reduced=str(reduced.run.path) if is_other_run else "",
                    counterexample_headline=reduced.counterexample.headline,
                    tried=reduced.counterexample.tried,
                )
        if reduced.is_interrupted:
            result.is_interrupted = True
            break
    hunt.report = msgspec.structs.replace(hunt.report, findings=tuple(findings))
    write_report(result.directory, hunt.report)
