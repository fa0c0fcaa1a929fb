"""One run of a hunt. Its worker returns the results that the hunt counts and learns from."""

from __future__ import annotations

import math
import statistics
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import ClassVar, Final

import msgspec

from splitbrain.archive.record import DECIDED
from splitbrain.base import clock
from splitbrain.base.words import join_words
from splitbrain.harness.analysis.outcome import decide_for_search
from splitbrain.harness.campaigns.hunt.instrumentation import InstrumentationCheck, check_instrumentation
from splitbrain.harness.campaigns.hunt.liveness import (
    find_recovery_gap,
    follow_up_hang,
    with_recovery_limit,
)
from splitbrain.harness.campaigns.hunt.sampler import Draw
from splitbrain.harness.campaigns.hunt.states import find_states
from splitbrain.harness.campaigns.hunt.time_use import Stopwatch
from splitbrain.harness.campaigns.planned_runs import InvalidPlanError, PlannedRun, WorkerContext, WorkerResult
from splitbrain.harness.clients.programs import UnsupportedWorkloadError, WrongClientError
from splitbrain.harness.environments.simulation.compare import describe_difference
from splitbrain.harness.health.log_pattern import LOG_PATTERN
from splitbrain.harness.health.recovery import NO_RECOVERY, NOT_BACK
from splitbrain.harness.runs.finished import FinishedRun
from splitbrain.harness.runs.monitors.try_large_values import TryLargeValues
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.harness.runs.set_up import UnreachableClockError
from splitbrain.history.functions import may_write
from splitbrain.history.op import ENDED_EARLY, INTERRUPTED, NEMESIS, Op
from splitbrain.observations.exit_reasons import make_signature
from splitbrain.observations.faults import FaultWindow, fault_windows, find_refusals
from splitbrain.observations.profile import Profile, learn_profile
from splitbrain.plan import Plan
from splitbrain.plan.script import FileOperation, PlannedFault
from splitbrain.reports.counterexample.stored import EXPERIMENTS_FILE, ExperimentResults
from splitbrain.reports.summary import format_fault_counts
from splitbrain.verdicts.anomalies import list_symptoms
from splitbrain.verdicts.hunt import NOT_GUARANTEED, NOT_RECOVERED, Column
from splitbrain.verdicts.result import CoverageGap, Finding, Result
from splitbrain.verdicts.verdict import FAILED, Anomaly, name_finding

PROBLEMS_MAX: Final = 10
"""The maximum number of saved runs without a verdict, one per reason. A failure to recover is always saved."""
SINGLE_NODE: Final = "on a single node"


@dataclass(frozen=True, kw_only=True)
class Sample:
    """The faults and settings sampled for a run.

    Attributes:
        faults: The names of its scenarios, or of its fault types.
        conditions: The types of its background faults.
        has_crash_points: Whether any of its crashes waits for a file operation.
        columns: Everything else that varies between runs.
        usual: The columns that a plain run has too, so that `describe` leaves them out.
        has_other_size: Whether the hunt has changed the number of nodes, which the system may not support.
        cluster_has_served: Whether an earlier run was served. A wrong client is then wrong only for this workload.
        service_limit_s: How long a size that has never served gets for its first success; None for no limit.
        draws: Its values, as recorded by the `Sampler`.
    """

    faults: tuple[str, ...] = ()
    conditions: tuple[str, ...] = ()
    has_crash_points: bool = False
    columns: tuple[Column, ...] = ()
    usual: frozenset[Column] = frozenset()
    has_other_size: bool = False
    cluster_has_served: bool = False
    service_limit_s: float | None = None
    draws: tuple[Draw, ...] = ()

    def describe(self) -> str:
        """Return text such as "partition-leader, kill-all; workload register"."""
        parts = [", ".join(self.faults)]
        if self.conditions:
            parts.append(f"under {join_words(self.conditions)}")
        if self.has_crash_points:
            parts.append("crashes at file operations")
        parts.append(self.describe_settings())
        return "; ".join(filter(None, parts))

    def describe_settings(self) -> str:
        """Return its unusual values, such as "workload register, rate 200"."""
        return ", ".join(column.describe() for column in self.columns if column not in self.usual)


@dataclass(frozen=True, kw_only=True)
class ViolatedGuarantee:
    """The anomalies of a run that have one name and one signature, with the sentence of the smallest.

    Attributes:
        is_of_single_node: Whether the hunt had shrunk the cluster to one node. Data loss on a single node has a
            different cause than data loss in replication, so it is a separate finding, unless a signature identifies
            the cause.
    """

    anomaly: str
    guarantee: str
    headline: str
    sentence: str
    guaranteed: bool | None = None
    signature: str = ""
    is_of_single_node: bool = False

    @property
    def identity(self) -> str:
        """Equal for the same finding in different runs."""
        return name_finding(self.anomaly, self.cause)

    @property
    def cause(self) -> str:
        """The detail that distinguishes it from other findings with the same symptom."""
        return self.signature or (SINGLE_NODE if self.is_of_single_node else "")


@dataclass(frozen=True)
class Problem:
    """Why a run reached no verdict. It is equal for runs with the same cause.

    Attributes:
        outcome: As in `HuntReport.outcomes`.
        rule: That of its first gap; else its unclear anomaly, its undecided checker, or the signature of its error.
    """

    outcome: str
    rule: str

    @classmethod
    def of(cls, outcome: str, reason: str, facts: HuntRunFacts) -> Problem | None:
        """Return why a run has no verdict, including a failure of its worker; None if it is decided."""
        if facts.problem is not None and outcome not in FAILED:
            return facts.problem
        return None if outcome in DECIDED else cls(outcome, make_signature(reason))

    def is_new(self, known: Collection[Problem]) -> bool:
        """Whether no earlier run had it, and the hunt has room for one more."""
        return self not in known and (len(known) < PROBLEMS_MAX or self.outcome == NOT_RECOVERED)


@dataclass(frozen=True, kw_only=True)
class HuntRunFacts:
    """The findings and measurements of a run.

    Attributes:
        violations: The anomalies that violate a guarantee, the most severe type first.
        took_effect: The scenarios, fault types and crash points that took effect, named as the rows of the grid.
        kinds: The types of all faults that took effect.
        refusals: The last error of each fault type that the system refused.
        unfinished: Its last scenario, which its end may have interrupted; "" if that had come before, or there was
            none.
        fault_counts: Its faults by type, such as "3 partitions, 1 kill".
        states: The states that it reached (`states.py`).
        missing: The required guarantees that it did not test, each with its advice.
        limits, warnings: Its coverage gaps and its warnings: a sentence for each `CoverageGap.rule`.
        rejects_size: Whether no operation succeeded with a number of nodes that the hunt had chosen.
        operations, faults: How many operations clients sent, and how many faults count (`count_faults`).
        failovers: As in `Result`.
        restart_s: As in `Costs`; 0 without a crash.
        profile, file_operations: Its measurements of the system.
        supported: The `f` values that the clients understand; None if they have not declared any.
        was_false_positive: Whether it ended early at a violation that the checkers did not confirm.
        problem: The rule by which it reached no verdict, if there is one.
        is_caused_by_tracer: Whether the servers failed only because they were traced.
        recovery_limit_s: The limit of the rerun that replaced it (`liveness.py`); 0 if none has.
        difference: How the repetition of a simulated run differed; "" if it didn't, or if there was none.
        time_use: The seconds of each phase (`time_use.py`); empty in the simulation.
    """

    violations: tuple[ViolatedGuarantee, ...] = ()
    took_effect: frozenset[str] = frozenset()
    kinds: frozenset[str] = frozenset()
    refusals: Mapping[str, str] = field(default_factory=dict)
    unfinished: str = ""
    fault_counts: str = ""
    states: frozenset[str] = frozenset()
    missing: Mapping[str, str] = field(default_factory=dict)
    limits: Mapping[str, str] = field(default_factory=dict)
    warnings: Mapping[str, str] = field(default_factory=dict)
    has_served: bool = False
    rejects_size: bool = False
    operations: int = 0
    failovers: int | None = None
    faults: int = 0
    restart_s: float = 0.0
    profile: Profile = field(default_factory=Profile)
    file_operations: tuple[FileOperation, ...] = ()
    supported: frozenset[str] | None = None
    was_false_positive: bool = False
    problem: Problem | None = None
    is_caused_by_tracer: bool = False
    recovery_limit_s: float = 0.0
    difference: str = ""
    time_use: Mapping[str, float] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class HuntRun(PlannedRun[HuntRunFacts]):
    """One run of a hunt.

    Attributes:
        number: From 1, over all shards.
        sample: The choices behind its plan.
        checks_determinism: Whether to repeat a simulated run, and compare.
        known: The identities of the findings for which the hunt has stored runs. A run without a new finding writes no
            reports.
        problems: The same for the reasons why runs reached no verdict.
        may_be_unsupported: Whether the hunt chose the workload, so that a client which does not support it is not an
            error.
        time_left_s: The hunt's remaining time when the run was sampled.
        may_kill: Whether any run of the hunt may kill servers.
        tries_large_values: Whether it finds out, for later runs, if the clients take large values.
    """

    number: int = 1
    sample: Sample = field(default_factory=Sample)
    checks_determinism: bool = False
    known: frozenset[str] = frozenset()
    problems: frozenset[Problem] = frozenset()
    may_be_unsupported: bool = False
    time_left_s: float = math.inf
    may_kill: bool = False
    tries_large_values: bool = True

    is_always_stored: ClassVar[bool] = False

    def make(self, context: WorkerContext) -> WorkerResult[HuntRunFacts]:
        test = prepare_test(self.plan, base_image=self.base_image)
        deadline_s = clock.monotonic_ns() / 1e9 + self.time_left_s
        stopwatch = Stopwatch()
        monitors = [TryLargeValues] if self.tries_large_values else []
        try:
            observers = [] if self.is_simulated else [stopwatch]
            limit_s = self.sample.service_limit_s
            finished = context.execute(test, observers, is_search=True, service_limit_s=limit_s, monitors=monitors)
        except InvalidPlanError as plan_error:
            is_client_unusable = (
                isinstance(plan_error.__cause__, WrongClientError) and not self.sample.cluster_has_served
            )
            depends_on_sample = isinstance(plan_error.__cause__, UnsupportedWorkloadError | UnreachableClockError)
            if not (self.may_be_unsupported and depends_on_sample) or is_client_unusable:
                raise
            facts = HuntRunFacts(supported=test.clients.find_operations())
            return WorkerResult(outcome="untested", reason=str(plan_error), facts=facts)

        if self.sample.has_other_size and not finished.result.counts.ok and not finished.result.interrupted:
            reason = f"The system may not support --nodes {self.plan.nodes}. {finished.result.reason}"
            facts = HuntRunFacts(rejects_size=True)
            return context.conclude(context.reject(finished, reason), facts, should_store=True)

        may_confirm = self._needs_confirmation(finished)
        if may_confirm:
            stopwatch.on_phase("repeating findings")
        has_time = clock.monotonic_ns() / 1e9 < deadline_s
        confirmation = follow_up_hang(
            finished, context, may_confirm=may_confirm, has_time=has_time, may_kill=self.may_kill
        )
        finished = confirmation.rerun or finished

        new_anomalies = {
            name_finding(violation.anomaly, violation.signature)
            for violation in self._find_violations(finished)
            if violation.identity not in self.known
        }
        check = InstrumentationCheck()
        if new_anomalies and not confirmation.is_interrupted:
            stopwatch.on_phase("repeating findings")
            check = check_instrumentation(finished, new_anomalies, context)
        time_use = {} if self.is_simulated else stopwatch.stop()
        if check.sentence or confirmation.sentences:
            experiments = ExperimentResults(recovery=confirmation.sentences, instruments=check.sentence)
            context.run.write(EXPERIMENTS_FILE, msgspec.json.encode(experiments))
        if check.is_caused_by_tracer:
            finished = context.reject(finished, check.sentence)

        rest = decide_for_search(finished.result)
        outcome = rest.outcome
        events = list(finished.history.events) if finished.history else []  # or each pass would decode them again
        effective_faults = _name_effective_faults(self.plan, events)
        was_stopped = any(op.f in (ENDED_EARLY, INTERRUPTED) for op in events)
        difference = ""
        if self.checks_determinism and outcome not in FAILED:
            difference = _describe_difference(finished, context)
        has_ever_served = self.sample.cluster_has_served or finished.result.counts.ok > 0
        recovery_gap = find_recovery_gap(finished) if has_ever_served else None
        facts = HuntRunFacts(
            violations=self._find_violations(finished),
            took_effect=frozenset(effective_faults),
            kinds=frozenset(window.kind for window in fault_windows(events) if window.had_effect),
            refusals=find_refusals(events),
            unfinished="" if self.is_simulated else _name_unfinished(self.plan, events),
            fault_counts=format_fault_counts(finished.result.faults),
            states=find_states(finished),
            limits={gap.rule: gap.detail for gap in finished.result.gaps if not gap.is_warning},
            missing={row.guarantee: row.advice for row in finished.result.guarantees if row.is_missing},
            warnings={gap.rule: gap.detail for gap in finished.result.gaps if gap.is_warning},
            has_served=finished.result.counts.ok > 0,
            operations=finished.result.counts.operations,
            failovers=finished.result.failovers,
            faults=count_faults(events),
            restart_s=_measure_restart_s(events),
            profile=learn_profile(events),
            file_operations=finished.file_operations,
            supported=test.clients.find_operations(),
            was_false_positive=was_stopped and finished.result.outcome != "violation",
            problem=_find_problem(finished.result, recovery_gap),
            is_caused_by_tracer=check.is_caused_by_tracer,
            recovery_limit_s=confirmation.limit_s,
            difference=difference,
            time_use=time_use,
        )

        has_new_anomaly = any(violation.identity not in self.known for violation in facts.violations)
        reason = rest.reason
        if recovery_gap is not None:
            sentences = (recovery_gap.detail, *confirmation.sentences, finished.result.truncated, recovery_gap.advice)
            reason = " ".join(filter(None, sentences))
        problem = Problem.of(outcome, reason, facts)
        has_new_problem = problem is not None and problem.is_new(self.problems) and not finished.result.interrupted
        should_store = has_new_anomaly or has_new_problem or outcome in FAILED
        result = context.conclude(finished, facts, should_store=should_store)
        if facts.violations:
            return result
        if facts.difference:  # no verdict of such a simulation can be trusted
            reason = f"Two equal runs differ: {facts.difference}"
            return replace(result, outcome="harness", reason=reason, is_decided=False, is_unexpected=False)
        return replace(result, outcome=outcome, reason=reason, is_decided=problem is None, is_unexpected=False)

    def find_plan(self, result: WorkerResult[HuntRunFacts]) -> Plan:
        if result.facts is None or not result.facts.recovery_limit_s:
            return self.plan
        return with_recovery_limit(self.plan, result.facts.recovery_limit_s)

    def _needs_confirmation(self, finished: FinishedRun) -> bool:
        """A rerun may lose the findings of this run, so confirm only if they are all log lines."""
        cause = SINGLE_NODE if self._is_of_single_node else ""
        is_known = any(name_finding(kind.name, cause) in self.known for kind in (NO_RECOVERY, NOT_BACK))
        if is_known or find_recovery_gap(finished) is None:
            return False
        return all(violation.guarantee == LOG_PATTERN for violation in self._find_violations(finished))

    @property
    def _is_of_single_node(self) -> bool:
        return self.sample.has_other_size and self.plan.nodes == 1 and not self.is_simulated

    def _find_violations(self, finished: FinishedRun) -> tuple[ViolatedGuarantee, ...]:
        guarantees = _find_violated_guarantees(finished)
        return tuple(replace(violation, is_of_single_node=self._is_of_single_node) for violation in guarantees)


def _find_problem(result: Result, recovery_gap: CoverageGap | None) -> Problem | None:
    """Return the rule that left a run without a verdict; None if it has a verdict, or no rule applies."""
    outcome = decide_for_search(result).outcome
    if outcome == "violation" or result.failure is not None:
        return None
    if recovery_gap is not None:
        return Problem(NOT_RECOVERED, recovery_gap.rule)
    if unclear := [finding.kind.name for finding in result.findings if finding.is_unclear]:
        return Problem(NOT_GUARANTEED, unclear[0])
    rules = [gap.rule for gap in result.gaps if not gap.is_tolerated] or [
        verdict.checker for verdict in result.verdicts if verdict.answer == "unknown"
    ]
    return Problem(outcome, rules[0]) if rules and outcome != "valid" else None


def _name_effective_faults(plan: Plan, events: Sequence[Op]) -> list[str]:
    """Name each fault that took effect by its scenario, or else by its crash point, or else by its type.

    A scenario counts only if its first fault took effect. Its follow-up alone does not test it.
    """
    first_faults = {fault.scenario: fault for fault in reversed(plan.faults or ())}
    names = []
    for window in fault_windows(events):
        if not window.had_effect:
            continue
        name = window.kind
        if plan.faults is not None:
            fault = _find_planned(plan.faults, window, events)
            if fault.scenario and fault is not first_faults[fault.scenario]:
                continue
            if fault.scenario:
                name, _, _ = fault.scenario.partition("#")  # "partition-leader#2" is an instance of "partition-leader"
            elif fault.after is not None and (fault.after.file or fault.after.is_file_syscall):
                name = fault.after.describe()
        names.append(name)
    return names


def count_faults(events: Sequence[Op]) -> int:
    """Count the effective faults. After the first, each needs an acknowledged write since the previous one."""
    starts = {window.start_index for window in fault_windows(events) if window.had_effect}
    count = 0
    has_new_writes = True
    for op in events:
        if op.index in starts:
            count += has_new_writes
            has_new_writes = False
        elif op.type == "ok" and op.process != NEMESIS and may_write(op):
            has_new_writes = True
    return count


def _measure_restart_s(events: Sequence[Op]) -> float:
    times_ns = [
        crash.injected_ns - crash.start_ns + crash.stop_ns - crash.healing_ns
        for crash in fault_windows(events)
        if crash.facts.crashes and crash.stop_ns
    ]
    return statistics.median(times_ns or [0]) / 1e9


def _name_unfinished(plan: Plan, events: Sequence[Op]) -> str:
    """Name the last scenario that has begun, unless the same had come earlier in the run."""
    if plan.faults is None:
        return ""
    instances = dict.fromkeys(_find_planned(plan.faults, window, events).scenario for window in fault_windows(events))
    names = [instance.partition("#")[0] for instance in instances if instance]
    return names[-1] if names and names.count(names[-1]) == 1 else ""


def _find_planned(faults: Sequence[PlannedFault], window: FaultWindow, events: Sequence[Op]) -> PlannedFault:
    """Return the plan's entry for a fault in the history."""
    position: int = events[window.start_index].value["planned"]
    return faults[position]


def _find_violated_guarantees(finished: FinishedRun) -> tuple[ViolatedGuarantee, ...]:

    if finished.result.outcome != "violation":
        return ()
    smallest: dict[str, Anomaly] = {}
    for anomaly in finished.anomalies():
        smallest.setdefault(anomaly.identity, anomaly)
    violations = []
    for finding in _list_main_findings(finished.result):
        for anomaly in smallest.values():
            if anomaly.name == finding.kind.name:
                guarantee = ViolatedGuarantee(
                    anomaly=anomaly.name,
                    guarantee=anomaly.guarantee,
                    headline=finding.kind.headline,
                    sentence=anomaly.sentence,
                    guaranteed=finding.guaranteed,
                    signature=anomaly.signature,
                )
                violations.append(guarantee)
    if not finished.anomalies():  # a checker may find a violation without naming an anomaly
        headline = finished.result.headline
        violations.append(ViolatedGuarantee(anomaly="violation", guarantee="", headline=headline, sentence=headline))
    return tuple(violations)


def _list_main_findings(result: Result) -> list[Finding]:
    """List the findings that count. Where a symptom explains a checker's anomalies, apparent losses are left out."""
    counting = [finding for finding in result.findings if finding.guaranteed is not False]  # None without a table
    explained = {verdict.checker for verdict, each in list_symptoms(result.verdicts) if each.relation == "explains"}
    return [each for each in counting if each.checker not in explained or each.kind.cause == "corruption"] or counting


def _describe_difference(first: FinishedRun, context: WorkerContext) -> str:
    """Repeat a run. Returns a sentence about the first difference; "" if the two are equal."""
    second = context.repeat(first)
    if (first.digest, first.history_digest) == (second.digest, second.history_digest):
        return ""
    if first.history is not None and second.history is not None:
        for event, other in zip(first.history.events, second.history.events, strict=False):
            if event != other:
                return (
                    f"event {event.index} is {_describe_event(event)} in the first run,"
                    f" {_describe_event(other)} in the second"
                )
    # The histories are equal, but not what happened on the loop. Two more runs, recorded this time, show where.
    third = context.repeat(first, "everything").recording
    fourth = context.repeat(first, "everything").recording
    if third is not None and fourth is not None:
        difference = describe_difference(third, fourth)
        if difference:
            return difference
    return "the histories are equal as far as both go, but what happened on the loop differs"


def _describe_event(event: Op) -> str:
    return f"{event.type} {event.f} at {event.time} ns"
