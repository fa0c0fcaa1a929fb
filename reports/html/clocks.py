"""Plots each node's clock offset over the run, as inline SVG.

    clocks_of(history, duration_ns)      (ClockRow("n1", "-285 … +42 ms", "0,20 12.5,20 12.6,3.5 ..."), ...)

Clock faults measure the offsets of all nodes when they start and stop; the plot joins these samples with lines. All
rows share one logarithmic scale, so that 20 ms is visible beside 5 s.

Limits: offsets are known only where they were measured; a strobing clock is shown where it was at those moments.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from splitbrain.harness.history import History
from splitbrain.reports.text import sanitize

WIDTH = 1000.0
HEIGHT = 40.0
MIDDLE = 20.0
MARGIN: Final = 2.0
FINEST_MS: Final = 1.0
"""Smaller offsets are drawn as zero."""
ROWS_MAX = 100
POINTS_MAX = 5_000


@dataclass(frozen=True)
class ClockRow:
    """One node: the range of its offsets in words, and its line as points of an SVG of WIDTH by HEIGHT."""

    node: str
    range: str
    points: str


def plot_clocks(history: History, duration_ns: int) -> tuple[ClockRow, ...]:
    """Return a row for each node whose clock was measured."""
    by_node: dict[str, list[tuple[int, float]]] = {}
    for at_ns, node, offset_ms in _read_samples(history):
        by_node.setdefault(node, []).append((at_ns, offset_ms))
    if not by_node or duration_ns <= 0:
        return ()
    largest_ms = max(abs(offset) for samples in by_node.values() for _, offset in samples)
    full_scale = max(_magnitude(largest_ms), _magnitude(FINEST_MS * 10))
    return tuple(
        ClockRow(
            sanitize(node, 60), _format_range(samples), _format_points(samples[:POINTS_MAX], duration_ns, full_scale)
        )
        for node, samples in sorted(by_node.items())[:ROWS_MAX]
    )


def _read_samples(history: History) -> Iterator[tuple[int, str, float]]:
    """Yield (time in ns, node, offset in ms) for every measurement."""
    began_ns: dict[str, int] = {}
    for op in history.fault_events:
        if op.time is None:
            continue
        if op.type == "invoke":
            began_ns[op.f] = op.time
            continue
        offsets = op.value.get("clocks_ms") if isinstance(op.value, Mapping) else None
        for node, pair in offsets.items() if isinstance(offsets, Mapping) else ():
            if _is_pair(pair):
                yield began_ns.get(op.f, op.time), str(node), float(pair[0])
                yield op.time, str(node), float(pair[1])


def _is_pair(pair: Any) -> bool:
    return isinstance(pair, list) and len(pair) == 2 and all(isinstance(offset, int | float) for offset in pair)


def _magnitude(offset_ms: float) -> float:
    """Return log10 of an offset in units of FINEST_MS; 0 for smaller offsets."""
    return math.log10(max(1.0, abs(offset_ms) / FINEST_MS))


def _format_points(samples: list[tuple[int, float]], duration_ns: int, full_scale: float) -> str:
    ordered = sorted(samples, key=lambda sample: sample[0])
    points = [(0, 0.0), *ordered, (max(duration_ns, ordered[-1][0]), ordered[-1][1])]
    until = points[-1][0]
    return " ".join(f"{at * WIDTH / until:.1f},{_height(offset, full_scale):.1f}" for at, offset in points)


def _height(offset_ms: float, full: float) -> float:
    return MIDDLE - math.copysign(_magnitude(offset_ms) / full * (MIDDLE - MARGIN), offset_ms)


def _format_range(samples: list[tuple[int, float]]) -> str:
    offsets = [offset for _, offset in samples]
    low = round(min(0.0, *offsets))
    high = round(max(0.0, *offsets))
    return f"{low:+,d} … {high:+,d} ms" if (low, high) != (0, 0) else "right"
