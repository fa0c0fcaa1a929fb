"""Defines the results of a search for planted bugs, and formats them as text and as Markdown.

    no-fencing        30/30 found   median 2 runs (1–4)   linearizability on register
      p24 read 160 after p8 had changed 160 into 187; by then 160 was replaced.

A bug counts as found if a run has a violation whose certificate passes verification. The report gives the median number
of runs until then, with a 95 % interval. For the correct store, it gives an upper bound on the rate of false alarms.
"""

from __future__ import annotations

import textwrap
from collections import Counter
from collections.abc import Iterator
from math import inf

import msgspec

from splitbrain.harness.base.words import format_count, format_number
from splitbrain.reports.intervals import format_upper_bound, median_interval
from splitbrain.reports.text import NOTE_LIMIT, sanitize


class BugWitness(msgspec.Struct, frozen=True):
    """The smallest anomaly found: its sentence, its number of operations, and the command that reproduces it."""

    checker: str
    sentence: str
    operations: int
    repeat: str


class BugRow(msgspec.Struct, frozen=True, kw_only=True):
    """One bug's searches.

    Attributes:
        name, safeguard, made_by: as in `Bug`.
        workload, setting: where it was searched for.
        runs: how many runs each successful search took.
        given_up: how many searches reached `limit` runs.
        checkers: in how many searches each checker found it.
        witness: the smallest anomaly that showed the bug; None if it was never found.
    """

    name: str
    safeguard: str
    made_by: str
    workload: str
    setting: str
    runs: tuple[int, ...]
    given_up: int
    limit: int
    checkers: dict[str, int] = msgspec.field(default_factory=dict)
    witness: BugWitness | None = None

    @property
    def searches(self) -> int:
        """How many searches were made, successful or not."""
        return len(self.runs) + self.given_up


class CorrectRow(msgspec.Struct, frozen=True, kw_only=True):
    """The correct store in one setting: the number of runs with each verdict, and any false alarms."""

    setting: str
    workload: str
    outcomes: dict[str, int]
    alarms: tuple[BugWitness, ...] = ()


class BugsReport(msgspec.Struct, frozen=True, kw_only=True):
    """All searches. `bound` is the 95 % upper bound on the false alarm rate; `version` is the format's version."""

    bugs: tuple[BugRow, ...]
    correct: tuple[CorrectRow, ...]
    searches: int
    seed: int
    bound: float = 1.0
    version: int = 1

    @property
    def missed(self) -> tuple[str, ...]:
        """Bugs that no search found."""
        return tuple(row.name for row in self.bugs if not row.runs)

    @property
    def alarms(self) -> int:
        """Violations of the correct store."""
        return sum(len(row.alarms) for row in self.correct)

    @property
    def clean(self) -> int:
        """Runs of the correct store that were judged valid."""
        return sum(row.outcomes.get("valid", 0) for row in self.correct)

    @property
    def exit_code(self) -> int:
        """0 if every bug was found and there was no false alarm; 1 otherwise."""
        return 1 if self.missed or self.alarms else 0


def format_bug(row: BugRow, width: int = 100) -> Iterator[str]:
    """Yield the result for one bug, with its witness, or else with the safeguard that it removes."""
    if not row.runs:
        yield f"{row.name:<28} NOT FOUND in {format_count(row.searches, 'search', 'searches')} of {row.limit} runs"
        yield from _wrap(row.safeguard, width)
        return
    successes = f"{len(row.runs)}/{row.searches} found"
    yield f"{row.name:<28} {successes}   runs {_format_median(row):<12} {_list_checkers(row)} on {row.workload}"
    if row.witness is not None:
        yield from _wrap(sanitize(row.witness.sentence, NOTE_LIMIT), width)


def format_correct_store(report: BugsReport, width: int = 100) -> Iterator[str]:
    """Yield the results of the correct store, then the totals."""
    for row in report.correct:
        yield f"  correct store, {row.setting:<32} {_format_outcomes(row)}"
        for alarm in row.alarms:
            yield from _wrap(f"FALSE ALARM or bug: {sanitize(alarm.sentence, NOTE_LIMIT)}", width)
            yield f"    {alarm.repeat}"
    yield from _format_totals(report)


def _format_totals(report: BugsReport) -> Iterator[str]:
    if report.correct:
        alarms = format_count(report.alarms, "violation")
        clean_runs = format_count(report.clean, "clean run")
        bound = format_upper_bound(report.bound)
        yield f"{alarms} of the correct store in {clean_runs}: the true rate is below {bound} with 95 % confidence"
    found_count = len(report.bugs) - len(report.missed)
    missed = f"; not found: {', '.join(report.missed)}" if report.missed else ""
    yield f"{found_count} of {format_count(len(report.bugs), 'planted bug')} found{missed}"


def render_bugs_markdown(report: BugsReport) -> str:
    """Format the whole search as tables for a page or a job's summary."""
    lines = [
        "| bug | mistake | made by | workload | found by | seeds to find it | operations of the witness |",
        "|---|---|---|---|---|---|---|",
        *map(_format_markdown_row, report.bugs),
    ]
    if report.correct:
        lines += ["", "| correct store, in the setting | workload | runs |", "|---|---|---|"]
        lines += [f"| {row.setting} | {row.workload} | {_format_outcomes(row)} |" for row in report.correct]
    lines += ["", *_format_totals(report), ""]
    return "\n".join(lines)


def _format_markdown_row(row: BugRow) -> str:
    seeds = _format_median(row)
    if row.given_up:
        seeds += f", in {len(row.runs)} of {row.searches} searches"
    checkers = _list_checkers(row) or "none"
    witness_size = "–" if row.witness is None else str(row.witness.operations)
    cells = (f"`{row.name}`", row.safeguard, row.made_by, row.workload, checkers, seeds, witness_size)
    return "| " + " | ".join(sanitize(cell, NOTE_LIMIT).replace("|", "\\|") for cell in cells) + " |"


def _format_outcomes(row: CorrectRow) -> str:
    return ", ".join(f"{format_number(number)} {outcome}" for outcome, number in sorted(row.outcomes.items()))


def _format_median(row: BugRow) -> str:
    """Format the median number of runs with its interval: "2 (1–4)"."""
    abandoned = [inf] * row.given_up
    median = median_interval([*row.runs, *abandoned])

    def format_runs(runs: float) -> str:
        return f">{row.limit}" if runs == inf else f"{runs:g}"

    return f"{format_runs(median.middle)} ({format_runs(median.low)}–{format_runs(median.high)})"


def _list_checkers(row: BugRow) -> str:
    return ", ".join(name for name, _ in Counter(row.checkers).most_common())


def _wrap(text: str, width: int) -> list[str]:
    return textwrap.wrap(text, width, initial_indent="    ", subsequent_indent="    ")
