"""The table of promises on the screen: predicted against observed.

    ✓     promised, and no run broke it           3/4   may break, and did in 3 of 4 runs
    ✗ 1/4 promised, and BROKEN in 1 of 4 runs     0/4   may break, and did not in 4 runs
    ?     no run decided it                       ·     not judged in this row

It fits 60 columns, and needs no colour. Below the table, each broken promise is listed with the observed anomaly and
the command that reproduces it.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Final

from rich import box
from rich.console import Console
from rich.table import Table as Grid
from rich.text import Text

from splitbrain.harness.interfaces.matrix.table import STATE_WORDS, MatrixRow, MatrixTable, Observation, State
from splitbrain.reports.terminal.console import make_console
from splitbrain.reports.terminal.report import format_run_path
from splitbrain.reports.text import format_count, sanitize

STYLES: Final[dict[State, str]] = {
    "held": "green",
    "broken": "bold red",
    "seen": "yellow",
    "not-seen": "dim",
    "untested": "magenta",
}
LEGEND: Final = "✓ promised, held   ✗ promised, BROKEN   3/4 may break, did in 3 of 4   ? undecided   · not judged"
DRY_LEGEND: Final = "must: promised, so it must hold   may: not promised, so it may break   · not judged"
WIDEST: Final = 120


def print_table(table: MatrixTable, folder: Path | None = None, console: Console | None = None) -> None:
    """Print a `table` on the `console`, with statements, broken promises and totals. `folder` holds the page."""
    console = console or make_console()
    width = min(console.width, WIDEST)
    console.print(_build_grid(table), width=width)
    console.print(Text(LEGEND if table.runs else DRY_LEGEND, "dim"), width=width)
    for line in (
        *_statement_lines(table),
        *_broken_lines(table),
        *_trouble_lines(table),
        *_summary_lines(table, folder),
    ):
        console.print(line, width=width, soft_wrap=line.no_wrap is False)


def short(guarantee: str) -> str:
    """A guarantee as the head of a narrow column: `read-your-writes` is RYW, `durability` is dur."""
    words = guarantee.split("-")
    return "".join(word[0].upper() for word in words) if len(words) > 1 else guarantee[:3]


def mark(observation: Observation) -> str:
    """Format an observation in at most seven characters."""
    count = f"{observation.broken}/{observation.decided}"
    return {
        "held": "✓",
        "broken": f"✗ {count}",
        "seen": count,
        "not-seen": count,
        "untested": "?",
    }[observation.state]


def label(row: MatrixRow, table: MatrixTable) -> str:
    """Return a row's name, or else its non-default options."""
    return sanitize(row.cell.name or row.cell.described(table.usual), 200)


def _build_grid(table: MatrixTable) -> Grid:
    grid = Grid(box=box.SIMPLE_HEAD, padding=(0, 1, 0, 0), pad_edge=False, expand=False)
    grid.add_column("configuration", min_width=18)
    grid.add_column("faults", min_width=9, max_width=16)
    for guarantee in table.guarantees:
        grid.add_column(short(guarantee), justify="right", no_wrap=True, min_width=5)
    for index, row in enumerate(table.rows):
        last_named = bool(row.cell.name) and not _is_named(table, index + 1)
        cells = [_mark_text(row, guarantee, dry=not table.runs) for guarantee in table.guarantees]
        faults = " ".join(row.cell.faults) or "none"
        grid.add_row(Text(label(row, table)), Text(faults, "dim"), *cells, end_section=last_named)
    return grid


def _is_named(table: MatrixTable, index: int) -> bool:
    return index < len(table.rows) and bool(table.rows[index].cell.name)


def _mark_text(row: MatrixRow, guarantee: str, dry: bool) -> Text:
    for observation in row.observations:
        if observation.guarantee == guarantee:
            if dry:
                return Text("must", "green") if observation.promise.holds else Text("may", "yellow")
            return Text(mark(observation), STYLES[observation.state])
    return Text("·", "dim")


def _statement_lines(table: MatrixTable) -> Iterator[Text]:
    if table.statements:
        yield Text("\nStatements of the pattern, and what was seen", "bold")
    for statement in table.statements:
        sign, style = ("✓", "green") if statement.shown else ("–", "yellow")
        yield Text.assemble(
            (f"{sign} ", style), sanitize(statement.sentence, 300), "" if statement.shown else "  (not shown)"
        )
        yield Text(f"    {sanitize(statement.figures, 600)}", "dim")


def _broken_lines(table: MatrixTable) -> Iterator[Text]:
    for row in table.rows:
        for result in row.observations:
            if result.state == "broken":
                yield Text(
                    f"\nBROKEN  {result.guarantee} in {result.broken} of {result.decided} runs: {label(row, table)}",
                    "bold red",
                )
                yield Text(f"  faults    {row.cell.format_faults()}")
                yield Text(f"  promised  {result.promise.reason}")
                yield Text(f"  seen      {sanitize(result.sentence, 600)}")
                yield _command_line("  repeat    ", result.repeat)


def _trouble_lines(table: MatrixTable) -> Iterator[Text]:
    for row in table.rows:
        undecided = [result.guarantee for result in row.observations if result.state == "untested"]
        if table.runs and (undecided or any(run.kept and run.reason for run in row.runs)):
            yield Text(
                f"\n? {label(row, table)}, faults {row.cell.format_faults()}: {', '.join(undecided)} undecided",
                "magenta",
            )
            yield from (Text(f"    {sanitize(trouble, 400)}") for trouble in row.troubles[:3])


def _summary_lines(table: MatrixTable, folder: Path | None) -> Iterator[Text]:
    if not table.runs:
        promised = [result.promise.holds for row in table.rows for result in row.observations]
        expected = f"{sum(promised)} guarantees must hold, {promised.count(False)} may break"
        yield Text(f"\nNothing was run. {format_count(len(table.rows), 'row')}: {expected}")
        return
    counts = table.counts()
    line = Text("\n")
    for state, words in STATE_WORDS.items():
        line.append(f"{words} {counts[state]}", STYLES[state] if counts[state] else "dim")
        line.append("   ")
    line.rstrip()
    yield line
    work = f"{format_count(table.runs, 'run')} of {format_count(len(table.rows), 'row')}"
    yield Text(f"{work} in {table.seconds:.0f} s with {_format_processes(table.jobs)}", "dim")
    if folder is not None:
        yield _command_line("report  ", format_run_path(folder / "matrix.html"))
    yield _command_line("repeat  ", table.command)


def _format_processes(jobs: int) -> str:
    return "one process" if jobs == 1 else f"{jobs} processes"


def _command_line(lead: str, text: str) -> Text:
    line = Text.assemble((lead, "dim"), (sanitize(text, 2000), "cyan"))
    line.no_wrap = False  # don't insert line breaks, so that it can be copied
    return line
