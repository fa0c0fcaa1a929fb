"""Decides read committed (Adya's PL-2), which forbids only cycles of writes and reads (G0 and G1c).

A read may be arbitrarily stale, so it adds no edge to the writers that it missed. The transactions need an order
in which each value is committed before it is read, and in which lists grow as the reads show.

With unique values, that is a topological order of the ww and wr edges. With repeated values, a greedy pass finds it.
Cost: O(n log n) for n micro-operations. Source: Adya, "Weak Consistency", MIT 1999.
"""

from __future__ import annotations

import heapq
from collections import defaultdict

import numpy as np

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.transactions.dependencies import WR, WW, Edges
from splitbrain.checkers.transactions.dependency_graph import DependencyGraph
from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.graph_arrays import list_real_time_edges, list_session_edges
from splitbrain.checkers.transactions.inference import ImpossibleError
from splitbrain.checkers.transactions.possible_writers import RegisterProblem
from splitbrain.checkers.transactions.table import Ints
from splitbrain.verdicts.hierarchy import REAL_TIME, SESSION


def build_committed_graph(facts: Facts, edges: Edges) -> DependencyGraph:
    """Return the graph of a history with unique values. `edges` must not assume that no update is lost."""
    is_required = (edges.kind == WW) | (edges.kind == WR)
    return DependencyGraph(facts.table, edges.select(is_required), hub_count=0, happened=facts.happened)


def order_commits(problem: RegisterProblem, order: int) -> Ints:
    """Order transactions on registers whose values repeat.

    A commit never prevents another one. So it is safe to commit any transaction whose predecessors have committed and
    whose reads some committed transaction explains, and no search is needed. This is no plain topological sort: a read
    waits for any one writer of its value, not for all of them.

    Args:
        problem: The reads and writes; their possible writers are not used.
        order: NO_ORDER, SESSION or REAL_TIME.

    Returns:
        All transactions of the problem, by their index in it.

    Raises:
        ImpossibleError: Some transactions wait for each other, or for a value that no client committed.
    """
    sources, targets, barrier_count = _list_required_edges(problem, order)
    successors = defaultdict[int, list[int]](list)
    awaited = [0] * (len(problem) + barrier_count)
    for source, target in zip(sources.tolist(), targets.tolist(), strict=True):
        successors[source].append(target)
        awaited[target] += 1

    waiting_readers = defaultdict[tuple[int, int], list[int]](list)  # by key and value
    needs_writer = problem.read_value != problem.initial[problem.read_key]
    reads = np.column_stack([problem.read_txn, problem.read_key, problem.read_value])
    for txn, key, value in reads[needs_writer].tolist():
        waiting_readers[key, value].append(txn)
        awaited[txn] += 1

    versions_left = defaultdict[int, list[tuple[int, int]]](list)
    for txn, key, value in problem.walk_writes():
        versions_left[txn].append((key, value))

    commits = []
    ready = [node for node, count in enumerate(awaited) if count == 0]
    # Invariant: `awaited` counts the predecessors and the values that a node still waits for. The heap `ready` has the
    # nodes that wait for nothing and have not committed yet.
    while ready:
        check_deadline()
        node = heapq.heappop(ready)
        if node < len(problem):  # not a barrier
            commits.append(node)
        released = successors[node]
        for version in versions_left[node]:
            released += waiting_readers.pop(version, ())
        for other in released:
            awaited[other] -= 1
            if awaited[other] == 0:
                heapq.heappush(ready, other)
    if len(commits) < len(problem):
        raise ImpossibleError(np.flatnonzero(np.array(awaited[: len(problem)])))
    return np.array(commits, np.int64)


def _list_required_edges(problem: RegisterProblem, order: int) -> tuple[Ints, Ints, int]:
    """Return the sources and targets of the edges of an order, and how many barriers they use."""
    if order == REAL_TIME:
        sources, targets, barrier_events = list_real_time_edges(problem.invoke, problem.response)
        return sources, targets, len(barrier_events)
    if order == SESSION:
        sources, targets = list_session_edges(problem.session, problem.response)
        return sources, targets, 0
    nothing = np.zeros(0, np.int64)
    return nothing, nothing, 0
