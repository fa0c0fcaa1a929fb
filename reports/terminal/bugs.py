"""The results of a search for planted bugs, as data and as text.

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

from splitbrain.reports.intervals import median_interval, share_below
from splitbrain.reports.text import format_count, format_number, sanitize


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
        witness: the smallest, if it was found.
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


class CorrectRow(msgspec.Struct, frozen=True, kw_only=True):
    """The correct store in one setting: the number of runs with each verdict, and any false alarms."""

    setting: str
    workload: str
    outcomes: dict[str, int]
    alarms: tuple[BugWitness, ...] = ()


class BugsReport(msgspec.Struct, frozen=True, kw_only=True):
    """All searches. `bound` is the 95 % upper bound on the false alarm rate; `version` is that of this format."""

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


def bug_lines(row: BugRow, width: int = 100) -> Iterator[str]:
    """One bug, in two to four lines."""
    searches = len(row.runs) + row.given_up
    if not row.runs:
        yield f"{row.name:<28} NOT FOUND in {format_count(searches, 'search', 'searches')} of {row.limit} runs"
        yield from _wrap(row.safeguard, width)
        return
    needed = _format_median(row)
    by = _list_checkers(row)
    yield f"{row.name:<28} {len(row.runs)}/{searches} found   runs {needed:<12} {by} on {row.workload}"
    if row.witness is not None:
        yield from _wrap(sanitize(row.witness.sentence, 400), width)


def correct_lines(report: BugsReport, width: int = 100) -> Iterator[str]:
    """Yield the results of the correct store, then the totals."""
    for row in report.correct:
        yield f"  correct store, {row.setting:<32} {_format_outcomes(row)}"
        for alarm in row.alarms:
            yield from _wrap(f"FALSE ALARM or bug: {sanitize(alarm.sentence, 400)}", width)
            yield f"    {alarm.repeat}"
    if report.correct:
        yield (
            f"{format_count(report.alarms, 'violation')} of the correct store "
            f"in {format_count(report.clean, 'clean run')}:"
            f" the true rate is below {share_below(report.bound)} with 95 % confidence"
        )
    found = len(report.bugs) - len(report.missed)
    missed = f"; not found: {', '.join(report.missed)}" if report.missed else ""
    yield f"{found} of {format_count(len(report.bugs), 'planted bug')} found{missed}"


def render_bugs_markdown(report: BugsReport) -> str:
    """The whole search as tables for a page or a job's summary."""
    lines = [
        "| bug | mistake | made by | workload | found by | seeds to find it | operations of the witness |",
        "|---|---|---|---|---|---|---|",
        *map(_markdown_row, report.bugs),
    ]
    if report.correct:
        lines += ["", "| correct store, in the setting | workload | runs |", "|---|---|---|"]
        lines += [f"| {row.setting} | {row.workload} | {_format_outcomes(row)} |" for row in report.correct]
    return "\n".join([*lines, "", *(line for line in correct_lines(report) if not line.startswith(" ")), ""])


def _markdown_row(row: BugRow) -> str:
    needed = _format_median(row)
    if row.given_up:
        needed += f", in {len(row.runs)} of {len(row.runs) + row.given_up} searches"
    by = _list_checkers(row) or "none"
    size = "–" if row.witness is None else str(row.witness.operations)
    cells = (f"`{row.name}`", row.safeguard, row.made_by, row.workload, by, needed, size)
    return "| " + " | ".join(sanitize(cell, 400).replace("|", "\\|") for cell in cells) + " |"


def _format_outcomes(row: CorrectRow) -> str:
    return ", ".join(f"{format_number(number)} {outcome}" for outcome, number in sorted(row.outcomes.items()))


def _format_median(row: BugRow) -> str:
    """Format the median number of runs with its interval: "2 (1–4)"."""
    median = median_interval([*row.runs, *[inf] * row.given_up])
    middle, low, high = (f">{row.limit}" if runs == inf else f"{runs:g}" for runs in median)
    return f"{middle} ({low}–{high})"


def _list_checkers(row: BugRow) -> str:
    return ", ".join(name for name, _ in Counter(row.checkers).most_common())


def _wrap(text: str, width: int) -> list[str]:
    return textwrap.wrap(text, width, initial_indent="    ", subsequent_indent="    ")
