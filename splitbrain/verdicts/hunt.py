"""Defines what a hunt found and tried: the content of `hunt.json`, from which its summary and its page are made."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final, Literal

import msgspec

from splitbrain.base.words import format_count, format_number
from splitbrain.verdicts.verdict import FAILED, are_enough_decided, name_finding

NOT_GUARANTEED: Final = "not guaranteed"
NOT_RECOVERED: Final = "not recovered"
"""The outcomes that only the rounds of a hunt have; see `HuntReport.outcomes`."""
MUCH_LEFT: Final = 0.25
"""If more than this share of the faults has hardly had its turn, the report suggests a longer hunt."""
SMALL_SHARE: Final = 0.015
"""A part of the rounds that takes less than this share of their time is not named."""
REPEATS: Final = 1.5
"""A hunt repeats some faults before it has tried the last ones, which takes about this much longer."""
BRIEF_NAMES: Final = 3
BRIEF_BLIND_SPOTS: Final = 2
"""How many names of each list, and how many blind spots, the brief form of the gaps has."""
RowGroup = Literal["faults", "condition", "crash point"]


class HuntFinding(msgspec.Struct, frozen=True, kw_only=True):
    """One kind of anomaly with one signature, as the first round with it showed it. A round can give several.

    Attributes:
        anomaly, signature, guarantee, sentence: As in `Anomaly`. A hunt may add a signature of its own.
        headline: What reports call the kind.
        counterexample_headline: The headline of that round's counterexample.
        guaranteed: True if it breaks a declared guarantee; None if the system does not say.
        round: The number of that round, from 1.
        found_s: Seconds from the beginning of the hunt until that round was checked.
        means: The faults that took effect in that round, and its unusual values, in words.
        rounds: How many rounds showed it.
        run: The directory of that round.
        plan: A plan for `splitbrain run`: the reduced one, if there is one.
        reduced: The directory of the reduced run; "" without one.
        tried: What the repetitions showed, as sentences.
    """

    anomaly: str
    signature: str = ""
    guarantee: str
    headline: str
    counterexample_headline: str
    sentence: str
    guaranteed: bool | None
    round: int
    found_s: float
    means: str
    rounds: int = 1
    run: str
    plan: str
    reduced: str = ""
    tried: tuple[str, ...] = ()


class HuntCell(msgspec.Struct, kw_only=True):
    """Counts the decided rounds in which a row's faults took effect under a column's value, and those with findings."""

    rounds: int = 0
    findings: int = 0


class Column(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One value of something that rounds draw: the "workload" "counter", or the "snapshot-every" "20".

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
    """Counts the finished rounds that had drawn a value, the decided ones among them, and those with findings."""

    column: Column
    drawn: int = 0
    decided: int = 0
    findings: int = 0

    def count(self, is_decided: bool, has_finding: bool) -> None:
        """Count one more round."""
        self.drawn += 1
        self.decided += is_decided
        self.findings += has_finding


class HuntRow(msgspec.Struct, frozen=True, kw_only=True):
    """A scenario or a fault type, a condition under scenarios, or a crash point.

    Attributes:
        name: As plans name it.
        label: As reports show it: "single kill" for the scenario "kill".
        summary: What happens, in one sentence; "" if the name says it.
        drawn: How many of the finished rounds had drawn it.
        total: The rounds in which it took effect.
        cells: The same for each column.
    """

    group: RowGroup
    name: str
    label: str
    summary: str = ""
    drawn: int
    total: HuntCell
    cells: tuple[HuntCell, ...]


class HuntProblem(msgspec.Struct, frozen=True, kw_only=True):
    """A number of `rounds` that proved nothing for the same reason.

    Attributes:
        round: The number of the first of them.
        run: Its directory; "" if it was not kept.
    """

    round: int
    outcome: str
    reason: str
    rounds: int = 1
    run: str = ""


class HuntReport(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a hunt.

    Attributes:
        title: "etcd on docker".
        server: The command of the user's own server, without passwords; "" for any other system.
        outcome: "violation" with a finding; else "harness" if a round failed; else "valid" if half are decided and
            every cluster recovered.
        seed: The seed of the first round; each further round has the next one.
        seconds: How long the search took, without reducing its findings.
        ending: Why it ended, as a sentence; "" if it simply reached its limit.
        ended_at_finding: Whether a finding ended it. What it had not tried yet is then of no interest.
        rounds, decided: How many rounds ended, and how many of them are evidence.
        outcomes: The rounds by outcome. Anomalies that the settings allow are set aside first. A round that went wrong
            only in ways that an exemption makes unclear counts as "not guaranteed".
            A round without a finding whose cluster did not serve again after its faults counts as "not recovered".
        operations, faults: Client operations, and faults that took effect, in all rounds.
        first_finding_s: The `found_s` of the first finding; None without one.
        learned: What the hunt found out about the system, as sentences.
        columns, rows: The grid of what was tried.
        values: Everything but faults that rounds could draw, including the columns.
        faults_noun: What the rows of faults are: "scenarios" or "fault types"; "" if there is no list to try.
        blind_spots: The classes of bugs that it could not show, and how to get them, as sentences.
        problems: Why rounds proved nothing.
        repeated: How many simulated rounds ran twice, to check that they are deterministic.
        time_use: The seconds of each part of its rounds, added up over the rounds; empty in the simulation.
        page: The path of its page.
    """

    schema: int = 2
    title: str
    server: str = ""
    outcome: Literal["valid", "violation", "untested", "harness"]
    seed: int
    seconds: float
    ending: str = ""
    ended_at_finding: bool = False
    rounds: int
    decided: int
    outcomes: dict[str, int]
    operations: int
    faults: int
    first_finding_s: float | None
    findings: tuple[HuntFinding, ...]
    learned: tuple[str, ...]
    columns: tuple[Column, ...]
    rows: tuple[HuntRow, ...]
    values: tuple[HuntValue, ...] = ()
    faults_noun: str = ""
    blind_spots: tuple[str, ...]
    problems: tuple[HuntProblem, ...]
    repeated: int
    time_use: dict[str, float] = {}
    page: str

    @property
    def headline(self) -> str:
        """The result in a few words."""
        if self.findings:
            return self.findings[0].counterexample_headline
        if not self.rounds:
            return "No round ended, so nothing was tested"
        if self.outcome == "harness":
            failed = sum(self.outcomes.get(outcome, 0) for outcome in FAILED)
            rest = f"; nothing found in {format_number(self.decided)} with a verdict" if self.decided else ""
            return f"{format_number(failed)} of {format_count(self.rounds, 'round')} failed{rest}"
        if unrecovered := self.outcomes.get(NOT_RECOVERED):
            return (
                f"The cluster did not recover in {format_number(unrecovered)} of {format_count(self.rounds, 'round')}"
            )
        if not self.decided:
            return "No round reached a verdict"
        if self.outcome == "untested" and not self.faults and are_enough_decided(self.decided, self.rounds):
            return "No fault took effect"
        if self.outcome == "untested":
            return f"Only {self.decided} of {format_count(self.rounds, 'round')} reached a verdict"
        nothing = f"Nothing found in {format_count(self.decided, 'round')}"
        if self.decided < self.rounds:
            nothing += f"; {format_number(self.rounds - self.decided)} more reached no verdict"
        return f"{nothing}; {self.describe_reach()}" if self.faults_noun else nothing

    @property
    def fault_rows(self) -> list[HuntRow]:
        """The rows of scenarios or fault types."""
        return [row for row in self.rows if row.group == "faults"]

    @property
    def tried(self) -> int:
        """How many of the `fault_rows` took effect in a decided round."""
        return sum(row.total.rounds > 0 for row in self.fault_rows)

    def describe_reach(self) -> str:
        """Say how far it got: "tried 4 of 33 scenarios"."""
        return f"tried {self.tried} of {len(self.fault_rows)} {self.faults_noun}"

    def advise(self) -> str:
        """Suggest a time limit if nothing was found and much is left; else ""."""
        rows = self.fault_rows
        # More time does not help a fault that was drawn again and again, and never took effect.
        left = [row for row in rows if not row.total.rounds and row.drawn <= 1]
        if self.outcome != "valid" or not self.faults_noun or len(left) <= MUCH_LEFT * len(rows):
            return ""
        needed_s = REPEATS * self.seconds * len(rows) / max(1, self.tried)
        minutes = max(1, math.ceil(needed_s / 60))
        return f"That is weak evidence. To try most of the others, give it about --time-limit {minutes}m."

    def group_findings(self) -> list[list[HuntFinding]]:
        """Group the findings by their round. The findings of one round are usually one bug."""
        return [list(findings) for _, findings in groupby(self.findings, key=lambda finding: finding.round)]

    def describe_effort(self) -> str:
        """Say how much was done: "12 rounds in 95 s (1 untested, 11 valid): 24,000 operations, 70 faults"."""
        outcomes = ", ".join(f"{format_number(count)} {outcome}" for outcome, count in self.outcomes.items())
        rounds = f"{format_count(self.rounds, 'round')} in {self.seconds:,.0f} s"
        if not self.rounds:
            return rounds
        work = f"{format_count(self.operations, 'operation')}, {format_count(self.faults, 'fault')}"
        return f"{rounds} ({outcomes}): {work}"

    def describe_time_use(self) -> list[str]:
        """Say how fast faults came, and where the seconds of the rounds went, the largest share first."""
        total_s = sum(self.time_use.values())
        if not total_s or not self.seconds or not (self.operations or self.faults):
            return []
        pace = f"{60 * self.faults / self.seconds:.1f} faults a minute"
        rounds_at_once = round(total_s / self.seconds, 1)
        if rounds_at_once > 1:
            pace += f", with {rounds_at_once} rounds at once on average"
        parts = sorted(self.time_use.items(), key=lambda item: item[1], reverse=True)
        shares = [f"{part} {part_s / total_s:.0%}" for part, part_s in parts if part_s >= SMALL_SHARE * total_s]
        return [f"{pace}.", f"The time of the rounds: {', '.join(shares)}."]

    def describe_gaps(self, *, briefly: bool = False) -> list[str]:
        """Say what no decided round tested, and what no round could have shown.

        With `briefly`, each list names its first few entries and counts the others.
        """
        if self.ended_at_finding or not self.operations:  # then only the finding or the error matters
            return []
        if not self.decided:  # the headline says that nothing was tested
            return list(self.blind_spots)
        rows = [row for row in self.rows if row.group != "crash point"]
        undrawn = [row.label for row in self.fault_rows if not row.drawn]
        undrawn_conditions = [row.name for row in rows if row.group == "condition" and not row.drawn]
        idle = [row.label for row in rows if row.drawn and not row.total.rounds]
        points = [row for row in self.rows if row.group == "crash point"]
        missed_points = sum(not row.total.rounds for row in points)

        join = _join_first if briefly else ", ".join
        describe_values = _count_values if briefly else _describe_values
        sentences = []
        if undrawn:
            sentences.append(f"{(self.faults_noun or 'faults').capitalize()} never drawn: {join(undrawn)}.")
        if undrawn_conditions:
            sentences.append(f"Background faults never drawn: {join(undrawn_conditions)}.")
        sentences += describe_values("Never drawn", [value.column for value in self.values if not value.drawn])
        if idle:
            sentences.append(f"Drawn, but never took effect in a round with a verdict: {join(idle)}.")
        undecided = [value.column for value in self.values if value.drawn and not value.decided]
        sentences += describe_values("Drawn only in rounds without a verdict", undecided)
        if missed_points:
            sentences.append(f"No crash yet at {missed_points} of {format_count(len(points), 'crash point')}.")
        return [*sentences, *self.blind_spots[: BRIEF_BLIND_SPOTS if briefly else None]]

    def group_values(self) -> dict[str, dict[str, list[HuntValue]]]:
        """Group the values by their workload, which is "" for most, and then by their name.

        The options of a workload that was never drawn are left out.
        """
        drawn_workloads = {value.column.workload for value in self.values if value.drawn}
        groups: dict[str, dict[str, list[HuntValue]]] = {}
        for value in self.values:
            if not value.column.workload or value.column.workload in drawn_workloads:
                groups.setdefault(value.column.workload, {}).setdefault(value.column.name, []).append(value)
        return groups


def _join_first(names: Sequence[str]) -> str:
    """Return text such as "kill, pause, power and 9 more"."""
    if len(names) <= BRIEF_NAMES + 1:
        return ", ".join(names)
    return f"{', '.join(names[:BRIEF_NAMES])} and {len(names) - BRIEF_NAMES} more"


def _count_values(lead: str, columns: Sequence[Column]) -> list[str]:
    """Name the first few workloads, and the first few settings that have any of the other values, in one sentence."""
    workloads = [column.value for column in columns if column.name == "workload"]
    settings = [column.name for column in columns if column.name != "workload" and column.workload not in workloads]
    parts = []
    if workloads:
        parts.append(f"workload {_join_first(workloads)}")
    if settings:
        parts.append(f"{format_count(len(settings), 'value')} of {_join_first(list(dict.fromkeys(settings)))}")
    return [f"{lead}: {'; '.join(parts)}."] if parts else []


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
    """List the kinds of anomalies: "lost-write (in 3 rounds), stale-read"."""
    names = []
    for finding in findings:
        often = f" (in {format_count(finding.rounds, 'round')})" if finding.rounds > 1 else ""
        names.append(f"{name_finding(finding.anomaly, finding.signature)}{often}")
    return ", ".join(names)
