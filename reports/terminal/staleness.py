"""Formats how stale the reads were at each node and during each fault, as a table under the verdict on staleness.

    stale reads       of  share  versions  ms p99  ms max
    node n1     12   300  4.0 %         3     4.1     9.0

Each part of the staleness verdict with at least one read becomes a row. Nodes come first.

Limitations: LINES_MAX rows, the stalest of them; all are in the JSON.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from splitbrain.reports.text import sanitize
from splitbrain.verdicts.verdict import Verdict

LINES_MAX: Final = 12
_NAME_MAX: Final = 28
_HEAD: Final = ("stale reads", "", "of", "share", "versions", "ms p99", "ms max")


def format_staleness_table(verdict: Verdict) -> list[str]:
    """Return the lines of the table; [] for the verdict of another checker, or if nothing was read."""
    parts = [part for part in verdict.parts if _measures_staleness(part)]
    if not parts:
        return []
    stalest = sorted(parts, key=_stale_share, reverse=True)[:LINES_MAX]
    shown = [part for part in parts if part in stalest][:LINES_MAX]
    rows = [_HEAD, *map(_format_cells, shown)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = [_align_row(row, widths) for row in rows]
    if len(parts) > len(shown):
        lines.append(f"and {len(parts) - len(shown)} less stale, in the JSON")
    return lines


def _measures_staleness(part: Verdict) -> bool:
    return bool(part.counts.get("reads")) and "k_max" in part.counts and "stale_reads" in part.counts


def _stale_share(part: Verdict) -> float:
    return part.counts["stale_reads"] / part.counts["reads"]


def _format_cells(part: Verdict) -> tuple[str, ...]:
    counts = part.counts
    return (
        sanitize(part.title, _NAME_MAX),
        f"{counts['stale_reads']:,}",
        f"{counts['reads']:,}",
        f"{100 * _stale_share(part):.1f} %",
        f"{counts['k_max'] - 1:,}",  # k is 1 for a read of the latest version
        _format_measure(part, "delta_ms_p99"),
        _format_measure(part, "delta_ms_max"),
    )


def _format_measure(part: Verdict, name: str) -> str:
    return f"{part.measures[name]:.1f}" if name in part.measures else ""


def _align_row(row: Sequence[str], widths: Sequence[int]) -> str:
    """Align the name to the left and the numbers to the right."""
    name = row[0].ljust(widths[0])
    numbers = [cell.rjust(width) for cell, width in zip(row[1:], widths[1:], strict=True)]
    return "  ".join([name, *numbers]).rstrip()
