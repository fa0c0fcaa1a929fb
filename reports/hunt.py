"""What a hunt found and tried, as data: the content of `hunt.json`, from which its summary and its page are made."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from splitbrain.harness.base.words import name_some
from splitbrain.harness.history.verdict import FAILED
from splitbrain.reports.text import count_text, counted

NAMED_MAX: Final = 6


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """One kind of anomaly, as the first round with it showed it. One round can give several findings.

    Attributes:
        anomaly, guarantee, sentence: As in `Anomaly`.
        headline: What reports call the kind.
        promised: True if it breaks a declared promise; None if the system does not say.
        round: The number of that round, from 1.
        found_s: Seconds from the beginning of the hunt until that round was judged.
        means: What that round had drawn, in words.
        rounds: How many rounds showed it.
        run: The directory of that round.
        plan: A plan for `splitbrain run`: the reduced one, if there is one.
        reduced: The directory of the reduced run; "" without one.
        tried: What the repetitions showed, as sentences.
    """

    anomaly: str
    guarantee: str
    headline: str
    sentence: str
    promised: bool | None
    round: int
    found_s: float
    means: str
    rounds: int = 1
    run: str
    plan: str
    reduced: str = ""
    tried: tuple[str, ...] = ()


class Cell(msgspec.Struct, kw_only=True):
    """The decided rounds in which a row's faults took effect under a column's value, and those with a finding."""

    rounds: int = 0
    findings: int = 0


class Column(msgspec.Struct, frozen=True, kw_only=True):
    """One value of something that rounds draw: the "workload" "counter", or the "snapshot-every" "20"."""

    name: str
    value: str


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """An episode, a kind of fault, or a crash point.

    Attributes:
        drawn: How many of the finished rounds had drawn it.
        total: The rounds in which it took effect.
        cells: The same for each column.
    """

    group: Literal["faults", "crash point"]
    name: str
    drawn: int
    total: Cell
    cells: tuple[Cell, ...]


class Problem(msgspec.Struct, frozen=True, kw_only=True):
    """The first of some `rounds` that proved nothing for the same reason. `run` is "" if it was not kept."""

    round: int
    outcome: str
    reason: str
    rounds: int = 1
    run: str = ""


class HuntReport(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a hunt.

    Attributes:
        title: "etcd on docker".
        outcome: "violation" with a finding; else "harness" if a round failed; else "valid" if half are decided.
        seed: The seed of the first round; each further round has the next one.
        seconds: How long the search took, without reducing its findings.
        rounds, decided: How many rounds ended, and how many of them are evidence.
        outcomes: The rounds by outcome. A violation of what the system does not promise counts as "not promised".
        operations, faults: Client operations, and faults that took effect, in all rounds.
        first_finding_s: The `found_s` of the first finding; None without one.
        learned: What the hunt found out about the system, as sentences.
        columns, rows: The grid of what was tried.
        blind_spots: The classes of bugs that it could not show, and how to get them, as sentences.
        problems: Why rounds proved nothing.
        repeated: How many simulated rounds ran twice, to check that they are deterministic.
        page: The path of its page.
    """

    schema: int = 2
    title: str
    outcome: Literal["valid", "violation", "untested", "harness"]
    seed: int
    seconds: float
    rounds: int
    decided: int
    outcomes: dict[str, int]
    operations: int
    faults: int
    first_finding_s: float | None
    findings: tuple[Finding, ...]
    learned: tuple[str, ...]
    columns: tuple[Column, ...]
    rows: tuple[Row, ...]
    blind_spots: tuple[str, ...]
    problems: tuple[Problem, ...]
    repeated: int
    page: str

    @property
    def headline(self) -> str:
        """The result in a few words."""
        if self.findings:
            return self.findings[0].headline
        if not self.rounds:
            return "No round ended, so nothing was tested"
        if self.outcome == "harness":
            failed = sum(self.outcomes.get(outcome, 0) for outcome in FAILED)
            rest = f"; nothing found in {counted(self.decided, 'decided round')}" if self.decided else ""
            return f"{count_text(failed)} of {counted(self.rounds, 'round')} failed{rest}"
        if not self.decided:
            return "No round reached a verdict"
        if self.outcome == "untested":
            return f"Only {self.decided} of {counted(self.rounds, 'round')} reached a verdict"
        return f"Nothing found in {counted(self.decided, 'decided round')}"

    def describe_effort(self) -> str:
        """Say how much was done: "12 rounds in 95 s (1 untested, 11 valid): 24,000 operations, 70 faults"."""
        outcomes = ", ".join(f"{count_text(count)} {outcome}" for outcome, count in self.outcomes.items())
        rounds = f"{counted(self.rounds, 'round')} in {self.seconds:,.0f} s"
        if not self.rounds:
            return rounds
        return f"{rounds} ({outcomes}): {counted(self.operations, 'operation')}, {counted(self.faults, 'fault')}"

    def describe_gaps(self) -> list[str]:
        """Say what no decided round tested."""
        undrawn = [row.name for row in self.rows if not row.drawn]
        idle = [row.name for row in self.rows if row.drawn and not row.total.rounds]
        untested = []
        for position, column in enumerate(self.columns):
            if not any(row.cells[position].rounds for row in self.rows):
                untested.append(f"{column.name} {column.value}")
        sentences = []
        if idle:
            sentences.append(f"Drawn, but never took effect in a decided round: {name_some(idle, NAMED_MAX)}.")
        if undrawn or untested:
            sentences.append(f"Not tested yet: {name_some([*untested, *undrawn], NAMED_MAX)}.")
        return sentences
