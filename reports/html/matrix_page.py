"""Renders the table of promises as a page. Each square links to its reason and to the command that repeats it.

The table is one SVG: a row is a configuration under faults, a square is a guarantee. Shape and text show a square's
state as well as its colour. The page is self-contained and needs no script.

Limits: there is no paging, even with a thousand rows.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.harness.interfaces.matrix.table import STATE_WORDS, MatrixRow, MatrixTable, Observation, State
from splitbrain.reports.html.shell import hash_source, load_template, read_assets
from splitbrain.reports.terminal.matrix import format_observation, label_row
from splitbrain.reports.text import sanitize

ROW_PX: Final = 22
HEAD_PX: Final = 120
GROUP_PX: Final = 30
SQUARE_PX: Final = (46, 16)
EDGE_PX: Final = 18
NAME_PX: Final = 256
DIMENSION_PX: Final = 92
FAULT_PX: Final = 23
GUARANTEE_PX: Final = 54
GAP_PX: Final = 22
"""The gap between options, faults and promises."""
MARGIN_PX: Final = 84
"""Room for the slanted name of the last column."""
_LEGEND: Final = (
    ("held", "✓", "promised, and no run broke it"),
    ("broken", "✗ 1/4", "promised, and BROKEN in 1 of 4 runs"),
    ("seen", "3/4", "may break, and did in 3 of 4 runs"),
    ("not-seen", "0/4", "may break, and did not"),
    ("untested", "?", "not decided by any run"),
)
_HEADLINES: Final = {
    0: "Every promise was kept.",
    1: "A promise was broken.",
    2: "No promise was broken, but some were not decided.",
    255: "Some runs failed.",
}
_WORDS: Final = {
    0: ("valid", "PROMISES KEPT", "✓"),
    1: ("violation", "PROMISE BROKEN", "✗"),
    2: ("inconclusive", "UNDECIDED", "?"),
}


@dataclass(frozen=True)
class Square:
    """One guarantee of one row in the picture."""

    left: int
    state: State
    text: str
    target: str
    title: str


@dataclass(frozen=True)
class Head:
    """The name of a column, or (`wide`) of several that belong together."""

    left: int
    text: str
    slanted: bool = False
    wide: bool = False


@dataclass(frozen=True)
class MatrixLine:
    """One row of the picture. `values` are its options, `dots` its faults, `blanks` the guarantees not judged."""

    top: int
    name: str
    named: bool
    values: list[tuple[int, str, bool]]
    dots: list[tuple[int, bool]]
    blanks: list[int]
    squares: list[Square]
    target: str


@dataclass(frozen=True)
class MatrixSection:
    """Rows under one heading."""

    title: str
    top: int
    lines: list[MatrixLine]


def render_matrix_page(table: MatrixTable) -> str:
    """The page as text."""
    style = read_assets("page.css", "matrix.css")
    outcome, word, glyph = _WORDS.get(table.exit_code, ("harness", "RUNS FAILED", "!"))
    counts = table.counts()
    return load_template("matrix.html").render(
        table=table,
        outcome=outcome,
        word=word,
        glyph=glyph,
        headline=_HEADLINES[table.exit_code],
        counts=[(state, STATE_WORDS[state], counts[state]) for state in STATE_WORDS],
        picture=_MatrixLayout(table),
        legend=_LEGEND,
        rows=[_describe_row(number, row, table) for number, row in enumerate(table.rows)],
        statements=[
            (statement.shown, sanitize(statement.sentence, 400), sanitize(statement.figures, 1000))
            for statement in table.statements
        ],
        command=sanitize(table.command, 2000),
        style=style,
        policy=_policy(style),
    )


class _MatrixLayout:
    """The layout of the table, in SVG pixels."""

    def __init__(self, table: MatrixTable) -> None:
        self.table = table
        self.dimensions = list(table.usual)
        self.kinds = sorted({kind for row in table.rows for kind in row.cell.faults})
        self.switches_left = EDGE_PX + NAME_PX
        self.faults_left = self.switches_left + len(self.dimensions) * DIMENSION_PX + GAP_PX
        self.marks_left = self.faults_left + len(self.kinds) * FAULT_PX + GAP_PX
        self.width = self.marks_left + len(table.guarantees) * GUARANTEE_PX + MARGIN_PX
        self.edge = EDGE_PX
        self.square = SQUARE_PX
        self.row = ROW_PX
        self.head = HEAD_PX
        self.groups = list(self._groups())
        self.height = (self.groups[-1].lines[-1].top if self.groups else HEAD_PX) + ROW_PX + EDGE_PX

    def heads(self) -> list[Head]:
        """Return the column headings. Only the option columns are wide enough for horizontal text."""
        heads = [Head(self.switches_left + index * DIMENSION_PX, name) for index, name in enumerate(self.dimensions)]
        heads += [
            Head(self.faults_left + index * FAULT_PX + 8, kind, slanted=True) for index, kind in enumerate(self.kinds)
        ]
        heads += [
            Head(self.marks_left + index * GUARANTEE_PX + 22, name, slanted=True)
            for index, name in enumerate(self.table.guarantees)
        ]
        heads += [Head(self.switches_left, "options (bold: not the default)", wide=True)]
        heads += [Head(self.faults_left - 4, "faults", wide=True)] if self.kinds else []
        return [*heads, Head(self.marks_left, "promises", wide=True)]

    def _groups(self) -> Iterator[MatrixSection]:
        """The named rows, then the others by the first dimension."""
        groups: dict[str, list[tuple[int, MatrixRow]]] = {}
        first = self.dimensions[0] if self.dimensions else ""
        for number, row in enumerate(self.table.rows):
            title = "The system's own statements" if row.cell.name else f"{first} {row.cell.configuration.get(first)}"
            groups.setdefault(title, []).append((number, row))
        top = HEAD_PX
        for title, members in groups.items():
            top += GROUP_PX
            lines = [self._line(number, row, top + index * ROW_PX) for index, (number, row) in enumerate(members)]
            yield MatrixSection(sanitize(title, 100), top, lines)
            top += len(members) * ROW_PX

    def _line(self, number: int, row: MatrixRow, top: int) -> MatrixLine:
        cell = row.cell
        values = [
            (
                self.switches_left + index * DIMENSION_PX,
                _format_value(cell.configuration[name]),
                cell.configuration[name] != usual,
            )
            for index, (name, usual) in enumerate(self.table.usual.items())
        ]
        dots = [(self.faults_left + index * FAULT_PX + 6, kind in cell.faults) for index, kind in enumerate(self.kinds)]
        squares = [self._square(number, row, observation) for observation in row.observations]
        name = sanitize(cell.name or cell.workload, 100)
        observed = {observation.guarantee for observation in row.observations}
        blanks = [
            self.marks_left + index * GUARANTEE_PX + SQUARE_PX[0] // 2
            for index, guarantee in enumerate(self.table.guarantees)
            if guarantee not in observed
        ]
        return MatrixLine(top, name, bool(cell.name), values, dots, blanks, squares, f"row-{number}")

    def _square(self, number: int, row: MatrixRow, observed: Observation) -> Square:
        left = self.marks_left + self.table.guarantees.index(observed.guarantee) * GUARANTEE_PX
        runs = f"{observed.broken} of {observed.decided} runs"
        title = f"{observed.guarantee}: {STATE_WORDS[observed.state]} ({runs}). {observed.promise.reason}"
        return Square(
            left,
            observed.state,
            format_observation(observed),
            f"row-{number}-{observed.guarantee}",
            sanitize(title, 600),
        )


def _describe_row(number: int, row: MatrixRow, table: MatrixTable) -> dict[str, Any]:
    return {
        "id": f"row-{number}",
        "name": label_row(row, table),
        "faults": row.cell.format_faults(),
        "workload": sanitize(row.cell.workload, 60),
        "observations": [
            {
                "id": f"row-{number}-{observation.guarantee}",
                "guarantee": observation.guarantee,
                "state": observation.state,
                "word": STATE_WORDS[observation.state],
                "count": f"{observation.broken} of {observation.decided} runs",
                "predicted": "holds" if observation.promise.holds else "may break",
                "reason": sanitize(observation.promise.reason, 600),
                "sentence": sanitize(observation.sentence, 1000),
                "repeat": sanitize(observation.repeat, 2000),
            }
            for observation in row.observations
        ],
        "troubles": [sanitize(trouble, 600) for trouble in row.troubles[:5]],
    }


def _format_value(value: object) -> str:
    return {True: "on", False: "off"}[value] if isinstance(value, bool) else sanitize(str(value), 40)


def _policy(style: str) -> str:
    """Return a content security policy that allows only this style sheet."""
    return f"default-src 'none'; style-src {hash_source(style)}; base-uri 'none'; form-action 'none'"
