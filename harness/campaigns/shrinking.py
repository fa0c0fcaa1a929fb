"""Shrinks a stored finding in worker processes, and stores a failing run of the resulting plan.

    shrunk = shrink_finding(run, plan, store)
    shrunk.run.plan_path            # a TOML plan for `splitbrain run`
    shrunk.counterexample.tried     # "Reduced from 12 faults to 1: a kill of the leader. Repeated, that fails in …"

`harness/shrink/` has the search.
"""

from __future__ import annotations

import shutil
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import ClassVar, Final

import msgspec

from splitbrain.archive.store import SHRUNK_PLAN_FILE, Run, create_run
from splitbrain.base.errors import InfrastructureError, StoreError, UsageError
from splitbrain.base.words import format_count
from splitbrain.harness.campaigns.executors import choose_jobs, open_workers
from splitbrain.harness.campaigns.planned_runs import PlannedRun, WorkerContext, WorkerResult
from splitbrain.harness.campaigns.runner import Campaign, run_campaign
from splitbrain.harness.campaigns.tally import RunTally
from splitbrain.harness.planning.test import Test
from splitbrain.harness.publishing.counterexamples import build_run_counterexample, load_stored, read_result
from splitbrain.harness.publishing.saving import write_reports
from splitbrain.harness.runs.execute import scratch_directory
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.shrink.experiments import Candidate, TrialOutcome
from splitbrain.harness.shrink.finding import Wanted
from splitbrain.harness.shrink.regression import format_plan
from splitbrain.harness.shrink.summary import describe_trials
from splitbrain.harness.shrink.trials import ShrinkTrials, Trial
from splitbrain.plan import Plan
from splitbrain.plan.plan import read_plan
from splitbrain.reports.counterexample import Counterexample, build_counterexample
from splitbrain.reports.counterexample.stored import EXPERIMENTS_FILE, read_experiments
from splitbrain.verdicts.result import Result

REAL_LIMIT_S: Final = 300.0
SIMULATED_LIMIT_S: Final = 60.0


@dataclass(frozen=True, kw_only=True)
class ShrunkFinding:
    """A finding after shrinking.

    Attributes:
        run: A failing run of the shrunk plan; the finding itself if it did not reproduce.
        result, counterexample: Those of `run`. `counterexample.tried` summarizes the trials.
        trials: How many trials were checked.
        is_interrupted: Whether Ctrl-C ended them.
    """

    run: Run
    result: Result
    counterexample: Counterexample
    trials: int = 0
    is_interrupted: bool = False


def shrink_finding(
    run: Run,
    test: Test,
    store: Path,
    *,
    time_limit_s: float | None = None,
    jobs: int | None = None,
    executor: str | None = None,
    anomaly: str | None = None,
) -> ShrunkFinding:
    """Reproduce and shrink a stored violation. The reports of the original and the shrunk run summarize the trials.

    A finding that does not reproduce is still a finding: it is returned as it is. Call this in the main thread.

    Args:
        test: Its test, with the passwords that `run` does not store.
        store: Gets the shrunk run, but no line in its index.
        time_limit_s: None for the default.
        jobs, executor: As for `open_workers`. Without `jobs`, as many trials run concurrently as in a hunt.
        anomaly: The name of the anomaly that must remain; None for the most serious one.

    Raises:
        UsageError: The run shows no such anomaly.
        InfrastructureError: No trial could be executed.
        StoreError: The shrunk run cannot be written.
    """
    default_s = SIMULATED_LIMIT_S if test.environment.is_simulated else REAL_LIMIT_S
    campaign = _TrialCampaign(open_trials(run, test, time_limit_s or default_s, anomaly))
    with scratch_directory(in_memory=False) as scratch:
        with open_workers(jobs or choose_jobs(test, executor), executor, [test.plan]) as workers:
            campaign_result = run_campaign(campaign, workers, scratch)
        if campaign_result.error is not None:
            campaign.last_error = str(campaign_result.error)
        if campaign.last_error and not campaign.trials.runs:
            raise InfrastructureError(f"No trial could be checked: {campaign.last_error}")
        shrunk = _store_result(run, campaign, store, is_interrupted=campaign_result.is_interrupted)
    return replace(shrunk, trials=campaign.trials.runs, is_interrupted=campaign_result.is_interrupted)


def open_trials(run: Run, test: Test, time_limit_s: float, anomaly: str | None = None) -> ShrinkTrials:
    """Read a stored violation, and return its search. The arguments are as for `shrink_finding`."""
    result = read_result(run)
    wanted = Wanted.choose(result, anomaly)
    stored = load_stored(run, result)
    history = stored.sources.history
    if history is None:
        raise UsageError(f"{run.path}: its history cannot be read. {stored.history_error}")
    counterexample = build_counterexample(result, stored.sources)
    return ShrinkTrials(test, _read_exact_plan(run, test), result, history, counterexample, wanted, time_limit_s)


def _read_exact_plan(run: Run, test: Test) -> Plan:
    """Return the plan with the faults that the run sampled."""
    plan = test.plan
    if not run.file("exact.json").is_file():
        return plan
    exact = read_plan(run.file("exact.json"))
    # The run may be untrusted, and only `plan` has been checked.
    if test.environment.attaches and not set(exact.nemesis) <= set(plan.nemesis):
        raise UsageError(f"{run.path}: exact.json has fault types that plan.json does not have.")
    return msgspec.structs.replace(plan, faults=exact.faults)


@dataclass(frozen=True, kw_only=True)
class _TrialRun(PlannedRun[TrialOutcome]):
    """One trial.

    Attributes:
        keeps_failure: Whether it gets reports, and is stored, if it shows the finding.
    """

    trial: Trial
    wanted: Wanted
    keeps_failure: bool

    is_always_stored: ClassVar[bool] = False

    def make(self, context: WorkerContext) -> WorkerResult[TrialOutcome]:
        test = prepare_test(self.plan, base_image=self.base_image)
        only_for = None if self.trial.is_confirmation else self.wanted.guarantees
        finished = context.execute(test, is_search=True, only_for=only_for)
        outcome = self.wanted.classify(finished.result)
        return context.conclude(finished, outcome, should_store=self.keeps_failure and outcome == "same")


class _TrialCampaign(Campaign):
    """Executes the runs that `ShrinkTrials` requests.

    Attributes:
        failing: A failing run of each candidate that has one; of its confirmation, if possible.
        last_error: Why the latest run could not be executed or checked.
    """

    leaves_manifest = False
    summary_directory = "trials"

    def __init__(self, trials: ShrinkTrials) -> None:
        self.trials = trials
        self.failing: dict[Candidate | None, Run] = {}
        self.last_error = ""

    def is_late(self, *, has_workers: bool = True) -> bool:
        return self.trials.time_left_s <= 0

    def next_run(self) -> _TrialRun | None:
        trial = self.trials.begin_next()
        if trial is None:
            return None
        return _TrialRun(
            name="shrinking",
            plan=prepare_test(trial.plan, base_image=self.trials.test.base_image).plan,
            base_image=self.trials.test.base_image,
            trial=trial,
            wanted=self.trials.wanted,
            keeps_failure=trial.is_confirmation or trial.candidate not in self.trials.failed,
        )

    def describe_progress(self, _total: RunTally) -> str:
        trials = self.trials
        state = "it has not reproduced yet"
        if trials.best is not None:
            state = f"it fails with {len(trials.best.faults)} of {format_count(len(trials.suspects), 'fault')}"
        step = "confirming" if trials.confirmation.begun else "shrinking"
        return f"{step}: {format_count(trials.runs, 'trial')}; {state}"

    def wants_run(self, planned_run: _TrialRun, result: WorkerResult[TrialOutcome]) -> bool:
        trial = planned_run.trial
        is_better = trial.is_confirmation and not self.is_late()  # the time limit interrupts the last runs
        return result.facts == "same" and (is_better or trial.candidate not in self.failing)

    def add(self, planned_run: _TrialRun, result: WorkerResult[TrialOutcome]) -> None:
        trial = planned_run.trial
        outcome = result.facts or "unknown"
        self.last_error = result.reason if outcome == "unknown" else ""
        if result.run is not None:
            self.failing[trial.candidate] = result.run
        self.trials.add(trial, outcome)


def _store_result(finding: Run, campaign: _TrialCampaign, store: Path, *, is_interrupted: bool) -> ShrunkFinding:
    """Copy a failing run of the resulting plan into the store. Both it and the finding say what was tried."""
    trials = campaign.trials
    sentences = describe_trials(trials)
    if campaign.last_error:
        sentences += (f"The last trial was not checked: {campaign.last_error}",)
    if is_interrupted:
        sentences += ("Shrinking was interrupted.",)
    if not trials.runs:  # what an earlier search has stored stays
        result = read_result(finding)
        counterexample = msgspec.structs.replace(build_run_counterexample(finding, result), tried=sentences)
        return ShrunkFinding(run=finding, result=result, counterexample=counterexample)
    comments = [f"A regression test for {trials.wanted.name}, written by `splitbrain shrink`.", *sentences]
    if trials.best is None:
        if trials.test.environment.is_simulated:  # its seed reproduces it
            plan = msgspec.structs.replace(trials.test.plan, stop_on_violation=trials.stops_early)
            finding.write(SHRUNK_PLAN_FILE, format_plan(plan, trials.test, comments).encode())
        return _annotate(finding, finding, sentences)
    run = _copy_run(campaign.failing[trials.best], store)
    run.write(SHRUNK_PLAN_FILE, format_plan(trials.build_final_plan(trials.best), trials.test, comments).encode())
    with suppress(StoreError):  # the finding may be in another user's directory
        _annotate(finding, finding, (*sentences, f"The shrunk plan is {run.plan_path}."))
    return _annotate(run, finding, sentences)


def _annotate(run: Run, finding: Run, sentences: tuple[str, ...]) -> ShrunkFinding:
    """Store what was tried with a run, and write its reports again."""
    tried = msgspec.structs.replace(read_experiments(finding), sentences=sentences)
    if run != finding:
        tried = msgspec.structs.replace(tried, instruments="")
    run.write(EXPERIMENTS_FILE, msgspec.json.encode(tried))
    result = read_result(run)
    return ShrunkFinding(run=run, result=result, counterexample=write_reports(run, result))


def _copy_run(source: Run, store: Path) -> Run:
    run = create_run(store, source.plan())
    try:
        shutil.copytree(source.path, run.path, ignore=shutil.ignore_patterns("record.jsonl"), dirs_exist_ok=True)
    except OSError as error:
        raise StoreError(f"{run.path}: the shrunk run cannot be copied there: {error}.") from error
    return run
