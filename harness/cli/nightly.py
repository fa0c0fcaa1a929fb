"""`splitbrain nightly`: run many configurations, and report which failures are new."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from splitbrain.archive.completeness import NightlyEvidence, find_problems
from splitbrain.archive.jobs import read_job
from splitbrain.archive.known_findings import KNOWN, find_known_file, read_known_findings
from splitbrain.archive.record import name_faults
from splitbrain.archive.store import Run
from splitbrain.base import clock, system_files
from splitbrain.base.errors import UsageError
from splitbrain.base.words import format_count
from splitbrain.harness.campaigns.executors import choose_jobs, open_workers
from splitbrain.harness.campaigns.headroom import JobRange
from splitbrain.harness.campaigns.hunt.campaign import DEFAULT_LIMIT_S, Hunt
from splitbrain.harness.campaigns.nightly import summary
from splitbrain.harness.campaigns.nightly.campaign import Nightly, NightlyConfiguration
from splitbrain.harness.campaigns.nightly.file import (
    NightlyFile,
    NightlyHunt,
    WrittenConfiguration,
    first_seed,
    list_configurations,
    read_nightly,
    resolve_configurations,
)
from splitbrain.harness.campaigns.options import WHOLE, Shard, add_campaign_options
from splitbrain.harness.campaigns.runner import Campaign, announce, run_campaign
from splitbrain.harness.campaigns.tally import CampaignResult
from splitbrain.harness.cli import plan_arguments
from splitbrain.harness.cli.subject import allow_system_file
from splitbrain.harness.planning.selection import select
from splitbrain.harness.runs.preparation import enter_namespace, prepare_test, require_available
from splitbrain.interfaces.arguments import Parser
from splitbrain.plan import Plan
from splitbrain.plan.flags import format_flag

_ONLY_FOR_RUN: Final = ("plan", "json", "base_image", "runs", "matrix")
"""Arguments of `splitbrain run` that a nightly run cannot honour."""


@dataclass(frozen=True)
class _NightlyPart:
    """One campaign of a nightly run: its runs, or a hunt. `plans` and `jobs` are for `open_workers`."""

    campaign: Campaign
    plans: list[Plan]
    jobs: int | JobRange | None


def build_parser() -> Parser:
    """Build the parser. Any other option belongs to `splitbrain run`, and applies to every plan."""
    parser = Parser(
        prog="splitbrain nightly",
        usage="splitbrain nightly FILE [OPTIONS] [options of splitbrain run]",
        description="Run many configurations, and write one summary as HTML, Markdown and JUnit.",
        epilog="example:\n  splitbrain nightly examples/nightly.toml --jobs 4 --fail-on new\n",
    )
    parser.add_argument("file", type=Path, help="a nightly file or a plan (TOML)")
    parser.add_argument("--dry-run", action="store_true", help="check the file and list what would run; start nothing")
    add_campaign_options(parser)
    parser.add_argument(
        "--known", type=Path, metavar="FILE", help=f"known findings (default: {KNOWN} by FILE, or in .)"
    )
    summary.add_options(parser)
    return parser


def main(argv: Sequence[str]) -> int:
    """Return 1 for findings that match --fail-on, 2 if results are missing or untested, else 0."""
    args, rest = build_parser().parse_known_args(argv)
    args.known = args.known or find_known_file(args.file)
    read_known_findings(args.known)  # reject a broken file now, not after hours of runs
    nightly = read_nightly(args.file)
    seed = plan_arguments.read_seed_variable(default=first_seed(clock.utc_now().date()))
    configurations = parse_configurations(nightly, args.file.parent, rest, seed)
    hunt_configurations = []
    for hunt_options in nightly.hunts:
        named = {"name": hunt_options.name} if hunt_options.name else {}
        only_this_hunt = NightlyFile(({"plan": hunt_options.plan, **named},), plan=nightly.plan)
        hunt_configurations += parse_configurations(only_this_hunt, args.file.parent, rest, seed)
    environments = {select(written.fields).plan.on for written in [*configurations, *hunt_configurations]}
    if len(environments) == 1 and args.executor is None:
        enter_namespace(*environments)
    # Invalid input is rejected now, not hours into the nightly run.
    shard = args.shard or WHOLE
    resolved = resolve_configurations(configurations, nightly.runs)
    given = [(written.spec, prepare_test(written.fields)) for written in configurations]
    hunts = []
    for written, options in zip(hunt_configurations, nightly.hunts, strict=True):
        hunt = Hunt(written.fields, options, shard=shard)
        hunts.append(hunt)
        given += [(replace(written.spec, varies_options=True), test) for test in hunt.swarm.list_tests()]
    plan_arguments.check_settings(*given)
    if args.dry_run:
        _print_nightly(resolved, hunts, nightly.hunts)
        if args.executor is None:  # otherwise the runs execute on other machines
            for plan in [*(each.planned_run.plan for each in resolved), *(hunt.swarm.plan for hunt in hunts)]:
                require_available(prepare_test(plan))
        return 0

    runs = _build_nightly(resolved, hunts, shard, args.file, args.store)
    plans = [configuration.planned_run.plan for configuration in resolved]
    parts = []
    if plans:
        parts.append(_NightlyPart(campaign=runs, plans=plans, jobs=args.jobs))
    for hunt in hunts:
        jobs = args.jobs or choose_jobs(hunt.swarm.test, args.executor)
        parts.append(_NightlyPart(campaign=hunt, plans=[hunt.swarm.plan], jobs=jobs))
    results = _run_parts(parts, args)
    last = results[-1]
    if not any(result.total.runs for result in results) or last.error is not None:
        return last.finish()

    made = [directory for result in results for directory in result.made]
    manifests = [part.campaign.manifest_directory.name_in_store for part in parts if part.campaign.manifest_directory]
    problems = find_problems(NightlyEvidence([read_job(args.store, [*manifests, *made])], is_one_shard=True))
    kept = [Run(args.store / directory) for directory in made]
    return last.finish(summary.finish_nightly(runs.nightly, kept, problems, args))


def _print_nightly(
    configurations: Sequence[NightlyConfiguration], hunts: Sequence[Hunt], limits: Sequence[NightlyHunt]
) -> None:
    """Print a line for each configuration under each set of faults, and for each hunt."""
    for configuration in configurations:
        planned_run = configuration.planned_run
        runs = format_count(configuration.runs, "run")
        expectation = " ".join([planned_run.expect, ", ".join(planned_run.finds)]).strip()
        sys.stdout.write(f"{runs} of {planned_run.plan.time_limit_s:g} s: {planned_run.name} ({expectation})\n")
    for hunt, limit in zip(hunts, limits, strict=True):
        length = format_count(limit.runs, "run") if limit.runs else f"{limit.time_limit_s or DEFAULT_LIMIT_S:g} s"
        sys.stdout.write(f"a hunt of {length}: {hunt.describe_plan().name}\n")
    sys.stdout.flush()


def _build_nightly(
    configurations: Sequence[NightlyConfiguration], hunts: Sequence[Hunt], shard: Shard, file: Path, store: Path
) -> Nightly:
    """Build the campaign for the configurations. Hunts are separate campaigns, and get the same name."""
    hunted: list[tuple[tuple[str, str], int]] = []
    for hunt in hunts:
        plan = hunt.describe_plan()
        faults = name_faults(plan.nemesis)
        if any(earlier == (hunt.configuration.key, faults) for earlier, _seed in hunted):
            hunt.configuration = hunt.configuration.with_setting("name", plan.name or "")
        combination = (hunt.configuration.key, faults)
        hunted.append((combination, plan.seed))
    nightly = Nightly(configurations, shard)
    nightly.file = os.path.relpath(file, store)
    nightly.choose_name(store, hunted)
    for hunt in hunts:
        hunt.nightly = nightly.nightly
        hunt.file = nightly.file
        hunt.provisional_codes = nightly.provisional_codes
    return nightly


def _run_parts(parts: Sequence[_NightlyPart], args: argparse.Namespace) -> list[CampaignResult]:
    """Run the campaigns one after another, until one ends early."""
    results: list[CampaignResult] = []
    for part in parts:
        with open_workers(part.jobs, args.executor, part.plans) as workers:
            if not results:
                # Write the manifests of the later parts now. If the nightly run is killed, they then count as missing.
                for later in parts[1:]:
                    announce(later.campaign, args.store)
            results.append(run_campaign(part.campaign, workers, args.store))
        if not results[-1].is_complete:
            break
    return results


def parse_configurations(
    nightly: NightlyFile, directory: Path, words: Sequence[str], seed: int
) -> list[WrittenConfiguration]:
    """Return each configuration under each set of faults, with the options of the command line.

    Args:
        directory: The directory of the nightly file. The paths of plan files and of a system's file are relative to it.
        words: Further options of `splitbrain run`, for all configurations.
        seed: The first seed, unless a configuration or `words` sets one.

    Raises:
        PlanError, UsageError: A field or an option is wrong.
    """
    configurations = []
    for written in list_configurations(nightly, seed, lambda name: plan_arguments.read_plan_file(directory / name)):
        fields = written.fields
        if system_files.is_file(fields.get("system", "")):
            fields["system"] = allow_system_file(directory / fields["system"])
        args, completed = plan_arguments.parse_fields(words, fields, caller=build_parser())
        for name in _ONLY_FOR_RUN:
            if getattr(args, name):
                what = "a second file" if name == "plan" else format_flag(name)
                raise UsageError(f"splitbrain nightly does not take {what}.")
        configurations.append(replace(written, fields=completed, spec=args.spec))
    return configurations
