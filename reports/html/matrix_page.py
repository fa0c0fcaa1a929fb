"""Renders the table of promises as a page. Each square links to its reason and to the command that repeats it.

The table is one SVG: a row is a configuration under faults, a square is a guarantee. Shape and text show a square's
state as well as its colour. The page is self-contained and needs no script.

Limits: there is no paging, even with a thousand rows.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from splitbrain.harness.promises.table import STATE_WORDS, MatrixRow, MatrixTable, Observation, State
from splitbrain.reports.html.shell import hash_source, load_template, read_assets
from splitbrain.reports.terminal.matrix import format_observation, label_row
from splitbrain.reports.text import (
    LABEL_LIMIT,
    NAME_LIMIT,
    NOTE_LIMIT,
    PARAGRAPH_LIMIT,
    SENTENCE_LIMIT,
    TEXT_LIMIT,
    sanitize,
)

ROW_PX: Final = 22
HEAD_PX: Final = 120
GROUP_PX: Final = 30
SQUARE_WIDTH_PX: Final = 46
SQUARE_HEIGHT_PX: Final = 16
EDGE_PX: Final = 18
NAME_PX: Final = 256
DIMENSION_PX: Final = 92
FAULT_PX: Final = 23
GUARANTEE_PX: Final = 54
GAP_PX: Final = 22
"""The gap between options, faults and promises."""
MARGIN_PX: Final = 84
"""Room for the slanted name of the last column."""
TROUBLES_MAX: Final = 5
_LEGEND: Final = (  # state, sample text, meaning
    ("held", "✓", "promised, and no run broke it"),
    ("broken", "✗ 1/4", "promised, and BROKEN in 1 of 4 runs"),
    ("seen", "3/4", "may break, and did in 3 of 4 runs"),
    ("not-seen", "0/4", "may break, and did not"),
    ("untested", "?", "not decided by any run"),
)


class _Banner(NamedTuple):
    """The top of the page. `outcome` selects its colour."""

    outcome: str
    word: str
    glyph: str
    headline: str


_BANNERS: Final = {  # by exit code
    0: _Banner("valid", "PROMISES KEPT", "✓", "Every promise was kept."),
    1: _Banner("violation", "PROMISE BROKEN", "✗", "A promise was broken."),
    2: _Banner("inconclusive", "INCONCLUSIVE", "?", "No promise was broken, but some were not decided."),
    255: _Banner("harness", "RUNS FAILED", "!", "Some runs failed."),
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
    """One row of the picture.

    Attributes:
        named: Whether the system has given this row a name.
        values: For each option: (left, its value, whether that differs from the default).
        dots: For each kind of fault: (left, whether the row has it).
        blanks: Where to put a dot for each guarantee that the row does not judge.
        target: The id of the row's description.
    """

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
    """Return the page as self-contained HTML."""
    style = read_assets("page.css", "matrix.css")
    banner = _BANNERS[table.exit_code]
    counts = table.counts()
    return load_template("matrix.html").render(
        table=table,
        outcome=banner.outcome,
        word=banner.word,
        glyph=banner.glyph,
        headline=banner.headline,
        counts=[(state, STATE_WORDS[state], counts[state]) for state in STATE_WORDS],
        picture=_MatrixLayout(table),
        legend=_LEGEND,
        rows=[_describe_row(number, row, table) for number, row in enumerate(table.rows)],
        statements=[
            (statement.shown, sanitize(statement.sentence, NOTE_LIMIT), sanitize(statement.figures, PARAGRAPH_LIMIT))
            for statement in table.statements
        ],
        command=sanitize(table.command, TEXT_LIMIT),
        style=style,
        policy=_build_policy(style),
    )


class _MatrixLayout:
    """The layout of the table in SVG pixels. Its columns are the row's name, the options, the faults, the promises."""

    # For the template.
    edge = EDGE_PX
    square = (SQUARE_WIDTH_PX, SQUARE_HEIGHT_PX)
    row = ROW_PX
    head = HEAD_PX

    def __init__(self, table: MatrixTable) -> None:
        self._table = table
        fault_kinds = sorted({kind for row in table.rows for kind in row.cell.faults})
        self._options_left = EDGE_PX + NAME_PX
        self._faults_left = self._options_left + len(table.usual) * DIMENSION_PX + GAP_PX
        self._promises_left = self._faults_left + len(fault_kinds) * FAULT_PX + GAP_PX
        self._option_columns = _place_columns(table.usual, self._options_left, DIMENSION_PX)
        self._fault_columns = _place_columns(fault_kinds, self._faults_left, FAULT_PX)
        self._promise_columns = _place_columns(table.guarantees, self._promises_left, GUARANTEE_PX)

        self.width = self._promises_left + len(table.guarantees) * GUARANTEE_PX + MARGIN_PX
        self.groups = list(self._lay_out_sections())
        last_row_top = self.groups[-1].lines[-1].top if self.groups else HEAD_PX
        self.height = last_row_top + ROW_PX + EDGE_PX

    def heads(self) -> list[Head]:
        """Return the column headings. Only the option columns are wide enough for horizontal text."""
        heads = [Head(left, name) for name, left in self._option_columns.items()]
        heads += [Head(left + 8, kind, slanted=True) for kind, left in self._fault_columns.items()]
        heads += [Head(left + 22, name, slanted=True) for name, left in self._promise_columns.items()]
        heads.append(Head(self._options_left, "options (bold: not the default)", wide=True))
        if self._fault_columns:
            heads.append(Head(self._faults_left - 4, "faults", wide=True))
        heads.append(Head(self._promises_left, "promises", wide=True))
        return heads

    def _lay_out_sections(self) -> Iterator[MatrixSection]:
        """Put the named rows into one section, and the others into one for each value of the first option."""
        first_option = next(iter(self._table.usual), "")
        sections: dict[str, list[tuple[int, MatrixRow]]] = {}
        for number, row in enumerate(self._table.rows):
            if row.cell.name:
                title = "The system's own statements"
            else:
                title = f"{first_option} {row.cell.configuration.get(first_option)}"
            sections.setdefault(title, []).append((number, row))
        top = HEAD_PX
        for title, members in sections.items():
            top += GROUP_PX
            section = MatrixSection(title=sanitize(title, limit=100), top=top, lines=[])
            for number, row in members:
                section.lines.append(self._lay_out_row(number, row, top))
                top += ROW_PX
            yield section

    def _lay_out_row(self, number: int, row: MatrixRow, top: int) -> MatrixLine:
        cell = row.cell
        values = []
        for option, left in self._option_columns.items():
            value = cell.configuration[option]
            values.append((left, _format_value(value), value != self._table.usual[option]))
        judged = {observation.guarantee for observation in row.observations}
        unjudged_lefts = [left for guarantee, left in self._promise_columns.items() if guarantee not in judged]
        return MatrixLine(
            top=top,
            name=sanitize(cell.name or cell.workload, limit=100),
            named=bool(cell.name),
            values=values,
            dots=[(left + 6, kind in cell.faults) for kind, left in self._fault_columns.items()],
            blanks=[left + SQUARE_WIDTH_PX // 2 for left in unjudged_lefts],
            squares=[self._make_square(number, observation) for observation in row.observations],
            target=f"row-{number}",
        )

    def _make_square(self, row_number: int, observation: Observation) -> Square:
        runs = f"{observation.broken} of {observation.decided} runs"
        title = f"{observation.guarantee}: {STATE_WORDS[observation.state]} ({runs}). {observation.promise.reason}"
        return Square(
            left=self._promise_columns[observation.guarantee],
            state=observation.state,
            text=format_observation(observation),
            target=f"row-{row_number}-{observation.guarantee}",
            title=sanitize(title, SENTENCE_LIMIT),
        )


def _place_columns(names: Iterable[str], left: int, column_width: int) -> dict[str, int]:
    """Map each name to the left edge of its column."""
    return {name: left + index * column_width for index, name in enumerate(names)}


def _describe_row(number: int, row: MatrixRow, table: MatrixTable) -> dict[str, Any]:
    return {
        "id": f"row-{number}",
        "name": label_row(row, table),
        "faults": row.cell.format_faults(),
        "workload": sanitize(row.cell.workload, NAME_LIMIT),
        "observations": [
            {
                "id": f"row-{number}-{observation.guarantee}",
                "guarantee": observation.guarantee,
                "state": observation.state,
                "word": STATE_WORDS[observation.state],
                "count": f"{observation.broken} of {observation.decided} runs",
                "predicted": "holds" if observation.promise.holds else "may break",
                "reason": sanitize(observation.promise.reason, SENTENCE_LIMIT),
                "sentence": sanitize(observation.sentence, PARAGRAPH_LIMIT),
                "repeat": sanitize(observation.repeat, TEXT_LIMIT),
            }
            for observation in row.observations
        ],
        "troubles": [sanitize(trouble, SENTENCE_LIMIT) for trouble in row.troubles[:TROUBLES_MAX]],
    }


def _format_value(value: object) -> str:
    if isinstance(value, bool):
        return "on" if value else "off"
    return sanitize(str(value), LABEL_LIMIT)


def _build_policy(style: str) -> str:
    """Return a content security policy that allows only this style sheet."""
    return f"default-src 'none'; style-src {hash_source(style)}; base-uri 'none'; form-action 'none'"
