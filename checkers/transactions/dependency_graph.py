"""Sorts transactions along their dependencies, or finds the cycles that prevent it.

An order that respects all ww, wr and rw edges is a serial order. `graph_arrays` looks for one in vectorized
operations. Only if there is none does `cycles` examine the strongly connected components, edge by edge.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from typing import Final

import numpy as np

from splitbrain.base.deadline import DeadlineExceeded, check_deadline
from splitbrain.checkers.transactions.cycles import Cycle, find_weakest_cycles
from splitbrain.checkers.transactions.dependencies import Edges
from splitbrain.checkers.transactions.graph_arrays import (
    ROUNDS_MAX,
    TICKS_PER_EVENT,
    find_earliest_times,
    list_real_time_edges,
    list_session_edges,
    sort_components,
)
from splitbrain.checkers.transactions.table import Ints, Mask, TransactionTable
from splitbrain.history.operations import NEVER
from splitbrain.verdicts.hierarchy import REAL_TIME, SESSION, Level

SETTLING_ROUNDS: Final = 8
QUICK_ROUNDS: Final = 24
"""The rounds of `find_earliest_times` where a cycle would be no surprise. Most acyclic graphs need fewer."""
COMPONENTS_MAX: Final = 100
"""Cycles are reported for at most this many strongly connected components."""


class DependencyGraph:
    """Edges between the transactions of a table.

    Args:
        hub_count: How many extra nodes the edges use; see `dependencies`.
        happened: bool (transactions,), whether each takes part. `rows` lists those that do.
    """

    def __init__(self, table: TransactionTable, edges: Edges, hub_count: int, happened: Mask) -> None:
        self.table = table
        self.edges = edges
        self.hub_count = hub_count
        self.node_count = len(table) + hub_count
        self.happened = happened
        self.rows = np.flatnonzero(happened)

    def sort(self, order: int, *, is_quick: bool = False) -> tuple[Ints | None, list[Ints]]:
        """Return the rows in an order that respects the edges and `order`, or None and the cyclic components.

        With `is_quick`, give up early if there seems to be a cycle, and return no components.
        """
        table = self.table
        source = self.edges.source
        target = self.edges.target
        earliest = np.concatenate([table.invoke * TICKS_PER_EVENT, np.zeros(self.hub_count, np.int64)])
        latest = None
        if order == REAL_TIME:
            latest = np.full(self.node_count, NEVER)
            ended = np.flatnonzero(table.response != NEVER)
            latest[ended] = table.response[ended] * TICKS_PER_EVENT
        elif order == SESSION:
            earlier, later = self.session_edges
            source = np.concatenate([source, earlier])
            target = np.concatenate([target, later])
        rounds = QUICK_ROUNDS if is_quick else ROUNDS_MAX
        times, has_converged = find_earliest_times(source, target, earliest, latest, rounds)
        if has_converged:
            rows = np.argsort(times[: len(table)], kind="stable")
            return rows[self.happened[rows]], []
        if is_quick:
            return None, []

        # Probably there is a cycle. To find it, real time must be encoded as edges.
        if latest is not None:
            # A few rounds settle nearly all times, so the search sees little more than the surroundings of a cycle.
            times, _ = find_earliest_times(source, target, earliest, rounds=SETTLING_ROUNDS)
            earlier, later, barrier_events = list_real_time_edges(table.invoke[self.rows], table.response[self.rows])
            node_of = np.concatenate([self.rows, self.node_count + np.arange(len(barrier_events))])
            source = np.concatenate([source, node_of[earlier]])
            target = np.concatenate([target, node_of[later]])
            times = np.concatenate([np.minimum(times, latest), barrier_events * TICKS_PER_EVENT - 1])
        nodes, components = sort_components(source, target, times)
        if components:
            return None, components
        rows = nodes[nodes < len(table)]
        return rows[self.happened[rows]], []

    @cached_property
    def session_edges(self) -> tuple[Ints, Ints]:
        """The sources and targets of the edges of session order."""
        source, target = list_session_edges(self.table.session[self.rows], self.table.response[self.rows])
        return self.rows[source], self.rows[target]

    def find_cycles(self, components: Sequence[Ints], level: Level) -> list[Cycle]:
        """Return the weakest cycles of up to COMPONENTS_MAX components, not counting those that the level allows.

        If time runs out, return those that were found until then.
        """
        cycles: list[Cycle] = []
        # Begin with a sample of the whole history, so that a constant failure does not look like a short one.
        sample = {number * len(components) // COMPONENTS_MAX for number in range(COMPONENTS_MAX)}
        reported = 0
        try:
            for number in sorted(range(len(components)), key=lambda number: number not in sample):
                if cycles:
                    check_deadline()
                members = components[number]
                edges = self.select_edges(members)
                found = find_weakest_cycles(members, edges, self.table, level.strength, level.order)
                cycles += found
                reported += bool(found)
                if reported == COMPONENTS_MAX:
                    break
        except DeadlineExceeded:
            if not cycles:
                raise
        return cycles

    def select_edges(self, members: Ints) -> Edges:
        """Return the edges within a component, including the edges of hubs."""
        is_member = np.zeros(self.node_count, bool)
        is_member[members[members < self.node_count]] = True  # without barriers
        return self.edges.select(is_member[self.edges.source] & is_member[self.edges.target])
