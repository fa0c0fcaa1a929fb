"""Reproduces a finding, shrinks it to the faults that it needs, and records the experiments.

    reduced = shrink_finding(run, plan, store)
    reduced.counterexample.tried     # "Needs a kill of the leader; 0 of 8 runs fail without it."

A simulated run is deterministic, so it also loses operations, clients and nodes (`harness/shrink/shrinker.py`). On a
real cluster, only the faults and the length of the run are shrunk (`harness/shrink/experiments.py`).
"""

from __future__ import annotations

import shutil
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import msgspec

from splitbrain.archive.store import Run, create_run
from splitbrain.base import clock
from splitbrain.base.errors import SplitbrainError, StoreError, UsageError
from splitbrain.base.words import format_count
from splitbrain.harness.campaigns.executors import open_workers
from splitbrain.harness.campaigns.planned_runs import PlannedRun, WorkerContext, WorkerResult
from splitbrain.harness.campaigns.runner import Campaign, run_campaign
from splitbrain.harness.campaigns.tally import RunTally
from splitbrain.harness.planning.test import Test
from splitbrain.harness.publishing.counterexamples import build_run_counterexample, list_finished, read_result
from splitbrain.harness.publishing.saving import begin_run, save_run, write_reports
from splitbrain.harness.runs.execute import execute, execute_in_scratch, scratch_directory
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.shrink.candidates import WantedAnomalies, choose_anomalies, find_wanted
from splitbrain.harness.shrink.experiments import SINGLES_MAX, Experiments, TrialCount, TrialOutcome, describe_control
from splitbrain.harness.shrink.regression import name_test, render_test
from splitbrain.harness.shrink.search import reseed
from splitbrain.harness.shrink.shrinker import PlanSize, ShrinkResult, run_exactly, shrink_run
from splitbrain.harness.shrink.suspects import (
    Excerpt,
    Suspect,
    build_short_plan,
    describe_fault,
    find_suspects,
    guess_excerpts,
    target_by_roles,
)
from splitbrain.history.reader import read_history
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.plan import Plan
from splitbrain.plan.plan import COMMAND_TABLES, read_plan
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.counterexample.stored import EXPERIMENTS_FILE, ExperimentResults, read_experiments
from splitbrain.verdicts.anomalies import list_anomalies
from splitbrain.verdicts.result import Result

REAL_LIMIT_S: Final = 300.0
SIMULATED_LIMIT_S: Final = 60.0
SIMULATED_CONTROLS: Final = 8
"""With how many seeds a shrunk simulated run is rerun without each of its faults."""
ReportLine = Callable[[str], None]


@dataclass(frozen=True, kw_only=True)
class ShrunkFinding:
    """A finding after shrinking.

    Attributes:
        run: A failing run of the shrunk plan; the finding itself if it did not reproduce.
        result, counterexample: The result and the counterexample of `run`. `counterexample.tried` summarizes the
            experiments.
        shrunk: For a simulated run: the sizes before and after.
        is_interrupted: Whether Ctrl-C ended the experiments.
    """

    run: Run
    result: Result
    counterexample: Counterexample
    shrunk: ShrinkResult | None = None
    is_interrupted: bool = False

    @property
    def plan_path(self) -> Path:
        """The file for `splitbrain run`."""
        return self.run.path / "plan.json"


def shrink_finding(
    run: Run,
    plan: Plan,
    store: Path,
    *,
    time_limit_s: float | None = None,
    jobs: int | None = None,
    executor: str | None = None,
    base_image: str | None = None,
    anomaly: str | None = None,
    report: ReportLine = lambda _line: None,
) -> ShrunkFinding:
    """Confirm and shrink a stored violation. The reports of the original and the shrunk run list the experiments.

    A finding that does not reproduce is still a finding: it is returned as it is. Call this in the main thread.

    Args:
        plan: Its plan, with the passwords that `run` does not store.
        store: Gets the shrunk run, but no line in its index.
        time_limit_s: None for the default. In the simulation, it counts CPU time.
        jobs, executor: As for `open_workers`. A simulated run is shrunk on this machine.
        base_image: As in `PlannedRun`.
        anomaly: The name of the anomaly that must remain; None for the most serious one.
        report: Called with a line of progress.

    Raises:
        UsageError: The run shows no such anomaly.
        StoreError: The shrunk run cannot be written.
    """
    result = read_result(run)
    wanted = choose_anomalies(result, anomaly)
    if not environment_traits(plan.on).is_simulated:
        campaign = _TrialCampaign(run, plan, wanted, base_image, report)
        return _shrink_real(campaign, store, time_limit_s or REAL_LIMIT_S, jobs, executor)
    try:
        test = prepare_test(_read_exact_plan(run, plan))
        _, anomaly_name = min(wanted)  # all wanted anomalies have the same name
        reduced = shrink_simulated(test, store, time_limit_s, jobs, anomaly_name, report)
    except KeyboardInterrupt:
        return ShrunkFinding(
            run=run, result=result, counterexample=build_run_counterexample(run, result), is_interrupted=True
        )
    except StoreError:
        raise
    except SplitbrainError as error:
        return _annotate(run, ExperimentResults(sentences=(f"It was not shrunk. {error}",)))
    with suppress(StoreError):  # the finding may be in another user's directory
        _annotate(run, ExperimentResults(sentences=reduced.counterexample.tried))
    if recovery := read_experiments(run).recovery:  # it explains the limit in the shrunk plan
        tried = msgspec.structs.replace(read_experiments(reduced.run), recovery=recovery)
        reduced.run.write(EXPERIMENTS_FILE, msgspec.json.encode(tried))
        return replace(reduced, counterexample=write_reports(reduced.run, reduced.result))
    return reduced


def _read_exact_plan(run: Run, plan: Plan) -> Plan:
    """Return the plan with the faults that the run sampled, and in the simulation with its operations."""
    if not run.file("exact.json").is_file():
        return plan
    exact = read_plan(run.file("exact.json"))
    # The run may be untrusted, and only `plan` has been checked.
    if environment_traits(plan.on).attaches and not set(exact.nemesis) <= set(plan.nemesis):
        raise UsageError(f"{run.path}: exact.json has fault types that plan.json does not have.")
    checked = {
        name: getattr(plan, name) for name in ("system", "on", "options", "groups", "custom_faults", *COMMAND_TABLES)
    }
    return msgspec.structs.replace(exact, **checked)


def _build_tried(sentences: tuple[str, ...], faults: Sequence[str]) -> ExperimentResults:
    """Record the ids of the remaining `faults` for the counterexample, unless there are too many to try one by one."""
    if len(faults) > SINGLES_MAX:
        return ExperimentResults(sentences=sentences, faults=None)
    return ExperimentResults(sentences=sentences, faults=tuple(faults))


def _annotate(run: Run, tried: ExperimentResults) -> ShrunkFinding:
    """Store what was tried with a run, and write its reports again."""
    tried = msgspec.structs.replace(read_experiments(run), sentences=tried.sentences, faults=tried.faults)
    run.write(EXPERIMENTS_FILE, msgspec.json.encode(tried))
    result = read_result(run)
    return ShrunkFinding(run=run, result=result, counterexample=write_reports(run, result))


# ── on a real cluster ────────────────────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True, kw_only=True)
class _TrialRun(PlannedRun[TrialOutcome]):
    """One run of an excerpt."""

    excerpt: Excerpt
    wanted: WantedAnomalies

    def make(self, context: WorkerContext) -> WorkerResult[TrialOutcome]:
        finished = context.execute(prepare_test(self.plan, base_image=self.base_image))
        trial = _classify(finished, self.wanted)
        return context.conclude(finished, trial, should_store=trial == "same")


def _classify(finished: FinishedRun, wanted: WantedAnomalies) -> TrialOutcome:
    outcome = finished.result.outcome
    if outcome == "violation":
        return "other" if find_wanted(finished, wanted) is None else "same"
    # A run of a few seconds may cover too little to be valid. It still had its chance to fail.
    has_run = outcome == "valid" or (outcome == "untested" and finished.result.counts.ok > 0)
    return "none" if has_run else "unknown"


class _TrialCampaign(Campaign):
    """Executes the runs that `Experiments` requests.

    Attributes:
        finding, plan: The failing run, and its plan.
        suspects: Its faults.
        failing: The latest failing run of each excerpt.
        last_error: Why the latest run could not be executed or checked.
    """

    leaves_manifest = False

    def __init__(
        self, finding: Run, plan: Plan, wanted: WantedAnomalies, base_image: str | None, report: ReportLine
    ) -> None:
        self.finding = finding
        self.plan = plan
        self.failing: dict[Excerpt, Run] = {}
        self.last_error = ""
        self._wanted = wanted
        self._base_image = base_image
        self._report = report
        exact = _read_exact_plan(finding, plan)
        self.suspects = find_suspects(exact, read_history(finding.history_path).fault_events)
        first_s, last_s = _find_witness_s(finding, wanted)
        guesses = guess_excerpts(self.suspects, first_s, last_s, plan.time_limit_s)
        self.experiments = Experiments(guesses, last_s)

    def next_run(self) -> _TrialRun | None:
        excerpt = self.experiments.begin_next()
        if excerpt is None:
            return None
        return _TrialRun(
            name="shrinking",
            plan=build_short_plan(self.plan, excerpt),
            base_image=self._base_image,
            excerpt=excerpt,
            wanted=self._wanted,
        )

    def describe_progress(self, _total: RunTally) -> str:
        return ""  # `add` reports each trial

    def add(self, planned_run: _TrialRun, result: WorkerResult[TrialOutcome]) -> None:
        trial = result.facts or "unknown"
        self.experiments.add(planned_run.excerpt, trial)
        self.last_error = result.reason if trial == "unknown" else ""
        if trial == "same" and result.run is not None:
            self.failing[planned_run.excerpt] = result.run
        count = self.experiments.counts[planned_run.excerpt]
        kinds = ", ".join(fault.planned.kind for fault in planned_run.excerpt.faults) or "no fault"
        if len(planned_run.excerpt.faults) > SINGLES_MAX:
            kinds = format_count(len(planned_run.excerpt.faults), "fault")
        self._report(f"with {kinds} in {planned_run.plan.time_limit_s:g} s: {count.failures} of {count.runs} runs fail")


def _find_witness_s(run: Run, wanted: WantedAnomalies) -> tuple[float, float]:
    """Return when the witness began and ended. An anomaly without operations, such as a crash, spans the whole run."""
    result = run.result()
    counterexample = build_run_counterexample(run, result)
    if counterexample.operations and wanted == choose_anomalies(result):
        # The counterexample has searched for the shortest example.
        times_ns = [op.start_ns for op in counterexample.witness] + [op.stop_ns for op in counterexample.witness]
    else:
        anomalies = [numbered.anomaly for numbered in list_anomalies(result)]
        anomaly = next(anomaly for anomaly in anomalies if (anomaly.guarantee, anomaly.name) in wanted)
        events = read_history(run.history_path).events
        times_ns = [events[index].time for index in anomaly.ops]
    known_ns = [time_ns for time_ns in times_ns if time_ns is not None]
    if not known_ns:
        return 0.0, result.duration_ns / 1e9
    return min(known_ns) / 1e9, max(known_ns) / 1e9


def _shrink_real(
    trials: _TrialCampaign, store: Path, limit_s: float, jobs: int | None, executor: str | None
) -> ShrunkFinding:
    def end() -> None:
        trials.is_over = True

    timer = threading.Timer(limit_s, end)
    with scratch_directory(in_memory=False) as scratch:
        with open_workers(jobs, executor, [trials.plan]) as workers:
            timer.start()
            try:
                campaign_result = run_campaign(trials, workers, scratch)
            finally:
                timer.cancel()
        if campaign_result.error is not None:
            trials.last_error = str(campaign_result.error)
        reduced = _store_best_trial(trials, store)
    return replace(reduced, is_interrupted=campaign_result.is_interrupted)


def _store_best_trial(trials: _TrialCampaign, store: Path) -> ShrunkFinding:
    """Copy the best excerpt's failing run into the store. Both it and the finding get the experiments' results."""
    best = trials.experiments.best
    sentences = _describe_trials(trials)
    if best is None or best not in trials.failing:
        return _annotate(trials.finding, ExperimentResults(sentences=sentences))
    with suppress(StoreError):  # the finding may be in another user's directory
        original_ids = [fault.window.id for fault in best.faults]
        _annotate(trials.finding, _build_tried(sentences, original_ids))
    reduced_run = _copy_run(trials.failing[best], store)
    reduced_run.write(EXPERIMENTS_FILE, msgspec.json.encode(read_experiments(trials.finding)))
    reduced_ids = [fault.fault for fault in reduced_run.result().faults]
    return _annotate(reduced_run, _build_tried(sentences, reduced_ids))


def _copy_run(source: Run, store: Path) -> Run:
    run = create_run(store, source.plan())
    try:
        shutil.copytree(source.path, run.path, ignore=shutil.ignore_patterns("record.jsonl"), dirs_exist_ok=True)
    except OSError as error:
        raise StoreError(f"{run.path}: the shrunk run cannot be copied there: {error}.") from error
    return run


def _describe_trials(trials: _TrialCampaign) -> tuple[str, ...]:
    best = trials.experiments.best
    if best is None:
        sentences = [_describe_not_reproduced(trials.experiments)]
    else:
        sentences = _describe_best(trials, best)
    if trials.last_error:
        sentences.append(f"The last run was not checked: {trials.last_error}")
    return tuple(sentences)


def _describe_not_reproduced(experiments: Experiments) -> str:
    runs = sum(count.runs for count in experiments.counts.values())
    if not runs:
        return "It was not rerun. It is still a violation."
    return f"It did not reproduce in {format_count(runs, 'run')}. It is still a violation."


def _describe_best(trials: _TrialCampaign, best: Excerpt) -> list[str]:
    """Describe how often the best excerpt fails, and what happens without each of its faults."""
    experiments = trials.experiments
    count = experiments.counts[best]
    repeats = f"again in {count.failures} of {format_count(count.runs, 'run')}"
    if not best.faults:
        return [f"Needs no fault: without any, it fails {repeats}."]

    all_faults = format_count(len(trials.suspects), "fault")
    if len(best.faults) == len(trials.suspects):
        sentences = [f"With its {all_faults}, it fails {repeats}."]
    else:
        sentences = [f"With {len(best.faults)} of {all_faults}, it fails {repeats}."]
    if len(best.faults) <= SINGLES_MAX:
        needed = experiments.find_needed()
        for fault, name in zip(best.faults, _name_faults(best.faults, trials.plan), strict=True):
            control = experiments.counts[best.without(fault)]
            sentences.append(describe_control(name, control, is_certain=fault in needed))
    return sentences


def _name_faults(faults: Sequence[Suspect], plan: Plan) -> list[str]:
    """Name each fault by the roles of its targets. Faults that would have the same name are numbered."""
    names = [describe_fault(fault) for fault in target_by_roles(faults, plan.node_names())]
    distinct_names = []
    for number, name in enumerate(names, 1):
        if names.count(name) > 1:
            distinct_names.append(f"{name} (fault {number})")
        else:
            distinct_names.append(name)
    return distinct_names


# ── in the simulation ────────────────────────────────────────────────────────────────────────────────────────────────


def shrink_simulated(
    test: Test, store: Path, limit_s: float | None, jobs: int | None, anomaly: str | None, report: ReportLine
) -> ShrunkFinding:
    """Shrink a simulated test that fails, and store the shrunk run with a listing and a Python test.

    The arguments are as for `shrink_finding`.

    Raises:
        UsageError: The test does not fail.
        SplitbrainError: It is not deterministic.
    """
    reported: set[str] = set()

    def report_size(_step: str, plan: Plan) -> None:
        size = PlanSize.of(plan).describe()
        if size not in reported:
            reported.add(size)
            report(f"still fails with {size}")

    failing = run_exactly(test)
    wanted = choose_anomalies(failing.result, anomaly)
    budget_s = limit_s or SIMULATED_LIMIT_S
    shrunk, small_test = shrink_run(failing, wanted, budget_s, jobs or 1, report_size)
    small = execute(small_test, begin_run(small_test, store), record="messages")
    remaining = find_wanted(small, wanted)
    if remaining is None:
        raise SplitbrainError(f"The shrunk plan failed a moment ago, but now its run is {small.result.outcome}.")
    run = small.run
    facts = {**shrunk.to_facts(remaining), "run": str(run.path)}
    sentences = _run_controls(small, wanted, budget_s)
    tried = _build_tried(sentences, [fault.fault for fault in small.result.faults])
    run.write("counterexample.txt", list_finished(small, remaining).encode())
    run.write(f"{name_test(remaining)}.py", render_test(small.plan, remaining).encode())
    run.write("shrunk.json", msgspec.json.format(msgspec.json.encode(facts), indent=1))  # the HTML report shows it
    run.write(EXPERIMENTS_FILE, msgspec.json.encode(tried))
    kept = save_run(small, store, index=False)
    return ShrunkFinding(run=kept.run, result=kept.result, counterexample=kept.counterexample, shrunk=shrunk)


def _run_controls(small: FinishedRun, wanted: WantedAnomalies, budget_s: float) -> tuple[str, ...]:
    """Run a shrunk plan without each of its faults, with its own seed and with others.

    No run begins after `budget_s` CPU seconds: a search that timed out may have left a long plan.
    """
    deadline_ns = clock.cpu_ns() + round(budget_s * 1e9)
    assert small.history is not None
    plan = small.plan
    if not plan.faults:
        return ("Needs no fault: it fails without any.",)
    sentences = [f"With this seed and {format_count(len(plan.faults), 'fault')}, it always fails."]
    suspects = find_suspects(plan, small.history.fault_events)
    if len(suspects) > SINGLES_MAX:
        return tuple(sentences)
    for suspect, name in zip(suspects, _name_faults(suspects, plan), strict=True):
        other_faults = tuple(fault for fault in plan.faults if fault is not suspect.planned)
        control = msgspec.structs.replace(plan, faults=other_faults)
        count = TrialCount()
        for number in range(SIMULATED_CONTROLS):
            if clock.cpu_ns() > deadline_ns:
                break
            test = prepare_test(reseed(control, number), system=small.test.system, workload=small.test.workload)
            count.runs += 1
            if find_wanted(execute_in_scratch(test), wanted) is not None:
                count.failures += 1
        sentences.append(describe_control(name, count, is_certain=count.runs == SIMULATED_CONTROLS))
    return tuple(sentences)
