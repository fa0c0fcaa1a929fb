"""Derives which operations must precede which. `checkers.sessions.sequential` has the rules.

Each round sorts the operations by everything known and gives each a vector clock: how much of each timeline precedes
it. For each read and timeline, bisection finds the last write of the key that precedes the read, and the first that
follows the write it read from. New edges start another round. A cycle, or a round without new edges, ends it.

Limits: one clock per operation, CLOCKS_BYTES_MAX in all.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice, pairwise
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.sessions.steps import NOTHING, Moves
from splitbrain.harness.base.deadline import checkpoint

CLOCKS_BYTES_MAX: Final = 1 << 30
ROUNDS_MAX: Final = 1_000


class Edge(NamedTuple):
    """`before` precedes `after`.

    Attributes:
        rule: "session", "read-from", "initial", "overwrites" (`before` precedes `read`, which read from `after`), or
            "overwritten" (`before` is the read, and what it read from precedes `after`).
        read: The read that the rule is about.
        path: The chain of known edges from which the rule derives this one.
    """

    before: int
    after: int
    rule: str
    read: int = -1
    path: tuple[int, ...] = ()


class Saturation:
    """The graph of known edges between moves.

    Attributes:
        cycle: The moves of a cycle, once one is found.
        source: For each move, the write that it read, or -1.
        rounds: The number of rounds so far.
    """

    def __init__(self, moves: Moves) -> None:
        self.moves = moves
        self.cycle: list[int] = []
        self.rounds = 0
        self._edges: list[dict[int, Edge]] = [{} for _ in moves.moves]  # before → after → edge
        self._needs: list[list[int]] = [[] for _ in moves.moves]
        self._round_added: dict[tuple[int, int], int] = {}
        self.source = [-1] * len(moves.moves)
        for number in range(len(moves.moves)):
            checkpoint()
            for other in moves.before(number):
                self._add(Edge(other, number, "session"))
        if moves.unique:
            self._add_read_edges()

    def needs(self, number: int) -> Sequence[int]:
        """The direct predecessors of a move in other timelines."""
        return self._needs[number]

    def followers(self) -> list[list[int]]:
        """A copy of the successors of each move."""
        return [list(edges) for edges in self._edges]

    def run(self, spent: Callable[[], bool]) -> str:
        """Add edges until none is new. Returns a few words about how it ended."""
        moves = self.moves
        if len(moves.moves) * len(moves.timelines) * 4 > CLOCKS_BYTES_MAX:
            order = self._sort_topologically()
            return "a cycle" if order is None else "skipped because it needs too much memory"
        self._writes = self._writes_by_timeline()
        while self.rounds < ROUNDS_MAX:
            self.rounds += 1
            order = self._sort_topologically()
            if order is None:
                return "a cycle"
            if spent():
                return "cut short"
            if not self._round(order):
                return "complete"
        return "cut short"

    # ── edges ────────────────────────────────────────────────────────────────────────────────────────────────────────

    def _add(self, edge: Edge) -> bool:
        known = self._edges[edge.before]
        if edge.after in known or edge.before == edge.after:
            return False
        known[edge.after] = edge
        self._round_added[edge.before, edge.after] = self.rounds
        if self.moves.timeline[edge.before] != self.moves.timeline[edge.after]:
            self._needs[edge.after].append(edge.before)
        return True

    def _add_read_edges(self) -> None:
        moves = self.moves
        of_key: dict[int, dict[int, int]] = {}
        for number, move in enumerate(moves.moves):
            if move.leaves is not NOTHING:
                of_key.setdefault(move.key, {}).setdefault(moves.timeline[number], number)
        for number, move in enumerate(moves.moves):
            checkpoint()
            if move.finds is NOTHING:
                continue
            if move.finds != moves.initial:
                self.source[number] = moves.writers[move.key, move.finds][0]
                self._add(Edge(self.source[number], number, "read-from"))
                continue
            for first in of_key.get(move.key, {}).values():
                # A compare-and-set on the initial value is itself the first write, so link it to the next one.
                after = first if first != number else self._next_write(number)
                if after is not None:
                    self._add(Edge(number, after, "initial"))

    def _next_write(self, number: int) -> int | None:
        """The next write of the key in the timeline of a move."""
        moves = self.moves
        timeline = moves.timelines[moves.timeline[number]]
        for other in timeline[moves.place[number] + 1 :]:
            if moves.moves[other].key == moves.moves[number].key and moves.moves[other].leaves is not NOTHING:
                return other
        return None

    def _writes_by_timeline(self) -> dict[int, list[tuple[int, list[int], list[int]]]]:
        """For each key, a list of (timeline, positions of its writes, the writes)."""
        moves = self.moves
        keys: dict[int, dict[int, tuple[list[int], list[int]]]] = {}
        for number, move in enumerate(moves.moves):
            if move.leaves is not NOTHING:
                positions, writes = keys.setdefault(move.key, {}).setdefault(moves.timeline[number], ([], []))
                positions.append(moves.place[number])
                writes.append(number)
        return {key: [(timeline, *lists) for timeline, lists in timelines.items()] for key, timelines in keys.items()}

    # ── rounds ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _sort_topologically(self) -> list[int] | None:
        """Order the moves by all edges. If there is a cycle, store it and return None."""
        in_degree = [0] * len(self._edges)
        for after in self._edges:
            for node in after:
                in_degree[node] += 1
        ready = [node for node, count in enumerate(in_degree) if not count]
        for node in ready:  # the list grows during the loop
            for after_node in self._edges[node]:
                in_degree[after_node] -= 1
                if not in_degree[after_node]:
                    ready.append(after_node)
        if len(ready) == len(self._edges):
            return ready
        self.cycle = self._find_cycle({node for node, count in enumerate(in_degree) if count})
        return None

    def _find_cycle(self, unsorted: set[int]) -> list[int]:
        """Find the shortest cycle through the first 64 nodes, or any cycle if these only lie behind one."""
        cycles = (self._find_path(start, start, ROUNDS_MAX + 1) for start in sorted(unsorted))
        return min(filter(None, islice(cycles, 64)), key=len, default=None) or next(filter(None, cycles))

    def _find_path(self, start: int, goal: int, before_round: int) -> list[int]:
        """Find a shortest path of at least one edge, using only edges added before a round; [] if there is none."""
        parent: dict[int, int] = {}
        queue = deque([start])
        while queue:
            checkpoint()
            node = queue.popleft()
            for after in self._edges[node]:
                if self._round_added[node, after] >= before_round or (after in parent and after != goal):
                    continue
                if after == goal:
                    back = [goal, node]
                    while back[-1] != start:
                        back.append(parent[back[-1]])
                    return back[::-1]
                parent[after] = node
                queue.append(after)
        return []

    def _round(self, order: Iterable[int]) -> int:
        """Compute the clocks and add the edges that follow from them. Returns the number of new edges."""
        moves = self.moves
        clocks = self._clocks(order)
        fresh = [edge for number in range(len(moves.moves)) for edge in self._derive_edges(number, clocks)]
        return sum([self._add(edge) for edge in fresh])

    def _clocks(self, order: Iterable[int]) -> NDArray[np.int32]:
        """For each move and timeline, how many moves of that timeline precede it, counting itself."""
        moves = self.moves
        clocks = np.zeros((len(moves.moves), len(moves.timelines)), np.int32)
        for number in order:
            clock = clocks[number]
            clock[moves.timeline[number]] = max(clock[moves.timeline[number]], moves.place[number] + 1)
            for after in self._edges[number]:
                np.maximum(clocks[after], clock, out=clocks[after])
        return clocks

    def _derive_edges(self, number: int, clocks: NDArray[np.int32]) -> Iterator[Edge]:
        moves = self.moves
        source = self.source[number]
        if source < 0:
            return
        clock = clocks[number]
        writer_timeline, writer_position = moves.timeline[source], moves.place[source]
        for timeline, positions, writes in self._writes[moves.moves[number].key]:
            # A move counts in its own clock, but a compare-and-set does not precede itself.
            reach = int(clock[timeline]) - (timeline == moves.timeline[number])
            count = bisect_left(positions, reach)
            last = writes[count - 1] if count else source
            if last != source:
                yield Edge(last, source, "overwrites", number)
            # The first write that the source precedes. Clocks only grow along a timeline, so bisection works.
            first = bisect_left(writes, writer_position + 1, key=clocks[:, writer_timeline].item)
            while first < len(writes) and writes[first] in (source, number):
                first += 1
            if first < len(writes):
                yield Edge(number, writes[first], "overwritten", number)

    # ── proof ────────────────────────────────────────────────────────────────────────────────────────────────────────

    def proof(self) -> tuple[list[Edge], list[Edge]]:
        """Return the derived edges that the cycle depends on, in order of derivation, and the cycle."""
        proven: dict[tuple[int, int], Edge] = {}
        cycle = [self._edges[before][after] for before, after in pairwise(self.cycle)]
        for edge in cycle:
            self._prove(edge, proven)
        return list(proven.values()), [proven.get((edge.before, edge.after), edge) for edge in cycle]

    def _prove(self, edge: Edge, proven: dict[tuple[int, int], Edge]) -> None:
        """Add an edge to `proven`, after the derived edges on its path. Iterative, since proofs can be deep."""
        todo = [(edge, False)]
        paths: dict[tuple[int, int], list[int]] = {}
        while todo:
            current, ready = todo.pop()
            pair = (current.before, current.after)
            if current.rule not in ("overwrites", "overwritten") or pair in proven:
                continue
            if ready:
                proven[pair] = current._replace(path=tuple(paths[pair]))
                continue
            start, goal = (
                (current.before, current.read)
                if current.rule == "overwrites"
                else (self.source[current.read], current.after)
            )
            paths[pair] = path = self._find_path(start, goal, self._round_added[pair])
            todo.append((current, True))
            todo += [(self._edges[a][b], False) for a, b in pairwise(path)]
