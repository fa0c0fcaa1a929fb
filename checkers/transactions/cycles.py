"""Finds the weakest kinds of dependency cycle in a strongly connected component.

    name            edges                                weakest level that forbids it
    G0              only ww                              read uncommitted
    G1c             ww and wr                            read committed
    G-single        one rw                               parallel snapshot isolation
    G-nonadjacent   several rw, no two of them in a row  snapshot isolation
    G2-item         any                                  serializable

A cycle with edges of session order ("-process") or real time ("-realtime") breaks only levels that keep that order. The
search tries the kinds in order: first without such edges, then with sessions, then with real time (Adya, 2000; Elle,
VLDB 2020). Reachability decides whether a kind exists, and breadth-first search then finds a short cycle.

Limits: in a component of more than EXACT_MAX transactions, weaker kinds may be missed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from splitbrain.checkers.transactions.dependencies import RW, THROUGH, UP, WR, WW, Edges
from splitbrain.checkers.transactions.graph import barriers, sessions
from splitbrain.checkers.transactions.table import Ints, TransactionTable
from splitbrain.harness.base.deadline import TimeIsUp, checkpoint, overtime
from splitbrain.harness.history.levels import (
    COMMITTED,
    NO_ORDER,
    PARALLEL,
    REAL_TIME,
    SERIAL,
    SESSION,
    SNAPSHOT,
    UNCOMMITTED,
)

if TYPE_CHECKING:
    import networkx as nx  # slow to import, and only needed after a violation

SO = 4
RT = 5
EXACT_MAX: Final = 12_000
STARTS_MAX: Final = 64
PRODUCT_MAX: Final = 100_000
NAMES: Final = {
    UNCOMMITTED: "G0",
    COMMITTED: "G1c",
    PARALLEL: "G-single",
    SNAPSHOT: "G-nonadjacent",
    SERIAL: "G2-item",
}
SUFFIXES: Final = {NO_ORDER: "", SESSION: "-process", REAL_TIME: "-realtime"}
WORDS: Final = {WW: "ww", UP: "ww", WR: "wr", RW: "rw", SO: "so", RT: "rt"}


class CycleEdge(NamedTuple):
    """An edge between two rows. `first` and `then` are the steps that cause it, or -1."""

    source: int
    target: int
    kind: int
    first: int
    then: int


@dataclass(frozen=True)
class Cycle:
    """A closed path of links. `component` is the first row and the size of its strongly connected one, if known."""

    links: tuple[CycleEdge, ...]
    component: tuple[int, int] | None = None

    @property
    def strength(self) -> int:
        """The strength of the weakest level that forbids this cycle."""
        anti = [link.kind == RW for link in self.links]
        if not any(anti):
            if any(link.kind == UP for link in self.links):
                return PARALLEL
            return COMMITTED if any(link.kind == WR for link in self.links) else UNCOMMITTED
        if sum(anti) == 1:
            return PARALLEL
        return SERIAL if any(a and b for a, b in zip(anti, anti[1:] + anti[:1], strict=True)) else SNAPSHOT

    @property
    def order(self) -> int:
        """The order that a level must keep to forbid this cycle."""
        kinds = {link.kind for link in self.links}
        return REAL_TIME if RT in kinds else SESSION if SO in kinds else NO_ORDER

    @property
    def name(self) -> str:
        """Elle's name for the anomaly."""
        return NAMES[self.strength] + SUFFIXES[self.order]


Arc = tuple[int, int, int, int]
"""Target, kind, and the steps that show it."""


@dataclass
class Component:
    """A strongly connected component. Its nodes are transactions, followed by barriers of real time.

    Attributes:
        rows: The row of each transaction.
        arcs: The outgoing arcs of each node.
    """

    rows: list[int]
    arcs: list[list[Arc]] = field(default_factory=list)

    @classmethod
    def of(cls, members: Ints, edges: Edges, table: TransactionTable, order: int) -> Component:
        """Build the graph of a component.

        Args:
            members: Its rows. Hubs and barriers among them are ignored.
            edges: Dependencies; those that leave the component are ignored.
            table: All transactions.
            order: Which edges to add: NO_ORDER, SESSION or REAL_TIME.
        """
        n = len(table)
        members = np.sort(members[members < n])
        part = cls(members.tolist(), [[] for _ in members])
        inside = np.zeros(int(max(edges.source.max(initial=0), edges.target.max(initial=0), n)) + 1, bool)
        inside[members] = True
        inside[n:] = True
        chosen = np.flatnonzero(inside[edges.source] & inside[edges.target])
        into: dict[int, list[tuple[int, int]]] = {}
        out: dict[int, list[tuple[int, int]]] = {}
        node_of = {row: node for node, row in enumerate(part.rows)}
        for source, target, kind, first, then in zip(*(column[chosen].tolist() for column in edges), strict=True):
            if kind == THROUGH:
                out.setdefault(source, []).append((node_of[target], then))
            elif target >= n:
                into.setdefault(target, []).append((node_of[source], first))
            else:
                part.arcs[node_of[source]].append((node_of[target], kind, first, then))
        for hub, readers in into.items():
            checkpoint()
            part._expand_hub(readers, out.get(hub, []))
        part._add_order(table, members, order)
        return part

    def _expand_hub(self, readers: list[tuple[int, int]], writers: list[tuple[int, int]]) -> None:
        """Replace a hub by direct edges. If there would be too many, add a subset that touches every node."""
        too_many = len(readers) * len(writers) > PRODUCT_MAX
        for index, (source, first) in enumerate(readers):
            for target, then in writers[:1] if too_many and index else writers:
                self.arcs[source].append((target, RW, first, then))

    def _add_order(self, table: TransactionTable, members: Ints, order: int) -> None:
        if order == SESSION:
            for earlier, later in zip(*sessions(table.session[members], table.response[members]), strict=True):
                self.arcs[int(earlier)].append((int(later), SO, -1, -1))
        if order == REAL_TIME:
            sources, targets, moments = barriers(table.invoke[members], table.response[members])
            self.arcs += [[] for _ in moments]
            k = len(members)
            for source, target in zip(sources.tolist(), targets.tolist(), strict=True):
                self.arcs[source].append((target, RT if source < k else THROUGH, -1, -1))

    # ── does it hold a kind ──────────────────────────────────────────────────────────────────────────────────────────

    def cycle(self, strength: int) -> Cycle | None:
        """Find a short cycle that this strength forbids and weaker ones allow."""
        if strength in (UNCOMMITTED, COMMITTED):
            return self._find_cycle_of({WW, SO, RT, THROUGH} | ({WR} if strength == COMMITTED else set()))
        if len(self.arcs) > EXACT_MAX and strength < SERIAL:
            return None
        if strength == PARALLEL:
            plain = self._find_cycle_of({WW, WR, UP, SO, RT, THROUGH})
            if plain is not None:
                return plain
            candidates = self._find_single_rw()
        elif strength == SNAPSHOT:
            candidates = self._find_nonadjacent_rw()
        else:
            candidates = [(n, arc) for n, arcs in enumerate(self.arcs) for arc in arcs if arc[1] == RW]
        step = max(1, -(-len(candidates) // STARTS_MAX))
        shortest = self._pick_shortest(self._search_cycle(node, arc, strength) for node, arc in candidates[::step])
        return shortest or self._pick_shortest(self._search_cycle(node, arc, strength) for node, arc in candidates)

    def _find_cycle_of(self, kinds: set[int]) -> Cycle | None:
        """Find a short cycle that uses only these kinds of edge."""
        import networkx as nx

        components = [c for c in nx.strongly_connected_components(self._build_graph(kinds)) if len(c) > 1]
        starts = [node for component in components for node in sorted(component)[:STARTS_MAX] if node < len(self.rows)]
        return self._pick_shortest(self._search_cycle(node, None, kinds) for node in starts[: 4 * STARTS_MAX])

    def _build_graph(self, kinds: Iterable[int]) -> nx.DiGraph[int]:
        import networkx as nx

        wanted = set(kinds)
        return nx.DiGraph((n, arc[0]) for n, arcs in enumerate(self.arcs) for arc in arcs if arc[1] in wanted)

    def _find_single_rw(self) -> list[tuple[int, Arc]]:
        """Find the rw edges that close a cycle without another rw. The other edges must be acyclic."""
        import networkx as nx

        graph = self._build_graph({WW, WR, UP, SO, RT, THROUGH})
        reach = [1 << node for node in range(len(self.arcs))]
        for node in reversed(list(nx.topological_sort(graph))):
            checkpoint()
            for other in graph.successors(node):
                reach[node] |= reach[other]
        return [
            (node, arc)
            for node, arcs in enumerate(self.arcs)
            for arc in arcs
            if arc[1] == RW and reach[arc[0]] >> node & 1
        ]

    def _find_nonadjacent_rw(self) -> list[tuple[int, Arc]]:
        """Find the rw edges on cycles without two rw in a row.

        Each node is split into a start and a commit. An rw edge leads from a start to a commit, and any other edge from
        a commit to a start, so no rw edge can follow another.
        """
        import networkx as nx

        graph: nx.DiGraph[int] = nx.DiGraph()
        for node, arcs in enumerate(self.arcs):
            graph.add_edge(2 * node, 2 * node + 1)
            graph.add_edges_from(
                (2 * node, 2 * arc[0] + 1) if arc[1] == RW else (2 * node + 1, 2 * arc[0]) for arc in arcs
            )
        label: dict[int, int] = {}
        for number, component in enumerate(nx.strongly_connected_components(graph)):
            checkpoint()
            label.update(dict.fromkeys(component, number))
        return [
            (node, arc)
            for node, arcs in enumerate(self.arcs)
            for arc in arcs
            if arc[1] == RW and label[2 * node] == label[2 * arc[0] + 1]
        ]

    # ── the way ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _pick_shortest(self, cycles: Iterator[Cycle | None]) -> Cycle | None:
        best = None
        try:
            for cycle in cycles:
                if cycle is not None and (best is None or len(cycle.links) < len(best.links)):
                    best = cycle
                    if len(cycle.links) == 2:
                        break
        except TimeIsUp:
            if best is None:
                raise
        return best

    def _search_cycle(self, start: int, arc: Arc | None, kinds: set[int] | int) -> Cycle | None:
        """Find a shortest path from a node back to itself, beginning with `arc` if it is given.

        Args:
            kinds: which arcs may be taken; or a strength: PARALLEL no further rw, SNAPSHOT none in a row, SERIAL all.
        """
        first = (start if arc is None else arc[0], arc is not None)
        parents: dict[tuple[int, bool], tuple[tuple[int, bool], Arc]] = {}
        queue = deque([first])
        while queue:
            checkpoint()
            state = queue.popleft()
            for other in self.arcs[state[0]]:
                if not _is_allowed(other[1], state[1], kinds):
                    continue
                after = (other[0], kinds == SNAPSHOT and other[1] == RW)
                if other[0] == start and not after[1]:
                    parents[after] = (state, other)
                    return self._rebuild(start, arc, first, after, parents)
                if after not in parents and after != first:
                    parents[after] = (state, other)
                    queue.append(after)
        return None

    def _rebuild(
        self,
        start: int,
        arc: Arc | None,
        first: tuple[int, bool],
        last: tuple[int, bool],
        parents: dict[tuple[int, bool], tuple[tuple[int, bool], Arc]],
    ) -> Cycle:
        path: list[tuple[int, Arc]] = []
        state = last
        while not path or state != first:
            before, step = parents[state]
            path.append((before[0], step))
            state = before
        if arc is not None:
            path.append((start, arc))
        return remove_barriers([CycleEdge(node, *step) for node, step in reversed(path)], self.rows)


def remove_barriers(links: Sequence[CycleEdge], rows: list[int]) -> Cycle:
    """Translate a cycle from nodes to rows. Nodes beyond `rows` are barriers; each run of them becomes one RT link."""
    count = len(rows)
    turn = next(i for i, link in enumerate(links) if link.source < count)
    source = -1
    translated = []
    for node, target, kind, first, then in (*links[turn:], *links[:turn]):
        source = node if node < count else source
        if target < count:
            translated.append(CycleEdge(rows[source], rows[target], kind if node < count else RT, first, then))
    return Cycle(tuple(translated))


def _is_allowed(kind: int, after_rw: bool, kinds: set[int] | int) -> bool:
    if isinstance(kinds, set):
        return kind in kinds
    return kind != RW or kinds == SERIAL or (kinds == SNAPSHOT and not after_rw)


def weakest_cycles(members: Ints, edges: Edges, table: TransactionTable, strength: int, order: int) -> list[Cycle]:
    """Find the weakest cycle of a component, and any weaker kinds that appear with session order or real time.

    Args:
        members: The rows of the component.
        edges: The dependencies among them.
        table: All transactions.
        strength, order: Those of the requested level. Cycles that it allows are not reported.
    """
    cycles: list[Cycle] = []
    try:
        for cycle in _find_weakest_cycles(members, edges, table, strength, order):
            cycles.append(cycle)
    except TimeIsUp:
        cycles = cycles or _find_any_cycle(members, edges, table, strength, order)
        if not cycles:
            raise
    rows = members[members < len(table)]  # without hubs and barriers
    return [Cycle(cycle.links, (int(rows.min()), len(rows))) for cycle in cycles]


def _find_weakest_cycles(
    members: Ints, edges: Edges, table: TransactionTable, strength: int, order: int
) -> Iterator[Cycle]:
    bound = strength + 1
    for kept_order in range(order + 1):
        part = Component.of(members, edges, table, kept_order)
        for kind in NAMES:
            if kind >= bound:
                break
            cycle = part.cycle(kind)
            if cycle is not None:
                yield cycle
                bound = kind
                break


def _find_any_cycle(members: Ints, edges: Edges, table: TransactionTable, strength: int, order: int) -> list[Cycle]:
    """After the time is up, look briefly for a cycle that the level forbids, since the component may prove one."""
    with overtime():
        part = Component.of(members, edges, table, order)
        cycle = part.cycle(strength) or part.cycle(COMMITTED)
    return [cycle] if cycle else []
