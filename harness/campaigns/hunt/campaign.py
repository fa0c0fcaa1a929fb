"""A hunt executes runs until it reaches its time limit or finds a violation, and then summarizes them.

It saves only the first run with each finding, and the first with each reason for reaching no verdict. All others are
only counted, so neither memory nor disk use grows with the runs that find nothing.

The time limit never interrupts a run on a real cluster. Such a run is late mostly because its cluster does not
recover, which is what a hunt looks for. Each of its phases has its own deadline.

On a real cluster, each run uses the results of all finished runs. A simulated run uses only those of the first
run, and of the runs that began at least `LAG` runs before it. So the same seed gives the same runs, at any concurrency.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Final, Literal

import msgspec

from splitbrain.archive.record import Record
from splitbrain.archive.store import Run
from splitbrain.base import clock
from splitbrain.base.words import format_count, join_words
from splitbrain.harness.campaigns.executors import CUSTOM_SERVER_JOBS
from splitbrain.harness.campaigns.hunt import time_use
from splitbrain.harness.campaigns.hunt.hunt_run import (
    HuntRun,
    HuntRunFacts,
    Problem,
    Sample,
)
from splitbrain.harness.campaigns.hunt.instrumentation import TRACER
from splitbrain.harness.campaigns.hunt.liveness import choose_recovery_limit_s, may_rerun
from splitbrain.harness.campaigns.hunt.record import build_hunt_record, describe_hunt_configuration
from splitbrain.harness.campaigns.hunt.space import GRID_FIELDS
from splitbrain.harness.campaigns.hunt.subject import NO_FAULTS
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.campaigns.options import WHOLE, Shard
from splitbrain.harness.campaigns.planned_runs import WorkerResult
from splitbrain.harness.campaigns.runner import Campaign, identify
from splitbrain.harness.campaigns.tally import INCONCLUSIVE_CODE, CampaignResult, RunTally
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.publishing.records import read_counterexample
from splitbrain.plan import Plan
from splitbrain.plan.plan import Fields, name_system
from splitbrain.reports.html.hunt_page import render_hunt
from splitbrain.verdicts.hunt import (
    NOT_RECOVERED,
    Column,
    HuntCell,
    HuntFinding,
    HuntProblem,
    HuntReport,
    HuntRow,
    HuntValue,
    RowGroup,
)
from splitbrain.verdicts.verdict import FAILED, are_enough_decided

DEFAULT_LIMIT_S: Final = 300.0
LAG: Final = 256
"""How many simulated runs may begin before the result of an earlier one is needed."""
REPLAY_EVERY: Final = 20
"""Every nth simulated run is repeated, to check that the simulation is deterministic."""
GRACE_S: Final = 3.0
"""How long after the time limit a simulated run may still finish."""
OVERHEAD_GUESS_S: Final = 6.0
"""The estimated time of a real run outside its main phase, until one has been measured."""
SHORTEST_SHARE: Final = 0.35
"""The last run may be shortened to this fraction of the usual length, which leaves time for a scenario."""
INITIAL_FAILURES_MAX: Final = 3
"""The hunt gives up if its first runs all fail: something is wrong with the commands, or with the machine."""
CONSECUTIVE_FAILURES_MAX: Final = 20
"""Once a run has worked, it gives up only after this many failed runs in a row."""
PAGE: Final = "hunt.html"


class HuntOptions(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """When a hunt stops.

    Attributes:
        time_limit_s: The length of the search. Without it and without `runs`, five minutes.
        runs: The maximum number of runs, over all shards.
    """

    time_limit_s: Annotated[float, msgspec.Meta(gt=0)] | None = None
    runs: Annotated[int, msgspec.Meta(ge=1)] | None = None
    keep_going: bool = False


@dataclass(frozen=True, kw_only=True)
class FinishedHuntRun:
    """A finished run, as passed to the progress callback.

    Attributes:
        sample: What it tried, without the faults that did not happen. A run that failed keeps them all.
        outcome: As in `HuntReport.outcomes`.
        seconds: Since the hunt began.
        findings: The findings that no earlier run had.
    """

    planned_run: HuntRun
    result: WorkerResult[HuntRunFacts]
    sample: Sample
    outcome: str
    seconds: float
    findings: Sequence[HuntFinding]


class Hunt(Campaign):
    """Chooses the runs of a hunt, and summarizes them.

    Attributes:
        findings: By their identity, in the order in which they were found.
        plans: The plan of each run with a new finding, by its number. Unlike a stored plan, it has its passwords.
        slow_runs: Those of them whose plan takes minutes to fail, because of a recovery limit that the hunt chose.
        configuration: What identifies its findings in the index.
        report: The result, after the campaign.
    """

    summary_directory = "hunt"
    provisional_codes: tuple[int, ...] = (INCONCLUSIVE_CODE,)
    report: HuntReport

    def __init__(
        self,
        fields: Fields,
        options: HuntOptions,
        *,
        shard: Shard = WHOLE,
        base_image: str | None = None,
        on_run: Callable[[FinishedHuntRun], None] | None = None,
    ) -> None:
        """Check the plan. The time limit starts with the first run.

        Args:
            fields: What the user has set. `time_limit_s` is the main phase of each run, and `seed`
                the seed of the first.

        Raises:
            PlanError, UsageError, InfrastructureError: As `prepare_test` does.
        """
        self.swarm = Swarm(fields, base_image)
        self.configuration = describe_hunt_configuration(self.swarm.plan)
        self.findings: dict[str, HuntFinding] = {}
        self.plans: dict[int, Plan] = {}
        self.slow_runs: set[int] = set()
        self._options = options
        self._on_run = on_run
        self._is_simulated = self.swarm.test.environment.is_simulated
        self._may_kill = any(find_fault(kind).effect == "kills" for kind in self.swarm.plan.nemesis)
        self._may_rerun = may_rerun(self.swarm.test)
        default_limit_s = math.inf if options.runs else DEFAULT_LIMIT_S
        self._limit_s = options.time_limit_s or default_limit_s
        self._last_number = options.runs or math.inf

        plan = self.swarm.plan.masked()
        self.shard = shard
        self.identity = identify(plan, options)
        self.series = identify(msgspec.structs.replace(plan, seed=0), options)
        self.is_in_order = self._is_simulated
        if self._last_number < math.inf:
            self.size = len(shard.select(range(int(self._last_number))))

        # Which runs have begun, and which of the finished ones the swarm has learned from.
        self._began_ns: int | None = None
        self._last_sampled = 0  # of the last run that was sampled, by this shard or for another
        self._begun = 0
        self._began_s: dict[int, float] = {}  # by the number of each run that is in progress
        self._due: dict[int, tuple[float, Plan]] = {}  # when each real one should have ended, and its plan
        self._overhead_s = OVERHEAD_GUESS_S
        self._unlearned: deque[tuple[HuntRun, WorkerResult[HuntRunFacts]]] = deque()
        self._learned = 0

        # The totals for the report.
        self._outcomes: Counter[str] = Counter()
        self._consecutive_failures = 0
        self._operations = 0
        self._faults = 0
        self._failovers: int | None = None
        self._repeated = 0
        self._time_use: defaultdict[str, float] = defaultdict(float)
        self._problems: dict[Problem, HuntProblem] = {}
        self._common_gaps: Mapping[str, str] | None = None  # by `CoverageGap.rule`; None until a run is valid
        self._missing: Mapping[str, str] = {}  # as in `HuntRunFacts`, for what every valid run so far left untested
        self._warnings: dict[str, str] = {}  # by `CoverageGap.rule` too
        self._untested_kinds = set(plan.nemesis if "nemesis" in fields else ())  # of those that the user requested
        self._untested_kinds |= plan.list_command_tables().keys() & plan.nemesis
        self._refusals: dict[str, str] = {}
        self._sampled: Counter[str] = Counter()
        self._values: dict[Column, HuntValue] = {}
        self._cells: dict[tuple[str, Column | None], HuntCell] = {}  # by (fault, column); None is the row's total

    # ── which runs ─────────────────────────────────────────────────────────────────────────────────────────────────

    def next_run(self) -> HuntRun | None:
        if self._began_ns is None:
            self._began_ns = clock.monotonic_ns()
        number = self.shard.number + self._begun * self.shard.count
        if number > self._last_number:
            return None
        if not self._learn_from_prerequisites():
            return None
        length_s = self._fit_length_s()
        if length_s is None:
            return None
        plan, sample = self._sample(number, length_s)
        is_repeated = self._is_simulated and self._begun % REPLAY_EVERY == 1
        self._begun += 1
        self._began_s[number] = self._elapsed_s()
        if not self._is_simulated:
            self._due[number] = (self._elapsed_s() + plan.time_limit_s + self._overhead_s, plan)
        return HuntRun(
            name="the hunt",
            plan=plan,
            base_image=self.swarm.test.base_image,
            number=number,
            sample=sample,
            checks_determinism=is_repeated,
            known=frozenset(self.findings),
            problems=frozenset(self._problems),
            may_be_unsupported=self.swarm.subject.chooses_workload,
            time_left_s=math.inf if self._is_simulated else self._limit_s - self._elapsed_s(),
            may_kill=self._may_kill,
            tries_large_values=self.swarm.should_try_large_values(),
        )

    def _learn_from_prerequisites(self) -> bool:
        """Learn from the runs that the next one depends on. Returns whether they have all ended."""
        if self._is_simulated:
            needed = min(self._begun, max(1, self._begun - LAG))
        else:
            needed = self._learned + len(self._unlearned)
            if self._begun >= CUSTOM_SERVER_JOBS and self.swarm.subject.has_programs:
                needed = max(1, needed)  # until then, only one workload is known to be supported
        self._learn(needed)
        return self._learned >= needed

    def _learn(self, runs: float) -> None:
        """Pass finished runs to the swarm, in order, until it has learned from this many."""
        while self._unlearned and self._learned < runs:
            planned_run, result = self._unlearned.popleft()
            self.swarm.learn(
                planned_run.plan, planned_run.sample, result.facts or HuntRunFacts(), is_decided=result.is_decided
            )
            self._learned += 1

    def _fit_length_s(self) -> float | None:
        """Return the longest main phase with which a run ends in time; None if it is too late for one.

        The first run always executes, however short the time limit is.
        """
        length_s = self.swarm.choose_length_s()
        left_s = self._limit_s - self._elapsed_s()
        is_first = self._begun == 0
        if self._is_simulated:  # its length is virtual time, which says little about how long it takes
            return length_s if left_s > 0 or is_first else None
        fitting_s = left_s - self._overhead_s
        if is_first:  # each shard must measure the system before it makes long runs
            fitting_s = min(fitting_s, length_s)
        if fitting_s >= SHORTEST_SHARE * length_s:
            return round(fitting_s, 3)
        if is_first:
            return min(length_s, left_s / 2)
        return None

    def _sample(self, number: int, length_s: float) -> tuple[Plan, Sample]:
        # Each shard also samples the runs of the others, so that together they try different things.
        while True:
            self._last_sampled += 1
            seed = self.swarm.plan.seed + self._last_sampled - 1
            sampled = self.swarm.sample(seed, length_s)
            if self._last_sampled == number:
                return sampled

    def is_late(self, *, has_workers: bool = True) -> bool:
        may_interrupt = self._is_simulated or not has_workers
        return may_interrupt and self._elapsed_s() > self._limit_s + GRACE_S

    def _elapsed_s(self) -> float:
        return 0.0 if self._began_ns is None else (clock.monotonic_ns() - self._began_ns) / 1e9

    def describe_progress(self, total: RunTally) -> str:
        hunting = "hunting"
        if self._limit_s < math.inf:
            hunting += f" for {self._limit_s:g} s"
        if delay := self._explain_delay():
            return delay
        if self._elapsed_s() > self._limit_s:
            return f"time limit reached; finishing {format_count(len(self._began_s), 'run')}"
        if not total.runs:
            text = f"{hunting}: the first run is in progress"
            if not self._is_simulated:
                usual_s = self.swarm.choose_length_s() + OVERHEAD_GUESS_S
                text += f"; a run takes about {usual_s:.0f} s"
            return text

        done = format_count(total.runs, "run")
        if self.size is not None:
            done = f"{total.runs} of {self.size} runs"
        findings = format_count(len(self.plans), "finding") if self.plans else "nothing found"
        return (
            f"{hunting}: {done} done, {len(self._began_s)} running; {findings};"
            f" {format_count(self._operations, 'operation')}, {format_count(self._faults, 'fault')}"
        )

    def _explain_delay(self) -> str:
        """If all active runs are overdue, describe what the oldest may be doing. Workers report only at the end."""
        now_s = self._elapsed_s()
        if not self._due or any(now_s <= due_s for due_s, _ in self._due.values()):
            return ""
        number = min(self._due)
        due_s, plan = self._due[number]
        lifecycle = self.swarm.test.system.lifecycle
        rerun_begins_s = due_s + lifecycle.grace_s
        if self._may_rerun and rerun_begins_s < min(now_s, self._limit_s):
            limit_s = choose_recovery_limit_s(lifecycle)
            return f"run {number} is overdue; to confirm a hang, each rerun waits up to {limit_s:g} s"
        if plan.traces_files:
            return f"run {number} continues; if a server crashed, it is rerun without {TRACER}"
        return ""

    # ── results ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def wants_run(self, _run: HuntRun, result: WorkerResult[HuntRunFacts]) -> bool:
        facts = result.facts or HuntRunFacts()
        if problem := Problem.of(result.outcome, result.reason, facts):
            return problem.is_new(self._problems)
        return any(violation.identity not in self.findings for violation in facts.violations)

    def add(self, planned_run: HuntRun, result: WorkerResult[HuntRunFacts]) -> None:
        facts = result.facts or HuntRunFacts()
        seconds = self._elapsed_s()
        began_s = self._began_s.pop(planned_run.number)
        self._due.pop(planned_run.number, None)
        if result.outcome == "valid":
            self._update_overhead(seconds - began_s - planned_run.plan.time_limit_s)
        if facts.time_use:
            self._add_time_use(facts.time_use, run_s=seconds - began_s)

        problem = Problem.of(result.outcome, result.reason, facts)
        outcome = result.outcome if problem is None else problem.outcome
        if outcome == NOT_RECOVERED:
            self.provisional_codes = ()  # no other shard makes up for it
        self._outcomes[outcome] += 1
        self._operations += facts.operations
        self._faults += facts.faults
        self._refusals.update(facts.refusals)
        if facts.failovers is not None:
            self._failovers = (self._failovers or 0) + facts.failovers
        if planned_run.checks_determinism:
            self._repeated += 1
        if result.outcome in FAILED:
            self._consecutive_failures += 1
        else:
            self._consecutive_failures = 0

        self._unlearned.append((planned_run, result))
        self._fill_grid(planned_run, result, facts)
        if problem is not None:
            self._add_problem(planned_run, result, problem)
        if outcome == "valid":
            self._keep_common_gaps(planned_run.number, facts)
        for rule, warning in facts.warnings.items():
            self._warnings.setdefault(rule, f"Run {planned_run.number}: {warning}")
        new_findings = self._add_findings(planned_run, result, facts, seconds)

        self.is_over = self._has_failed_too_often() or self._ends_at_finding()
        if self._on_run is not None:
            sample = planned_run.sample if outcome in FAILED else self._narrow_sample(planned_run.sample, facts)
            ended = FinishedHuntRun(
                planned_run=planned_run,
                result=result,
                sample=sample,
                outcome=outcome,
                seconds=seconds,
                findings=new_findings,
            )
            self._on_run(ended)

    def _find_effective_faults(self, sample: Sample, facts: HuntRunFacts) -> frozenset[str]:
        """Return the grid rows of the faults that took effect in a run."""
        # Runs without faults have their own row, whose name does not occur in a history.
        if sample.faults == (NO_FAULTS,):
            return frozenset(sample.faults)
        if self.swarm.plan.faults is not None:  # listed faults have a row for each type
            return facts.took_effect | facts.kinds
        return facts.took_effect

    def _narrow_sample(self, sample: Sample, facts: HuntRunFacts) -> Sample:
        """Leave out the faults that took no effect. A run may end before their turn."""
        took_effect = self._find_effective_faults(sample, facts)
        return replace(
            sample,
            faults=tuple(name for name in sample.faults if name in took_effect),
            conditions=tuple(name for name in sample.conditions if name in took_effect),
            has_crash_points=sample.has_crash_points and bool(took_effect.difference(sample.faults, sample.conditions)),
        )

    def _update_overhead(self, overhead_s: float) -> None:
        """Add a sample to the moving average. It is capped, because the first run may have built an image."""
        capped_s = min(overhead_s, 10 * self._overhead_s + 1)
        self._overhead_s = max(0.0, (self._overhead_s + capped_s) / 2)

    def _add_time_use(self, run_parts: Mapping[str, float], run_s: float) -> None:
        for part, part_s in run_parts.items():
            self._time_use[part] += part_s
        self._time_use[time_use.REST] += max(0.0, run_s - sum(run_parts.values()))

    def _has_failed_too_often(self) -> bool:
        has_never_worked = self._consecutive_failures == self._outcomes.total()
        limit = INITIAL_FAILURES_MAX if has_never_worked else CONSECUTIVE_FAILURES_MAX
        return self._consecutive_failures >= limit

    def _ends_at_finding(self) -> bool:
        return bool(self.findings) and not self._options.keep_going

    def _fill_grid(self, planned_run: HuntRun, result: WorkerResult[HuntRunFacts], facts: HuntRunFacts) -> None:
        """Count a run in the report's grid: a row for each fault, and a column for each other sampled value."""
        triggers = [fault.after for fault in planned_run.plan.faults or () if fault.after is not None]
        crash_points = {trigger.describe() for trigger in triggers if trigger.file or trigger.is_file_syscall}
        self._sampled.update({*planned_run.sample.faults, *planned_run.sample.conditions, *crash_points})
        for sampled in planned_run.sample.columns:
            self._values.setdefault(sampled, HuntValue(column=sampled)).count(result.is_decided, bool(facts.violations))
        if not result.is_decided:
            return
        self._untested_kinds -= facts.kinds
        for name in self._find_effective_faults(planned_run.sample, facts):
            for column in (None, *planned_run.sample.columns):
                cell = self._cells.setdefault((name, column), HuntCell())
                cell.runs += 1
                if facts.violations:
                    cell.findings += 1

    def _add_problem(self, planned_run: HuntRun, result: WorkerResult[HuntRunFacts], problem: Problem) -> None:
        earlier = self._problems.get(problem)
        if earlier is not None:
            self._problems[problem] = msgspec.structs.replace(earlier, runs=earlier.runs + 1)
        elif problem.is_new(self._problems):
            run = "" if result.run is None else str(result.run.path)
            self._problems[problem] = HuntProblem(
                run_number=planned_run.number, outcome=problem.outcome, reason=result.reason, run=run
            )

    def _keep_common_gaps(self, number: int, facts: HuntRunFacts) -> None:
        """Keep only the coverage gaps and the untested guarantees that every valid run so far has had."""
        if self._common_gaps is None:
            self._common_gaps, self._missing = facts.limits, facts.missing
        self._common_gaps = {
            rule: sentence if sentence == self._common_gaps[rule] else f"{sentence} (Run {number}; the details vary.)"
            for rule, sentence in facts.limits.items()
            if rule in self._common_gaps
        }
        self._missing = {name: advice for name, advice in self._missing.items() if name in facts.missing}

    def _add_findings(
        self, planned_run: HuntRun, result: WorkerResult[HuntRunFacts], facts: HuntRunFacts, seconds: float
    ) -> list[HuntFinding]:
        """Count the anomalies of a run, and return those of a new type."""
        new_findings = []
        counterexample = None if result.run is None else read_counterexample(result.run)
        for violation in facts.violations:
            earlier = self.findings.get(violation.identity)
            if earlier is not None:
                self.findings[violation.identity] = msgspec.structs.replace(earlier, runs=earlier.runs + 1)
                continue
            assert result.run is not None, "a run with a new anomaly type is saved"
            finding = HuntFinding(
                anomaly=violation.anomaly,
                signature=violation.cause,
                guarantee=violation.guarantee,
                headline=violation.headline,
                counterexample_headline=violation.headline if counterexample is None else counterexample.headline,
                sentence=violation.sentence,
                guaranteed=violation.guaranteed,
                run_number=planned_run.number,
                found_s=round(seconds, 1),
                means=facts.fault_counts,
                settings=planned_run.sample.describe_settings(),
                run=str(result.run.path),
                plan=str(result.run.file("plan.json")),
                tried=counterexample.tried if counterexample is not None and facts.recovery_limit_s else (),
            )
            self.findings[violation.identity] = finding
            self.plans[planned_run.number] = planned_run.find_plan(result)
            if facts.recovery_limit_s and not planned_run.is_simulated:
                self.slow_runs.add(planned_run.number)
            new_findings.append(finding)
        return new_findings

    def conclude(self, directory: Run, result: CampaignResult) -> Sequence[Record]:
        self._learn(math.inf)
        plan = self.swarm.plan
        findings = tuple(self.findings.values())
        lessons = self.swarm.describe_learned_facts() if result.total.runs else []
        columns = tuple(self.swarm.space.list_values(GRID_FIELDS))
        values = tuple(
            self._values.get(column) or HuntValue(column=column) for column in self.swarm.space.list_reported_values()
        )
        server = str(plan.masked().options.get("server", ""))
        system = "your server" if server else name_system(plan.system, plan.options)
        ended_at_finding = self._ends_at_finding()
        not_tested = self.swarm.space.list_not_tested()
        if self._untested_kinds:
            not_tested.insert(0, f"the requested {join_words(sorted(self._untested_kinds))} faults")
        untested = self._find_untested()
        self.report = HuntReport(
            title=f"{system} on {plan.on}",
            server=server,
            outcome=self._decide_outcome(result.total),
            seed=plan.seed,
            seconds=round(self._elapsed_s(), 1),
            ending=self._explain_stop_reason(result, at_finding=ended_at_finding),
            is_complete=result.is_complete,
            ended_at_finding=ended_at_finding,
            runs=result.total.runs,
            decided=result.total.decided,
            outcomes=dict(sorted(self._outcomes.items())),
            operations=self._operations,
            faults=self._faults,
            failovers=self._failovers,
            first_finding_s=findings[0].found_s if findings else None,
            findings=findings,
            learned=tuple(lessons),
            columns=columns,
            rows=self._list_rows(columns),
            values=values,
            faults_noun=self.swarm.space.faults_noun,
            limitations=tuple(self.swarm.describe_undetectable_bugs()),
            not_tested=tuple(not_tested),
            untested=tuple(untested),
            common_gaps=(*(self._common_gaps or {}).values(), *dict.fromkeys(untested.values())),
            warnings=tuple(self._warnings.values()),
            problems=tuple(sorted(self._problems.values(), key=lambda problem: problem.outcome != NOT_RECOVERED)),
            repeated=self._repeated,
            time_use={part: round(part_s, 1) for part, part_s in self._time_use.items()},
            page=str(directory.file(PAGE)),
        )
        write_report(directory, self.report)
        record = build_hunt_record(directory, self.describe_plan(), self.report, nightly=self.nightly)
        return [msgspec.structs.replace(record, configuration=self.configuration, file=self.file)]

    def describe_plan(self) -> Plan:
        """Return the plan that identifies this shard of the hunt in the index."""
        plan = self.swarm.plan
        return msgspec.structs.replace(plan, seed=plan.seed + self.shard.number - 1)

    def _explain_stop_reason(self, result: CampaignResult, *, at_finding: bool) -> str:
        if at_finding:
            return "It stopped at its first finding. Use --keep-going to continue."
        if result.is_interrupted:
            return "It was interrupted."
        if result.error is not None:
            return "An error stopped it."
        if self.is_over:
            return f"It gave up after {self._consecutive_failures} failed runs in a row."
        if not result.workers:
            return "No worker joined the cluster before the time limit."
        if self._began_s:
            return f"The time limit interrupted {format_count(len(self._began_s), 'more run')}."
        left_s = self._limit_s - self._elapsed_s()
        if left_s >= 1 and self._begun != self.size:
            return f"It stopped {left_s:.0f} s before its time limit, because there was no time for another run."
        return ""

    def _find_untested(self) -> dict[str, str]:
        """Return a sentence for each guarantee that no run tested, and each requested fault that was always refused."""
        untested = dict(self._missing)
        for kind in sorted(self._untested_kinds & self._refusals.keys()):
            untested[kind] = f"No {kind} succeeded ({self._refusals[kind]})."
        return untested

    def _decide_outcome(self, total: RunTally) -> Literal["valid", "violation", "untested", "harness"]:
        if self.findings:
            return "violation"
        if any(total.outcomes[outcome] for outcome in FAILED):
            return "harness"
        if self._outcomes[NOT_RECOVERED] or self._find_untested():
            return "untested"
        if not self._faults and self._sampled.keys() - {NO_FAULTS}:  # a run may be valid if it ends before its faults
            return "untested"
        return "valid" if are_enough_decided(total.decided, total.runs) else "untested"

    def _list_rows(self, columns: Sequence[Column]) -> tuple[HuntRow, ...]:
        fault_names = [*self.swarm.subject.scenarios, *self.swarm.subject.backgrounds]
        # Crash points that were sampled, beyond the rarest and the frequent ones of serving nodes.
        earlier_points = [name for name in sorted(self._sampled) if name not in fault_names]
        rows = []
        for name in dict.fromkeys([*fault_names, *self.swarm.list_crash_points(), *earlier_points]):
            label = name
            summary = ""
            if name in fault_names:
                label, summary = self.swarm.space.explain_fault(name)
            group: RowGroup = "faults" if name in fault_names else "crash point"
            if name in self.swarm.subject.backgrounds:
                group = "condition"
            row = HuntRow(
                group=group,
                name=name,
                label=label,
                summary=summary,
                sampled=self._sampled[name],
                total=self._cells.get((name, None), HuntCell()),
                cells=tuple(self._cells.get((name, column), HuntCell()) for column in columns),
            )
            rows.append(row)
        return tuple(rows)


def write_report(directory: Run, report: HuntReport) -> None:
    """Write `hunt.json` and the HTML report into a hunt's directory.

    Raises:
        StoreError: They cannot be written.
    """
    counterexamples = {}
    for finding in report.findings:
        run = finding.reduced or finding.run
        counterexample = read_counterexample(Run(Path(run)))
        if counterexample is not None:
            counterexamples[run] = counterexample
    directory.write("hunt.json", msgspec.json.format(msgspec.json.encode(report), indent=1))
    directory.write(PAGE, render_hunt(report, counterexamples))
