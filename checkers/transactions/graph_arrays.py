"""Sorts a graph of millions of transactions topologically, or finds its strongly connected components.

A graph is two arrays here, `source` and `target`, each int64 of shape (edges,). A Python loop over all edges would be
too slow, so this module uses the fact that the order of invocation is nearly topological already:

1. `find_earliest_times` starts each node at its invocation, and raises it above its predecessors until no edge points
   backwards. Few transactions overlap, so few rounds suffice. If every node stays before its completion, the times also
   respect real time, without any edges for it. A valid history therefore costs a few passes over its edges.
2. If that fails, `sort_components` runs Tarjan's algorithm, but only where edges point backwards.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.core.graphs import walk_components
from splitbrain.checkers.transactions.table import Ints
from splitbrain.history.operations import NEVER

TICKS_PER_EVENT: Final = 1 << 20
"""Leaves room for a long chain of transactions between two consecutive events of the history."""
ROUNDS_MAX: Final = 300
"""On a cycle the times would rise forever, so `find_earliest_times` gives up after this many rounds."""


class RealTimeEdges(NamedTuple):
    """Edges that lead from each transaction, through barriers, to all that began after it ended.

    Attributes:
        source, target: int64 (edges,). Barriers are numbered after the transactions.
        barrier_events: int64 (barriers,), the invocation that directly follows each barrier.
    """

    source: Ints
    target: Ints
    barrier_events: Ints


def find_earliest_times(
    source: Ints, target: Ints, start: Ints, latest: Ints | None = None, rounds: int = ROUNDS_MAX
) -> tuple[Ints, bool]:
    """Find the earliest time of each node that is later than the times of all its predecessors.

    Args:
        source, target: int64 (edges,), the ends of each edge.
        start: int64 (nodes,), lower bounds in ticks.
        latest: int64 (nodes,), optional upper bounds in ticks.

    Returns:
        The times, and whether they converged below `latest` within `rounds`.
    """
    times = start.copy()
    backward = np.flatnonzero(times[source] >= times[target])
    # Invariant: no time is later than it has to be, and `backward` has all edges whose target is not after its source.
    for _ in range(rounds):
        if not len(backward):
            break
        raised = target[backward]
        np.maximum.at(times, raised, times[source[backward]] + 1)
        if latest is not None and (times[raised] >= latest[raised]).any():
            return times, False
        was_raised = np.zeros(len(times), bool)
        was_raised[raised] = True
        affected = np.flatnonzero(was_raised[source])
        backward = affected[times[source[affected]] >= times[target[affected]]]
    return times, not len(backward)


def list_real_time_edges(invoke: Ints, response: Ints) -> RealTimeEdges:
    """Encode real time in a linear number of edges: transaction → barrier → next barrier → later transaction.

    Args:
        invoke, response: int64 (transactions,), event indices. An indeterminate transaction has the response NEVER.
    """
    txn_count = len(invoke)
    ended = np.flatnonzero(response != NEVER)
    events = np.concatenate([invoke, response[ended]])
    by_time = np.argsort(events)
    events = events[by_time]
    txn = np.concatenate([np.arange(txn_count), ended])[by_time]
    is_end = by_time >= txn_count

    # A barrier goes between a completion and the next invocation:
    #   events           begin A, begin B, end A | begin C, end B, end C | begin D
    #   barriers_before  0        0        0       1        1      1       2
    follows_barrier = np.zeros(len(events), bool)
    follows_barrier[1:] = is_end[:-1] & ~is_end[1:]
    barriers_before = np.cumsum(follows_barrier)
    barrier_count = int(np.count_nonzero(follows_barrier))

    next_barrier = txn_count + barriers_before
    enters = is_end & (barriers_before < barrier_count)  # completions that have a barrier after them
    leaves = ~is_end & (barriers_before > 0)  # invocations that have a barrier before them
    chained = txn_count + np.arange(max(0, barrier_count - 1))
    return RealTimeEdges(
        source=np.concatenate([txn[enters], chained, next_barrier[leaves] - 1]),
        target=np.concatenate([next_barrier[enters], chained + 1, txn[leaves]]),
        barrier_events=events[follows_barrier],
    )


def list_session_edges(session: NDArray[np.integer[Any]], response: Ints) -> tuple[Ints, Ints]:
    """Return an edge to each transaction from the last determinate one before it in its session.

    An indeterminate transaction may take effect at any later time, so no edge leaves it.

    Args:
        session, response: Shape (transactions,), in order of invocation.

    Returns:
        The sources and the targets. The sessions [7, 8, 7, 7] give [0, 2] and [2, 3].
    """
    by_session = np.argsort(session, kind="stable")
    is_determinate = response[by_session] != NEVER
    last_determinate = np.maximum.accumulate(np.where(is_determinate, np.arange(len(by_session)), -1))
    source = by_session[last_determinate[:-1]]
    target = by_session[1:]
    is_edge = (last_determinate[:-1] >= 0) & (session[source] == session[target])
    return source[is_edge], target[is_edge]


def sort_components(source: Ints, target: Ints, times: Ints) -> tuple[Ints, list[Ints]]:
    """Return a topological order (arbitrary inside a component), and the components with several nodes.

    Args:
        source, target: int64 (edges,), the ends of each edge.
        times: int64 (nodes,), a guess at the order. A better guess leaves less work.
    """
    guess = np.argsort(times, kind="stable")
    position = np.empty(len(guess), np.int64)
    position[guess] = np.arange(len(guess))
    # From here on, a node is named by its position in the guess.
    source = position[source]
    target = position[target]
    piece = _split_into_pieces(source, target, len(guess))
    is_inside = (piece[source] == piece[target]) & (source != target)

    reversed_order: list[int] = []
    cyclic: list[Ints] = []
    for members in walk_array_components(source[is_inside], target[is_inside]):
        reversed_order += members
        if len(members) > 1:
            cyclic.append(guess[members])

    # The nodes that Tarjan's algorithm has sorted swap places within their piece. All others keep their places.
    moved = np.array(reversed_order[::-1], np.int64)
    order = guess.copy()
    order[np.sort(moved)] = guess[moved[np.argsort(piece[moved], kind="stable")]]
    return order, cyclic


def _split_into_pieces(source: Ints, target: Ints, node_count: int) -> Ints:
    """Split the nodes 0, 1, … into pieces wherever no backward edge crosses. No component spans two pieces.

    With the backward edges 2 → 0 and 5 → 4:

        node       0  1  2  3  4  5
        crossings  1  1  0  0  1  0      backward edges that cross the gap after the node
        piece      0  0  0  1  2  2      the result
    """
    is_backward = source > target
    change = np.zeros(node_count, np.int64)
    np.add.at(change, target[is_backward], 1)
    np.subtract.at(change, source[is_backward], 1)
    crossings = np.cumsum(change)
    piece = np.zeros(node_count, np.int64)
    piece[1:] = np.cumsum(crossings[:-1] == 0)
    return piece


def walk_array_components(source: Ints, target: Ints) -> Iterator[list[int]]:
    """Yield the strongly connected components in reverse topological order. Nodes without an edge are left out."""
    by_source = np.argsort(source, kind="stable")
    source = source[by_source]
    target = target[by_source]
    nodes = np.unique(np.concatenate([source, target]))
    starts = np.searchsorted(source, nodes).tolist()
    ends = np.searchsorted(source, nodes, side="right").tolist()
    targets = np.searchsorted(nodes, target).tolist()  # as indices into `nodes`
    node_at = nodes.tolist().__getitem__
    for members in walk_components(starts, ends, targets):
        yield list(map(node_at, members))
