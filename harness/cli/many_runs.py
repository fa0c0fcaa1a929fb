"""Runs and prints a nightly run without an HTML summary: `run --runs N`, `run --matrix` and `demo anomalies`."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from typing import Any, Final

from splitbrain.archive.record import Record
from splitbrain.archive.store import Run, default_store
from splitbrain.base.output import escape_line
from splitbrain.base.words import format_count, format_failovers
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.nightly.campaign import (
    ConfigurationProgress,
    ConfigurationRun,
    Nightly,
    NightlyConfiguration,
)
from splitbrain.harness.campaigns.options import WHOLE
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.campaigns.runner import run_campaign
from splitbrain.harness.campaigns.statistics import compute_interval, compute_upper_bound
from splitbrain.harness.campaigns.tally import (
    AS_EXPECTED_CODE,
    FAILED_CODE,
    INCONCLUSIVE_CODE,
    UNEXPECTED_CODE,
    CampaignResult,
    pick_most_urgent,
)
from splitbrain.interfaces.arguments import print_json
from splitbrain.reports.nightly import count_failovers, list_caveats

STATES: Final = {
    AS_EXPECTED_CODE: "as expected",
    UNEXPECTED_CODE: "BROKEN",
    INCONCLUSIVE_CODE: "not shown",
    FAILED_CODE: "failed",
}
"""The label of a configuration, by its exit code."""


class ManyRuns:
    """Prints a line for each run, and at the end the configurations that did not go as expected.

    Args:
        args: The campaign's options, `store` and `json`.

    Attributes:
        made: The directory of each run so far.
    """

    def __init__(self, configurations: Sequence[NightlyConfiguration], args: argparse.Namespace) -> None:
        self.made: list[Run] = []
        self._nightly = Nightly(configurations, args.shard or WHOLE, self._add)
        self._args = args
        self._has_headings = len(configurations) > 1
        self._last_configuration: int | None = None
        self._rows: list[dict[str, Any]] = []
        self._records: list[Record] = []

    def run(self, earlier_code: int = AS_EXPECTED_CODE) -> tuple[CampaignResult, int]:
        """Execute and print the runs. The caller then passes the exit code to the result's `finish`.

        Args:
            earlier_code: The exit code for what has gone wrong before the nightly run began.
        """
        args = self._args
        plans = [part.configuration.planned_run.plan for part in self._nightly.parts]
        with open_workers(args.jobs, args.executor, plans) as workers:
            result = run_campaign(self._nightly, workers, args.store or default_store())
        exit_code = pick_most_urgent(earlier_code, self._nightly.exit_code)
        if args.json:
            print_json(self._to_json(result, exit_code))
        elif result.total.runs:
            self._print_totals(result)
        return result, exit_code

    def _add(self, planned_run: ConfigurationRun, result: WorkerResult[None]) -> None:
        run = result.run
        assert run is not None, "a nightly run keeps every run"
        self.made.append(run)
        record = result.record
        if record:
            self._records.append(record)
        if self._args.json:
            self._rows.append(
                {
                    "configuration": planned_run.name,
                    "seed": planned_run.plan.seed,
                    "outcome": result.outcome,
                    "reason": result.reason,
                    "failovers": record.failovers if record else None,
                    "caveats": record.caveats if record else (),
                    "run": str(run.path),
                }
            )
            return
        if self._has_headings and planned_run.configuration != self._last_configuration:
            self._last_configuration = planned_run.configuration
            _print(f"{planned_run.name} ({_describe_expectation(planned_run)})")
        _print(f"seed {planned_run.plan.seed:<8} {result.outcome:<14} {run.path}")
        if result.outcome == "violation" and record:
            _print(f"{'':14}{record.headline}{_describe_allowance(planned_run, result)}")
        elif record and record.caveats:
            _print(f"{'':14}{record.headline}")
        if result.reason:
            _print(f"{'':14}{result.reason}")

    def _print_totals(self, result: CampaignResult) -> None:
        total = result.total
        _print("")
        counts = filter(None, (total.format_outcomes(), format_failovers(count_failovers(self._records))))
        _print(f"{format_count(total.runs, 'run')}: {'; '.join(counts)}.")
        for caveat in list_caveats(self._records):
            _print(caveat)
        if not self._has_headings:  # different configurations have no common rate
            _print(total.describe_rate())
            return
        parts = self._nightly.parts
        unexpected = [part for part in parts if part.exit_code != AS_EXPECTED_CODE]
        _print(f"{len(parts) - len(unexpected)} of {format_count(len(parts), 'configuration')} went as expected.")
        for part in unexpected:
            if part.tally.runs:  # after Ctrl-C, many have none
                name = part.configuration.planned_run.name
                _print(f"  {STATES[part.exit_code]:<10} {name}: {part.tally.format_outcomes()}")

    def _to_json(self, result: CampaignResult, exit_code: int) -> dict[str, Any]:
        total = result.total
        decided = max(total.decided, total.unexpected)
        return {
            "runs": total.runs,
            "outcomes": dict(sorted(total.outcomes.items())),
            "decided": decided,
            "failures": total.unexpected,
            "failure_rate_below": compute_upper_bound(total.unexpected, decided),
            "failure_rate_interval": compute_interval(total.unexpected, decided),
            "confidence": 0.95,
            "interrupted": result.is_interrupted,
            "error": str(result.error or ""),
            "exit_code": result.final_exit_code(exit_code),
            "configurations": [_part_to_json(part) for part in self._nightly.parts],
            "results": self._rows,
        }


def _part_to_json(part: ConfigurationProgress) -> dict[str, Any]:
    planned_run = part.configuration.planned_run
    return {
        "name": planned_run.name,
        "expect": planned_run.expect,
        "finds": planned_run.finds,
        "outcomes": dict(sorted(part.tally.outcomes.items())),
        "exit_code": part.exit_code,
    }


def _describe_expectation(planned_run: ConfigurationRun) -> str:
    if planned_run.expect == "shows":
        return f"must show {' or '.join(planned_run.finds)}"
    return "must hold" if planned_run.expect == "holds" else "may break what it does not guarantee"


def _describe_allowance(planned_run: ConfigurationRun, result: WorkerResult[None]) -> str:
    """Explain in parentheses why a violation does not count; "" if it counts."""
    if result.is_unexpected:
        return ""
    if planned_run.expect == "shows":
        return " (as expected)" if result.is_decided else " (not the expected anomaly)"
    return " (not guaranteed)"


def _print(line: str) -> None:
    sys.stdout.write(escape_line(line) + "\n")
    sys.stdout.flush()
