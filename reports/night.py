"""What a night came to, for its page, its Markdown, JUnit and the terminal: the first sentence names what is new."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from splitbrain.harness.archive.evidence import NightGap
from splitbrain.harness.archive.record import Record
from splitbrain.harness.archive.triage import STATES, Triage, Triaged, likely_share
from splitbrain.harness.history.verdict import FAILED
from splitbrain.reports.story import Story
from splitbrain.reports.text import format_count, sanitize

SEEN: Final = ("new", "open", "flaky")
DETAIL_MAX: Final = 1500
"""Characters that are shown of the detail of a gap."""


def how_often(finding: Triaged) -> str:
    """ "6 of 24 (12 to 45 %)"; the interval holds the true share with 95 % confidence."""
    if not finding.anomaly:
        return "proves nothing"
    low, high = likely_share(finding.failed, finding.runs)
    return f"{finding.failed} of {finding.runs} ({100 * low:.0f} to {100 * high:.0f} %)"


def describe_place(finding: Triaged) -> str:
    """Its configuration and fault, safe to print."""
    return sanitize(f"{finding.configuration.key}, {finding.fault}")


@dataclass(frozen=True)
class NightCombination:
    """The runs of one configuration under one fault in this night."""

    configuration: str
    fault: str
    records: tuple[Record, ...]
    findings: tuple[Triaged, ...]

    @property
    def failed(self) -> int:
        """How many runs show a violation."""
        return sum(max((found.failed for found in record.findings), default=0) for record in self.records)

    @property
    def crashed(self) -> list[Record]:
        """The runs that the harness or the infrastructure could not finish."""
        return [record for record in self.records if record.outcome in FAILED or record.failed_runs]

    @property
    def state(self) -> str:
        """That of the most urgent finding; "valid" without one."""
        return min((one.state for one in self.findings), key=STATES.index, default="valid")


@dataclass(frozen=True)
class NightSummary:
    """One night.

    Attributes:
        night: Its date; triage: of the store, up to this night.
        gaps: The evidence that it lacks. It has no default: a night is not clean until somebody has looked.
        stories: Of the runs that show something new, by run.
        store: The directory, as commands name it; url: where it is published, "" if nowhere.
        known: The file of marks.
    """

    night: str
    triage: Triage
    gaps: Sequence[NightGap]
    stories: Mapping[str, Story] = field(default_factory=dict)
    store: str = "store"
    url: str = ""
    known: str = "known.toml"

    @property
    def records(self) -> list[Record]:
        """The runs of this night."""
        return [record for record in self.triage.records if record.date == self.night]

    @property
    def headline(self) -> str:
        """The first sentence."""
        new = self.triage.of("new")
        if new:
            more = f", and {format_count(len(new) - 1, 'more new finding')}" if len(new) > 1 else ""
            return sanitize(f"{new[0].word.capitalize()}: {new[0].headline[:1].lower()}{new[0].headline[1:]}{more}")
        seen = [finding for finding in self.triage.of(*SEEN) if finding.tonight]
        counts = ((len(seen), "open finding"), (len(self.triage.of("untested")), "untested combination"))
        first = "Nothing new"
        if self.gaps:
            more = f", and {format_count(len(self.gaps) - 1, 'more gap')}" if len(self.gaps) > 1 else ""
            opening = "Not all jobs passed" if self.gaps[0].state == "failed" else "Incomplete night"
            first = f"{opening}: {sanitize(self.gaps[0].clause)}{more}"
        return ", ".join([first, *(format_count(number, noun) for number, noun in counts if number)])

    @property
    def lead(self) -> str:
        """How much was tested, and whether that is less than the night before."""
        combinations = self.combinations()
        failing = sum(one.failed > 0 for one in combinations)
        runs = sum(record.runs for record in self.records)
        text = f"{format_count(runs, 'run')} of {format_count(len(combinations), 'combination')}."
        if failing:
            text += f" {format_count(failing, 'combination')} had a violation."
        elif runs:
            text += " No run had a violation."
        caveats = [sanitize(record.caveat) for record in self.records if record.caveat]
        if len(caveats) == 1:
            text += f" A hunt {caveats[0]}."
        elif caveats:
            text += f" {len(caveats)} hunts or shards of hunts did not try everything: one {caveats[0]}."
        if self.gaps:
            text += f" The night is not shown to be clean: its evidence has {format_count(len(self.gaps), 'gap')}."
        if self.triage.dropped:
            text += f" {format_count(len(self.triage.dropped), 'combination')} of the night before did not run."
        records = [record for record in self.records if record.kind != "bugs"]
        if self.exit_code("new") != 2:  # a run with a violation proved something, unless its gaps may fail the night
            records = [record for record in records if record.runs > 1 or not record.findings]
        undecided = sum(record.runs - record.decided for record in records)
        return text + (f" {format_count(undecided, 'run')} proved nothing." if undecided else "")

    def combinations(self) -> Sequence[NightCombination]:
        """Configurations and faults, the most urgent first."""
        groups: dict[tuple[str, str], list[Record]] = {}
        for record in self.records:
            groups.setdefault(record.combination, []).append(record)
        found = [
            NightCombination(*key, tuple(records), tuple(one for one in self.triage.findings if self._is_of(one, key)))
            for key, records in groups.items()
        ]
        return sorted(found, key=lambda one: ((*STATES, "valid").index(one.state), one.configuration, one.fault))

    @staticmethod
    def _is_of(finding: Triaged, combination: tuple[str, str]) -> bool:
        return finding.tonight and (finding.configuration.key, finding.fault) == combination

    def exit_code(self, fail_on: str) -> int:
        """1 if a finding of this night counts; else 2 if evidence is lacking or proves nothing; else 0.

        Args:
            fail_on: "new", or "any" for every finding that is not known.
        """
        counted_states = ("new",) if fail_on == "new" else SEEN
        if any(finding.tonight for finding in self.triage.of(*counted_states)):
            return 1
        crashed = any(combination.crashed for combination in self.combinations())
        return 2 if self.gaps or crashed or self.triage.of("untested") or not self.records else 0
