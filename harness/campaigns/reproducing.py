"""Reruns a violation on a real cluster until its finding shows again, since timing differs in every run."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import cycle
from typing import Final

from splitbrain.archive.store import Run
from splitbrain.base import clock
from splitbrain.base.output import escape_line
from splitbrain.base.words import format_count
from splitbrain.harness.analysis.outcome import decide_for_search
from splitbrain.harness.campaigns.planned_runs import PlannedRun, WorkerContext, WorkerResult
from splitbrain.harness.campaigns.runner import Campaign
from splitbrain.harness.campaigns.shrinking import open_trials
from splitbrain.harness.campaigns.tally import RunTally
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan import Plan
from splitbrain.verdicts.anomalies import list_anomalies
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.verdict import EXIT_CODES, FAILED, Outcome, are_enough_decided

DEFAULT_RUNS: Final = 10
REPEATED_GUESSES: Final = 5


def list_plans(run: Run, test: Test) -> list[Plan]:
    """Return the plans to rerun: the run's own, alternating with plans that repeat the faults before its finding."""
    if not _can_repeat(run):
        return [test.plan]
    trials = open_trials(run, test, time_limit_s=0.0)
    plans = []
    for guess in [guess for guess in trials.experiments.guesses if guess.faults][:REPEATED_GUESSES]:
        repeating = trials.build_plan(replace(guess, length_s=test.plan.time_limit_s), test.plan.seed)
        plans += [test.plan, prepare_test(repeating).plan]
    return plans or [test.plan]


def _can_repeat(run: Run) -> bool:
    """A shrunk run repeats its faults already. A checker may also find a violation without naming an anomaly."""
    return not run.is_shrunk and bool(list_anomalies(run.result()))


def shows_finding(rerun: Result, original: Result) -> bool:
    """Whether a rerun has an anomaly of the original. Expected ones count only if the original has no others."""
    if rerun.outcome != "violation":
        return False
    with_expected = original.for_campaigns.outcome != "violation"

    def identify(result: Result) -> set[str]:
        names = {finding.kind.name for finding in result.findings if with_expected or finding.guaranteed is not False}
        return {each.anomaly.identity for each in list_anomalies(result) if each.anomaly.name in names}

    wanted = identify(original)  # a checker may find a violation without naming an anomaly
    return not wanted or bool(wanted & identify(rerun))


@dataclass(frozen=True, kw_only=True)
class _Rerun(PlannedRun[None]):
    """Like a run of a hunt, it ends early at a crash, and its outcome disregards expected anomalies."""

    def make(self, context: WorkerContext) -> WorkerResult[None]:
        finished = context.execute(prepare_test(self.plan), is_search=True)
        return replace(
            context.conclude(finished, should_store=True), outcome=decide_for_search(finished.result).outcome
        )


class Reproduction(Campaign):
    """Executes the `plans` in turn, one run at a time, and at most `runs_max` runs in all.

    Attributes:
        outcomes: Of the runs so far.
        shown_in: The run that showed the finding; None if none has.
    """

    leaves_manifest = False

    def __init__(self, plans: Sequence[Plan], original: Result, runs_max: int) -> None:
        self.outcomes: Counter[Outcome] = Counter()
        self.shown_in: Run | None = None
        self._plans = cycle(plans)
        self._original = original
        self._runs_max = runs_max
        self._begun = 0
        self._run_start_ns = 0

    def next_run(self) -> _Rerun | None:
        if self._begun == self._runs_max or self._begun > self.outcomes.total():
            return None
        self._begun += 1
        self._run_start_ns = clock.monotonic_ns()
        return _Rerun(name="the replay", plan=next(self._plans))

    def describe_progress(self, _total: RunTally) -> str:
        elapsed_s = (clock.monotonic_ns() - self._run_start_ns) / 1e9
        return f"run {self._begun} of {self._runs_max}: running for {elapsed_s:.0f} s"

    def add(self, _planned_run: _Rerun, result: WorkerResult[None]) -> None:
        self.outcomes[result.outcome] += 1
        if result.run is not None and shows_finding(result.run.result(), self._original):
            self.shown_in = result.run
        else:
            outcome = "another violation" if result.outcome == "violation" else result.outcome
            path = "" if result.run is None else f" in {result.run.path}"
            line = f"run {self._begun} of {self._runs_max}: {outcome}{path}  {result.reason}"
            sys.stderr.write(f"{escape_line(line.rstrip())}\n")
        self.is_over = self.shown_in is not None or self._has_only_failed()

    def _has_only_failed(self) -> bool:
        return all(outcome in FAILED for outcome in self.outcomes)

    def describe(self) -> str:
        """Say how often the finding showed."""
        shown = int(self.shown_in is not None)
        text = f"The finding showed in {shown} of {format_count(self.outcomes.total(), 'run')}"
        if not shown and self.find_exit_code() != EXIT_CODES["valid"]:
            text += ", but too few were valid to rule it out"
        return f"{text}."

    def find_exit_code(self) -> int:
        """Only the finding itself gives 1. Another violation may hide it, and so is inconclusive."""
        if self.shown_in is not None:
            return EXIT_CODES["violation"]
        if self._has_only_failed():
            return EXIT_CODES["harness"]
        if self.outcomes["violation"] or not are_enough_decided(self.outcomes["valid"], self.outcomes.total()):
            return EXIT_CODES["untested"]
        return EXIT_CODES["valid"]
