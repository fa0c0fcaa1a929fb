"""Decides snapshot isolation on the dependency graph, in nearly linear time.

Snapshot isolation allows exactly the cycles that have two rw edges in a row (Cerone and Gotsman, "Analysing Snapshot
Isolation", PODC 2016). To find the others, each transaction is split into a start and a commit. An rw edge
leads from a start to a commit, and every other edge from a commit to a start, so no rw edge can follow another. Every
cycle of that graph is forbidden, and a topological order of it is a schedule.

The theorem needs the order of all versions, but the last appends to a list are often never read. They may come in any
order, as long as their transactions do not overlap. `find_schedule` guesses that order, and leaves the few transactions
around each wrong guess to the solver.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.transactions.dependencies import RW, THROUGH
from splitbrain.checkers.transactions.dependency_graph import QUICK_ROUNDS, DependencyGraph
from splitbrain.checkers.transactions.graph_arrays import (
    TICKS_PER_EVENT,
    find_earliest_times,
    list_real_time_edges,
    sort_components,
)
from splitbrain.checkers.transactions.table import Ints, Mask
from splitbrain.verdicts.hierarchy import REAL_TIME, SESSION


class SnapshotGraph:
    """The graph of starts and commits.

    Starts and hubs keep their numbers from `graph`. The commits follow them, and then the barriers of real time.

    Args:
        order: The order to respect: NO_ORDER, SESSION or REAL_TIME.

    Attributes:
        components: The rows and hubs of each strongly connected component. Each has a forbidden cycle.
    """

    def __init__(self, graph: DependencyGraph, order: int) -> None:
        self._graph = graph
        self._first_commit = graph.node_count
        self._first_barrier = graph.node_count + len(graph.table)
        self._source, self._target, earliest = self._list_edges(order)
        times, _ = find_earliest_times(self._source, self._target, earliest, rounds=QUICK_ROUNDS)
        nodes, components = sort_components(self._source, self._target, times)
        self._position = np.argsort(nodes)
        self.components = [self._list_members(component) for component in components]

    def _list_edges(self, order: int) -> tuple[Ints, Ints, Ints]:
        """Return the sources and targets of all edges, and a guess at the time of each node."""
        graph = self._graph
        table = graph.table
        edges = graph.edges
        commits = self._first_commit + graph.rows
        is_rw = (edges.kind == RW) | (edges.kind == THROUGH)
        # A hub has only one node, so an rw edge enters a commit only if its target is a transaction.
        enters_commit = is_rw & (edges.target < len(table))
        sources = [graph.rows, np.where(is_rw, edges.source, self._first_commit + edges.source)]
        targets = [commits, np.where(enters_commit, self._first_commit + edges.target, edges.target)]
        began = table.invoke * TICKS_PER_EVENT
        times = [began, np.zeros(graph.hub_count, np.int64), began + 1]
        if order == SESSION:
            earlier, later = graph.session_edges
            sources.append(self._first_commit + earlier)
            targets.append(later)
        elif order == REAL_TIME:
            earlier, later, barrier_events = list_real_time_edges(table.invoke[graph.rows], table.response[graph.rows])
            barriers = self._first_barrier + np.arange(len(barrier_events))
            sources.append(np.concatenate([commits, barriers])[earlier])
            targets.append(np.concatenate([graph.rows, barriers])[later])
            times.append(barrier_events * TICKS_PER_EVENT - 1)
        return np.concatenate(sources), np.concatenate(targets), np.concatenate(times)

    def _list_members(self, nodes: Ints) -> Ints:
        """Return the rows and hubs that some nodes belong to."""
        return np.unique(nodes[nodes < self._first_barrier] % self._first_commit)

    def find_schedule(self, unread: Ints, solve: Callable[[Ints], Ints | None]) -> Ints | None:
        """Order the starts and commits so that no two writers of a key overlap. The graph must have no cycle.

        Args:
            unread: The micro-ops of the unread appends.
            solve: Returns a schedule of some rows, or None if it finds none.

        Returns:
            A (row, is_commit) for each start and commit, or None as soon as `solve` returns None.
        """
        table = self._graph.table
        writers = table.micro_op_txn[unread].astype(np.int64)
        keys = table.micro_op_key[unread].astype(np.int64)
        order, components = self._separate_writers(writers, keys)
        place = np.argsort(order)
        keys_in: dict[int, list[int]] = {}  # by component
        for number, key in zip(self._number_components(components)[writers].tolist(), keys.tolist(), strict=True):
            keys_in.setdefault(number, []).append(key)

        is_scheduled = self._mark_starts_and_commits()
        for number, component in enumerate(components):
            nodes = component[is_scheduled[component]]
            has_one_writer_per_key = len(set(keys_in[number])) == len(keys_in[number])
            if has_one_writer_per_key:
                in_order = nodes[np.argsort(self._position[nodes])]
            else:
                schedule = solve(self._list_members(nodes))
                if schedule is None:
                    return None
                in_order = schedule[:, 0] + self._first_commit * schedule[:, 1]
                # A start or a commit outside the component keeps its place, before or after all of it.
                in_order = in_order[np.isin(in_order, nodes)]
            order[np.sort(place[nodes])] = in_order
        is_commit, rows = np.divmod(order[is_scheduled[order]], self._first_commit)
        return np.column_stack([rows, is_commit])

    def _separate_writers(self, writers: Ints, keys: Ints) -> tuple[Ints, list[Ints]]:
        """Sort the nodes so that two of these writers of a key can overlap only within a component.

        The guess is that they write in the order of their commits so far, which adds an edge from each to the next.
        If such an edge is on a cycle, the guess for its key is dropped. Instead, each writer of that key gets an edge
        from its commit back to its start, which puts both into one component.

        Returns:
            The order and the components, as from `sort_components`. No component contains a guessed edge.
        """
        by_key = np.lexsort((self._position[self._first_commit + writers], keys))
        starts = writers[by_key]
        commits = self._first_commit + starts
        keys = keys[by_key]
        is_dropped = np.zeros(len(keys), bool)
        while True:
            check_deadline()
            guessed = np.flatnonzero((keys[:-1] == keys[1:]) & ~is_dropped[1:])
            source = np.concatenate([self._source, commits[guessed], commits[is_dropped]])
            target = np.concatenate([self._target, starts[guessed + 1], starts[is_dropped]])
            order, components = sort_components(source, target, self._position)
            number = self._number_components(components)
            is_on_cycle = (number[commits[guessed]] >= 0) & (number[commits[guessed]] == number[starts[guessed + 1]])
            if not is_on_cycle.any():
                return order, components
            is_dropped |= np.isin(keys, keys[guessed[is_on_cycle]])

    def _number_components(self, components: list[Ints]) -> Ints:
        """Return the index of each node's component, or -1."""
        numbers = np.full(len(self._position), -1)
        for number, nodes in enumerate(components):
            numbers[nodes] = number
        return numbers

    def _mark_starts_and_commits(self) -> Mask:
        is_marked = np.zeros(len(self._position), bool)
        is_marked[self._graph.rows] = True
        is_marked[self._first_commit + self._graph.rows] = True
        return is_marked
