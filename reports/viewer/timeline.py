"""Draws a window of a run to scale: nodes, faults, clients, and a ruler that marks the selected time."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import numpy as np
from numpy.typing import NDArray
from rich.cells import set_cell_size
from rich.text import Text

from splitbrain.base.words import format_count
from splitbrain.history.op import process_name
from splitbrain.history.operations import FAIL, INFO, OK
from splitbrain.reports.counterexample.picture import NAME_PADDING, Axis, draw_window
from splitbrain.reports.text import format_time, sanitize
from splitbrain.reports.viewer.loaded import LoadedRun

NAME_WIDTH: Final = len("clock-skew")
TICK_CELLS: Final = 14
SHORTEST_NS: Final = 100_000
CELLS: Final = (
    ("─", "blue", "succeeded"),
    ("×", "magenta", "failed"),
    ("?", "yellow", "indeterminate"),
    ("!", "bold red", "anomaly"),
    ("█", "bold", "selected"),
)
"""Sign, style and meaning. Where operations share a cell the later sign wins, so no zoom hides a failure."""


class Viewport:
    """The visible interval of a run."""

    def __init__(self, end_ns: int) -> None:
        self.start_ns = 0
        self.length_ns = end_ns
        self.end_ns = end_ns

    def center(self, time_ns: int, length_ns: float) -> None:
        """Show this much time around a point, but nothing outside the run."""
        self.length_ns = min(self.end_ns, max(SHORTEST_NS, int(length_ns)))
        self.start_ns = max(0, min(time_ns - self.length_ns // 2, self.end_ns - self.length_ns))

    def follow(self, time_ns: int) -> None:
        """Move to a time if it is out of sight."""
        if not 0 <= time_ns - self.start_ns <= self.length_ns:
            self.center(time_ns, self.length_ns)

    def make_axis(self, width: int) -> Axis:
        """Map the window to the cells that a line has behind its name."""
        last_column = max(TICK_CELLS, width - NAME_WIDTH - NAME_PADDING - 2)
        return Axis(times=(self.start_ns, self.start_ns + self.length_ns), columns=(0, last_column))


def draw_nodes(run: LoadedRun, axis: Axis, limit: int) -> list[Text]:
    """Draw up to `limit` nodes, and their faults. Nodes of the counterexample are preferred."""
    all_nodes = run.counterexample.nodes
    preferred = sorted(all_nodes, key=lambda row: not row.place)[:limit]
    lines = draw_window([row for row in all_nodes if row in preferred], axis, NAME_WIDTH)
    hidden_count = len(all_nodes) - len(preferred)
    if hidden_count:
        lines.append(Text(f" {format_count(hidden_count, 'more node')}", "dim"))
    return lines


def draw_ruler(axis: Axis, cursor_ns: int) -> Text:
    """Draw times along the axis, and ▲ under the selected time."""
    start_ns, stop_ns = axis.times
    last_column = axis.columns[-1]
    cell_ns = (stop_ns - start_ns) // last_column
    time = format_time(cursor_ns, cell_ns)
    marker = f"▲ {time}"
    marker_column = axis.column(cursor_ns)
    if marker_column + len(marker) > last_column:
        marker = f"{time} ▲"
        marker_column -= len(marker) - 1

    labels = {marker_column: (marker, "bold")}
    for column in range(0, last_column, TICK_CELLS):
        label = format_time(start_ns + column * cell_ns, cell_ns)
        fits_before_marker = column + len(label) < marker_column
        fits_after_marker = marker_column + len(marker) < column <= last_column - len(label)
        if fits_before_marker or fits_after_marker:
            labels[column] = (label, "dim")
    line = Text()
    for column, (label, style) in sorted(labels.items()):
        line.append(" " * (NAME_WIDTH + NAME_PADDING + column - len(line)))
        line.append(label, style)
    return line


def draw_clients(run: LoadedRun, axis: Axis, rows: NDArray[np.int64], selected: int, limit: int) -> Iterator[Text]:
    """Draw a line for each client that has an operation in the window, and last the legend.

    Args:
        rows: The operations that the filter keeps.
        selected: The row of one of them.
        limit: How many clients there is room for. The clients around the selected one are drawn.
    """
    operations = run.operations
    start_ns, stop_ns = axis.times
    rows = rows[(run.start_ns[rows] <= stop_ns) & (run.stop_ns[rows] >= start_ns)]
    processes = operations.process[rows]
    clients = np.unique(processes)
    selected_place = int(np.searchsorted(clients, operations.process[selected]))
    first = max(0, min(selected_place - limit // 2, len(clients) - limit))
    for client in clients[first : first + limit]:
        name = set_cell_size(sanitize(process_name(operations.names[client])), NAME_WIDTH)
        yield Text.assemble((f" {name}  ", "dim"), *_draw_cells(run, axis, rows[processes == client], selected))

    legend = Text(" ")
    for sign, style, meaning in CELLS:
        legend.append(sign, style).append(f" {meaning}  ", "dim")
    if len(clients) > limit:
        legend.append(f" {limit} of {len(clients)} clients", "dim")
    yield legend


def _draw_cells(run: LoadedRun, axis: Axis, rows: NDArray[np.int64], selected: int) -> list[tuple[str, str]]:
    """Return (sign, style) for each column of the axis, given the operations of one client."""
    left = _find_columns(axis, run.start_ns[rows])
    right = _find_columns(axis, run.stop_ns[rows])
    status = run.operations.status[rows]
    # One mask over `rows` for each of CELLS.
    layers = [status == OK, status == FAIL, status == INFO, np.isin(rows, run.anomaly_rows), rows == selected]
    cells = [(" ", "")] * axis.width
    for (sign, style, _), layer in zip(CELLS, layers, strict=True):
        # Count +1 where an operation begins and -1 after its end: the running sum is positive in every covered cell.
        begins = np.bincount(left[layer], minlength=axis.width + 1)
        ends = np.bincount(right[layer] + 1, minlength=axis.width + 1)
        for column in np.flatnonzero((begins - ends).cumsum()):
            cells[column] = (sign, style)
    return cells


def _find_columns(axis: Axis, times_ns: NDArray[np.int64]) -> NDArray[np.int64]:
    """Do `Axis.column` for many times at once."""
    return np.rint(np.interp(times_ns, axis.times, axis.columns)).astype(np.int64)
