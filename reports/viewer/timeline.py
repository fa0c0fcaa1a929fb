"""Draws a window of a run to scale: nodes, faults, clients, and a ruler that marks the selected moment."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import numpy as np
from numpy.typing import NDArray
from rich.cells import set_cell_size
from rich.text import Text

from splitbrain.harness.history.op import process_name
from splitbrain.reports.story.picture import Axis, draw_window
from splitbrain.reports.text import format_count, format_moment, sanitize
from splitbrain.reports.viewer.loaded import LoadedRun

NAME_WIDTH: Final = 5
TICK_CELLS: Final = 14
SHORTEST_NS: Final = 100_000
CELLS: Final = (
    ("─", "blue", "succeeded"),
    ("×", "magenta", "failed"),
    ("?", "yellow", "unknown"),
    ("!", "bold red", "anomaly"),
    ("█", "bold", "selected"),
)
"""Sign, style and meaning. Where operations share a cell the later sign wins, so no zoom hides a failure."""


class TimeWindow:
    """The stretch of a run that is drawn."""

    def __init__(self, end_ns: int) -> None:
        self.start_ns = 0
        self.length_ns = end_ns
        self.end_ns = end_ns

    def center(self, time_ns: int, length_ns: float) -> None:
        """Show so much time around a moment, but nothing outside of the run."""
        self.length_ns = min(self.end_ns, max(SHORTEST_NS, int(length_ns)))
        self.start_ns = max(0, min(time_ns - self.length_ns // 2, self.end_ns - self.length_ns))

    def follow(self, time_ns: int) -> None:
        """Move to a moment if it is out of sight."""
        if not 0 <= time_ns - self.start_ns <= self.length_ns:
            self.center(time_ns, self.length_ns)

    def make_axis(self, width: int) -> Axis:
        """Map the window to the cells that a line has behind its name."""
        return Axis((self.start_ns, self.start_ns + self.length_ns), (0, max(TICK_CELLS, width - NAME_WIDTH - 5)))


def draw_nodes(run: LoadedRun, axis: Axis, most: int) -> list[Text]:
    """Draw the nodes and the faults.

    Args:
        run: The run that the viewer shows.
        axis: Maps the times of the window to columns.
        most: How many nodes there is room for; those of the story come first.
    """
    nodes = sorted(sorted(run.story.nodes, key=lambda row: not row.place)[:most], key=run.story.nodes.index)
    hidden = len(run.story.nodes) - len(nodes)
    return draw_window(nodes, axis, NAME_WIDTH) + (
        [Text(f" {format_count(hidden, 'more node')}", "dim")] if hidden else []
    )


def draw_ruler(axis: Axis, cursor_ns: int) -> Text:
    """Times along the axis, and ▲ under the selected moment."""
    (start_ns, stop_ns), last = axis.times, axis.columns[-1]
    cell_ns = (stop_ns - start_ns) // last
    time = format_moment(cursor_ns, cell_ns)
    column = axis.column(cursor_ns)
    left, mark = (column, f"▲ {time}") if column + len(time) + 2 <= last else (column - len(time) - 1, f"{time} ▲")
    labels = {left: (mark, "bold")}
    for tick in range(0, last, TICK_CELLS):
        label = format_moment(start_ns + tick * cell_ns, cell_ns)
        if tick + len(label) < left or left + len(mark) < tick <= last - len(label):
            labels[tick] = (label, "dim")
    line = Text()
    for place in sorted(labels):
        line.append(" " * (NAME_WIDTH + 3 + place - len(line))).append(*labels[place])
    return line


def draw_clients(run: LoadedRun, axis: Axis, rows: NDArray[np.int64], selected: int, most: int) -> Iterator[Text]:
    """Draw a row for each client that has an operation in the window, and the legend.

    Args:
        run: The run that the viewer shows.
        axis: Maps the times of the window to columns.
        rows: The operations that the filter keeps.
        selected: The row of one of them.
        most: How many clients there is room for; those around the selected one are drawn.
    """
    operations = run.operations
    width = axis.columns[-1] + 1
    rows = rows[(run.start_ns[rows] <= axis.times[1]) & (run.stop_ns[rows] >= axis.times[0])]
    processes = operations.process[rows]
    clients = np.unique(processes)
    first = max(0, min(int(np.searchsorted(clients, operations.process[selected])) - most // 2, len(clients) - most))
    for client in clients[first : first + most]:
        own = rows[processes == client]
        left, right = (
            np.rint(np.interp(times[own], axis.times, axis.columns)).astype(int)
            for times in (run.start_ns, run.stop_ns)
        )
        layers = [
            *(operations.status[own] == status for status in range(3)),
            np.isin(own, [*run.example_of]),
            own == selected,
        ]
        cells = [(" ", "")] * width
        for (sign, style, _), layer in zip(CELLS, layers, strict=True):
            # +1 where an operation begins, -1 behind its end: the running sum is positive in every covered cell.
            steps = np.bincount(left[layer], minlength=width + 1) - np.bincount(right[layer] + 1, minlength=width + 1)
            for column in np.flatnonzero(steps.cumsum()):
                cells[column] = (sign, style)
        name = set_cell_size(sanitize(process_name(operations.names[client])), NAME_WIDTH)
        yield Text.assemble((f" {name}  ", "dim"), *cells)
    legend = Text(" ")
    for sign, style, meaning in CELLS:
        legend.append(sign, style).append(f" {meaning}  ", "dim")
    yield legend.append(f" {most} of {len(clients)} clients" if len(clients) > most else "", "dim")
