"""Turns the candidates of `experiments.py` into runs, and confirms the best one.

    search ├─ short trials of many candidates ─┤ confirmation ├─ a few ordinary runs of the resulting plan ─┤

The search chooses a candidate because it has failed, so its trials overstate how often it fails. The confirmation uses
fresh runs, so its rate is unbiased. On real nodes, these are also longer than the trials, so that the plan fails
reliably, and can be valid once the bug is fixed. In the simulation, the confirmation reruns the seed that failed.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

import msgspec

from splitbrain.base import clock
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.planning.resolve import can_stop_early
from splitbrain.harness.planning.test import Test
from splitbrain.harness.publishing.counterexamples import build_counterexample_within
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.shrink.experiments import REAL, SIMULATED, Candidate, Experiments, TrialCount, TrialOutcome
from splitbrain.harness.shrink.finding import Wanted
from splitbrain.harness.shrink.suspects import find_suspects, guess_causes
from splitbrain.history import History
from splitbrain.plan import Plan
from splitbrain.reports.counterexample import Counterexample
from splitbrain.verdicts.result import Result

CONFIRMING_RUNS: Final = 4
FINAL_LENGTHS: Final = 4
FINAL_LENGTH_S_MIN: Final = 20.0
"""On real nodes, the resulting plan lasts for FINAL_LENGTHS trials, and at least this long."""
RESERVED_SHARE_MAX: Final = 1 / 3
SIMULATED_RESERVED_SHARE: Final = 1 / 10
"""The fraction of the time limit that is reserved for the confirmation."""


@dataclass(frozen=True)
class Trial:
    """One run of a candidate. Its plan is not resolved yet."""

    candidate: Candidate
    plan: Plan
    is_confirmation: bool = False


class ShrinkTrials:
    """Shrinks one finding. Call `begin_next`, execute the trial, and pass its outcome to `add`.

    Args:
        test: The failing run's.
        exact: Its plan, with the faults that it sampled.
        result, history, counterexample: What it recorded and showed.
        time_limit_s: On the clock `now_ns`, from now on.

    Attributes:
        suspects: The faults of the failing run.
        failed: The plan of the first failing trial of each candidate.
        confirmation: The runs of the resulting plan.
        stops_early: Whether trials stop at their first violation.
        is_complete: Whether the search ended because more trials would add little.
    """

    def __init__(
        self,
        test: Test,
        exact: Plan,
        result: Result,
        history: History,
        counterexample: Counterexample,
        wanted: Wanted,
        time_limit_s: float,
        now_ns: Callable[[], int] = clock.monotonic_ns,
    ) -> None:
        self.test = test
        self.wanted = wanted
        self.suspects = find_suspects(exact, history.fault_events)
        is_shown = wanted == Wanted.choose(result)  # a counterexample is of the most serious finding
        start_ns, end_ns = (is_shown and counterexample.context_ns) or (0, result.duration_ns)
        guesses = guess_causes(self.suspects, start_ns / 1e9, end_ns / 1e9)
        self.experiments = Experiments(test.plan, guesses, SIMULATED if test.environment.is_simulated else REAL)
        self.failed: dict[Candidate, Plan] = {}
        self.confirmation = TrialCount()
        self.is_complete = False
        # Stop early only if no other anomaly can end a trial first, or if the failing run was stopped that way too.
        self.stops_early = test.plan.stop_on_violation or (wanted.is_alone(result) and can_stop_early(test))
        self._deadline_ns = now_ns() + round(time_limit_s * 1e9)
        self._time_limit_s = time_limit_s
        self._now_ns = now_ns
        self._is_searching = True
        self._chosen: Candidate | None = None

    @property
    def time_left_s(self) -> float:
        return (self._deadline_ns - self._now_ns()) / 1e9

    @property
    def runs(self) -> int:
        """How many trials were checked."""
        return self.confirmation.runs + sum(count.runs for count in self.experiments.counts.values())

    @property
    def best(self) -> Candidate | None:
        """The simplest candidate that reproduces the finding; None if none has."""
        return self._chosen or self.experiments.best

    def begin_next(self) -> Trial | None:
        """Return the trial to run now; None if there is none until a running one has ended."""
        experiments = self.experiments
        if self._is_searching and self.time_left_s > self._reserve_s() and not experiments.has_given_up:
            if (candidate := experiments.choose_next()) is not None:
                seed = self.test.plan.seed + experiments.begin(candidate)
                return Trial(candidate, self.build_plan(candidate, seed))
            if any(count.running for count in experiments.counts.values()):
                return None
            self.is_complete = True
        self._is_searching = False
        self._chosen = self.best  # a trial that is still running no longer changes it
        return self._begin_confirmation()

    def _begin_confirmation(self) -> Trial | None:
        best = self.best
        if best is None or self.time_left_s <= 0:
            return None
        plan = self.build_final_plan(best)
        if self.test.environment.is_simulated:
            if self.confirmation.begun:
                return None
        elif self.confirmation.begun == CONFIRMING_RUNS or plan.time_limit_s > self.time_left_s:
            return None  # a run that has no time to finish would count only if it failed early
        else:
            plan = msgspec.structs.replace(plan, seed=plan.seed + self.runs + self.confirmation.begun)
        self.confirmation.running += 1
        return Trial(best, plan, is_confirmation=True)

    def _reserve_s(self) -> float:
        """Return the time for the confirmation. Its runs are concurrent, and most of them end early."""
        best = self.best
        if best is None:
            return 0.0
        if self.test.environment.is_simulated:
            return SIMULATED_RESERVED_SHARE * self._time_limit_s
        return min(2 * self.build_final_plan(best).time_limit_s, RESERVED_SHARE_MAX * self._time_limit_s)

    def add(self, trial: Trial, outcome: TrialOutcome) -> None:
        """Count the result of a trial from `begin_next`."""
        if trial.is_confirmation:
            self.confirmation.add(outcome)
            return
        self.experiments.add(trial.candidate, outcome)
        if outcome == "same":
            self.failed.setdefault(trial.candidate, trial.plan)

    def build_plan(self, candidate: Candidate, seed: int) -> Plan:
        """Return the failing run's plan with only the faults and the length of a candidate."""
        plan = self.test.plan
        is_permanent = any(find_fault(fault.kind).damage == "permanent" for fault in candidate.faults)
        repeats = bool(candidate.faults) and not is_permanent and plan.operations is None
        return msgspec.structs.replace(
            plan,
            seed=seed,
            faults=candidate.faults,
            repeat_faults=repeats or msgspec.UNSET,
            time_limit_s=candidate.length_s,
            failover_wait_s=msgspec.UNSET,
            combine=plan.combine and sum(not fault.scenario for fault in candidate.faults) > 1,
            stop_on_violation=self.stops_early,
            watch_files=False,  # only a hunt needs that. It slows the servers
        )

    def build_final_plan(self, best: Candidate) -> Plan:
        """Return the plan that results from a candidate which has failed."""
        plan = self.failed[best]
        if self.test.environment.is_simulated:
            return plan
        length_s = min(max(FINAL_LENGTHS * best.length_s, FINAL_LENGTH_S_MIN), self.experiments.length_s_max)
        return self.build_plan(replace(best, length_s=length_s), plan.seed)


def shrink_here(finished: FinishedRun, cpu_limit_s: float) -> tuple[ShrinkTrials, FinishedRun | None]:
    """Shrink a simulated run in this process, where its system and workload may be objects of the caller.

    Returns:
        The search, and a failing run of its result; None if nothing has reproduced.
    """
    test = finished.test
    assert finished.exact is not None and finished.history is not None
    result, history = finished.result, finished.history
    wanted = Wanted.choose(result)
    counterexample = build_counterexample_within(None, result, history)
    trials = ShrinkTrials(test, finished.exact, result, history, counterexample, wanted, cpu_limit_s, clock.cpu_ns)
    failing: dict[Candidate | None, FinishedRun] = {}
    while (trial := trials.begin_next()) is not None:
        rerun = execute_in_scratch(prepare_test(trial.plan, system=test.system, workload=test.workload))
        outcome = wanted.classify(rerun.result)
        trials.add(trial, outcome)
        if outcome == "same":
            failing.setdefault(trial.candidate, rerun)
    return trials, failing.get(trials.best)
