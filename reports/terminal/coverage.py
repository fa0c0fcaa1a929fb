"""Formats fault coverage and each fault's availability figures, for all reports.

    coverage_lines(result)      [("kill", "leader 3 steady, 1 recovering; follower 4 steady",
                                  "old-leader; leader catching up; follower electing, catching up, recovering")]

A gap is a possible combination of role and phase that no fault hit. A role that was never hit is listed without phases.

`harness.history.circumstances` defines the roles and phases.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from splitbrain.harness.history.circumstances import PHASES
from splitbrain.harness.history.result import FaultHits, FaultProof, Result
from splitbrain.reports.text import format_number, sanitize

KINDS_MAX: Final = 40
FIGURES: Final = ("first success", "recovery", "longest outage", "dip")
"""The column headings for `figures_of`."""


class CoverageLine(NamedTuple):
    """One kind of fault, with the circumstances that it hit and those that it never hit."""

    kind: str
    struck: str
    never: str


class CoverageRow(NamedTuple):
    """One kind and role. Each phase's cell holds a count, "never", or "" if the combination is impossible."""

    kind: str
    role: str
    cells: tuple[str, ...]


def list_coverage_lines(result: Result) -> list[CoverageLine]:
    """One line for each kind of fault."""
    return [
        CoverageLine(
            sanitize(kind, 24),
            "; ".join(
                _describe_role(role, cells, struck=True) for role, cells in roles if any(cell.count for cell in cells)
            ),
            "; ".join(
                _describe_role(role, cells, struck=False)
                for role, cells in roles
                if not all(cell.count for cell in cells)
            ),
        )
        for kind, roles in _group_by_kind(result.coverage)
    ]


def list_coverage_rows(result: Result) -> list[CoverageRow]:
    """The table, kind by kind and role by role; its columns are PHASES."""
    return [
        CoverageRow(sanitize(kind, 24), sanitize(role, 24), tuple(_format_cell(cells, phase) for phase in PHASES))
        for kind, roles in _group_by_kind(result.coverage)
        for role, cells in roles
    ]


def summarize_coverage(result: Result) -> str:
    """Say how many of the possible circumstances were hit."""
    reached = sum(cell.count > 0 for cell in result.coverage)
    return f"faults struck in {reached} of {len(result.coverage)} circumstances"


def circumstance_of(fault: FaultProof) -> str:
    """Describe the roles that a fault hit and the cluster's phase: "leader, follower; steady"."""
    roles = ", ".join(dict.fromkeys(sanitize(role, 20) for role in fault.roles))
    return f"{roles or 'no node'}; {sanitize(fault.phase, 20)}" if fault.phase else ""


def figures_of(fault: FaultProof) -> tuple[str, ...]:
    """Its figures, in the order of FIGURES; "–" where there is none."""
    seconds = (fault.first_success_s, fault.recovery_s, fault.unavailable_s)
    dip = "–" if fault.dip is None else f"{100 * fault.dip:.0f} %"
    return (*("–" if value is None else f"{value:.2f} s" for value in seconds), dip)


def _group_by_kind(coverage: Sequence[FaultHits]) -> list[tuple[str, list[tuple[str, list[FaultHits]]]]]:
    kinds: dict[str, dict[str, list[FaultHits]]] = {}
    for cell in coverage:
        kinds.setdefault(cell.kind, {}).setdefault(cell.role, []).append(cell)
    return [(kind, list(roles.items())) for kind, roles in kinds.items()][:KINDS_MAX]


def _describe_role(role: str, cells: Iterable[FaultHits], *, struck: bool) -> str:
    all_cells = list(cells)
    chosen = [cell for cell in all_cells if bool(cell.count) == struck]
    if not struck:
        phases = [] if len(chosen) == len(all_cells) else [cell.phase for cell in chosen]
    else:
        phases = [f"{format_number(cell.count)} {cell.phase}" for cell in chosen]
    return f"{sanitize(role, 24)} {', '.join(sanitize(phase, 40) for phase in phases)}".strip()


def _format_cell(cells: Iterable[FaultHits], phase: str) -> str:
    counts = [cell.count for cell in cells if cell.phase == phase]
    return "" if not counts else format_number(counts[0]) if counts[0] else "never"
