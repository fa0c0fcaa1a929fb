"""Topological order, shortest paths and components, for checkers that keep a graph in their own lists.

These graphs change between two calls, or exist only as a rule that lists the neighbours of a node. networkx would need
a copy of the graph for each call, and is slow to import (`benchmarks/checkers/graphs.py`).
Verifiers and test oracles have their own algorithms.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TypeVar

from splitbrain.base.deadline import check_deadline

Label = TypeVar("Label")


def walk_topologically(successors: Sequence[Iterable[int]], ranks: Sequence[int]) -> Iterator[int]:
    """Yield each node after all its predecessors (Kahn, CACM 1962). Takes O(edges + nodes log nodes).

    Nodes on a cycle, or reachable from one, are omitted. So the graph is acyclic exactly if all nodes are yielded.

    Args:
        successors: For each node, numbered from 0, the targets of its edges.
        ranks: A number for each node. Of the nodes that may come next, the one with the lowest is taken.
    """
    in_degree = [0] * len(successors)
    for targets in successors:
        for target in targets:
            in_degree[target] += 1
    ready = [(ranks[node], node) for node, count in enumerate(in_degree) if not count]
    heapq.heapify(ready)
    # Invariant: `in_degree` counts the edges from nodes not yet yielded, and `ready` has the nodes with none.
    while ready:
        node = heapq.heappop(ready)[1]
        yield node
        for target in successors[node]:
            in_degree[target] -= 1
            if not in_degree[target]:
                heapq.heappush(ready, (ranks[target], target))


def find_shortest_path(
    start: int, edges_from: Callable[[int], Iterable[tuple[int, Label]]], is_goal: Callable[[int], bool]
) -> list[Label]:
    """Return the labels along a shortest path to a goal, or [] if there is none. Takes O(edges).

    A path has at least one edge. So if `start` is the goal, the result is a shortest cycle through it.

    Args:
        start: The node at which the path begins.
        edges_from: Lists the edges of a node as (target, label). Among equally short paths, earlier edges win.
        is_goal: Whether the path may end at a node.

    Raises:
        DeadlineExceeded: The deadline of the check has passed.
    """
    reached_by: dict[int, tuple[int, Label]] = {}  # node → the node before it, and the label of the edge between them
    queue = deque([start])
    # Invariant: the queue is sorted by distance from `start`, so a node is first reached along a shortest path.
    while queue:
        check_deadline()
        node = queue.popleft()
        for target, label in edges_from(node):
            if target in reached_by:
                continue
            if is_goal(target):
                labels = [label]
                while node != start:
                    node, earlier_label = reached_by[node]
                    labels.append(earlier_label)
                return labels[::-1]
            reached_by[target] = (node, label)
            queue.append(target)
    return []


def walk_components(starts: list[int], ends: list[int], targets: list[int]) -> Iterator[list[int]]:
    """Yield the strongly connected components in reverse topological order (Tarjan, SIAM J. Comput. 1972).

    Takes O(nodes + edges), and uses no recursion.

    Args:
        starts, ends, targets: The successors of node i are `targets[starts[i] : ends[i]]`.
    """
    node_count = len(starts)
    # The search numbers the nodes from 1 as it reaches them; 0 means not reached. Once a node's component is yielded,
    # its number becomes `finished`, which is too high to lower any `low`.
    number = [0] * node_count
    finished = node_count + 1
    low = [0] * node_count  # the lowest number that a node is known to reach
    next_edge = starts[:]
    stack: list[int] = []
    reached = 0
    for root in range(node_count):
        if number[root]:
            continue
        reached += 1
        number[root] = low[root] = reached
        stack.append(root)
        path = [root]
        # Invariant: `path` leads from the root to the current node. `stack` has, in order of their numbers, the nodes
        # that were reached and whose component is not yet yielded.
        while path:
            node = path[-1]
            lowest = low[node]
            child = -1
            for edge in range(next_edge[node], ends[node]):
                target_number = number[targets[edge]]
                if not target_number:
                    child = targets[edge]
                    next_edge[node] = edge + 1
                    break
                if target_number < lowest:
                    lowest = target_number
            low[node] = lowest
            if child >= 0:
                reached += 1
                number[child] = low[child] = reached
                stack.append(child)
                path.append(child)
                continue

            # All edges of the node are done, so return to its parent.
            path.pop()
            if path and lowest < low[path[-1]]:
                low[path[-1]] = lowest
            if lowest == number[node]:
                # It reaches no earlier node of the stack. So it forms a component with all nodes above it.
                members = [stack.pop()]
                while members[-1] != node:
                    members.append(stack.pop())
                for member in members:
                    number[member] = finished
                yield members
