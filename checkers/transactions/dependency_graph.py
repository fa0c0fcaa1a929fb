"""Sorts transactions along their dependencies, or finds the cycles that prevent it."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from typing import Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.transactions.cycles import Cycle, weakest_cycles
from splitbrain.checkers.transactions.dependencies import Edges
from splitbrain.checkers.transactions.graph import UNIT, barriers, components, converge, sessions
from splitbrain.checkers.transactions.table import Ints, TransactionTable
from splitbrain.harness.base.deadline import TimeIsUp, checkpoint
from splitbrain.harness.history.levels import REAL_TIME, SESSION, Level
from splitbrain.harness.history.operations import NEVER

PARTS_MAX: Final = 100
"""Cycles are reported for at most this many strongly connected components."""


class DependencyGraph:
    """Edges between the transactions of a table.

    Args:
        table: All transactions.
        edges: Their dependencies.
        hubs: How many extra nodes the edges use; see `dependencies`.
        happened: For each transaction, whether it takes part.
    """

    def __init__(self, table: TransactionTable, edges: Edges, hubs: int, happened: NDArray[np.bool_]) -> None:
        self.table = table
        self.edges = edges
        self.hubs = hubs
        self.happened = happened
        self.rows = np.flatnonzero(happened)

    def serial(self, order: int) -> tuple[Ints | None, list[Ints]]:
        """Return a serial order that respects the known edges and `order`, or None and the cyclic components."""
        n = len(self.table)
        table = self.table
        start = np.concatenate([table.invoke * UNIT, np.zeros(self.hubs, np.int64)])
        source = self.edges.source
        target = self.edges.target
        latest = None
        if order == REAL_TIME:
            latest = np.full(n + self.hubs, NEVER)
            ended = np.flatnonzero(table.response != NEVER)
            latest[ended] = table.response[ended] * UNIT
        elif order == SESSION:
            source, target = (np.concatenate(both) for both in zip((source, target), self._sessions, strict=True))
        times, settled = converge(source, target, start, latest)
        if settled:
            rows = np.argsort(times[:n], kind="stable")
            return rows[self.happened[rows]], []
        if order == REAL_TIME:
            earlier, later, moments = barriers(table.invoke[self.rows], table.response[self.rows])
            numbers = np.concatenate([self.rows, n + self.hubs + np.arange(len(moments))])
            source = np.concatenate([source, numbers[earlier]])
            target = np.concatenate([target, numbers[later]])
            start = np.concatenate([start, moments * UNIT - 1])
            times = start
        rows, parts = components(source, target, times)
        if parts:
            return None, parts
        rows = rows[rows < n]
        return rows[self.happened[rows]], []

    @cached_property
    def _sessions(self) -> tuple[Ints, Ints]:
        source, target = sessions(self.table.session[self.rows], self.table.response[self.rows])
        return self.rows[source], self.rows[target]

    def find_cycles(self, parts: Sequence[Ints], level: Level) -> list[Cycle]:
        """The weakest cycles of the components. If time runs out, those that were found until then."""
        cycles: list[Cycle] = []
        try:
            for part in parts[:PARTS_MAX]:
                if cycles:
                    checkpoint()
                cycles += weakest_cycles(part, self._select_edges(part), self.table, level.strength, level.order)
        except TimeIsUp:
            if not cycles:
                raise
        return cycles

    def _select_edges(self, part: Ints) -> Edges:
        """Return the edges within a component, including those of hubs."""
        inside = np.zeros(len(self.table) + self.hubs, bool)
        inside[part[part < len(inside)]] = True
        chosen = inside[self.edges.source] & inside[self.edges.target]
        return self.edges.select(chosen)
