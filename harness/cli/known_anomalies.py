"""`splitbrain demo anomalies`: reproduce published anomalies of real products, each with a control."""

from __future__ import annotations

import argparse
import shlex
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from splitbrain.harness.archive.store import default_store
from splitbrain.harness.base.errors import InfrastructureError, SplitbrainError
from splitbrain.harness.base.output import escape_line
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.known_anomalies.campaign import AnomaliesCampaign
from splitbrain.harness.campaigns.known_anomalies.document import render_document
from splitbrain.harness.campaigns.known_anomalies.entries import select_entries
from splitbrain.harness.campaigns.known_anomalies.results import (
    CONTROLS,
    AnomalyResults,
    lock_entry,
    read_trials,
    summarize,
    write_trials,
)
from splitbrain.harness.campaigns.options import WHOLE, add_campaign_options
from splitbrain.harness.campaigns.runner import identify, run_campaign
from splitbrain.harness.campaigns.tally import CampaignResult
from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.interfaces import arguments
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.plan import Plan
from splitbrain.harness.runs.resolve import require_available

EPILOG: Final = """examples:
  splitbrain demo anomalies --list
  splitbrain demo anomalies etcd postgres-write-skew

exit codes: 0 all found and all controls valid, 1 a control showed a violation,
  2 an anomaly was not found or a control proved nothing, 255 a run failed
"""


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain demo anomalies",
        description="Reproduce published anomalies, each with a control. Resumes where it stopped.",
        epilog=EPILOG,
    )
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help="anomalies or products (default: all)")
    add("--controls", type=arguments.count, default=CONTROLS, help="valid runs that a control needs (default: 2)")
    mode = parser.add_mutually_exclusive_group().add_argument
    mode("--fresh", action="store_true", help="first discard the stored results of these anomalies")
    mode("--list", action="store_true", dest="listed", help="show the anomalies and stored results, and run nothing")
    mode("--markdown", action="store_true", help="the same as a document, with sources and commands")
    add_campaign_options(parser)
    arguments.add_store(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Make the runs that are missing, and print all results. `EPILOG` lists the exit codes."""
    args = build_parser().parse_args(argv)
    store = args.store or default_store()
    entries = (args.shard or WHOLE).select(select_entries(args.names))
    if args.markdown or args.listed:
        all_results = [AnomalyResults(entry, args.controls, read_trials(store, entry)) for entry in entries]
        if args.markdown:
            sys.stdout.write(render_document(all_results))
            return 0
        for results in all_results:
            _print_results(results, store)
        _print(summarize(all_results))
        return 0

    with ExitStack() as locks:
        all_results = []
        for entry in entries:  # always in the same order, so two commands cannot wait for each other
            if not args.fresh:
                read_trials(store, entry)  # if the store cannot be read, this gives a clearer error than the lock
            locks.enter_context(lock_entry(store, entry))
            if args.fresh:
                write_trials(store, AnomalyResults(entry))
            all_results.append(AnomalyResults(entry, args.controls, read_trials(store, entry)))
        result = _run_missing(all_results, store, args)
    _print(summarize(all_results))
    return result.finish(_find_exit_code(all_results))


def _run_missing(all_results: Sequence[AnomalyResults], store: Path, args: argparse.Namespace) -> CampaignResult:
    """Make the missing runs, and print each anomaly as soon as its runs are complete."""
    plans: dict[str, Plan] = {}
    unfinished = []
    for results in all_results:
        if results.next_run() is None:
            _print_results(results, store)
            continue
        try:
            for command in (results.entry.run, results.entry.control):
                plans[command] = plan_command(command, is_run_here=args.executor is None)
            unfinished.append(results)
        except SplitbrainError as error:  # the next product may well run
            _print_results(results, store, str(error))
    campaign = AnomaliesCampaign(
        unfinished, plans, store, lambda results, failure: _print_results(results, store, failure)
    )
    campaign.shard = args.shard or WHOLE
    campaign.identity = identify(sorted(args.names), args.controls)
    if not all_results:
        campaign.size = 0
    with open_workers(args.jobs, args.executor, plans.values()) as workers:
        return run_campaign(campaign, workers, store)


def plan_command(command: str, *, is_run_here: bool) -> Plan:
    """Resolve the arguments of a `splitbrain run`. With `is_run_here`, also check that this machine can run them."""
    _, test = plan_arguments.parse(shlex.split(command))
    if is_run_here:
        require_available(test)
    return test.plan


def _print_results(results: AnomalyResults, store: Path, failure: str = "") -> None:
    """Print what the attempts and the control showed, each with the directory of its last run."""
    entry = results.entry
    _print(f"{entry.name}: {entry.title} ({entry.product} {entry.version})")
    if failure:
        _print(f"  failed   {failure}")
    for label, description, trials in (
        ("anomaly", results.describe_attempts(), results.attempts),
        ("control", results.describe_controls(), results.controls),
    ):
        _print(f"  {label}  {description}")
        if trials:
            _print(f"           {store / trials[-1].run}")


def _print(line: str) -> None:
    sys.stdout.write(escape_line(line) + "\n")
    sys.stdout.flush()


def _find_exit_code(all_results: list[AnomalyResults]) -> int:
    if any(results.is_control_broken for results in all_results):
        return 1
    if any(results.next_run() for results in all_results):  # only a failure leaves runs undone
        return InfrastructureError.exit_code
    if all(results.is_found and results.is_control_valid for results in all_results):
        return 0
    return 2
