"""Plots each node's clock offset over the run, as inline SVG.

    plot_clocks(history, duration_ns)   (ClockRow("n1", "-285 … +42 ms", "0,20 12.5,20 12.6,3.5 ..."), ...)

Clock faults measure the offsets of all nodes when they start and stop; the plot joins these samples with lines. All
rows share one logarithmic scale, so that 20 ms is visible beside 5 s.

Limitations: offsets are known only where they were measured; a strobing clock is shown where it was at those times.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final, NamedTuple

from splitbrain.history import History
from splitbrain.observations.clock_readings import list_clock_readings
from splitbrain.reports.text import NAME_LIMIT, sanitize

WIDTH: Final = 1000.0
HEIGHT: Final = 40.0
MIDDLE: Final = HEIGHT / 2
MARGIN: Final = 2.0
FINEST_MS: Final = 1.0
"""Smaller offsets are drawn as zero."""
ROWS_MAX: Final = 100


@dataclass(frozen=True)
class ClockRow:
    """One node: the range of its offsets in words, and its line as points of an SVG of WIDTH by HEIGHT."""

    node: str
    range: str
    points: str


class _ClockSample(NamedTuple):
    time_ns: int
    offset_ms: float


def plot_clocks(history: History, duration_ns: int) -> tuple[ClockRow, ...]:
    """Return a row for each node whose clock was measured."""
    by_node = _read_samples(history)
    if not by_node or duration_ns <= 0:
        return ()
    largest_ms = max(abs(sample.offset_ms) for samples in by_node.values() for sample in samples)
    full_scale = _magnitude(max(largest_ms, FINEST_MS * 10))
    rows = []
    for node, samples in sorted(by_node.items())[:ROWS_MAX]:
        points = _format_points(samples, duration_ns, full_scale)
        rows.append(ClockRow(node=sanitize(node, NAME_LIMIT), range=_format_range(samples), points=points))
    return tuple(rows)


def _read_samples(history: History) -> dict[str, list[_ClockSample]]:
    """Return the measurements by node. A fault event has two for each node: one before it acted, and one after."""
    by_node: dict[str, list[_ClockSample]] = {}
    for reading in list_clock_readings(history.fault_events):
        samples = by_node.setdefault(reading.node, [])
        samples.append(_ClockSample(reading.begin_ns, reading.first_ms))
        samples.append(_ClockSample(reading.end_ns, reading.last_ms))
    return by_node


def _magnitude(offset_ms: float) -> float:
    """Return log10 of an offset in units of FINEST_MS; 0 for smaller offsets."""
    return math.log10(max(1.0, abs(offset_ms) / FINEST_MS))


def _format_points(samples: list[_ClockSample], duration_ns: int, full_scale: float) -> str:
    """Draw a line that begins with the right time, and keeps the last offset until the end of the run."""
    ordered = sorted(samples, key=lambda sample: sample.time_ns)
    end_ns = max(duration_ns, ordered[-1].time_ns)
    points = []
    for time_ns, offset_ms in [(0, 0.0), *ordered, (end_ns, ordered[-1].offset_ms)]:
        x = time_ns * WIDTH / end_ns
        distance = _magnitude(offset_ms) / full_scale * (MIDDLE - MARGIN)
        y = MIDDLE - math.copysign(distance, offset_ms)
        points.append(f"{x:.1f},{y:.1f}")
    return " ".join(points)


def _format_range(samples: list[_ClockSample]) -> str:
    offsets_ms = [sample.offset_ms for sample in samples]
    low = round(min(0.0, *offsets_ms))
    high = round(max(0.0, *offsets_ms))
    if low == high == 0:
        return "right"
    return f"{low:+,d} … {high:+,d} ms"
