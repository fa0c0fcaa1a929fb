"""How stale reads were at each node and during each fault, as a small table under the verdict on staleness.

    stale reads       of  share  versions  ms p99  ms max
    node n1     12   300  4.0 %         3     4.1     9.0

Each part of the staleness verdict with at least one read becomes a row. Nodes come first.

Limits: LINES_MAX rows, the stalest of them; all are in the JSON.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from splitbrain.harness.history.verdict import Verdict
from splitbrain.reports.text import sanitize

LINES_MAX: Final = 12
_NAME_MAX: Final = 28
_HEAD: Final = ("stale reads", "", "of", "share", "versions", "ms p99", "ms max")


def format_staleness_table(verdict: Verdict) -> list[str]:
    """The table; [] for other verdicts, and where nothing was read anywhere."""
    parts = [part for part in verdict.parts if part.counts.get("reads") and {"k_max", "stale_reads"} <= {*part.counts}]
    if not parts:
        return []
    worst = sorted(parts, key=lambda part: part.counts["stale_reads"] / part.counts["reads"], reverse=True)
    kept = [part for part in parts if part in worst[:LINES_MAX]][:LINES_MAX]
    rows = [_HEAD, *map(_format_cells, kept)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = [_align_row(row, widths) for row in rows]
    return [*lines, f"and {len(parts) - len(kept)} less stale, in the JSON"] if len(parts) > len(kept) else lines


def _format_cells(part: Verdict) -> tuple[str, ...]:
    counts = part.counts
    measures = part.measures
    times = [f"{measures[name]:.1f}" if name in measures else "" for name in ("delta_ms_p99", "delta_ms_max")]
    return (
        sanitize(part.title, _NAME_MAX),
        f"{counts['stale_reads']:,}",
        f"{counts['reads']:,}",
        f"{counts['stale_reads'] / counts['reads']:.1%}".replace("%", " %"),
        f"{counts['k_max'] - 1:,}",
        *times,
    )


def _align_row(row: Sequence[str], widths: Sequence[int]) -> str:
    """Align the name to the left and the numbers to the right."""
    cells = [
        cell.ljust(width) if not index else cell.rjust(width)
        for index, (cell, width) in enumerate(zip(row, widths, strict=True))
    ]
    return "  ".join(cells).rstrip()
