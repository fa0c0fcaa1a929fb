"""The result of a hunt, as stored in `hunt.json`. Its terminal summary and its HTML report are built from this."""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final, Literal

import msgspec

from splitbrain.base import plugin_files
from splitbrain.base.words import format_count, format_failovers, format_number
from splitbrain.verdicts.verdict import FAILED, are_enough_decided, name_finding

NOT_GUARANTEED: Final = "not guaranteed"
NOT_RECOVERED: Final = "not recovered"
"""The outcomes that only the runs of a hunt have; see `HuntReport.outcomes`."""
LOW_COVERAGE: Final = 0.25
"""Coverage is low if more than this fraction of the faults is still untried."""
SMALL_FRACTION: Final = 0.015
"""Phases that take less than this fraction of the total time are not reported."""
REPEATS: Final = 1.5
"""A hunt repeats some faults before it has tried them all, which takes about this much longer."""
RowGroup = Literal["faults", "condition", "crash point"]


class HuntFinding(msgspec.Struct, frozen=True, kw_only=True):
    """One anomaly type with one signature, from the first run that showed it. A run can have several.

    Attributes:
        anomaly, signature, guarantee, sentence: As in `Anomaly`. A hunt may add another signature.
        headline: The name of the type in reports.
        counterexample_headline: The headline of that run's counterexample.
        guaranteed: True if it violates a declared guarantee; None if the system declares none.
        run_number: The number of that run, from 1.
        found_s: Seconds from the beginning of the hunt until that run was checked.
        means: The faults of that run, counted by type.
        settings: Its unusual values, such as "workload register, rate 200".
        runs: How many runs showed it.
        run: The directory of that run.
        plan: A plan for `splitbrain run`: the shrunk one, if there is one.
        reduced: The directory of the shrunk run; "" without one.
        tried: The results of the reruns, as sentences.
    """

    anomaly: str
    signature: str = ""
    guarantee: str
    headline: str
    counterexample_headline: str
    sentence: str
    guaranteed: bool | None
    run_number: int
    found_s: float
    means: str
    settings: str = ""
    runs: int = 1
    run: str
    plan: str
    reduced: str = ""
    tried: tuple[str, ...] = ()

    @property
    def command(self) -> str:
        """The command that reproduces it."""
        words = ("run", self.plan) if self.reduced else ("replay", self.run)
        return plugin_files.add_to_command(shlex.join(["splitbrain", *words]))


class HuntCell(msgspec.Struct, kw_only=True):
    """Counts the decided runs in which a row's faults took effect under a column's value, and those with findings."""

    runs: int = 0
    findings: int = 0


class Column(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One value of a sampled parameter: the "workload" "counter", or the "snapshot-every" "20".

    Attributes:
        workload: The workload whose option it is; "" for anything else.
    """

    name: str
    value: str
    workload: str = ""

    def describe(self) -> str:
        """Return "snapshot-every 20", or "20 from {choose:20,5000}" for a choice without a name."""
        if self.name.startswith("{"):
            return f"{self.value} from {self.name}"
        return f"{self.name} {self.value}"


class HuntValue(msgspec.Struct, kw_only=True):
    """Counts the finished runs that sampled a value, the decided ones among them, and those with findings."""

    column: Column
    sampled: int = 0
    decided: int = 0
    findings: int = 0

    def count(self, is_decided: bool, has_finding: bool) -> None:
        """Count one more run."""
        self.sampled += 1
        self.decided += is_decided
        self.findings += has_finding


class HuntRow(msgspec.Struct, frozen=True, kw_only=True):
    """A scenario or a fault type, a condition under scenarios, or a crash point.

    Attributes:
        name: As plans name it.
        label: As reports show it: "single kill" for the scenario "kill".
        summary: What happens, in one sentence; "" if the name says it.
        sampled: How many of the finished runs sampled it.
        total: The runs in which it took effect.
        cells: The same for each column.
    """

    group: RowGroup
    name: str
    label: str
    summary: str = ""
    sampled: int
    total: HuntCell
    cells: tuple[HuntCell, ...]


class HuntProblem(msgspec.Struct, frozen=True, kw_only=True):
    """A number of `runs` that reached no verdict for the same reason.

    Attributes:
        run_number: The number of the first of them.
        run: Its directory; "" if it was not saved.
    """

    run_number: int
    outcome: str
    reason: str
    runs: int = 1
    run: str = ""


class HuntReport(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a hunt.

    Attributes:
        title: "etcd on docker".
        server: The command of a custom server, without passwords; "" for any other system.
        outcome: "violation" with a finding; else "harness" if a run failed; else "valid" if half are decided,
            every cluster recovered, and nothing is `untested`.
        seed: The seed of the first run; each further run has the next one.
        seconds: How long the search took, without shrinking its findings.
        ending: Why it ended, as a sentence; "" if it simply reached its limit.
        is_complete: False if an interrupt or an error stopped it.
        ended_at_finding: Whether a finding ended it. What it had not tried yet is then of no interest.
        runs, decided: How many runs ended, and how many of them reached a verdict.
        outcomes: The runs by outcome. Anomalies that the settings allow are ignored. A run whose only anomalies may be
            covered by an exemption counts as "not guaranteed". A run without a finding whose cluster did not serve
            again after its faults counts as "not recovered".
        operations, faults: Client operations, and faults that took effect, in all runs.
        failovers: The sum of `Result.failovers`; None if no run has a count.
        first_finding_s: The `found_s` of the first finding; None without one.
        learned: The hunt's measurements of the system, as sentences.
        columns, rows: The coverage grid.
        values: Everything but faults that runs could sample, including the columns.
        faults_noun: What the rows of faults are: "fault scenarios" or "fault types"; "" if there is no list to try.
        limitations: The classes of bugs that it could not detect, and how to change that, as sentences.
        not_tested: The main `limitations`, in a few words each.
        untested: The required guarantees that no valid run tested, and the requested faults that were always refused.
        common_gaps: The coverage gaps that every valid run had, as sentences.
        warnings: The first warning of each type in any run, such as a service that crashed during a fault.
        problems: Why runs reached no verdict.
        repeated: How many simulated runs ran twice, to check that they are deterministic.
        time_use: The seconds of each part of its runs, added up over the runs; empty in the simulation.
        page: The path of its HTML report.
    """

    schema: int = 3
    title: str
    server: str = ""
    outcome: Literal["valid", "violation", "untested", "harness"]
    seed: int
    seconds: float
    ending: str = ""
    is_complete: bool = True
    ended_at_finding: bool = False
    runs: int
    decided: int
    outcomes: dict[str, int]
    operations: int
    faults: int
    failovers: int | None = None
    first_finding_s: float | None
    findings: tuple[HuntFinding, ...]
    learned: tuple[str, ...]
    columns: tuple[Column, ...]
    rows: tuple[HuntRow, ...]
    values: tuple[HuntValue, ...] = ()
    faults_noun: str = ""
    limitations: tuple[str, ...]
    not_tested: tuple[str, ...] = ()
    untested: tuple[str, ...] = ()
    common_gaps: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    problems: tuple[HuntProblem, ...]
    repeated: int
    time_use: dict[str, float] = {}
    page: str

    @property
    def headline(self) -> str:
        """The result in a few words."""
        if self.findings:
            return self.findings[0].counterexample_headline
        if not self.runs:
            return "No run finished, so nothing was tested"
        if self.outcome == "harness":
            failed = sum(self.outcomes.get(outcome, 0) for outcome in FAILED)
            rest = f"; no violations in {format_number(self.decided)} with a verdict" if self.decided else ""
            return f"{format_number(failed)} of {format_count(self.runs, 'run')} failed{rest}"
        if unrecovered := self.outcomes.get(NOT_RECOVERED):
            return f"The cluster did not recover in {format_number(unrecovered)} of {format_count(self.runs, 'run')}"
        if not self.decided:
            return "No run reached a verdict"
        if self.untested:
            return f"No run tested {', '.join(self.untested)}"
        if self.outcome == "untested" and not self.faults and are_enough_decided(self.decided, self.runs):
            return "No fault took effect"
        if self.outcome == "untested":
            return f"Only {self.decided} of {format_count(self.runs, 'run')} reached a verdict"
        result = "Low coverage:" if self.has_low_coverage else "No violations in"
        return f"{result} {format_count(self.decided, 'run')} of {self.title}"

    @property
    def fault_rows(self) -> list[HuntRow]:
        """The rows of scenarios or fault types."""
        return [row for row in self.rows if row.group == "faults"]

    @property
    def tried(self) -> int:
        """How many of the `fault_rows` took effect in a decided run."""
        return sum(row.total.runs > 0 for row in self.fault_rows)

    @property
    def has_low_coverage(self) -> bool:
        """Whether the hunt is valid, but a longer one would try many more faults."""
        rows = self.fault_rows
        # More time does not help a fault that was sampled repeatedly and never took effect.
        untried = [row for row in rows if not row.total.runs and row.sampled <= 1]
        return self.outcome == "valid" and bool(self.faults_noun) and len(untried) > LOW_COVERAGE * len(rows)

    def suggest_time_limit(self) -> str:
        """Estimate the --time-limit that covers most faults, such as "7m"; "" unless coverage is low."""
        if not self.has_low_coverage:
            return ""
        needed_s = REPEATS * self.seconds * len(self.fault_rows) / max(1, self.tried)
        return f"{max(1, math.ceil(needed_s / 60))}m"

    def describe_fault_coverage(self) -> str:
        """Return text such as "4/48 fault scenarios"."""
        return f"{self.tried}/{len(self.fault_rows)} {self.faults_noun}"

    def describe_coverage(self) -> str:
        """Return text such as "4/48 fault scenarios, 1/12 workloads, 0/14 crash points"."""
        parts = [self.describe_fault_coverage() if self.faults_noun else format_count(self.faults, "fault")]
        workloads = [value for value in self.values if value.column.name == "workload"]
        if len(workloads) == 1:
            parts.append(f"{workloads[0].column.value} workload")
        elif workloads:
            parts.append(f"{sum(value.decided > 0 for value in workloads)}/{len(workloads)} workloads")
        if points := [row for row in self.rows if row.group == "crash point"]:
            parts.append(f"{sum(row.total.runs > 0 for row in points)}/{len(points)} crash points")
        return ", ".join(parts)

    def group_findings(self) -> list[list[HuntFinding]]:
        """Group the findings by their run. The findings of one run are usually one bug."""
        return [list(findings) for _, findings in groupby(self.findings, key=lambda finding: finding.run_number)]

    def describe_effort(self) -> str:
        """Return text such as "12 runs in 95 s (1 untested, 11 valid): 24,000 operations, 70 faults"."""
        outcomes = ", ".join(f"{format_number(count)} {outcome}" for outcome, count in self.outcomes.items())
        runs = f"{format_count(self.runs, 'run')} in {self.seconds:,.0f} s"
        if not self.runs:
            return runs
        work = f"{format_count(self.operations, 'operation')}, {format_count(self.faults, 'fault')}"
        if self.failovers is not None:
            work += f", {format_failovers(self.failovers)}"
        return f"{runs} ({outcomes}): {work}"

    def describe_time_use(self) -> list[str]:
        """Describe the fault rate, and the time spent in each phase, the longest first."""
        total_s = sum(self.time_use.values())
        if not total_s or not self.seconds or not (self.operations or self.faults):
            return []
        pace = f"{60 * self.faults / self.seconds:.1f} faults per minute"
        concurrency = round(total_s / self.seconds, 1)
        if concurrency > 1:
            pace += f", with {concurrency} concurrent runs on average"
        parts = sorted(self.time_use.items(), key=lambda item: item[1], reverse=True)
        shares = [f"{part} {part_s / total_s:.0%}" for part, part_s in parts if part_s >= SMALL_FRACTION * total_s]
        return [f"{pace}.", f"Time spent: {', '.join(shares)}."]

    def describe_gaps(self) -> list[str]:
        """List the coverage gaps: what no run with a verdict tested, and what no run could have detected."""
        if self.ended_at_finding or not self.operations:  # then only the finding or the error matters
            return []
        if not self.decided:  # the headline says that nothing was tested
            return list(self.limitations)
        rows = [row for row in self.rows if row.group != "crash point"]
        unsampled = [row.label for row in self.fault_rows if not row.sampled]
        unsampled_conditions = [row.name for row in rows if row.group == "condition" and not row.sampled]
        idle = [row.label for row in rows if row.sampled and not row.total.runs]
        points = [row for row in self.rows if row.group == "crash point"]
        missed_points = sum(not row.total.runs for row in points)

        sentences = []
        if unsampled:
            sentences.append(f"Untried {self.faults_noun or 'faults'}: {', '.join(unsampled)}.")
        if unsampled_conditions:
            sentences.append(f"Untried background faults: {', '.join(unsampled_conditions)}.")
        sentences += _describe_values("Untried", [value.column for value in self.values if not value.sampled])
        if idle:
            sentences.append(f"Scheduled, but never took effect in a run with a verdict: {', '.join(idle)}.")
        undecided = [value.column for value in self.values if value.sampled and not value.decided]
        sentences += _describe_values("Tried only in runs without a verdict", undecided)
        if missed_points:
            sentences.append(f"Untried crash points: {missed_points} of {len(points)}.")
        if self.common_gaps:
            sentences.append(f"In every valid run: {' '.join(self.common_gaps)}")
        return [*sentences, *self.limitations]

    def group_values(self) -> dict[str, dict[str, list[HuntValue]]]:
        """Group the values by their workload, which is "" for most, and then by their name.

        The options of a workload that was never sampled are left out.
        """
        sampled_workloads = {value.column.workload for value in self.values if value.sampled}
        groups: dict[str, dict[str, list[HuntValue]]] = {}
        for value in self.values:
            if not value.column.workload or value.column.workload in sampled_workloads:
                groups.setdefault(value.column.workload, {}).setdefault(value.column.name, []).append(value)
        return groups


def _describe_values(lead: str, columns: Sequence[Column]) -> list[str]:
    """List values in a sentence, and each workload's options in another, unless that workload is listed itself."""
    sentences = []
    if general := [column for column in columns if not column.workload]:
        sentences.append(f"{lead}: {_list_values(general)}.")
    for workload, options in groupby(columns, key=lambda column: column.workload):
        if workload and Column(name="workload", value=workload) not in columns:
            sentences.append(f"{lead}, for {workload}: {_list_values(options)}.")
    return sentences


def _list_values(columns: Iterable[Column]) -> str:
    """Return text such as "workload set, lock; nodes 1"."""
    parts = []
    for name, same_name in groupby(columns, key=lambda column: column.name):
        values = ", ".join(column.value or "(empty)" for column in same_name)
        parts.append(Column(name=name, value=values).describe())
    return "; ".join(parts)


def name_anomalies(findings: list[HuntFinding]) -> str:
    """List the anomaly types: "lost-write (in 3 runs), stale-read"."""
    names = []
    for finding in findings:
        often = f" (in {format_count(finding.runs, 'run')})" if finding.runs > 1 else ""
        names.append(f"{name_finding(finding.anomaly, finding.signature)}{often}")
    return ", ".join(names)
