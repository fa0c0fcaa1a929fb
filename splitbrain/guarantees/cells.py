"""Chooses a small set of (configuration, faults, workload) rows that covers every pair of choices.

There are thousands of combinations, but most bugs need at most two particular choices (Kuhn, Wallace and Gallo
2004). So it is enough to cover:

- every possible pair of values of two dimensions;
- each such pair again in a row where all guarantees hold, if there is one, since an expected violation can hide a bug;
- every exception to a guarantee.

Rows are chosen greedily, with ties going to the first, so the same guarantees always give the same table.

    choose_cells(table, {"register": ("linearizability", "durability")})
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations, product
from typing import Any

import msgspec

from splitbrain.guarantees.table import GuaranteeStatus, GuaranteeTable
from splitbrain.plan import Setting
from splitbrain.plan.flags import format_setting


class Cell(msgspec.Struct, frozen=True, kw_only=True):
    """The definition of one row of the table.

    Attributes:
        configuration: The value of every dimension.
        faults: The fault types, sorted.
        guarantees: The status of each guarantee that the workload checks.
    """

    workload: str
    configuration: dict[str, Setting]
    faults: tuple[str, ...] = ()
    guarantees: dict[str, GuaranteeStatus] = {}

    def describe(self) -> str:
        """Describe the row in one line: "replication=async read=leader | kill+partition | register"."""
        settings = " ".join(f"{name}={format_setting(value)}" for name, value in self.configuration.items())
        faults = "+".join(self.faults) or "none"
        return " | ".join(part for part in (settings, faults, self.workload) if part)


def choose_cells(table: GuaranteeTable, checked: Mapping[str, Sequence[str]]) -> list[Cell]:
    """Choose rows that cover every pair and reason. `checked` lists the guarantees that each workload checks."""
    cells = list(_list_all_cells(table, checked))
    # This is greedy set cover. Each pair or reason is one bit, and a cell's mask has the bits that it covers.
    bit_numbers: dict[Any, int] = {}
    masks = [_coverage_mask(cell, bit_numbers) for cell in cells]
    uncovered = (1 << len(bit_numbers)) - 1
    chosen: list[int] = []
    while uncovered:
        best = max(range(len(cells)), key=lambda index: (masks[index] & uncovered).bit_count())
        assert masks[best] & uncovered, "every target comes from a cell"
        chosen.append(best)
        uncovered &= ~masks[best]
    return [cells[index] for index in sorted(chosen)]


def build_cell(
    table: GuaranteeTable,
    guarantees: Sequence[str],
    workload: str,
    configuration: Mapping[str, Setting],
    faults: Sequence[str],
) -> Cell:
    """Build a cell, and look up the status of each of the `guarantees` that its workload checks."""
    kinds = frozenset(faults)
    return Cell(
        workload=workload,
        configuration=dict(configuration),
        faults=tuple(sorted(kinds)),
        guarantees={guarantee: table.status(configuration, kinds, guarantee) for guarantee in guarantees},
    )


def _list_all_cells(table: GuaranteeTable, checked: Mapping[str, Sequence[str]]) -> Iterator[Cell]:
    names = list(table.dimensions)
    for values in product(*table.dimensions.values()):
        configuration = dict(zip(names, values, strict=True))
        if not table.possible(configuration):
            continue
        for faults, (workload, guarantees) in product(table.faults, checked.items()):
            yield build_cell(table, guarantees, workload, configuration, sorted(faults))


def _coverage_mask(cell: Cell, bit_numbers: dict[Any, int]) -> int:
    """Return the pairs and reasons that a cell covers as a bit mask. `bit_numbers` assigns a bit to each new one."""
    choices = [*cell.configuration.items(), ("faults", cell.faults), ("workload", cell.workload)]
    targets: list[Any] = list(combinations(choices, 2))
    if all(status.holds for status in cell.guarantees.values()):
        targets += [("holds", pair) for pair in targets]
    targets += [(guarantee, status.reason) for guarantee, status in cell.guarantees.items()]
    mask = 0
    for target in targets:
        mask |= 1 << bit_numbers.setdefault(target, len(bit_numbers))
    return mask
