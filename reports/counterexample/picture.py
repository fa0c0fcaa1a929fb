"""Draws a counterexample as text: its numbered steps, and a row for each node, client and fault involved.

    time       1── 0.32 s ───2───── 2.8 s ──────3── 182 ms ──4─ 25 ms ──5─ 14 ms ─6
    n2         ━ leader ━━━━━┅ still acts as leader ┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅┅── −324 ─────
    p5                                          write 1543 ├┤     read: nothing ├──┤
    n4         ──────────────━ leader ━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━
    partition  ▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒

Intervals are drawn on a logarithmic scale, so the first row states the length of each.
A history without times is drawn by the index of its events.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from math import log10
from typing import Final, NamedTuple

import msgspec
from rich.cells import cell_len
from rich.text import Text

from splitbrain.reports.counterexample.nodes import label_condition
from splitbrain.reports.counterexample.structure import (
    Counterexample,
    CounterexampleOperation,
    NodeFault,
    NodeRow,
    Step,
)
from splitbrain.reports.summary import Glyph
from splitbrain.reports.text import format_pause
from splitbrain.verdicts.fault_facts import Family

NAME_WIDTH_MAX: Final = 12
SERVICE_WIDTH_MAX: Final = 16
NAME_PADDING: Final = 3
"""One blank before the name of a row, and two after it."""
NODES_MAX: Final = 3
"""Further nodes get a row only if a step is about them."""
IN_ROW: Final = ("off", "paused")
"""The conditions that are drawn in the node's own row."""
LABEL_MIN: Final = 4
LABEL_MAX: Final = 28
GAP_MIN: Final = 5
"""The least number of columns between two steps."""
_ROLE_LABELS: Final = {"leader": (" leader ",), "replaced": (" still acts as leader ", " replaced "), "follower": ()}
"""The first label that fits is drawn."""
FAULT_GLYPHS: Final[dict[Family, Glyph]] = {
    "partition": Glyph("▒", "#"),
    "network": Glyph("≈", "~"),
    "client": Glyph("»", ">"),
    "crash": Glyph("×", "x"),
    "pause": Glyph("║", "|"),
    "clock": Glyph("∙", "o"),
    "disk": Glyph("≡", "%"),
    "resources": Glyph("+", "+"),
    "other": Glyph("░", "*"),
}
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
class Glyphs:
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
    minus: str = "−"
    ruler: str = "─"

    def choose_fault(self, family: Family) -> str:
        return FAULT_GLYPHS[family].choose(unicode=self is not ASCII)


UNICODE: Final = Glyphs()
ASCII: Final = Glyphs(
    leader="=",
    replaced=":",
    follower="-",
    left="|",
    line="-",
    right="|",
    failed="x",
    open=">",
    point="|",
    minus="-",
    ruler="-",
)


class _TextRow:
    """One row of cells, each with a character and a style."""

    def __init__(self, name: str, width: int) -> None:
        self.name = name
        self.width = width
        self.cells = [" "] * width
        self.styles = [""] * width

    def fill(self, start: int, stop: int, sign: str, style: str) -> None:
        """Fill the columns from `start` up to `stop` with one character."""
        for column in range(max(0, start), min(self.width, stop)):
            self.cells[column] = sign
            self.styles[column] = style

    def write(self, start: int, text: str, style: str) -> None:
        """Overwrite cells with text that fits. Text with wide characters is skipped, since it would shift the row."""
        if cell_len(text) == len(text) and 0 <= start <= self.width - len(text):
            self.cells[start : start + len(text)] = text
            self.styles[start : start + len(text)] = [style] * len(text)

    def write_label(self, left: int, right: int, labels: Sequence[str], style: str) -> None:
        """Write the first of the labels that fits between two columns, with one cell to spare on each side."""
        for label in labels:
            if len(label) + 2 <= right - left:
                self.write(left + 1, label, style)
                return

    def is_free(self, start: int, stop: int) -> bool:
        """Whether these columns are blank, as far as they are inside the row."""
        return not "".join(self.cells[max(0, start) : stop]).strip()

    def render(self, name_width: int, glyphs: Glyphs) -> Text:
        """Return the row with its name in front. In ASCII, any other character becomes a question mark."""

        def encodable(text: str) -> str:
            return text.encode("ascii", "replace").decode() if glyphs is ASCII else text

        name = encodable(self.name[:name_width]).ljust(name_width)
        line = Text.assemble((f" {name}  ", "dim"))
        for cell, style in zip(self.cells, self.styles, strict=True):
            line.append(encodable(cell), STYLES.get(style, style))
        line.rstrip()
        return line


@dataclass(frozen=True)
class Axis:
    """Maps times to columns: `times[i]` is at `columns[i]`, with linear interpolation in between."""

    times: tuple[int, ...]
    columns: tuple[int, ...]

    @classmethod
    def of(cls, times: Sequence[int], width: int, gap: int = GAP_MIN) -> Axis:
        """Spread two or more sorted `times` over `width` columns. An interval gets `gap` plus a logarithmic share."""
        durations = [max(1, stop - start) for start, stop in pairwise(times)]
        # Intervals of 10 ms, 100 ms and 1 s get the weights 1, 2 and 3.
        weights = [1 + log10(duration) - log10(min(durations)) for duration in durations]
        last_column = width - 1
        fixed_share = min(gap, last_column / len(durations))
        spare_columns = max(0, last_column - gap * len(durations))
        columns = [0]
        position = 0.0
        for weight in weights:
            position += fixed_share + spare_columns * weight / sum(weights)
            columns.append(min(last_column, round(position)))
        return cls(times=tuple(times), columns=tuple(columns))

    @property
    def width(self) -> int:
        return self.columns[-1] + 1

    def column(self, time: int) -> int:
        """Return the column of a time, clamped to the picture."""
        interval = bisect_right(self.times, time) - 1
        interval = min(max(interval, 0), len(self.times) - 2)
        start, stop = self.times[interval : interval + 2]
        left, right = self.columns[interval : interval + 2]
        share = (time - start) / max(1, stop - start)
        share = min(1.0, max(0.0, share))
        return left + round(share * (right - left))


def is_timed(counterexample: Counterexample) -> bool:
    """Whether all operations have times, and not all the same one. If not, pictures use the indices of events."""
    operations = counterexample.operations
    if any(operation.start_ns is None for operation in operations):
        return False
    times = {step.time_ns for step in counterexample.moments} | {operation.stop_ns for operation in operations}
    return len(times - {None}) > 1 or any(step.operation is None for step in counterexample.moments)


def find_span(operation: CounterexampleOperation, timed: bool) -> tuple[int, int | None]:
    """Return an operation's (start, stop) in nanoseconds if `timed`, else as event indices."""
    if timed:
        assert operation.start_ns is not None
        return operation.start_ns, operation.stop_ns
    return operation.start_event, operation.stop_event


def build_axis(counterexample: Counterexample, width: int, gap: int = GAP_MIN) -> Axis | None:
    """Place the steps and the end on `width` columns, at least `gap` apart; None if nothing can be drawn."""
    if not counterexample.operations:
        return None
    timed = is_timed(counterexample)
    if timed:
        starts = [step.time_ns for step in counterexample.moments if step.time_ns is not None]
    else:
        starts = [operation.start_event for operation in counterexample.operations]
    spans = [find_span(operation, timed) for operation in counterexample.operations]
    end = max(starts + [stop for _, stop in spans if stop is not None])
    if not timed:
        end += 1
    times = sorted({*starts, end})
    if len(times) < 2:
        return None
    return Axis.of(times, width, gap)


def place_steps(counterexample: Counterexample, axis: Axis, spacing: int = 1) -> list[tuple[Step, int]]:
    """Return each step with the column of its number. Simultaneous steps stand side by side, `spacing` apart."""
    timed = is_timed(counterexample)
    steps = counterexample.moments
    placed = []
    first_free = 0
    for position, step in enumerate(steps, 1):
        last_free = axis.width - 1 - spacing * (len(steps) - position)
        column = axis.column((step.time_ns if timed else step.operation) or 0)
        column = min(max(column, first_free), last_free)
        placed.append((step, column))
        first_free = column + spacing
    return placed


def limit_nodes(counterexample: Counterexample, rows: Sequence[NodeRow]) -> list[NodeRow]:
    """Sort nodes by their place. Keep the first few, and each whose election, restart or the like is a step."""
    events = [step for step in counterexample.moments if step.operation is None and not step.fault]
    actors = {node for step in events for node in step.nodes[:1]}
    ordered = sorted(rows, key=lambda row: row.place)
    return [row for position, row in enumerate(ordered) if position < NODES_MAX or row.node in actors]


def list_other_faults(counterexample: Counterexample, nodes: Sequence[NodeRow]) -> list[NodeFault]:
    """Return the faults that are steps, but hit none of these nodes."""
    known = {fault.fault: fault for row in counterexample.nodes for fault in row.troubles}
    drawn = {fault.fault for row in nodes for fault in row.troubles}
    return [
        known.get(step.fault) or NodeFault("fault", step.time_ns or 0, step.stop_ns, step.fault)
        for step in counterexample.moments
        if step.form == "fault" and step.fault not in drawn
    ]


def group_by_client(counterexample: Counterexample) -> dict[str, list[CounterexampleOperation]]:
    """Return the operations of each client, in order of appearance."""
    by_client: dict[str, list[CounterexampleOperation]] = {}
    for operation in counterexample.operations:
        by_client.setdefault(operation.client, []).append(operation)
    return by_client


def shorten_label(label: str, length: int = LABEL_MAX) -> str:
    """Truncate a label with dots, which every terminal can show."""
    return label if len(label) <= length else f"{label[: length - 3]}..."


def _choose_nodes(counterexample: Counterexample) -> list[NodeRow]:
    """Return the nodes that get a row in the counterexample's picture, in their order."""
    if not is_timed(counterexample):
        return []
    placed = [row for row in counterexample.nodes if row.place]
    if not any(row.roles for row in placed):
        return []
    shown_faults = {step.fault for step in counterexample.moments}
    involved = [row for row in placed if row.roles or any(fault.fault in shown_faults for fault in row.troubles)]
    return limit_nodes(counterexample, involved)


def draw_counterexample(counterexample: Counterexample, width: int, glyphs: Glyphs = UNICODE) -> list[Text]:
    """Draw a counterexample in lines of at most `width` cells; [] if it has too few steps."""
    axis = build_axis(counterexample, width)
    if axis is None:
        return []
    timed = is_timed(counterexample)
    nodes = _choose_nodes(counterexample)
    clients = group_by_client(counterexample)
    involved = (nodes or [row for row in counterexample.nodes if row.place]) if timed else []
    faults = _list_faults(involved) + list_other_faults(counterexample, nodes)
    fault_names = [row.name for row in _draw_faults(faults, axis, glyphs)]
    name_width = _fit_name_width(nodes, [*clients, *fault_names])
    axis = Axis.of(axis.times, width - name_width - NAME_PADDING)

    node_rows = [_draw_node(row, axis, glyphs) for row in nodes]
    client_rows = [row for operations in clients.values() for row in _draw_client(operations, axis, glyphs, timed)]
    rows = [_draw_ruler(counterexample, axis, glyphs, timed), *node_rows[:1], *client_rows, *node_rows[1:]]
    rows += _draw_faults(faults, axis, glyphs)
    return [row.render(name_width, glyphs) for row in rows]


def draw_run(counterexample: Counterexample, end_ns: int, width: int, glyphs: Glyphs = UNICODE) -> list[Text]:
    """Draw the nodes' roles from 0 to `end_ns`, to scale, in lines of `width` cells; [] if no roles are known."""
    faults = _list_faults(counterexample.nodes)  # including nodes whose roles are unknown
    nodes = [row for row in counterexample.nodes if row.roles and (_was_down(row) or _has_led(row))]
    if not nodes or end_ns <= 0:
        return []
    name_width = _fit_name_width(nodes, [_name_fault_row(fault) for fault in faults])
    columns = width - name_width - NAME_PADDING
    axis = Axis(times=(0, end_ns), columns=(0, columns - 1))

    ruler = _TextRow("time", columns)
    ruler.fill(0, columns, glyphs.ruler, "time")
    ruler.write(0, "0 s", "time")
    end = f" {format_pause(end_ns)}"
    ruler.write(columns - len(end), end, "time")
    nodes = [msgspec.structs.replace(row, marks=()) for row in nodes]  # hide harmless deletions
    rows = [ruler, *(_draw_node(row, axis, glyphs) for row in nodes), *_draw_faults(faults, axis, glyphs)]
    return [row.render(name_width, glyphs) for row in rows]


def draw_window(nodes: Sequence[NodeRow], axis: Axis, name_width: int) -> list[Text]:
    """Draw nodes and their faults between the two ends of an axis, for `splitbrain show`."""
    nodes = [msgspec.structs.replace(row, service="") for row in nodes]  # the names have a fixed width there
    rows = [_draw_node(row, axis, UNICODE) for row in nodes] + _draw_faults(_list_faults(nodes), axis, UNICODE)
    return [row.render(name_width, UNICODE) for row in rows]


def _was_down(row: NodeRow) -> bool:
    return any(fault.condition in IN_ROW for fault in row.troubles)


def _has_led(row: NodeRow) -> bool:
    return any(role.state != "follower" for role in row.roles)


def _name_node_row(row: NodeRow) -> str:
    """Name the service before the node, which tells its replicas apart."""
    return f"{row.service[:SERVICE_WIDTH_MAX]} {row.node}" if row.service else row.node


def _fit_name_width(nodes: Sequence[NodeRow], other_names: Sequence[str]) -> int:
    longest = max(len(name) for name in ["time", *other_names, *(row.node for row in nodes)])
    service_widths = [len(_name_node_row(row)) for row in nodes if row.service]
    return max([min(NAME_WIDTH_MAX, longest), *service_widths])


def _list_faults(nodes: Sequence[NodeRow]) -> list[NodeFault]:
    """Return the faults on these nodes, except those shown in the nodes' own rows."""
    return [fault for row in nodes for fault in row.troubles if fault.condition not in IN_ROW]


def _name_fault_row(fault: NodeFault) -> str:
    return "partition" if fault.condition == "cut off" else label_condition(fault.condition)


def _draw_ruler(counterexample: Counterexample, axis: Axis, glyphs: Glyphs, timed: bool) -> _TextRow:
    """Draw the numbers of the steps, with the durations between them."""
    line = _TextRow("time" if timed else "", axis.width)
    line.fill(0, line.width, glyphs.ruler, "time")
    for step, column in place_steps(counterexample, axis, spacing=2):
        line.write(column, str(step.number), "bold")
    if not timed:
        return line
    for (start, stop), (left, right) in zip(pairwise(axis.times), pairwise(axis.columns), strict=True):
        duration = f" {format_pause(stop - start)} "
        spare_columns = right - left - 1 - len(duration)
        column = left + 1 + spare_columns // 2
        if spare_columns > 0 and set(line.cells[column : column + len(duration)]) == {glyphs.ruler}:
            line.write(column, duration, "time")
    return line


def _draw_node(row: NodeRow, axis: Axis, glyphs: Glyphs) -> _TextRow:
    """Draw a node's roles, its downtime and its deletions."""
    line = _TextRow(_name_node_row(row), axis.width)
    first_ns = axis.times[0]
    last_ns = axis.times[-1]
    for role in row.roles:
        if role.stop_ns <= first_ns or role.start_ns > last_ns:
            continue
        left = axis.column(role.start_ns)
        right = line.width if role.stop_ns >= last_ns else axis.column(role.stop_ns)
        line.fill(left, right, getattr(glyphs, role.state), role.state)
        labels = (" leader? ",) if role.is_inferred and role.state == "leader" else _ROLE_LABELS[role.state]
        line.write_label(left, right, labels, role.state)
    for role in row.roles:  # a generation that is shorter than a column still shows
        if role.state == "leader" and first_ns <= role.start_ns <= last_ns:
            line.write(axis.column(role.start_ns), glyphs.leader, role.state)
    for fault in row.troubles:
        columns = _find_fault_columns(fault, axis)
        if columns is None:
            continue
        left, right = columns
        if fault.condition in IN_ROW:
            line.fill(left, max(right, left + 1), glyphs.choose_fault(fault.family), "off")
            line.write_label(left, right, [f" {label_condition(fault.condition)} "], "off")
        elif not row.roles:  # its row would be empty
            line.fill(left, right, glyphs.choose_fault(fault.family), "fault")
            line.write_label(left, right, [f" {fault.condition} "], "fault")
    for mark in row.marks:
        if mark.form == "deleted" and first_ns <= mark.time_ns <= last_ns:
            text = f" {glyphs.minus}{mark.count or '?'} "
            line.write(min(axis.column(mark.time_ns), line.width - len(text)), text, "deleted")
    return line


def _find_fault_columns(fault: NodeFault, axis: Axis) -> tuple[int, int] | None:
    """Return the columns at which a fault begins and ends; None if it is outside the picture."""
    stop_ns = axis.times[-1] if fault.stop_ns is None else fault.stop_ns
    if fault.start_ns > axis.times[-1] or stop_ns < axis.times[0]:
        return None
    return axis.column(fault.start_ns), axis.column(stop_ns)


class _OperationBar(NamedTuple):
    """The first and the last column of an operation, with its label."""

    left: int
    right: int
    label: str
    style: str


def _draw_client(
    operations: Sequence[CounterexampleOperation], axis: Axis, glyphs: Glyphs, timed: bool
) -> list[_TextRow]:
    """Draw the operations of one client in a row. If that hides a bar or a label, each gets its own row."""
    line = _TextRow(operations[0].client, axis.width)
    bars = []
    for operation in operations:
        start, stop = find_span(operation, timed)
        left = axis.column(start)
        right = line.width - 1 if stop is None else max(left, axis.column(stop))
        style = "decisive" if operation.decisive else "operation"
        if left == right:
            line.write(left, glyphs.point, style)
        else:
            end = {"ok": glyphs.right, "fail": glyphs.failed}.get(operation.status, glyphs.open)
            line.write(left, glyphs.left + glyphs.line * (right - left - 1) + end, style)
        label = "".join(letter if cell_len(letter) == 1 else "?" for letter in operation.name or operation.text)
        bars.append(_OperationBar(left=left, right=right, label=label, style=style))
    if len(bars) == 1:
        for length in range(LABEL_MAX, LABEL_MIN - 1, -1):
            if _place_label(line, bars[0], length):
                break
        return [line]
    are_apart = all(first.right <= then.left and first.left < then.left for first, then in pairwise(bars))
    bars.sort(key=lambda bar: bar.style != "decisive")  # it has the first choice of free space
    if are_apart and all(_place_label(line, bar, LABEL_MAX) for bar in bars):
        return [line]
    return [row for operation in operations for row in _draw_client([operation], axis, glyphs, timed)]


def _place_label(line: _TextRow, bar: _OperationBar, length_max: int) -> bool:
    """Write a label to the left of its bar, or else to the right, or else inside it. Returns whether it fits."""
    label = shorten_label(bar.label, length_max)
    length = len(label)
    for start in (bar.left - length - 1, bar.right + 2):
        if 0 <= start <= line.width - length and line.is_free(start - 1, start + length + 1):
            line.write(start, label, bar.style)
            return True
    fits_inside = length + 6 <= bar.right - bar.left  # with its blanks, and some of the bar on each side
    if fits_inside:
        line.write((bar.left + bar.right - length - 1) // 2, f" {label} ", bar.style)
    return fits_inside


def _draw_faults(faults: Sequence[NodeFault], axis: Axis, glyphs: Glyphs) -> list[_TextRow]:
    """Draw a row for each fault type."""
    lines: dict[str, _TextRow] = {}
    for fault in faults:
        if columns := _find_fault_columns(fault, axis):
            left, right = columns
            name = _name_fault_row(fault)
            line = lines.setdefault(name, _TextRow(name, axis.width))
            line.fill(left, right + 1, glyphs.choose_fault(fault.family), "fault")
    return list(lines.values())
