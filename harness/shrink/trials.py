"""Turns the candidates of `experiments.py` into runs, confirms the best one, and describes the result.

    search ├─ short trials of many candidates ─┤ confirmation ├─ a few ordinary runs of the resulting plan ─┤

The search chooses a candidate because it has failed, so its trials overstate how often it fails. The confirmation does
not. On real nodes, its runs are also longer than the trials, so that the plan fails reliably, and can be valid once the
bug is fixed. In the simulation, it reruns the seed that failed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import msgspec

from splitbrain.base import clock
from splitbrain.base.errors import UsageError, suggest_name
from splitbrain.base.words import format_count
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.planning.resolve import can_stop_early
from splitbrain.harness.planning.test import Test
from splitbrain.harness.publishing.counterexamples import build_counterexample_within
from splitbrain.harness.runs.execute import execute_in_scratch
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.shrink.experiments import FEW_FAULTS, REAL, SIMULATED, Candidate, Experiments, TrialOutcome
from splitbrain.harness.shrink.suspects import Suspects, describe_fault, find_suspects, guess_causes
from splitbrain.history import History
from splitbrain.plan import Plan
from splitbrain.verdicts.anomalies import list_anomalies
from splitbrain.verdicts.result import Finding, Result

CONFIRMING_RUNS: Final = 4
FINAL_LENGTHS: Final = 4
FINAL_LENGTH_S_MIN: Final = 20.0
"""On real nodes, the resulting plan lasts for FINAL_LENGTHS trials, and at least this long."""
CONFIRMING_SHARE_MAX: Final = 1 / 3
"""The largest fraction of the time limit that is reserved for the confirmation."""


class Identity(NamedTuple):
    """What makes anomalies of different runs the same, as in `Anomaly`. A title has only a name."""

    name: str
    guarantee: str = ""
    signature: str = ""


@dataclass(frozen=True)
class Wanted:
    """The finding that a trial must show.

    Attributes:
        name: Its anomaly type, such as "lost-write", or its title, such as "split-brain".
        identities: Its anomalies.
        is_expected: Whether exemptions covered them. If not, an exempted anomaly is another finding.
    """

    name: str
    identities: frozenset[Identity]
    is_expected: bool

    @classmethod
    def choose(cls, result: Result, name: str | None = None) -> Wanted:
        """Return the run's finding that is called `name`, or else the one that heads its report.

        Raises:
            UsageError: It has none.
        """
        identities = _identify(result)
        if not identities or not result.findings:
            raise UsageError(f"Nothing to shrink: the run is {result.outcome}, and shows no anomaly.")
        name = name or _list_findings(result)[0].kind.name
        names = {identity.name for identity in identities}
        if name not in names:
            raise UsageError(f"The run shows no anomaly {name!r}.{suggest_name(name, names)}")
        named = frozenset(identity for identity in identities if identity.name == name)
        return cls(name, named, is_expected=name not in _list_unexpected(result))

    @property
    def guarantees(self) -> frozenset[str]:
        return frozenset(identity.guarantee for identity in self.identities)

    def classify(self, result: Result) -> TrialOutcome:
        """Return whether a trial shows the finding."""
        if result.outcome == "violation":
            counts = self.is_expected or self.name in _list_unexpected(result)
            return "same" if counts and self.identities & _identify(result) else "other"
        # A run of a few seconds may cover too little to be valid. It still had its chance to fail.
        return "none" if result.failure is None and result.counts.ok > 0 and not result.interrupted else "unknown"


def _list_findings(result: Result) -> list[Finding]:
    return [*(title.finding for title in result.titles), *result.findings]


def _list_unexpected(result: Result) -> set[str]:
    return {finding.kind.name for finding in _list_findings(result) if finding.guaranteed is not False}


def _identify(result: Result) -> set[Identity]:
    identities = {Identity(title.finding.kind.name) for title in result.titles}
    for each in list_anomalies(result):
        if each.verdict.answer == "invalid":
            identities.add(Identity(each.anomaly.name, each.anomaly.guarantee, each.anomaly.signature))
    return identities


@dataclass(frozen=True)
class Trial:
    """One run of a candidate. Its plan has `repeat_faults`, and so is not resolved yet."""

    candidate: Candidate
    plan: Plan
    is_confirmation: bool = False


class ShrunkPlan(NamedTuple):
    """The resulting plan, and how many of its runs failed."""

    plan: Plan
    failures: int
    runs: int


class Trials:
    """Shrinks one finding. Call `begin_next`, execute the trial, and pass its outcome to `add`.

    Args:
        test: The failing run's.
        exact: Its plan, with the faults that it sampled.
        result, history: Its verdict and its history.
        time_limit_s: On the clock `now_ns`, from the first trial on.

    Attributes:
        suspects: The faults of the failing run.
        failed: The first failing trial of each candidate.
    """

    def __init__(
        self,
        test: Test,
        exact: Plan,
        result: Result,
        history: History,
        wanted: Wanted,
        time_limit_s: float,
        now_ns: Callable[[], int] = clock.monotonic_ns,
    ) -> None:
        self.wanted = wanted
        self.suspects = find_suspects(exact, history.fault_events)
        self.failed: dict[Candidate, Trial] = {}
        self._test = test
        self._is_simulated = test.environment.is_simulated
        guesses = guess_causes(self.suspects, *_find_context_s(result, history, wanted))
        self.experiments = Experiments(test.plan, guesses, SIMULATED if self._is_simulated else REAL)
        # Another anomaly must not end a trial before the wanted one shows, unless it did not in the failing run either.
        is_alone = _list_unexpected(result) == {wanted.name}
        self._stops_early = test.plan.stop_on_violation or (is_alone and can_stop_early(test))
        self._time_limit_s = time_limit_s
        self._now_ns = now_ns
        self._began_ns = now_ns()
        self._chosen: Candidate | None = None
        self._is_complete = False
        self._confirmations: list[TrialOutcome] = []
        self._confirmations_begun = 0

    @property
    def time_left_s(self) -> float:
        return self._time_limit_s - (self._now_ns() - self._began_ns) / 1e9

    @property
    def runs(self) -> int:
        """How many trials were checked."""
        return len(self._confirmations) + sum(count.runs for count in self.experiments.counts.values())

    @property
    def best(self) -> Candidate | None:
        """The simplest candidate that reproduces the finding; None if none has."""
        return self._chosen or self.experiments.best

    def begin_next(self) -> Trial | None:
        """Return the trial to run now; None if there is none until a running one has ended."""
        experiments = self.experiments
        if experiments.has_given_up or self.time_left_s <= 0:
            return None
        best = self.best
        if self._chosen is None and (best is None or self.time_left_s > self._reserve_s(best)):
            if (candidate := experiments.choose_next()) is not None:
                seed = self._test.plan.seed + experiments.begin(candidate)
                return Trial(candidate, self.build_plan(candidate, seed))
            if any(count.running for count in experiments.counts.values()):
                return None
            self._is_complete = True
        self._chosen = best
        if best is None or self._confirmations_begun == (1 if self._is_simulated else CONFIRMING_RUNS):
            return None
        plan = self._build_final_plan(best)
        if not self._is_simulated:
            if plan.time_limit_s > self.time_left_s:  # it would count only if it failed early
                return None
            plan = msgspec.structs.replace(plan, seed=plan.seed + self.runs + self._confirmations_begun)
        self._confirmations_begun += 1
        return Trial(best, plan, is_confirmation=True)

    def add(self, trial: Trial, outcome: TrialOutcome) -> None:
        """Count the result of a trial from `begin_next`."""
        if not trial.is_confirmation:
            self.experiments.add(trial.candidate, outcome)
            if outcome == "same":
                self.failed.setdefault(trial.candidate, trial)
        elif outcome != "unknown":
            self._confirmations.append(outcome)

    def build_plan(self, candidate: Candidate, seed: int) -> Plan:
        """Return the failing run's plan with only the faults and the length of a candidate."""
        plan = self._test.plan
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
            stop_on_violation=self._stops_early,
            watch_files=False,  # only a hunt needs that. It slows the servers
        )

    def _build_final_plan(self, best: Candidate) -> Plan:
        plan = self.failed[best].plan
        if self._is_simulated:
            return plan
        length_s = min(max(FINAL_LENGTHS * best.length_s, FINAL_LENGTH_S_MIN), self.experiments.length_s_max)
        return self.build_plan(replace(best, length_s=length_s), plan.seed)

    def _reserve_s(self, best: Candidate) -> float:
        """Return the time for the confirmation. Its runs are concurrent, and most of them end early."""
        if self._is_simulated:
            return self._time_limit_s / 20
        return min(2 * self._build_final_plan(best).time_limit_s, CONFIRMING_SHARE_MAX * self._time_limit_s)

    # ── the result ───────────────────────────────────────────────────────────────────────────────────────────────────

    def find_result(self) -> ShrunkPlan | None:
        """Return the resulting plan; None if nothing has reproduced."""
        best = self.best
        if best is None:
            return None
        if self._confirmations:
            return ShrunkPlan(self._build_final_plan(best), self._confirmations.count("same"), len(self._confirmations))
        count = self.experiments.counts[best]
        return ShrunkPlan(self.failed[best].plan, count.failures, count.runs)

    def describe(self) -> tuple[str, ...]:
        """State what the trials showed. A fault is never called necessary, since passing trials cannot prove that."""
        best = self.best
        result = self.find_result()
        if best is None or result is None:
            if not self.runs:
                return ("It was not rerun. It is still a violation.",)
            return (f"It did not reproduce in {format_count(self.runs, 'trial')}. It is still a violation.",)
        plan, failures, runs = result
        count = self.experiments.counts[best]
        rate = f"in {failures} of {format_count(runs, 'run')} of up to {plan.time_limit_s:g} s"
        if self._is_simulated and self._confirmations == ["same"]:
            rate = f"with {count.failures} of {format_count(count.runs, 'seed')}, and always with this one"
        if not best.faults:
            return (f"Without any fault, it fails {rate}.",)

        names = "" if len(best.faults) > FEW_FAULTS else f" ({', then '.join(map(describe_fault, best.faults))})"
        repeated = "repeated" if plan.repeat_faults else "once"
        subject = f"{len(best.faults)} of its {format_count(len(self.suspects), 'fault')}{names}, {repeated}"
        sentences = [f"With {subject}, it fails {rate}."]
        if len(best.faults) <= FEW_FAULTS and (controls := list(self._describe_controls(best))):
            sentences.append(f"Trials that failed: {count.failures}/{count.runs} as it is, {', '.join(controls)}.")
        if not self._is_complete:
            sentences.append("The search was cut short, so fewer faults may suffice.")
        return tuple(sentences)

    def _describe_controls(self, best: Candidate) -> Iterator[str]:
        """Yield the count of each candidate that was tried, and differs from the best one in one fault."""
        suspects = best.suspects
        kinds = [suspect.planned.kind for suspect in suspects]
        for index, suspect in enumerate(suspects):
            kind = kinds[index]
            name = f"fault {index + 1}" if kinds.count(kind) > 1 else f"the {_name_kind(kind)}"
            replacements: dict[str, Suspects] = {f"without {name}": ()}
            for milder in suspect.list_milder():
                if milder.planned.kind == kind:
                    replacements[f"without the trigger of {name}"] = (milder,)
                else:
                    replacements[f"with a {_name_kind(milder.planned.kind)} for {name}"] = (milder,)
            for label, replacement in replacements.items():
                control = (*suspects[:index], *replacement, *suspects[index + 1 :])
                count = self.experiments.counts[self.experiments.build(control, best.length_s)]
                if count.runs:
                    others = f" ({count.others} showed another anomaly)" if count.others else ""
                    yield f"{count.failures}/{count.runs} {label}{others}"


def shrink_here(finished: FinishedRun, cpu_limit_s: float) -> tuple[Trials, FinishedRun | None]:
    """Shrink a simulated run in this process, where its system and workload may be objects of the caller.

    Returns:
        The search, and a failing run of its result; None if nothing has reproduced.
    """
    test = finished.test
    assert finished.exact is not None and finished.history is not None
    wanted = Wanted.choose(finished.result)
    trials = Trials(test, finished.exact, finished.result, finished.history, wanted, cpu_limit_s, clock.cpu_ns)
    small = None
    while (trial := trials.begin_next()) is not None:
        rerun = execute_in_scratch(prepare_test(trial.plan, system=test.system, workload=test.workload))
        trials.add(trial, wanted.classify(rerun.result))
        if trials.best == trial.candidate and trials.failed[trial.candidate] is trial:
            small = rerun
    return trials, small


def _name_kind(kind: str) -> str:
    return find_fault(kind).noun or kind


def _find_context_s(result: Result, history: History, wanted: Wanted) -> tuple[float, float]:
    """Return when all was last known to be well, and when the damage first showed; the whole run if that is unknown."""
    context_ns = None
    if wanted == Wanted.choose(result):  # the counterexample is of this finding
        context_ns = build_counterexample_within(None, result, history).context_ns
    start_ns, end_ns = context_ns or (0, result.duration_ns)
    return start_ns / 1e9, end_ns / 1e9
