"""Draws a story as text: its numbered moments, and a row for each node, client and fault involved.

    time  1── 0.32 s ───2───── 2.8 s ──────3── 182 ms ──4─ 25 ms ──5─ 14 ms ─6
    n2    ━ leader ━━━━━┅ still acts as leader ┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅── −324 ─────
    p5                                     write 1543 ├┤     read: nothing ├──┤
    n4    ──────────────━ leader ━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━
    cut   ▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒

Intervals are drawn on a logarithmic scale, so the first row states the length of each.
A history without times is drawn by the index of its events.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from math import log10
from typing import Final

import msgspec
from rich.cells import cell_len
from rich.text import Text

from splitbrain.reports.story.structure import NodeRow, Story, StoryOperation
from splitbrain.reports.text import format_pause

NAME_WIDTH_MAX: Final = 8
NODES_MAX = 3
CLIENTS_MAX = 3
RUN_NODES_MAX = 5
FAULTS_MAX = 2
IN_ROW: Final = ("off", "paused")
"""The conditions that are drawn in the node's own row."""
LABEL_MAX: Final = 28
GAP_MIN: Final = 5
"""Columns between two moments, at least."""
STYLES: Final = {
    "leader": "bold",
    "replaced": "red",
    "follower": "dim",
    "deleted": "bold red",
    "off": "dim",
    "fault": "yellow",
    "decisive": "bold red",
    "operation": "blue",
    "time": "dim",
}


@dataclass(frozen=True)
class Signs:
    """The characters that a terminal can show."""

    leader: str = "━"
    replaced: str = "┅"
    follower: str = "─"
    left: str = "├"
    line: str = "─"
    right: str = "┤"
    failed: str = "╳"
    open: str = "▷"
    point: str = "│"
    fault: str = "▒"
    minus: str = "−"
    ruler: str = "─"


UNICODE: Final = Signs()
ASCII: Final = Signs("=", ":", "-", "|", "-", "|", "x", ">", "|", "#", "-", "-")


@dataclass
class _TextRow:
    """One row of cells, each with a style."""

    name: str
    width: int
    cells: list[str] = field(init=False)
    styles: list[str] = field(init=False)

    def __post_init__(self) -> None:
        self.cells, self.styles = [" "] * self.width, [""] * self.width

    def fill(self, start: int, stop: int, sign: str, style: str) -> None:
        """Fill the columns from `start` up to `stop` with one character."""
        for column in range(max(0, start), min(self.width, stop)):
            self.cells[column], self.styles[column] = sign, style

    def write(self, start: int, text: str, style: str) -> None:
        """Overwrite cells with text. Text with wide characters is skipped, since it would shift the row."""
        if cell_len(text) == len(text) and 0 <= start <= self.width - len(text):
            self.cells[start : start + len(text)] = text
            self.styles[start : start + len(text)] = [style] * len(text)

    def is_free(self, start: int, stop: int) -> bool:
        """Whether these columns are inside the row and blank."""
        return start >= 0 and stop <= self.width and not "".join(self.cells[start:stop]).strip()

    def text(self, name_width: int, signs: Signs) -> Text:
        """The row with its name in front. Without Unicode, a character of a name or a value may be a question mark."""

        def shown(text: str) -> str:
            return text.encode("ascii", "replace").decode() if signs is ASCII else text

        line = Text(f" {shown(self.name[:name_width]).ljust(name_width)}  ", style="dim")
        line = Text.assemble(line)
        for cell, style in zip(self.cells, self.styles, strict=True):
            line.append(shown(cell), STYLES.get(style, style))
        line.rstrip()
        return line


@dataclass(frozen=True)
class Axis:
    """Maps times to columns: `times[i]` is at `columns[i]`, with linear interpolation in between."""

    times: tuple[int, ...]
    columns: tuple[int, ...]

    @classmethod
    def of(cls, times: Sequence[int], width: int, gap: int = GAP_MIN) -> Axis:
        """Spread sorted `times` over `width` columns. Each interval gets `gap`, plus a logarithmic share."""
        stretches = [max(1, stop - start) for start, stop in pairwise(times)]
        # Intervals of 10 ms, 100 ms and 1 s get the weights 1, 2 and 3.
        weights = [1 + log10(stretch) - min(log10(least) for least in stretches) for stretch in stretches]
        room = max(0, width - 1 - gap * len(stretches))
        columns = [0]
        position = 0.0
        for weight in weights:
            position += min(gap, (width - 1) / len(stretches)) + room * weight / sum(weights)
            columns.append(min(width - 1, round(position)))
        return cls(tuple(times), tuple(columns))

    def column(self, time: int) -> int:
        """Return the column of a time, clamped to the picture."""
        index = min(max(bisect_right(self.times, time) - 1, 0), len(self.times) - 2)
        start = self.times[index]
        stop = self.times[index + 1]
        left = self.columns[index]
        right = self.columns[index + 1]
        share = min(1.0, max(0.0, (time - start) / max(1, stop - start)))
        return left + round(share * (right - left))


def build_axis(story: Story, width: int, gap: int = GAP_MIN) -> tuple[Axis | None, bool]:
    """Return a story's axis (None with fewer than two moments), and whether it shows times or only event order.

    Args:
        story: Its moments are placed on the axis.
        width: The length of the axis, in columns.
        gap: The minimum distance between two moments, in columns.
    """
    timed = all(operation.start_ns is not None for operation in story.operations)
    if not story.operations:
        return None, timed
    moments = [moment.time_ns for moment in story.moments if moment.time_ns is not None]
    starts = moments if timed else [operation.start_event for operation in story.operations]
    ends = [find_span(operation, timed)[1] for operation in story.operations]
    times = sorted({*starts, max([*starts, *(end for end in ends if end is not None)]) + (0 if timed else 1)})
    return (Axis.of(times, width, gap) if len(times) > 1 else None), timed


def draw_story(story: Story, width: int, signs: Signs = UNICODE) -> list[Text]:
    """Draw a `story` with these `signs`, in lines of at most `width` cells. Empty with fewer than two moments."""
    axis, timed = build_axis(story, width)
    if axis is None:
        return []
    nodes = [row for row in story.nodes if row.place and row.roles] if timed else []
    nodes = sorted(nodes, key=lambda row: row.place)[:NODES_MAX]
    clients = list(dict.fromkeys(operation.client for operation in story.operations))
    decisive = {operation.client for operation in story.operations if operation.decisive}
    kept = sorted(clients, key=lambda client: client not in decisive)[:CLIENTS_MAX]
    clients = [client for client in clients if client in kept]
    names = ["time", *(row.node for row in nodes), *clients, *_fault_row_names(nodes)]
    name_width = min(NAME_WIDTH_MAX, max(map(len, names)))
    axis = Axis.of(axis.times, width - name_width - 3)
    lines = [_draw_ruler(story, axis, signs, timed)]
    rows = [_draw_node(row, axis, signs) for row in nodes]
    rows[1:1] = [_draw_client(name, story.operations, axis, signs, timed) for name in clients]
    faults = _draw_faults(nodes or [row for row in story.nodes if row.place], axis, signs) if timed else []
    return [line.text(name_width, signs) for line in (*lines, *rows, *faults)]


def draw_run(story: Story, end_ns: int, width: int, signs: Signs = UNICODE) -> list[Text]:
    """Draw the roles in a `story` from 0 to `end_ns`, to scale, with `signs` in `width` cells. Empty without roles."""
    hit = [row for row in story.nodes if row.troubles]  # including nodes whose roles are unknown
    rows = [row for row in story.nodes if any(span.state != "follower" for span in row.roles) or row.troubles]
    rows = [row for row in rows if row.roles][:RUN_NODES_MAX]
    if not rows or end_ns <= 0:
        return []
    name_width = min(
        NAME_WIDTH_MAX, max(4, *(len(name) for name in [*(row.node for row in rows), *_fault_row_names(hit)]))
    )
    columns = width - name_width - 3
    axis = Axis((0, end_ns), (0, columns - 1))
    ruler = _TextRow("time", columns)
    ruler.fill(0, columns, signs.ruler, "time")
    ruler.write(0, "0 s", "time")
    end = f" {format_pause(end_ns)}"
    ruler.write(columns - len(end), end, "time")
    rows = [msgspec.structs.replace(row, marks=()) for row in rows]  # hide harmless deletions
    lines = [ruler, *(_draw_node(row, axis, signs) for row in rows), *_draw_faults(hit, axis, signs)]
    return [line.text(name_width, signs) for line in lines]


def draw_window(nodes: Sequence[NodeRow], axis: Axis, name_width: int) -> list[Text]:
    """Draw nodes and their faults between the two ends of an axis, for `splitbrain show`.

    Args:
        nodes: The roles and faults of each node to draw.
        axis: Maps the times of the window to columns.
        name_width: Cells for the name in front of each row.
    """
    lines = [*(_draw_node(row, axis, UNICODE) for row in nodes), *_draw_faults(nodes, axis, UNICODE)]
    return [line.text(name_width, UNICODE) for line in lines]


def _fault_row_names(nodes: Sequence[NodeRow]) -> list[str]:
    """The names of the rows that faults may get."""
    return [
        trouble.condition for row in nodes for trouble in row.troubles if trouble.condition not in (*IN_ROW, "cut off")
    ]


def _draw_ruler(story: Story, axis: Axis, signs: Signs, timed: bool) -> _TextRow:
    """Draw the numbers of the moments, with the durations between them."""
    line = _TextRow("time" if timed else "", axis.columns[-1] + 1)
    line.fill(0, line.width, signs.ruler, "time")
    numbers: dict[int, str] = {}
    for moment in story.moments:
        at = moment.time_ns if timed else moment.operation
        if at is not None:
            numbers.setdefault(axis.column(at), str(moment.number))
    for column, number in numbers.items():
        line.write(column, number, "bold")
    for (start, stop), (left, right) in zip(pairwise(axis.times), pairwise(axis.columns), strict=True):
        length = f" {format_pause(stop - start)} " if timed else ""
        if length and len(length) < right - left - 1:
            line.write(left + 1 + (right - left - 1 - len(length)) // 2, length, "time")
    return line


def _draw_node(row: NodeRow, axis: Axis, signs: Signs) -> _TextRow:
    """Draw a node's roles, its downtime and its deletions."""
    line = _TextRow(row.node, axis.columns[-1] + 1)
    first = axis.times[0]
    last = axis.times[-1]
    labels = {"leader": " leader ", "replaced": " still acts as leader ", "follower": ""}
    for span in row.roles:
        if span.stop_ns <= first or span.start_ns > last:
            continue
        left = axis.column(span.start_ns)
        right = line.width if span.stop_ns >= last else axis.column(span.stop_ns)
        line.fill(left, right, getattr(signs, span.state), span.state)
        for label in (labels[span.state], " replaced " if span.state == "replaced" else ""):
            if label and len(label) + 2 <= right - left:
                line.write(left + 1, label, span.state)
                break
    for trouble in row.troubles:
        stop_ns = last if trouble.stop_ns is None else trouble.stop_ns
        if trouble.condition in IN_ROW and trouble.start_ns <= last and stop_ns >= first:
            left = axis.column(trouble.start_ns)
            right = axis.column(stop_ns)
            line.fill(left, right, " ", "off")
            if len(trouble.condition) + 2 <= right - left:
                line.write(left + 1, trouble.condition, "off")
    for mark in row.marks:
        if mark.form == "deleted" and first <= mark.time_ns <= last:
            text = f" {signs.minus}{mark.count or '?'} "
            line.write(min(axis.column(mark.time_ns), line.width - len(text)), text, "deleted")
    return line


def find_span(operation: StoryOperation, timed: bool) -> tuple[int, int | None]:
    """Return an operation's (start, stop) in nanoseconds if `timed`, else as event indices."""
    if timed:
        assert operation.start_ns is not None
        return operation.start_ns, operation.stop_ns
    return operation.start_event, operation.stop_event


def _draw_client(name: str, operations: Sequence[StoryOperation], axis: Axis, signs: Signs, timed: bool) -> _TextRow:
    """The operations of one client, each with its text beside it where there is room."""
    line = _TextRow(name, axis.columns[-1] + 1)
    bars: list[tuple[int, int, str, str]] = []
    for operation in operations:
        if operation.client != name:
            continue
        start, stop = find_span(operation, timed)
        left = axis.column(start)
        right = line.width - 1 if stop is None else max(left, axis.column(stop))
        style = "decisive" if operation.decisive else "operation"
        end = {"ok": signs.right, "fail": signs.failed}.get(operation.status, signs.open)
        bar = signs.point if left == right else signs.left + signs.line * (right - left - 1) + end
        line.write(left, bar, style)
        bars.append((left, right, operation.name or operation.text, style))
    for left, right, text, style in sorted(bars, key=lambda bar: bar[3] != "decisive"):
        if len(text) > LABEL_MAX:
            continue
        beside = (left - len(text) - 1, right + 2)
        free = [start for start in beside if line.is_free(max(0, start - 1), start + len(text))]
        if free:
            line.write(free[0], text, style)
        elif len(text) + 6 <= right - left:  # within the bar
            line.write((left + right - len(text) - 1) // 2, f" {text} ", style)
    return line


def _draw_faults(nodes: Sequence[NodeRow], axis: Axis, signs: Signs) -> list[_TextRow]:
    """Draw a row for each kind of fault that hit these nodes, except those shown in the nodes' own rows."""
    lines: dict[str, _TextRow] = {}
    first = axis.times[0]
    last = axis.times[-1]
    for row in nodes:
        for trouble in row.troubles:
            stop_ns = last if trouble.stop_ns is None else trouble.stop_ns
            if trouble.condition in IN_ROW or trouble.start_ns > last or stop_ns < first:
                continue
            name = "cut" if trouble.condition == "cut off" else trouble.condition
            line = lines.setdefault(name, _TextRow(name, axis.columns[-1] + 1))
            line.fill(axis.column(trouble.start_ns), axis.column(stop_ns) + 1, signs.fault, "fault")
    return list(lines.values())[:FAULTS_MAX]
