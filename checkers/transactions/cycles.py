"""Finds the weakest types of dependency cycle in a strongly connected component.

    name            edges                                weakest level that forbids it
    G0              only ww                              read uncommitted
    G1c             ww and wr                            read committed
    G-single        one rw                               parallel snapshot isolation
    G-nonadjacent   several rw, no two of them in a row  snapshot isolation
    G2-item         any                                  serializable

A cycle with edges of session order ("-process") or real time ("-realtime") violates only levels that respect that
order. The search tries the types in order: first without such edges, then with sessions, then with real time.
Reachability decides whether a type exists, and breadth-first searches from a sample of starts then find a short cycle.

Cost: each search takes O(edges). Deciding G-single takes one union of bit sets per edge, or more if rw edges lead
far back in a large component.
Source: Adya, Liskov and O'Neil, "Generalized Isolation Level Definitions", ICDE 2000; "Elle", VLDB 2020.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Final, NamedTuple

import numpy as np

from splitbrain.base.deadline import DeadlineExceeded, check_deadline, overtime
from splitbrain.checkers.core.graphs import find_shortest_path
from splitbrain.checkers.transactions.dependencies import RT, RW, SO, THROUGH, WR, WW, WW_UNLESS_LOST, Edges
from splitbrain.checkers.transactions.graph_arrays import list_real_time_edges, list_session_edges
from splitbrain.checkers.transactions.table import Ints, TransactionTable
from splitbrain.verdicts.hierarchy import (
    COMMITTED,
    NO_ORDER,
    PARALLEL,
    REAL_TIME,
    SERIAL,
    SESSION,
    SNAPSHOT,
    UNCOMMITTED,
)

BITS_MAX: Final = 4_096
"""The size of the bit sets that decide G-single. A larger component takes several passes."""
STARTS_MAX: Final = 64
"""From how many nodes or edges a cycle is searched for. More could only shorten the explanation."""
HUB_EDGES_MAX: Final = 100_000
"""A hub that stands for more edges than this is replaced by only some of them."""
NAMES: Final = {
    UNCOMMITTED: "G0",
    COMMITTED: "G1c",
    PARALLEL: "G-single",
    SNAPSHOT: "G-nonadjacent",
    SERIAL: "G2-item",
}
SUFFIXES: Final = {NO_ORDER: "", SESSION: "-process", REAL_TIME: "-realtime"}

_G0_KINDS: Final = frozenset({WW, SO, RT, THROUGH})
_G1C_KINDS: Final = _G0_KINDS | {WR}
_KINDS_BUT_RW: Final = _G1C_KINDS | {WW_UNLESS_LOST}
_ALL_KINDS: Final = _KINDS_BUT_RW | {RW}


class CycleEdge(NamedTuple):
    """An edge between two transactions. `first` and `then` are the micro-ops that cause it, or -1."""

    source: int
    target: int
    kind: int
    first: int = -1
    then: int = -1


@dataclass(frozen=True)
class Cycle:
    """A closed path of edges.

    Attributes:
        component: The first row and the size of the strongly connected component that contains it, if known.
    """

    links: tuple[CycleEdge, ...]
    component: tuple[int, int] | None = None

    @property
    def strength(self) -> int:
        """The strength of the weakest level that forbids this cycle."""
        kinds = [link.kind for link in self.links]
        if kinds.count(RW) > 1:
            # For the first edge, index - 1 wraps around to the last.
            has_adjacent_rw = any(kinds[index - 1] == kind == RW for index, kind in enumerate(kinds))
            return SERIAL if has_adjacent_rw else SNAPSHOT
        if RW in kinds or WW_UNLESS_LOST in kinds:
            return PARALLEL
        return COMMITTED if WR in kinds else UNCOMMITTED

    @property
    def order(self) -> int:
        """The order that a level must respect to forbid this cycle."""
        kinds = {link.kind for link in self.links}
        if RT in kinds:
            return REAL_TIME
        return SESSION if SO in kinds else NO_ORDER

    @property
    def name(self) -> str:
        """Elle's name for the anomaly."""
        return NAMES[self.strength] + SUFFIXES[self.order]


class Hub(NamedTuple):
    """Stands for an rw edge from each reader to each writer. Both lists hold (node, micro-op)."""

    readers: list[tuple[int, int]]
    writers: list[tuple[int, int]]


def separate_hubs(
    edges: Edges, txn_count: int, node_of: Mapping[int, int] | Sequence[int]
) -> tuple[list[CycleEdge], list[Hub]]:
    """Return the edges that connect two transactions directly, and the hubs. `node_of` renumbers the rows."""
    direct = []
    readers: dict[int, list[tuple[int, int]]] = {}
    writers: dict[int, list[tuple[int, int]]] = {}
    for source, target, kind, first, then in edges.walk():
        if kind == THROUGH:
            writers.setdefault(source, []).append((node_of[target], then))
        elif target >= txn_count:
            readers.setdefault(target, []).append((node_of[source], first))
        else:
            direct.append(CycleEdge(node_of[source], node_of[target], kind, first, then))
    return direct, [Hub(readers[hub], writers.get(hub, [])) for hub in readers]


def list_order_edges(table: TransactionTable, rows: Ints, order: int) -> tuple[list[CycleEdge], int]:
    """Return the edges of session order or real time among some rows, and how many barriers they use.

    Node i is `rows[i]`, and the barriers are numbered after these nodes.
    """
    edges = []
    if order == SESSION:
        sources, targets = list_session_edges(table.session[rows], table.response[rows])
        for source, target in zip(sources.tolist(), targets.tolist(), strict=True):
            edges.append(CycleEdge(source, target, SO))
    elif order == REAL_TIME:
        sources, targets, barrier_events = list_real_time_edges(table.invoke[rows], table.response[rows])
        for source, target in zip(sources.tolist(), targets.tolist(), strict=True):
            kind = RT if source < len(rows) else THROUGH
            edges.append(CycleEdge(source, target, kind))
        return edges, len(barrier_events)
    return edges, 0


def remove_barriers(links: Sequence[CycleEdge], rows: list[int]) -> Cycle:
    """Translate a cycle from nodes to rows. Nodes beyond `rows` are barriers; each run of them becomes one RT edge."""
    start = next(index for index, link in enumerate(links) if link.source < len(rows))
    translated = []
    source = -1  # the last transaction on the path so far
    for link in (*links[start:], *links[:start]):
        kind = RT
        if link.source < len(rows):
            source = link.source
            kind = link.kind
        if link.target < len(rows):
            translated.append(CycleEdge(rows[source], rows[link.target], kind, link.first, link.then))
    return Cycle(tuple(translated))


class _ComponentGraph:
    """The graph of a strongly connected component. Its nodes are transactions, followed by barriers of real time.

    Args:
        members: The rows of the component. Hubs and barriers among them are ignored.
        edges: The dependencies within the component.
        order: Which edges to add: NO_ORDER, SESSION or REAL_TIME.

    Attributes:
        rows: The row of each transaction.
        edges_from: The outgoing edges of each node.
    """

    def __init__(self, members: Ints, edges: Edges, table: TransactionTable, order: int) -> None:
        members = np.sort(members[members < len(table)])
        self.rows: list[int] = members.tolist()
        node_of = {row: node for node, row in enumerate(self.rows)}
        direct, hubs = separate_hubs(edges, len(table), node_of)
        order_edges, barrier_count = list_order_edges(table, members, order)

        self.edges_from: list[list[CycleEdge]] = [[] for _ in range(len(members) + barrier_count)]
        for edge in direct:
            self.edges_from[edge.source].append(edge)
        for hub in hubs:
            check_deadline()
            self._expand_hub(hub)
        for edge in order_edges:
            self.edges_from[edge.source].append(edge)

    def _expand_hub(self, hub: Hub) -> None:
        """Replace a hub by direct edges. If there would be too many, add a subset that touches every node."""
        writers = hub.writers
        for reader, read in hub.readers:
            self.edges_from[reader] += [CycleEdge(reader, writer, RW, read, write) for writer, write in writers]
            if len(hub.readers) * len(hub.writers) > HUB_EDGES_MAX:
                writers = hub.writers[:1]  # for all readers but the first

    def _list_edges(self, kinds: frozenset[int]) -> list[CycleEdge]:
        return [edge for edges in self.edges_from for edge in edges if edge.kind in kinds]

    def find_cycle(self, strength: int) -> Cycle | None:
        """Find a short cycle of the kind that this strength is the first to forbid. Call it for weaker ones first."""
        if strength == UNCOMMITTED:
            return self._find_cycle_of(_G0_KINDS)
        if strength == COMMITTED:
            return self._find_cycle_of(_G1C_KINDS)
        if strength == PARALLEL:
            return self._find_cycle_of(_KINDS_BUT_RW) or self._close_rw_edge(self._find_single_rw(), strength)
        if strength == SNAPSHOT:
            return self._close_rw_edge(self._find_nonadjacent_rw(), strength)
        return self._close_rw_edge(self._list_edges(frozenset({RW})), strength)

    # ── which rw edges lie on a forbidden cycle ──────────────────────────────────────────────────────────────────────

    def _find_single_rw(self) -> list[CycleEdge]:
        """Find the rw edges that close a cycle without another rw. The other edges must be acyclic."""
        successors = [[edge.target for edge in edges if edge.kind != RW] for edges in self.edges_from]
        order = _sort_topologically(successors)
        position = {node: index for index, node in enumerate(order)}
        closing = []
        for start in range(0, len(order), BITS_MAX):
            readers = order[start : start + BITS_MAX]
            rw_edges = [edge for node in readers for edge in self.edges_from[node] if edge.kind == RW]
            bit_of = {node: 1 << index for index, node in enumerate(readers)}
            reachable = defaultdict(int, bit_of)  # the readers that each node reaches, as a bit set
            first = min((position[edge.target] for edge in rw_edges), default=start)
            # Invariant: the sets of all nodes after this one in topological order are complete.
            for node in reversed(order[first : start + BITS_MAX]):
                check_deadline()
                for successor in successors[node]:
                    reachable[node] |= reachable[successor]
            closing += [edge for edge in rw_edges if reachable[edge.target] & bit_of[edge.source]]
        return sorted(closing, key=lambda edge: edge.source)

    def _find_nonadjacent_rw(self) -> list[CycleEdge]:
        """Find the rw edges on cycles without two rw in a row.

        Node i is split into its start 2i and its commit 2i + 1. An rw edge leads from a start to a commit, and any
        other edge from a commit to a start, so no rw edge can follow another.
        """
        arcs = []
        for node, edges in enumerate(self.edges_from):
            arcs.append((2 * node, 2 * node + 1))
            for edge in edges:
                if edge.kind == RW:
                    arcs.append((2 * node, 2 * edge.target + 1))
                else:
                    arcs.append((2 * node + 1, 2 * edge.target))
        component_of: dict[int, int] = {}
        for number, component in enumerate(_find_components(arcs)):
            check_deadline()
            component_of.update(dict.fromkeys(component, number))
        rw_edges = self._list_edges(frozenset({RW}))
        return [edge for edge in rw_edges if component_of[2 * edge.source] == component_of[2 * edge.target + 1]]

    # ── short cycles ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _find_cycle_of(self, kinds: frozenset[int]) -> Cycle | None:
        """Find a short cycle that uses only these types of edge."""
        starts = []
        for component in _find_components((edge.source, edge.target) for edge in self._list_edges(kinds)):
            if len(component) > 1:
                starts += [node for node in sorted(component)[:STARTS_MAX] if node < len(self.rows)]
        list_moves = self._make_move_lister(kinds, allows_adjacent_rw=True)
        paths = (_find_path(list_moves, start, goal=start) for start in starts[: 4 * STARTS_MAX])
        return self._pick_shortest(paths)

    def _close_rw_edge(self, rw_edges: list[CycleEdge], strength: int) -> Cycle | None:
        """Find a short cycle that begins with one of these edges, and that the strength forbids."""
        kinds = _KINDS_BUT_RW if strength == PARALLEL else _ALL_KINDS
        list_moves = self._make_move_lister(kinds, allows_adjacent_rw=strength != SNAPSHOT)

        def close(edge: CycleEdge) -> list[CycleEdge]:
            path_back = _find_path(list_moves, edge.target, goal=edge.source, after_rw=True)
            return [edge, *path_back] if path_back else []

        stride = max(1, math.ceil(len(rw_edges) / STARTS_MAX))
        return self._pick_shortest(map(close, rw_edges[::stride])) or self._pick_shortest(map(close, rw_edges))

    def _make_move_lister(self, kinds: frozenset[int], allows_adjacent_rw: bool) -> _MoveLister:
        """Return a function that lists the edges which a search may take from a state, each with the next state.

        The state is 2 * node. It is 2 * node + 1 if an rw edge led to the node, and that may limit the next edge.
        """

        @cache  # many searches run on the same graph
        def list_moves(state: int) -> list[tuple[int, CycleEdge]]:
            node, after_rw = divmod(state, 2)
            moves = []
            for edge in self.edges_from[node]:
                if edge.kind not in kinds:
                    continue
                if edge.kind != RW or allows_adjacent_rw:
                    moves.append((2 * edge.target, edge))
                elif not after_rw:
                    moves.append((2 * edge.target + 1, edge))
            return moves

        return list_moves

    def _pick_shortest(self, paths: Iterable[list[CycleEdge]]) -> Cycle | None:
        """Return the shortest of some closed paths, skipping empty ones. If time runs out, the shortest so far."""
        shortest = None
        try:
            for path in filter(None, paths):
                cycle = remove_barriers(path, self.rows)
                if shortest is None or len(cycle.links) < len(shortest.links):
                    shortest = cycle
                    if len(cycle.links) == 2:  # no cycle is shorter
                        break
        except DeadlineExceeded:
            if shortest is None:
                raise
        return shortest


_MoveLister = Callable[[int], list[tuple[int, CycleEdge]]]


def _find_path(list_moves: _MoveLister, start: int, goal: int, after_rw: bool = False) -> list[CycleEdge]:
    """Find a shortest path between two nodes, such that an rw edge may follow it. Return [] if there is none."""
    goal_state = 2 * goal
    return find_shortest_path(2 * start + after_rw, list_moves, goal_state.__eq__)


def _sort_topologically(successors: list[list[int]]) -> list[int]:
    import networkx as nx  # see `_find_components`

    adjacency: dict[int, Iterable[int]] = dict(enumerate(successors))
    graph: nx.DiGraph[int] = nx.DiGraph(adjacency)
    return list(nx.lexicographical_topological_sort(graph))


def _find_components(arcs: Iterable[tuple[int, int]]) -> Iterable[set[int]]:
    import networkx as nx  # slow to import, and only needed after a violation

    return nx.strongly_connected_components(nx.DiGraph(arcs))


def find_weakest_cycles(members: Ints, edges: Edges, table: TransactionTable, strength: int, order: int) -> list[Cycle]:
    """Find the weakest cycle of a component, and any weaker types that appear with session order or real time.

    Args:
        members: The rows of the component, with its hubs and barriers.
        edges: The dependencies among them.
        strength, order: Those of the requested level. Cycles that it allows are not reported.

    Raises:
        DeadlineExceeded: The time ran out before any cycle was found.
    """
    cycles: list[Cycle] = []
    try:
        for cycle in _walk_weakest_cycles(members, edges, table, strength, order):
            cycles.append(cycle)  # one by one, to keep them if the time runs out
    except DeadlineExceeded:
        cycles = cycles or _find_any_cycle(members, edges, table, strength, order)
        if not cycles:
            raise
    rows = members[members < len(table)]
    return [Cycle(cycle.links, component=(int(rows.min()), len(rows))) for cycle in cycles]


def _walk_weakest_cycles(
    members: Ints, edges: Edges, table: TransactionTable, strength: int, order: int
) -> Iterator[Cycle]:
    # A cycle that needs more order is reported only if it violates a lower strength than the cycles before it.
    strength_max = strength
    for required_order in range(order + 1):
        graph = _ComponentGraph(members, edges, table, required_order)
        for tried_strength in NAMES:
            if tried_strength > strength_max:
                break
            cycle = graph.find_cycle(tried_strength)
            if cycle is not None:
                yield cycle
                strength_max = tried_strength - 1
                break


def _find_any_cycle(members: Ints, edges: Edges, table: TransactionTable, strength: int, order: int) -> list[Cycle]:
    """After a timeout, search briefly for a cycle that the level forbids, since the component may prove one."""
    with overtime():
        graph = _ComponentGraph(members, edges, table, order)
        cycle = graph.find_cycle(strength) or graph.find_cycle(COMMITTED)
    return [cycle] if cycle else []
