"""Summarizes a nightly run for its page, its Markdown, JUnit and the terminal. The first sentence names what is new."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from splitbrain.archive.evidence import NightlyGap
from splitbrain.archive.record import Record
from splitbrain.archive.triage import STATES, Triage, TriagedFinding, estimate_share
from splitbrain.base.words import format_count
from splitbrain.reports.counterexample import Counterexample
from splitbrain.reports.text import format_others, lower_first, sanitize
from splitbrain.verdicts.verdict import FAILED

SEEN: Final = ("new", "open", "flaky")
"""The states of findings that still occur, and are not marked as known."""
DETAIL_MAX: Final = 1500
"""How many characters of a gap's detail are shown."""


def format_frequency(finding: TriagedFinding) -> str:
    """Say how often a finding occurs: "6 of 24 (12 to 45 %)". The interval has 95 % confidence."""
    if not finding.anomaly:
        return "proves nothing"
    low, high = estimate_share(finding.failed, finding.runs)
    return f"{finding.failed} of {finding.runs} ({100 * low:.0f} to {100 * high:.0f} %)"


def describe_place(finding: TriagedFinding) -> str:
    """Name the configuration and the fault under which a finding occurs."""
    return sanitize(f"{finding.configuration.key}, {finding.fault}")


def count_failed_runs(records: Iterable[Record]) -> int:
    """Count the runs with a violation. One run can show several findings, so their counts don't add up."""
    total = 0
    for record in records:
        total += max((finding.failed for finding in record.findings), default=0)
    return total


def find_longest_outage_s(records: Iterable[Record]) -> float | None:
    """Return the longest time without service in any of these runs; None if none measured it."""
    return max((record.unavailable_s for record in records if record.unavailable_s is not None), default=None)


@dataclass(frozen=True)
class NightlyCombination:
    """The runs of one configuration under one fault in this nightly run."""

    configuration: str
    fault: str
    records: tuple[Record, ...]
    findings: tuple[TriagedFinding, ...]

    @property
    def failed(self) -> int:
        """How many runs show a violation."""
        return count_failed_runs(self.records)

    @property
    def crashed(self) -> list[Record]:
        """The runs that the harness or the infrastructure could not finish."""
        return [record for record in self.records if record.outcome in FAILED or record.failed_runs]

    @property
    def untested(self) -> list[str]:
        """The requested guarantees that none of the decided runs tested."""
        by_run = [set(record.untested) for record in self.records if record.decided]
        return sorted(set.intersection(*by_run)) if by_run else []

    @property
    def state(self) -> str:
        """The state of the most urgent finding; "valid" without one."""
        return min((finding.state for finding in self.findings), key=STATES.index, default="valid")


@dataclass(frozen=True)
class NightlySummary:
    """One nightly run.

    Attributes:
        nightly: Its date.
        triage: The findings of the store, up to this nightly run.
        gaps: The evidence that it lacks. It has no default: a nightly run is not clean until somebody has looked.
        counterexamples: The counterexamples of the runs that show something new, by run.
        store: The directory, as commands name it.
        url: Where the store is published; "" if nowhere.
        known: The file in which findings are marked as known.
    """

    nightly: str
    triage: Triage
    gaps: Sequence[NightlyGap]
    counterexamples: Mapping[str, Counterexample] = field(default_factory=dict)
    store: str = "store"
    url: str = ""
    known: str = "known.toml"

    @property
    def records(self) -> list[Record]:
        """The runs of this nightly run."""
        return [record for record in self.triage.records if record.date == self.nightly]

    @property
    def headline(self) -> str:
        """The first sentence: what is new, or else what is missing and what is still open."""
        new = self.triage.of("new")
        if new:
            others = format_others(len(new), "new finding")
            return sanitize(f"{new[0].word.capitalize()}: {lower_first(new[0].headline)}{others}")
        text = "Nothing new"
        if self.gaps:
            opening = "Not all jobs passed" if self.gaps[0].state == "failed" else "Incomplete nightly run"
            text = f"{opening}: {sanitize(self.gaps[0].clause)}{format_others(len(self.gaps), 'gap')}"
        seen_tonight = [finding for finding in self.triage.of(*SEEN) if finding.tonight]
        if seen_tonight:
            text += f", {format_count(len(seen_tonight), 'open finding')}"
        untested = self.triage.of("untested")
        if untested:
            text += f", {format_count(len(untested), 'untested combination')}"
        return text

    @property
    def lead(self) -> str:
        """How much was tested, and whether that is less than the nightly run before."""
        combinations = self.combinations()
        failing = sum(combination.failed > 0 for combination in combinations)
        runs = sum(record.runs for record in self.records)
        text = f"{format_count(runs, 'run')} of {format_count(len(combinations), 'combination')}."
        if failing:
            text += f" {format_count(failing, 'combination')} had a violation."
        elif runs:
            text += " No run had a violation."
        untested = Counter(name for combination in combinations for name in combination.untested)
        for name, count in untested.items():
            text += f" {format_count(count, 'combination')} did not test {sanitize(name)}."
        caveats = [sanitize(record.caveat) for record in self.records if record.caveat]
        if len(caveats) == 1:
            text += f" A hunt {caveats[0]}."
        elif caveats:
            text += f" {len(caveats)} hunts or shards of hunts did not try everything: one {caveats[0]}."
        if self.gaps:
            text += (
                f" The nightly run is not shown to be clean: its evidence has {format_count(len(self.gaps), 'gap')}."
            )
        if self.triage.dropped:
            text += f" {format_count(len(self.triage.dropped), 'combination')} of the nightly run before did not run."
        undecided = self._count_undecided_runs()
        if undecided:
            text += f" {format_count(undecided, 'run')} proved nothing."
        return text

    def _count_undecided_runs(self) -> int:
        records = list(self.records)
        if (
            self.exit_code("new") != 2
        ):  # a run with a violation proved something, unless its gaps may fail the nightly run
            records = [record for record in records if record.runs > 1 or not record.findings]
        return sum(record.runs - record.decided for record in records)

    def combinations(self) -> Sequence[NightlyCombination]:
        """Group the nightly run's runs by configuration and fault, the most urgent first."""
        records_by_place: dict[tuple[str, str], list[Record]] = {}
        for record in self.records:
            records_by_place.setdefault(record.combination, []).append(record)
        findings_by_place: dict[tuple[str, str], list[TriagedFinding]] = {}
        for finding in self.triage.findings:
            if finding.tonight:
                findings_by_place.setdefault((finding.configuration.key, finding.fault), []).append(finding)

        combinations = []
        for (configuration, fault), records in sorted(records_by_place.items()):
            findings = tuple(findings_by_place.get((configuration, fault), ()))
            combinations.append(
                NightlyCombination(configuration=configuration, fault=fault, records=tuple(records), findings=findings)
            )
        by_urgency = (*STATES, "valid")
        return sorted(combinations, key=lambda combination: by_urgency.index(combination.state))

    def exit_code(self, fail_on: str) -> int:
        """Return 1 if a finding of this nightly run counts; else 2 if evidence is lacking or proves nothing; else 0.

        Args:
            fail_on: "new", or "any" for every finding that is not known.
        """
        counted_states = ("new",) if fail_on == "new" else SEEN
        if any(finding.tonight for finding in self.triage.of(*counted_states)):
            return 1
        has_crashed = any(combination.crashed for combination in self.combinations())
        if self.gaps or has_crashed or self.triage.of("untested") or not self.records:
            return 2
        return 0
