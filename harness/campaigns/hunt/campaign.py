"""A hunt makes rounds until its time is up or it finds something, and then sums up what they showed.

It keeps only the first round with each finding, and the first with each reason to prove nothing. All others are only
counted, so neither memory nor disk use grows with the rounds that find nothing.

The time limit never cuts off a round on a real cluster. Such a round is late mostly because its cluster does not
recover, which is what a hunt looks for. Each of its phases has a deadline of its own.

On a real cluster, each round uses the results of all finished rounds. A simulated round uses only those of the first
round, and of the rounds that began at least `LAG` rounds before it. So the same seed gives the same rounds, however
many run at the same time.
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
from splitbrain.base.system_files import short_name
from splitbrain.base.words import format_count
from splitbrain.harness.campaigns.cases import CaseResult
from splitbrain.harness.campaigns.executors import count_cores
from splitbrain.harness.campaigns.headroom import JobRange
from splitbrain.harness.campaigns.hunt import time_use
from splitbrain.harness.campaigns.hunt.faults import NO_FAULTS
from splitbrain.harness.campaigns.hunt.instruments import TRACER
from splitbrain.harness.campaigns.hunt.liveness import choose_recovery_limit_s, may_rerun
from splitbrain.harness.campaigns.hunt.record import make_hunt_record
from splitbrain.harness.campaigns.hunt.rounds import (
    Draw,
    Problem,
    Round,
    RoundFacts,
)
from splitbrain.harness.campaigns.hunt.swarm import Swarm
from splitbrain.harness.campaigns.options import WHOLE, Shard
from splitbrain.harness.campaigns.runner import Campaign, identify
from splitbrain.harness.campaigns.tally import INCONCLUSIVE_CODE, CampaignResult, RunTally
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.publishing.records import read_counterexample
from splitbrain.harness.runs.guarantees import uses_data_directory
from splitbrain.plan import Plan
from splitbrain.plan.plan import Fields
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
CUSTOM_SERVER_JOBS: Final = 2
"""How many rounds of the user's own server run at once from the start, if each node has a directory of its own."""
JOBS_PER_CORE: Final = 3
"""A round that waits for a recovery or for a stuck replica takes a place, but hardly any CPU time."""
REAL_JOBS_MAX: Final = 8
LAG: Final = 256
"""How many simulated rounds may begin before the result of an earlier one is needed."""
TWICE_EVERY: Final = 20
"""Every nth simulated round is repeated, to check that the simulation is deterministic."""
GRACE_S: Final = 3.0
"""How long after the time limit a simulated round may still end by itself."""
OVERHEAD_GUESS_S: Final = 6.0
"""What a real round takes besides its main phase, until one has ended."""
SHORTEST_SHARE: Final = 0.35
"""The last round may be shortened to this share of the usual length, which leaves time for a scenario."""
FAILURES_AT_FIRST: Final = 3
"""The hunt gives up if its first rounds all fail: something is wrong with the commands, or with the machine."""
FAILURES_IN_A_ROW: Final = 20
"""Once a round has worked, it gives up only after this many failed rounds in a row."""
PAGE: Final = "hunt.html"


class HuntOptions(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """When a hunt ends.

    Attributes:
        time_limit_s: The length of the search. Without it and without `rounds`, five minutes.
        rounds: The most rounds, over all shards.
        keep_going: Whether it goes on after a finding.
    """

    time_limit_s: Annotated[float, msgspec.Meta(gt=0)] | None = None
    rounds: Annotated[int, msgspec.Meta(ge=1)] | None = None
    keep_going: bool = False


@dataclass(frozen=True, kw_only=True)
class FinishedRound:
    """A round that has ended, for whoever shows the progress.

    Attributes:
        draw: Its draw, without the faults that did not happen. A round that failed keeps them all.
        outcome: As in `HuntReport.outcomes`.
        seconds: Since the hunt began.
        findings: The findings that no earlier round had.
    """

    round: Round
    result: CaseResult[RoundFacts]
    draw: Draw
    outcome: str
    seconds: float
    findings: Sequence[HuntFinding]


class Hunt(Campaign):
    """Chooses the rounds of a hunt, and sums them up.

    Attributes:
        swarm: Draws the rounds.
        findings: By their identity, in the order in which they were found.
        plans: The plan of each round with a new finding, by its number. Unlike a stored plan, it has its passwords.
        slow_rounds: Those of them whose plan takes minutes to fail, because of a recovery limit that the hunt chose.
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
        on_round: Callable[[FinishedRound], None] | None = None,
    ) -> None:
        """Check the plan. The time begins to count with the first round.

        Args:
            fields: What the user has set, as for `resolve`. `time_limit_s` is the main phase of each round, and `seed`
                the seed of the first.

        Raises:
            PlanError, UsageError, InfrastructureError: As `resolve` does.
        """
        self.swarm = Swarm(fields, base_image)
        self.findings: dict[str, HuntFinding] = {}
        self.plans: dict[int, Plan] = {}
        self.slow_rounds: set[int] = set()
        self._options = options
        self._on_round = on_round
        self._is_simulated = self.swarm.test.environment.is_simulated
        self._may_kill = any(find_fault(kind).effect == "kills" for kind in self.swarm.plan.nemesis)
        self._may_rerun = may_rerun(self.swarm.test)
        default_limit_s = math.inf if options.rounds else DEFAULT_LIMIT_S
        self._limit_s = options.time_limit_s or default_limit_s
        self._last_number = options.rounds or math.inf

        plan = self.swarm.plan.masked()
        self.shard = shard
        self.identity = identify(plan, options)
        self.series = identify(msgspec.structs.replace(plan, seed=0), options)
        self.is_in_order = self._is_simulated
        if self._last_number < math.inf:
            self.size = len(shard.select(range(int(self._last_number))))

        # Which rounds have begun, and which of the finished ones the swarm has learned from.
        self._began_ns: int | None = None
        self._last_drawn = 0  # of the last round that was drawn, by this shard or for another
        self._begun = 0
        self._began_s: dict[int, float] = {}  # by the number of each round that is under way
        self._due: dict[int, tuple[float, Plan]] = {}  # when each real one should have ended, and its plan
        self._overhead_s = OVERHEAD_GUESS_S
        self._unlearned: deque[tuple[Round, CaseResult[RoundFacts]]] = deque()
        self._learned = 0

        # The totals for the report.
        self._outcomes: Counter[str] = Counter()
        self._failures_in_a_row = 0
        self._operations = 0
        self._faults = 0
        self._repeated = 0
        self._time_use: defaultdict[str, float] = defaultdict(float)
        self._problems: dict[Problem, HuntProblem] = {}
        self._common_limits: Mapping[str, str] | None = None  # by `Gap.rule`; None until a round is valid
        self._drawn: Counter[str] = Counter()
        self._values: dict[Column, HuntValue] = {}
        self._cells: dict[tuple[str, Column | None], HuntCell] = {}  # by (fault, column); None is the row's total

    # ── which rounds ─────────────────────────────────────────────────────────────────────────────────────────────────

    def choose_jobs(self, executor: str | None) -> JobRange | None:
        """Return how many rounds to run at once if the user does not say; None for the default of every campaign.

        A real cluster mostly waits. So others fit beside it, unless they would share its nodes or its files.
        """
        test = self.swarm.test
        shares_nodes = test.environment.is_remote or test.environment.attaches
        if executor is not None or self._is_simulated or shares_nodes or test.system.may_hold_old_data:
            return None
        cores = count_cores()
        least = min(cores, CUSTOM_SERVER_JOBS) if uses_data_directory(self.swarm.plan) else 1
        return JobRange(least=least, most=min(JOBS_PER_CORE * cores, REAL_JOBS_MAX))

    def next_case(self) -> Round | None:
        if self._began_ns is None:
            self._began_ns = clock.monotonic_ns()
        number = self.shard.number + self._begun * self.shard.count
        if number > self._last_number:
            return None
        if not self._learn_what_is_needed():
            return None
        length_s = self._fit_length_s()
        if length_s is None:
            return None
        plan, draw = self._draw(number, length_s)
        is_repeated = self._is_simulated and self._begun % TWICE_EVERY == 1
        self._begun += 1
        self._began_s[number] = self._elapsed_s()
        if not self._is_simulated:
            self._due[number] = (self._elapsed_s() + length_s + self._overhead_s, plan)
        return Round(
            name="the hunt",
            plan=plan,
            base_image=self.swarm.test.base_image,
            number=number,
            draw=draw,
            twice=is_repeated,
            known=frozenset(self.findings),
            problems=frozenset(self._problems),
            may_be_unsupported=self.swarm.chooses_workload,
            time_left_s=math.inf if self._is_simulated else self._limit_s - self._elapsed_s(),
            may_kill=self._may_kill,
        )

    def _learn_what_is_needed(self) -> bool:
        """Learn from the rounds that the next one depends on. Returns whether they have all ended."""
        if self._is_simulated:
            needed = min(self._begun, max(1, self._begun - LAG))
        else:
            needed = self._learned + len(self._unlearned)
        self._learn(needed)
        return self._learned >= needed

    def _learn(self, rounds: float) -> None:
        """Pass finished rounds to the swarm, in order, until it has learned from this many."""
        while self._unlearned and self._learned < rounds:
            case, result = self._unlearned.popleft()
            self.swarm.learn(case.plan, case.draw, result.facts or RoundFacts(), is_decided=result.is_decided)
            self._learned += 1

    def _fit_length_s(self) -> float | None:
        """Return a length of the main phase with which a round ends in time; None if it is too late for one.

        The first round is always made, however short the time limit is.
        """
        length_s = self.swarm.choose_length_s()
        left_s = self._limit_s - self._elapsed_s()
        is_first = self._begun == 0
        if self._is_simulated:  # its length is virtual time, which says little about how long it takes
            return length_s if left_s > 0 or is_first else None
        fitting_s = left_s - self._overhead_s
        if fitting_s >= SHORTEST_SHARE * length_s:
            return round(min(length_s, fitting_s), 3)
        if is_first:
            return min(length_s, left_s / 2)
        return None

    def _draw(self, number: int, length_s: float) -> tuple[Plan, Draw]:
        # Each shard also draws the rounds of the others, so that together they try different things.
        while True:
            self._last_drawn += 1
            seed = self.swarm.plan.seed + self._last_drawn - 1
            drawn = self.swarm.draw(seed, length_s)
            if self._last_drawn == number:
                return drawn

    def is_late(self, *, has_workers: bool = True) -> bool:
        may_cut_off = self._is_simulated or not has_workers
        return may_cut_off and self._elapsed_s() > self._limit_s + GRACE_S

    def _elapsed_s(self) -> float:
        return 0.0 if self._began_ns is None else (clock.monotonic_ns() - self._began_ns) / 1e9

    def describe_progress(self, total: RunTally) -> str:
        hunting = "hunting"
        if self._limit_s < math.inf:
            hunting += f" for {self._limit_s:g} s"
        if delay := self._explain_delay():
            return delay
        if self._elapsed_s() > self._limit_s:
            return f"the time is up; finishing {format_count(len(self._began_s), 'round')}"
        if not total.runs:
            text = f"{hunting}: the first round is running"
            if not self._is_simulated:
                usual_s = self.swarm.choose_length_s() + OVERHEAD_GUESS_S
                text += f"; a round takes about {usual_s:.0f} s"
            return text

        done = format_count(total.runs, "round")
        if self.size is not None:
            done = f"{total.runs} of {self.size} rounds"
        findings = format_count(len(self.plans), "finding") if self.plans else "nothing found"
        return (
            f"{hunting}: {done} done, {len(self._began_s)} running; {findings};"
            f" {format_count(self._operations, 'operation')}, {format_count(self._faults, 'fault')}"
        )

    def _explain_delay(self) -> str:
        """If all running rounds are overdue, say what the oldest may be doing. Its worker reports only at the end."""
        now_s = self._elapsed_s()
        if not self._due or any(now_s <= due_s for due_s, _ in self._due.values()):
            return ""
        number = min(self._due)
        due_s, plan = self._due[number]
        lifecycle = self.swarm.test.system.lifecycle
        rerun_begins_s = due_s + lifecycle.grace_s
        if self._may_rerun and rerun_begins_s < min(now_s, self._limit_s):
            limit_s = choose_recovery_limit_s(lifecycle)
            return f"round {number} is overdue; to confirm a hang, each rerun waits up to {limit_s:g} s"
        if plan.traces_files:
            return f"round {number} goes on; if it has a finding, it runs again without {TRACER}"
        return ""

    # ── results ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def wants_run(self, _case: Round, result: CaseResult[RoundFacts]) -> bool:
        facts = result.facts or RoundFacts()
        if problem := Problem.of(result.outcome, result.reason, facts):
            return problem.is_new(self._problems)
        return any(broken.identity not in self.findings for broken in facts.broken)

    def add(self, case: Round, result: CaseResult[RoundFacts]) -> None:
        facts = result.facts or RoundFacts()
        seconds = self._elapsed_s()
        began_s = self._began_s.pop(case.number)
        self._due.pop(case.number, None)
        if result.outcome == "valid":
            self._update_overhead(seconds - began_s - case.plan.time_limit_s)
        if facts.time_use:
            self._add_time_use(facts.time_use, round_s=seconds - began_s)

        problem = Problem.of(result.outcome, result.reason, facts)
        outcome = result.outcome if problem is None else problem.outcome
        if outcome == NOT_RECOVERED:
            self.provisional_codes = ()  # no other shard makes up for it
        self._outcomes[outcome] += 1
        self._operations += facts.operations
        self._faults += facts.faults
        if case.twice:
            self._repeated += 1
        if result.outcome in FAILED:
            self._failures_in_a_row += 1
        else:
            self._failures_in_a_row = 0

        self._unlearned.append((case, result))
        self._fill_grid(case, result, facts)
        if problem is not None:
            self._add_problem(case, result, problem)
        if outcome == "valid":
            self._keep_common_limits(facts.limits)
        new_findings = self._add_findings(case, result, facts, seconds)

        self.is_over = self._has_failed_too_often() or self._ends_at_finding()
        if self._on_round is not None:
            draw = case.draw if outcome in FAILED else self._narrow_draw(case.draw, facts)
            ended = FinishedRound(
                round=case, result=result, draw=draw, outcome=outcome, seconds=seconds, findings=new_findings
            )
            self._on_round(ended)

    def _find_happened(self, draw: Draw, facts: RoundFacts) -> frozenset[str]:
        """Name what took effect in a round, as the rows of the grid do."""
        # Rounds without faults have a row of their own, whose name does not occur in a history.
        if draw.faults == (NO_FAULTS,):
            return frozenset(draw.faults)
        return facts.happened

    def _narrow_draw(self, draw: Draw, facts: RoundFacts) -> Draw:
        """Leave out the faults that took no effect. A round may end before their turn."""
        happened = self._find_happened(draw, facts)
        return replace(
            draw,
            faults=tuple(name for name in draw.faults if name in happened),
            conditions=tuple(name for name in draw.conditions if name in happened),
            crashes=facts.crashes,
        )

    def _update_overhead(self, overhead_s: float) -> None:
        """Add a sample to the moving average. It is capped, because the first round may have built an image."""
        capped_s = min(overhead_s, 10 * self._overhead_s + 1)
        self._overhead_s = max(0.0, (self._overhead_s + capped_s) / 2)

    def _add_time_use(self, run_parts: Mapping[str, float], round_s: float) -> None:
        for part, part_s in run_parts.items():
            self._time_use[part] += part_s
        self._time_use[time_use.REST] += max(0.0, round_s - sum(run_parts.values()))

    def _has_failed_too_often(self) -> bool:
        has_never_worked = self._failures_in_a_row == self._outcomes.total()
        limit = FAILURES_AT_FIRST if has_never_worked else FAILURES_IN_A_ROW
        return self._failures_in_a_row >= limit

    def _ends_at_finding(self) -> bool:
        return bool(self.findings) and not self._options.keep_going

    def _fill_grid(self, case: Round, result: CaseResult[RoundFacts], facts: RoundFacts) -> None:
        """Count a round in the report's grid: a row for each fault, and a column for each other drawn value."""
        triggers = [fault.after for fault in case.plan.faults or () if fault.after is not None]
        crash_points = {trigger.describe() for trigger in triggers if trigger.file or trigger.is_file_call}
        self._drawn.update({*case.draw.faults, *case.draw.conditions, *crash_points})
        for drawn in case.draw.columns:
            self._values.setdefault(drawn, HuntValue(column=drawn)).count(result.is_decided, bool(facts.broken))
        if not result.is_decided:
            return
        for name in self._find_happened(case.draw, facts):
            for column in (None, *case.draw.columns):
                cell = self._cells.setdefault((name, column), HuntCell())
                cell.rounds += 1
                if facts.broken:
                    cell.findings += 1

    def _add_problem(self, case: Round, result: CaseResult[RoundFacts], problem: Problem) -> None:
        earlier = self._problems.get(problem)
        if earlier is not None:
            self._problems[problem] = msgspec.structs.replace(earlier, rounds=earlier.rounds + 1)
        elif problem.is_new(self._problems):
            run = "" if result.run is None else str(result.run.path)
            self._problems[problem] = HuntProblem(
                round=case.number, outcome=problem.outcome, reason=result.reason, run=run
            )

    def _keep_common_limits(self, limits: Mapping[str, str]) -> None:
        """Keep the limits that every valid round so far has had."""
        if self._common_limits is not None:
            limits = {name: sentence for name, sentence in limits.items() if name in self._common_limits}
        self._common_limits = limits

    def _describe_blind_spots(self) -> tuple[str, ...]:
        sentences = self.swarm.describe_blind_spots()
        if not self._common_limits:
            return tuple(sentences)
        return (f"Every valid round had limits like these: {' '.join(self._common_limits.values())}", *sentences)

    def _add_findings(
        self, case: Round, result: CaseResult[RoundFacts], facts: RoundFacts, seconds: float
    ) -> list[HuntFinding]:
        """Count the anomalies of a round, and return the ones of a new kind."""
        new_findings = []
        counterexample = None if result.run is None else read_counterexample(result.run)
        for broken in facts.broken:
            earlier = self.findings.get(broken.identity)
            if earlier is not None:
                self.findings[broken.identity] = msgspec.structs.replace(earlier, rounds=earlier.rounds + 1)
                continue
            assert result.run is not None, "a round with a new kind of anomaly is kept"
            finding = HuntFinding(
                anomaly=broken.anomaly,
                signature=broken.cause,
                guarantee=broken.guarantee,
                headline=broken.headline,
                counterexample_headline=broken.headline if counterexample is None else counterexample.headline,
                sentence=broken.sentence,
                guaranteed=broken.guaranteed,
                round=case.number,
                found_s=round(seconds, 1),
                means=self._narrow_draw(case.draw, facts).describe(),
                run=str(result.run.path),
                plan=str(result.run.file("plan.json")),
                tried=counterexample.tried if counterexample is not None and facts.recovery_limit_s else (),
            )
            self.findings[broken.identity] = finding
            self.plans[case.number] = case.find_plan(result)
            if facts.recovery_limit_s and not case.is_simulated:
                self.slow_rounds.add(case.number)
            new_findings.append(finding)
        return new_findings

    def conclude(self, directory: Run, result: CampaignResult) -> Sequence[Record]:
        self._learn(math.inf)
        plan = self.swarm.plan
        findings = tuple(self.findings.values())
        lessons = self.swarm.describe_lessons() if result.total.runs else []
        columns = tuple(self.swarm.list_columns())
        values = tuple(self._values.get(column) or HuntValue(column=column) for column in self.swarm.list_values())
        server = str(plan.masked().options.get("server", ""))
        system = "your server" if server else short_name(plan.system)
        ended_at_finding = self._ends_at_finding()
        self.report = HuntReport(
            title=f"{system} on {plan.on}",
            server=server,
            outcome=self._check(result.total),
            seed=plan.seed,
            seconds=round(self._elapsed_s(), 1),
            ending=self._explain_ending(result, at_finding=ended_at_finding),
            ended_at_finding=ended_at_finding,
            rounds=result.total.runs,
            decided=result.total.decided,
            outcomes=dict(sorted(self._outcomes.items())),
            operations=self._operations,
            faults=self._faults,
            first_finding_s=findings[0].found_s if findings else None,
            findings=findings,
            learned=tuple(lessons),
            columns=columns,
            rows=self._list_rows(columns),
            values=values,
            faults_noun=self.swarm.faults.noun,
            blind_spots=self._describe_blind_spots(),
            problems=tuple(sorted(self._problems.values(), key=lambda problem: problem.outcome != NOT_RECOVERED)),
            repeated=self._repeated,
            time_use={part: round(part_s, 1) for part, part_s in self._time_use.items()},
            page=str(directory.file(PAGE)),
        )
        write_report(directory, self.report)
        return [make_hunt_record(directory, self.describe_plan(), self.report, nightly=self.nightly)]

    def describe_plan(self) -> Plan:
        """Return the plan that identifies this shard of the hunt in the index."""
        plan = self.swarm.plan
        return msgspec.structs.replace(plan, seed=plan.seed + self.shard.number - 1)

    def _explain_ending(self, result: CampaignResult, *, at_finding: bool) -> str:
        if at_finding:
            return "It ended at its first finding. With --keep-going it goes on."
        if result.is_interrupted:
            return "It was interrupted."
        if result.error is not None:
            return "An error ended it."
        if self.is_over:
            return f"It gave up after {self._failures_in_a_row} failed rounds in a row."
        if not result.workers:
            return "No worker joined the cluster before the time limit."
        if self._began_s:
            return f"The time limit cut off {format_count(len(self._began_s), 'more round')}."
        left_s = self._limit_s - self._elapsed_s()
        if left_s >= 1 and self._begun != self.size:
            return f"It ended {left_s:.0f} s before its time limit, because there was no time for another round."
        return ""

    def _check(self, total: RunTally) -> Literal["valid", "violation", "untested", "harness"]:
        if self.findings:
            return "violation"
        if any(total.outcomes[outcome] for outcome in FAILED):
            return "harness"
        if self._outcomes[NOT_RECOVERED]:
            return "untested"
        if not self._faults and self._drawn.keys() - {NO_FAULTS}:  # a round may be valid if it ends before its faults
            return "untested"
        return "valid" if are_enough_decided(total.decided, total.runs) else "untested"

    def _list_rows(self, columns: Sequence[Column]) -> tuple[HuntRow, ...]:
        fault_names = [*self.swarm.faults.names, *self.swarm.faults.conditions]
        # Crash points that were drawn, beyond the rarest and the frequent ones of serving nodes.
        earlier_points = [name for name in sorted(self._drawn) if name not in fault_names]
        rows = []
        for name in dict.fromkeys([*fault_names, *self.swarm.list_crash_points(), *earlier_points]):
            label = name
            summary = ""
            if name in fault_names:
                label, summary = self.swarm.faults.explain(name)
            group: RowGroup = "faults" if name in fault_names else "crash point"
            if name in self.swarm.faults.conditions:
                group = "condition"
            row = HuntRow(
                group=group,
                name=name,
                label=label,
                summary=summary,
                drawn=self._drawn[name],
                total=self._cells.get((name, None), HuntCell()),
                cells=tuple(self._cells.get((name, column), HuntCell()) for column in columns),
            )
            rows.append(row)
        return tuple(rows)


def write_report(directory: Run, report: HuntReport) -> None:
    """Write `hunt.json` and the page into a hunt's directory.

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
