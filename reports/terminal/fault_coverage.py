"""Formats fault coverage and each fault's availability figures, for all reports.

    kind    struck                                              never
    kill    leader 3 steady, 1 recovering; follower 4 steady    old-leader; leader catching up; follower electing

A gap is a possible combination of role and phase that no fault hit. A role that was never hit is listed without phases.

`splitbrain.observations.circumstances` defines the roles and phases.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from splitbrain.base.words import format_number
from splitbrain.observations.circumstances import PHASES
from splitbrain.reports.text import LABEL_LIMIT, WORD_LIMIT, sanitize
from splitbrain.verdicts.result import FaultEvidence, FaultHits, Result

KINDS_MAX: Final = 40
FIGURES: Final = ("first success", "recovery", "read outage", "write outage", "read dip", "write dip")
"""The column headings for `format_figures`."""


class CoverageLine(NamedTuple):
    """One fault type, with the roles and phases that it covered and those that it did not."""

    kind: str
    covered: str
    never: str


class CoverageRow(NamedTuple):
    """One kind and role. Each phase's cell holds a count, "never", or "" if the combination is impossible."""

    kind: str
    role: str
    cells: tuple[str, ...]


def list_coverage_lines(result: Result) -> list[CoverageLine]:
    """Return one line for each fault type."""
    lines = []
    for kind, cells_by_role in _group_by_kind(result.coverage):
        hits = []
        gaps = []
        for role, cells in cells_by_role.items():
            covered_phases = [f"{format_number(cell.count)} {cell.phase}" for cell in cells if cell.count]
            missed_phases = [cell.phase for cell in cells if not cell.count]
            if not covered_phases:
                gaps.append(_describe_role(role, []))
                continue
            hits.append(_describe_role(role, covered_phases))
            if missed_phases:
                gaps.append(_describe_role(role, missed_phases))
        lines.append(CoverageLine(kind=sanitize(kind, WORD_LIMIT), covered="; ".join(hits), never="; ".join(gaps)))
    return lines


def list_coverage_rows(result: Result) -> list[CoverageRow]:
    """Return a row for each fault type and each role. The columns are PHASES."""
    rows = []
    for kind, cells_by_role in _group_by_kind(result.coverage):
        for role, cells in cells_by_role.items():
            texts = tuple(_format_cell(cells, phase) for phase in PHASES)
            rows.append(CoverageRow(kind=sanitize(kind, WORD_LIMIT), role=sanitize(role, WORD_LIMIT), cells=texts))
    return rows


def summarize_coverage(result: Result) -> str:
    """Count the combinations of fault type, role and phase that were covered."""
    reached = sum(cell.count > 0 for cell in result.coverage)
    return f"faults covered {reached} of {len(result.coverage)} circumstances"


def describe_roles_and_phase(fault: FaultEvidence) -> str:
    """Describe the roles that a fault hit and the cluster's phase: "leader, follower; steady"."""
    if not fault.phase:
        return ""
    roles = ", ".join(dict.fromkeys(sanitize(role, limit=20) for role in fault.roles))
    return f"{roles or 'no node'}; {sanitize(fault.phase, limit=20)}"


def format_figures(fault: FaultEvidence) -> tuple[str, ...]:
    """Format how the system fared under a fault, in the order of FIGURES; "–" where there is no figure."""
    times_s = (fault.first_success_s, fault.recovery_s, fault.read_outage_s, fault.write_outage_s)
    dips = ["–" if dip is None else f"{100 * dip:.0f} %" for dip in (fault.read_dip, fault.write_dip)]
    return (*map(_format_seconds, times_s), *dips)


def _format_seconds(seconds: float | None) -> str:
    return "–" if seconds is None else f"{seconds:.2f} s"


def _group_by_kind(coverage: Sequence[FaultHits]) -> list[tuple[str, dict[str, list[FaultHits]]]]:
    """Return (kind, its cells by role) for the first KINDS_MAX kinds."""
    kinds: dict[str, dict[str, list[FaultHits]]] = {}
    for cell in coverage:
        kinds.setdefault(cell.kind, {}).setdefault(cell.role, []).append(cell)
    return list(kinds.items())[:KINDS_MAX]


def _describe_role(role: str, phases: Iterable[str]) -> str:
    return f"{sanitize(role, WORD_LIMIT)} {', '.join(sanitize(phase, LABEL_LIMIT) for phase in phases)}".strip()


def _format_cell(cells: Iterable[FaultHits], phase: str) -> str:
    for cell in cells:
        if cell.phase == phase:
            return format_number(cell.count) if cell.count else "never"
    return ""
