"""Decides which findings of a store are new. The decision depends only on the records and `known.toml`.

docs/reference/exit-codes.md defines each state, under "States of a finding".

Dates without runs are ignored, so a weekend does not make a finding new.

A finding that fails is new until there is evidence for a milder state: a triage entry or a missing guarantee for
"known", a failure on an earlier day for "open", ten nightly runs with verdicts for "resolved". A repeated nightly run
counts as the same day.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta
from typing import Final, Literal

import msgspec

from splitbrain.archive.known_findings import KnownFinding
from splitbrain.archive.record import (
    BETWEEN_NIGHTLIES,
    Record,
    RunConfiguration,
    day_of,
    finding_id,
    format_settings,
)
from splitbrain.verdicts.verdict import FAILED, are_enough_decided

State = Literal["new", "open", "flaky", "untested", "resolved", "known"]
STATES: Final[tuple[State, ...]] = ("new", "open", "flaky", "untested", "resolved", "known")
"""The most urgent first."""
URGENT: Final = ("new", "open", "flaky", "untested")
WINDOW: Final = 30
"""How many nightly runs are considered."""
RESOLVED_AFTER: Final = 10
"""How many nightly runs without a failure resolve a finding."""


@dataclass(frozen=True, kw_only=True)
class TriagedFinding:
    """A finding with its state.

    Attributes:
        state: See docs/reference/exit-codes.md.
        configuration, fault: Where it was found.
        anomaly: What was found; "" for an untested combination.
        headline: The finding in a few words.
        since, last: The first and the last nightly run in which it failed, or was untested.
        failed, runs: It failed in `failed` of the `runs` decided runs since it began, at most 30 nightly runs back.
        tonight: Whether it failed in the newest nightly run.
        example: The newest run that shows it.
        good: The newest run that passed before it began.
        why: Why it is known or untested.
        link: Where to read more.
        is_expected: Whether it is known only because the configuration allows it, or the nightly file expects it.
        has_returned: Whether it was resolved before it began this time.
    """

    state: State
    configuration: RunConfiguration
    fault: str
    anomaly: str
    headline: str
    since: str
    last: str
    failed: int
    runs: int
    tonight: bool
    example: Record
    good: Record | None = None
    why: str = ""
    link: str = ""
    is_expected: bool = False
    has_returned: bool = False

    @property
    def is_error(self) -> bool:
        """Whether a plan is untested because the harness or the infrastructure failed."""
        return self.state == "untested" and self.example.outcome in FAILED

    @property
    def word(self) -> str:
        """Its state as it is shown."""
        if self.state == "known" and self.is_expected:
            return "expected"
        if self.is_error:
            return "error"
        return "regression" if self.state == "new" and self.has_returned else self.state

    @property
    def id(self) -> str:
        """Its name on the command line."""
        return finding_id(self.configuration.key, self.fault, self.anomaly)


@dataclass(frozen=True)
class Triage:
    """The state of a store as of its newest nightly run.

    Attributes:
        nightlies: The dates that have runs, oldest first, at most 30.
        findings: By state, then by configuration.
        records: The runs of these nightly runs.
        older: The runs of earlier nightly runs.
        missing: Dates between them without any run.
        dropped: The label and the faults of what the previous nightly run tested, and the newest did not.
    """

    nightlies: tuple[str, ...] = ()
    findings: tuple[TriagedFinding, ...] = ()
    records: tuple[Record, ...] = ()
    missing: tuple[str, ...] = ()
    dropped: tuple[tuple[str, str], ...] = ()
    older: tuple[Record, ...] = ()

    def find_labels(self) -> dict[str, str]:
        """Return the latest name of each configuration, by its key. Those without a name go by their key."""
        records = (*self.older, *self.records)
        return {record.configuration.key: record.label for record in sorted(records, key=lambda each: bool(each.name))}

    def of(self, *states: str) -> list[TriagedFinding]:
        """Select the findings in one of these states."""
        return [finding for finding in self.findings if finding.state in states]


@dataclass
class _Failures:
    """One anomaly type of a combination: how many runs failed in which nightly run, and the newest of them."""

    headline: str
    nightlies: dict[int, int] = field(default_factory=dict)
    example: Record | None = None
    why_allowed: str = ""


@dataclass
class _RunSeries:
    """The runs of one configuration under one fault type; nightly runs are numbered."""

    runs: dict[int, list[Record]] = field(default_factory=dict)
    failures: dict[str, dict[bool, _Failures]] = field(default_factory=dict)
    """By anomaly, then by whether it is allowed. That depends on the faults that happened in each run."""

    def is_untested(self, nightly: int) -> bool:
        return bool(self.find_untested(nightly))

    def find_untested(self, nightly: int) -> list[Record]:
        """Find the records of each variant whose runs mostly had no verdict. One variant is no evidence for another."""
        by_variant: dict[tuple[object, ...], list[Record]] = {}
        for record in self.runs.get(nightly, ()):
            variant = (frozenset(record.variant.items()), record.finds)
            by_variant.setdefault(variant, []).append(record)
        untested = []
        for records in by_variant.values():
            if not _are_conclusive(records):
                untested += records
        return untested

    def count_decided(self, nightly: int) -> int:
        return sum(record.decided for record in self.runs.get(nightly, ()))

    def is_resolved(self, failed: int, until: int) -> bool:
        """Whether enough nightly runs between `failed` and `until` tested it."""
        tested = [
            nightly
            for nightly in range(failed + 1, until)
            if self.count_decided(nightly) and not self.is_untested(nightly)
        ]
        return len(tested) >= RESOLVED_AFTER

    def repeats(self, first: int, later: int) -> bool:
        """Whether a nightly run repeats an earlier one: on the same date, or soon after it across midnight."""
        before = self.runs[first][-1]
        after = self.runs[later][0]
        pause = datetime.fromisoformat(after.at) - datetime.fromisoformat(before.at)
        return day_of(after.date) == day_of(before.date) or pause < BETWEEN_NIGHTLIES

    def add(self, nightly: int, record: Record) -> None:
        self.runs.setdefault(nightly, []).append(record)
        for found in record.findings:
            by_allowed = self.failures.setdefault(found.anomaly, {})
            why_allowed = record.explain_allowed(found)
            failures = by_allowed.setdefault(bool(why_allowed), _Failures(found.headline))
            failures.nightlies[nightly] = failures.nightlies.get(nightly, 0) + found.failed
            failures.example = record
            failures.why_allowed = why_allowed


def _are_conclusive(records: Sequence[Record]) -> bool:
    """Whether the runs of one plan suffice: one shows the expected anomaly, or else half of them are decided."""
    if records[0].finds:
        return any(record.shows_expected for record in records)
    decided = sum(record.decided for record in records)
    runs = sum(record.runs for record in records)
    return are_enough_decided(decided, runs)


def triage(records: Iterable[Record], known_findings: Iterable[KnownFinding] = (), until: str = "9999") -> Triage:
    """Classify the findings of a store by triage state.

    Args:
        records: All runs, the oldest first.
        until: The nightly run to look at; later ones are left out.
    """
    past = list(_carry_over_files([record for record in _assign_nightlies(records) if record.date <= until]))
    nightlies = sorted({record.date for record in past})
    if not nightlies:
        return Triage()
    nightly_numbers = {nightly: number for number, nightly in enumerate(nightlies)}
    all_series: dict[tuple[str, str], _RunSeries] = {}  # by combination
    for record in past:
        all_series.setdefault(record.combination, _RunSeries()).add(nightly_numbers[record.date], record)

    known = {entry.finding: entry for entry in known_findings}
    newest = len(nightlies) - 1
    findings: list[TriagedFinding] = []
    dropped = []
    for combination, series in all_series.items():
        findings += _triage_anomalies(combination, series, nightlies, known)
        if series.is_untested(newest):
            findings.append(_triage_untested(series, nightlies))
        if series.count_decided(newest - 1) and not series.runs.get(newest):
            dropped.append((series.runs[newest - 1][-1].label, combination[1]))
    findings.sort(key=lambda finding: (STATES.index(finding.state), finding.configuration.key, finding.fault))

    window = nightlies[-WINDOW:]
    return Triage(
        nightlies=tuple(window),
        findings=tuple(findings),
        records=tuple(record for record in past if record.date >= window[0]),
        missing=tuple(_find_missing_days([day_of(nightly) for nightly in window])),
        dropped=tuple(dropped),
        older=tuple(record for record in past if record.date < window[0]),
    )


def _assign_nightlies(records: Iterable[Record]) -> Iterable[Record]:
    """Where a date has several nightly runs, put each single run into the one that began last before it."""
    current = ""
    for record in records:
        current = max(current, record.nightly)
        if not record.nightly and current.startswith(f"{record.date}T"):
            yield msgspec.structs.replace(record, nightly=current)
        else:
            yield record


def _carry_over_files(records: Sequence[Record]) -> Iterable[Record]:
    """Move the latest runs of each nightly file into the last nightly run of their date.

    Otherwise, repeating one file would hide the failures of the others.
    """
    last_of_day = {}
    last_of_file = {}
    for nightly, file in sorted({(record.date, record.file) for record in records}):
        last_of_day[day_of(nightly)] = nightly
        last_of_file[day_of(nightly), file] = nightly
    for record in records:
        day = day_of(record.date)
        if record.file and record.date == last_of_file[day, record.file]:
            yield msgspec.structs.replace(record, nightly=last_of_day[day])
        else:
            yield record


def _triage_anomalies(
    combination: tuple[str, str],
    series: _RunSeries,
    nightlies: Sequence[str],
    known: Mapping[tuple[str, str, str], KnownFinding],
) -> Iterable[TriagedFinding]:
    """Yield one finding for each anomaly type that a combination showed within the window."""
    for anomaly, by_allowed in series.failures.items():
        entry = known.get((*combination, anomaly))
        candidates = []
        for failures in by_allowed.values():
            finding = _triage_failures(anomaly, failures, series, nightlies, entry)
            if finding is not None:
                candidates.append(finding)
        if candidates:
            # Take the one that failed last. Within a nightly run, an allowed failure must not hide a violated
            # guarantee.
            yield max(candidates, key=lambda finding: (finding.last, finding.state in URGENT))


def _triage_untested(series: _RunSeries, nightlies: Sequence[str]) -> TriagedFinding:
    """Build the finding for a combination that is untested in the newest nightly run."""
    newest = len(nightlies) - 1
    untested = series.find_untested(newest)
    first = newest
    while series.is_untested(first - 1):
        first -= 1
    # Choose by seed, because runs of one second have no order, and shards must give the same summary as the whole.
    example = max(reversed(untested), key=lambda record: (not record.decided, record.seed or 0))
    headline = "Too little coverage to rule out other anomalies" if example.findings else example.headline
    variants = _name_variants(untested, series.runs[newest])
    reason = example.reason
    if example.finds and example.outcome not in FAILED:
        headline = "The expected anomaly was not found"
        reason = f"No run showed {' or '.join(example.finds)}. {reason}".rstrip()
    why = f"With {variants}: {reason}" if variants else reason
    return TriagedFinding(
        state="untested",
        configuration=example.configuration,
        fault=example.fault,
        anomaly="",
        headline=headline,
        since=nightlies[first],
        last=nightlies[newest],
        failed=0,
        runs=sum(record.runs for record in untested),
        tonight=True,
        example=example,
        why=why,
    )


def _name_variants(some: Sequence[Record], records: Sequence[Record]) -> str:
    """Return what distinguishes some of the records from the others: "rate 1"; "" if all are of one variant."""
    names = {name for record in records for name in record.variant}
    differing = []
    for name in sorted(names):
        values = {record.variant.get(name) for record in records}
        if len(values) > 1:
            differing.append(name)
    variants = set()
    for record in some:
        variants.add(format_settings({name: record.variant.get(name, "by default") for name in differing}))
    return "; ".join(sorted(variants))


def _triage_failures(
    anomaly: str, failures: _Failures, series: _RunSeries, nightlies: Sequence[str], entry: KnownFinding | None
) -> TriagedFinding | None:
    """Decide the state of one finding. Returns None if it last failed before the window."""
    failing = sorted(failures.nightlies)
    newest = len(nightlies) - 1
    last = failing[-1]
    if newest - last >= WINDOW or failures.example is None:
        return None

    # Go back to the nightly run in which it began: until a pause of a whole window, or one in which it was resolved.
    begun = last
    has_returned = False
    for nightly in reversed(failing):
        if begun - nightly >= WINDOW:
            break
        if series.is_resolved(nightly, until=begun):
            has_returned = True
            break
        begun = nightly

    first = max(begun, newest - WINDOW + 1)
    failed = sum(count for nightly, count in failures.nightlies.items() if nightly >= first)
    runs = sum(series.count_decided(nightly) for nightly in range(first, last + 1))

    state: State = "new"
    if series.is_resolved(last, until=newest + 1):
        state = "resolved"
    elif entry is not None or failures.why_allowed:
        state = "known"
    elif last < newest or not series.repeats(begun, last):
        state = "flaky" if failed < runs else "open"

    why = failures.why_allowed
    link = ""
    if entry is not None:
        why = entry.reason
        link = entry.link
    return TriagedFinding(
        state=state,
        configuration=failures.example.configuration,
        fault=failures.example.fault,
        anomaly=anomaly,
        headline=failures.headline,
        since=nightlies[begun],
        last=nightlies[last],
        failed=failed,
        runs=max(runs, failed),
        tonight=last == newest,
        example=failures.example,
        good=_find_last_good(series, begun),
        why=why,
        link=link,
        is_expected=entry is None and bool(failures.why_allowed),
        has_returned=has_returned,
    )


def _find_last_good(series: _RunSeries, before: int) -> Record | None:
    """Find the newest valid run before a nightly run."""
    earlier_nightlies = [nightly for nightly in series.runs if nightly < before]
    for nightly in sorted(earlier_nightlies, reverse=True):
        for record in reversed(series.runs[nightly]):
            if record.outcome == "valid":
                return record
    return None


def _find_missing_days(nightlies: Sequence[str]) -> Iterable[str]:
    """Yield the dates from the first to the last nightly run that have no runs."""
    day = date.fromisoformat(nightlies[0])
    last = date.fromisoformat(nightlies[-1])
    while day < last:
        if day.isoformat() not in nightlies:
            yield day.isoformat()
        day += timedelta(days=1)
