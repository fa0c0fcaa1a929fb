"""Prints the table of promises: what the system predicts against what the runs showed.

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

from splitbrain.harness.base.words import format_count
from splitbrain.harness.promises.table import STATE_WORDS, MatrixRow, MatrixTable, Observation, State
from splitbrain.reports.terminal.console import make_console
from splitbrain.reports.terminal.report import format_run_path
from splitbrain.reports.text import NOTE_LIMIT, SENTENCE_LIMIT, TEXT_LIMIT, TITLE_LIMIT, sanitize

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
TROUBLES_MAX: Final = 3
"""How many reasons are listed for a row that is undecided."""


def print_table(table: MatrixTable, folder: Path | None = None, console: Console | None = None) -> None:
    """Print the table with its statements, broken promises and totals. `folder` holds the page, if there is one."""
    console = console or make_console()
    width = min(console.width, WIDEST)
    console.print(_build_grid(table), width=width)
    legend = LEGEND if table.runs else DRY_LEGEND
    console.print(Text(legend, "dim"), width=width)
    for line in (
        *_describe_statements(table),
        *_describe_broken_promises(table),
        *_describe_undecided(table),
        *_summarize(table, folder),
    ):
        is_command = line.no_wrap is False  # see `_format_command`
        console.print(line, width=width, soft_wrap=is_command)


def _abbreviate(guarantee: str) -> str:
    """Shorten a guarantee for a narrow column: `read-your-writes` is RYW, `durability` is dur."""
    words = guarantee.split("-")
    if len(words) == 1:
        return guarantee[:3]
    return "".join(word[0].upper() for word in words)


def format_observation(observation: Observation) -> str:
    """Format an observation in at most seven characters."""
    count = f"{observation.broken}/{observation.decided}"
    return {
        "held": "✓",
        "broken": f"✗ {count}",
        "seen": count,
        "not-seen": count,
        "untested": "?",
    }[observation.state]


def label_row(row: MatrixRow, table: MatrixTable) -> str:
    """Return a row's name, or else its non-default options."""
    return sanitize(row.cell.name or row.cell.describe(table.usual), TITLE_LIMIT)


def _build_grid(table: MatrixTable) -> Grid:
    grid = Grid(box=box.SIMPLE_HEAD, padding=(0, 1, 0, 0), pad_edge=False, expand=False)
    grid.add_column("configuration", min_width=18)
    grid.add_column("faults", min_width=9, max_width=16)
    for guarantee in table.guarantees:
        grid.add_column(_abbreviate(guarantee), justify="right", no_wrap=True, min_width=5)
    for index, row in enumerate(table.rows):
        is_last_named = _is_named(table, index) and not _is_named(table, index + 1)
        cells = [_format_cell(row, guarantee, dry=not table.runs) for guarantee in table.guarantees]
        faults = " ".join(row.cell.faults) or "none"
        grid.add_row(Text(label_row(row, table)), Text(faults, "dim"), *cells, end_section=is_last_named)
    return grid


def _is_named(table: MatrixTable, index: int) -> bool:
    return index < len(table.rows) and bool(table.rows[index].cell.name)


def _format_cell(row: MatrixRow, guarantee: str, dry: bool) -> Text:
    for observation in row.observations:
        if observation.guarantee == guarantee:
            if dry:
                return Text("must", "green") if observation.promise.holds else Text("may", "yellow")
            return Text(format_observation(observation), STYLES[observation.state])
    return Text("·", "dim")


def _describe_statements(table: MatrixTable) -> Iterator[Text]:
    if table.statements:
        yield Text("\nStatements of the pattern, and what was seen", "bold")
    for statement in table.statements:
        sentence = sanitize(statement.sentence)
        if statement.shown:
            yield Text.assemble(("✓ ", "green"), sentence)
        else:
            yield Text.assemble(("– ", "yellow"), sentence, "  (not shown)")
        yield Text(f"    {sanitize(statement.figures, SENTENCE_LIMIT)}", "dim")


def _describe_broken_promises(table: MatrixTable) -> Iterator[Text]:
    for row in table.rows:
        for observation in row.observations:
            if observation.state == "broken":
                runs = f"{observation.broken} of {observation.decided} runs"
                yield Text(f"\nBROKEN  {observation.guarantee} in {runs}: {label_row(row, table)}", "bold red")
                yield Text(f"  faults    {row.cell.format_faults()}")
                yield Text(f"  promised  {observation.promise.reason}")
                yield Text(f"  seen      {sanitize(observation.sentence, SENTENCE_LIMIT)}")
                yield _format_command("  repeat    ", observation.repeat)


def _describe_undecided(table: MatrixTable) -> Iterator[Text]:
    if not table.runs:
        return
    for row in table.rows:
        undecided = [observation.guarantee for observation in row.observations if observation.state == "untested"]
        if undecided or any(run.kept and run.reason for run in row.runs):
            place = f"{label_row(row, table)}, faults {row.cell.format_faults()}"
            yield Text(f"\n? {place}: {', '.join(undecided)} undecided", "magenta")
            for trouble in row.troubles[:TROUBLES_MAX]:
                yield Text(f"    {sanitize(trouble, NOTE_LIMIT)}")


def _summarize(table: MatrixTable, folder: Path | None) -> Iterator[Text]:
    if not table.runs:
        promised = [observation.promise.holds for row in table.rows for observation in row.observations]
        expected = f"{sum(promised)} guarantees must hold, {promised.count(False)} may break"
        yield Text(f"\nNothing was run. {format_count(len(table.rows), 'row')}: {expected}")
        return
    counts = table.counts()
    line = Text("\n")
    for state, words in STATE_WORDS.items():
        style = STYLES[state] if counts[state] else "dim"
        line.append(f"{words} {counts[state]}", style)
        line.append("   ")
    line.rstrip()
    yield line
    work = f"{format_count(table.runs, 'run')} of {format_count(len(table.rows), 'row')}"
    yield Text(f"{work} in {table.seconds:.0f} s with {_format_processes(table.jobs)}", "dim")
    if folder is not None:
        yield _format_command("report  ", format_run_path(folder / "matrix.html"))
    yield _format_command("repeat  ", table.command)


def _format_processes(jobs: int) -> str:
    return "one process" if jobs == 1 else f"{jobs} processes"


def _format_command(lead: str, text: str) -> Text:
    line = Text.assemble((lead, "dim"), (sanitize(text, TEXT_LIMIT), "cyan"))
    line.no_wrap = False  # don't insert line breaks, so that it can be copied
    return line
