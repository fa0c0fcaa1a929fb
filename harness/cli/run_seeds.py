"""`splitbrain run --runs N`: run one plan with many seeds, and say how often it fails."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any

from splitbrain.harness.archive.marks import find_marks
from splitbrain.harness.archive.store import Run, default_store
from splitbrain.harness.base.output import escape_line
from splitbrain.harness.campaigns.cases import CaseResult
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.options import WHOLE
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.campaigns.seeds import SeedsCampaign
from splitbrain.harness.campaigns.statistics import compute_interval, compute_upper_bound
from splitbrain.harness.interfaces.arguments import print_json
from splitbrain.harness.plan import Plan
from splitbrain.harness.publishing import overview
from splitbrain.harness.publishing.records import read_story


def run_seeds(plan: Plan, runs: int, args: argparse.Namespace) -> int:
    """Make the runs, and print a line for each and a summary; returns the campaign's exit code."""
    store = args.store or default_store()
    made: list[dict[str, Any]] = []

    def on_run(seed: int, result: CaseResult[None]) -> None:
        assert result.run is not None, "every run is kept"
        if args.json or args.keep:
            made.append({"seed": seed, "outcome": result.outcome, "reason": result.reason, "run": str(result.run.path)})
        if not args.json:
            _print_run(seed, result, result.run)

    campaign = SeedsCampaign(plan, runs, args.shard or WHOLE, on_run, args.base_image)
    with open_workers(args.jobs, args.executor, [plan]) as workers:
        result = run_campaign(campaign, workers, store)
    total = result.total
    if args.json:
        print_json(
            {
                "runs": total.runs,
                "outcomes": dict(sorted(total.outcomes.items())),
                "decided": total.decided,
                "failures": total.surprises,
                "failure_rate_below": compute_upper_bound(total.surprises, total.decided),
                "failure_rate_interval": compute_interval(total.surprises, total.decided),
                "confidence": 0.95,
                "interrupted": result.is_interrupted,
                "error": str(result.error or ""),
                "exit_code": result.final_exit_code(),
                "results": made,
            }
        )
    elif total.runs:
        sys.stdout.write(f"\n{total.describe()}\n")
    if args.keep:
        new_runs = [Run(Path(row["run"])) for row in made]
        overview.prune(store, args.keep, find_marks(args.plan), new_runs)
        overview.refresh(store, after_batch=True)
    return result.finish()


def _print_run(seed: int, result: CaseResult[None], run: Run) -> None:
    sys.stdout.write(f"seed {seed:<8} {result.outcome:<14} {escape_line(str(run.path))}\n")
    detail = result.reason
    if result.outcome == "violation" and (story := read_story(run)):
        detail = story.headline
    if detail:
        sys.stdout.write(f"{'':14}{escape_line(detail)}\n")
    sys.stdout.flush()
