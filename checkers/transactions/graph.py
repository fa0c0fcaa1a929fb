"""Sorts graphs of millions of transactions topologically, or finds their strongly connected components.

    times, settled = converge(source, target, start)     the earliest time of each node that its edges allow
    components(source, target, times)                    a topological order, and the components

`converge` repeatedly raises each node above its predecessors. Few transactions overlap, so few rounds suffice. If every
node stays before its completion, the times also respect real time, without any edges for it. A valid history therefore
costs a few passes over its edges. Only otherwise does Tarjan's algorithm run, and only where edges point backwards.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.transactions.table import Ints
from splitbrain.harness.history.operations import NEVER

UNIT: Final = 1 << 20
"""Ticks between two consecutive events of the history."""
ROUNDS_MAX: Final = 300


def converge(source: Ints, target: Ints, start: Ints, latest: Ints | None = None) -> tuple[Ints, bool]:
    """Find the earliest time of each node that is later than the times of all its predecessors.

    Args:
        source, target: int64[edges], the ends of each edge.
        start: int64[nodes], lower bounds in ticks.
        latest: int64[nodes], optional upper bounds in ticks.

    Returns:
        The times, and whether they converged below `latest` within ROUNDS_MAX rounds.
    """
    times = start.copy()
    late = np.flatnonzero(times[source] >= times[target])
    for _ in range(ROUNDS_MAX):
        if not len(late):
            break
        touched = target[late]
        np.maximum.at(times, touched, times[source[late]] + 1)
        if latest is not None and (times[touched] >= latest[touched]).any():
            return times, False
        changed = np.zeros(len(times), bool)
        changed[touched] = True
        near = np.flatnonzero(changed[source])
        late = near[times[source[near]] >= times[target[near]]]
    return times, not len(late)


def barriers(invoke: Ints, response: Ints) -> tuple[Ints, Ints, Ints]:
    """Encode real time in a linear number of edges: transaction → barrier → next barrier → later transaction.

    Returns:
        sources and targets, barriers numbered after the transactions; the time of each barrier, in events.
    """
    n = len(invoke)
    ended = np.flatnonzero(response != NEVER)
    moments = np.concatenate([invoke, response[ended]])
    nodes = np.concatenate([np.arange(n), ended])
    is_end = np.arange(len(moments)) >= n
    order = np.argsort(moments)
    nodes = nodes[order]
    is_end = is_end[order]
    moments = moments[order]
    # A barrier goes between a completion and the next invocation; `number` counts the barriers so far:
    #   events  begin A, begin B, end A | begin C, end B, end C | begin D
    #   number  0        0        0       1        1      1       2
    before = np.zeros(len(order), bool)
    before[1:] = is_end[:-1]
    number = np.cumsum(before & ~is_end)
    last = int(number[-1]) if len(number) else 0
    begins = ~is_end & (number > 0)
    ends = is_end & (number < last)
    chain = n + np.arange(max(0, last - 1))
    source = np.concatenate([nodes[ends], chain, n + number[begins] - 1])
    target = np.concatenate([n + number[ends], chain + 1, nodes[begins]])
    return source, target, moments[before & ~is_end]


def sessions(session: NDArray[np.int32], response: Ints) -> tuple[Ints, Ints]:
    """Return an edge to each transaction from the last determinate one before it in its session."""
    order = np.argsort(session, kind="stable")
    last = np.maximum.accumulate(np.where(response[order] != NEVER, np.arange(len(order)), -1))
    source = order[last[:-1]]
    target = order[1:]
    linked = (last[:-1] >= 0) & (session[source] == session[target])
    return source[linked], target[linked]


def components(source: Ints, target: Ints, times: Ints) -> tuple[Ints, list[Ints]]:
    """Return a topological order (arbitrary inside a component), and the components with several nodes.

    Args:
        source, target: int64[edges], the ends of each edge.
        times: int64[nodes], a guess at the order. A better guess leaves less work.
    """
    order = np.argsort(times, kind="stable")
    position = np.empty(len(order), np.int64)
    position[order] = np.arange(len(order))
    first = position[source]
    then = position[target]
    back = first > then
    cover = np.zeros(len(order) + 1, np.int64)
    np.add.at(cover, then[back], 1)
    np.subtract.at(cover, first[back], 1)
    # Cut the order into pieces wherever no backward edge crosses. No component spans two pieces.
    piece = np.cumsum(np.concatenate([[True], np.cumsum(cover[:-1])[:-1] == 0]))[: len(order)] - 1
    inside = (piece[first] == piece[then]) & (first != then)
    size = np.bincount(piece, minlength=1)
    inside &= size[piece[first]] > 1
    cyclic: list[Ints] = []
    ranks = np.arange(len(order))
    edge_from = first[inside]
    edge_to = then[inside]
    by_source = np.argsort(edge_from, kind="stable")
    edge_from = edge_from[by_source]
    edge_to = edge_to[by_source]
    nodes = np.unique(np.concatenate([edge_from, edge_to]))
    starts = np.searchsorted(edge_from, nodes)
    ends = np.searchsorted(edge_from, nodes, side="right")
    local = np.searchsorted(nodes, edge_to)
    topological: list[int] = []
    for members in tarjan(starts.tolist(), ends.tolist(), local.tolist()):
        topological.extend(members)
        if len(members) > 1:
            cyclic.append(order[nodes[members]])
    # Tarjan yields components in reverse order; within a piece, they take the positions of its nodes.
    ranked = nodes[np.array(topological[::-1], np.int64)]
    ranked = ranked[np.argsort(piece[ranked], kind="stable")]
    ranks[nodes] = ranked
    return order[ranks], cyclic


def tarjan(starts: list[int], ends: list[int], targets: list[int]) -> Iterator[list[int]]:
    """Yield the strongly connected components in reverse topological order, without recursion (Tarjan, 1972).

    Args:
        starts, ends, targets: The successors of node i are `targets[starts[i] : ends[i]]`.
    """
    n = len(starts)
    number = [0] * n
    low = [0] * n
    done = n + 1
    position = starts[:]
    stack: list[int] = []
    count = 0
    for root in range(n):
        if number[root]:
            continue
        path = [root]
        count += 1
        number[root] = low[root] = count
        stack.append(root)
        while path:
            node = path[-1]
            lowest = low[node]
            deeper = -1
            for at in range(position[node], ends[node]):
                seen_number = number[targets[at]]
                if not seen_number:
                    position[node], deeper = at + 1, targets[at]
                    break
                if seen_number < lowest:
                    lowest = seen_number
            low[node] = lowest
            if deeper >= 0:
                count += 1
                number[deeper] = low[deeper] = count
                stack.append(deeper)
                path.append(deeper)
                continue
            path.pop()
            if path and lowest < low[path[-1]]:
                low[path[-1]] = lowest
            if lowest == number[node]:
                place = len(stack) - 1
                while stack[place] != node:
                    place -= 1
                members = stack[place:][::-1]
                del stack[place:]
                for member in members:
                    number[member] = done
                yield members
