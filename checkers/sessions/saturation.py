"""Derives which operations must precede which. `checkers.sessions.sequential` has the rules.

Each round sorts the operations by everything known and gives each a vector clock: how much of each timeline precedes
it. For each read and timeline, bisection finds the last write of the key that precedes the read, and the first that
follows the write it read from. New edges start another round. A cycle, or a round without new edges, ends it.

Cost: a round takes O((edges + reads × log n) × timelines), and there are at most ROUNDS_MAX.
Source: Zennou, Bouajjani, Enea and Erradi (CAV 2019).
Limitations: one clock per operation, CLOCKS_BYTES_MAX in all.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice, pairwise
from typing import Final, NamedTuple

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.base.deadline import checkpoint
from splitbrain.checkers.core.graphs import find_shortest_path, walk_topologically
from splitbrain.checkers.sessions.moves import NOTHING, Moves

CLOCKS_BYTES_MAX: Final = 1 << 30
ROUNDS_MAX: Final = 1_000
CYCLES_MAX: Final = 64
"""From how many moves a short cycle is looked for. More could only shorten the explanation."""


class _TimelineWrites(NamedTuple):
    """The writes of one key in one timeline, and the position of each in that timeline."""

    positions: list[int]
    writes: list[int]


class MoveEdge(msgspec.Struct, frozen=True):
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
        self._edges: list[dict[int, MoveEdge]] = [{} for _ in moves.moves]  # before → after → edge
        self._needs: list[list[int]] = [[] for _ in moves.moves]
        self._round_added: dict[tuple[int, int], int] = {}
        self.source = [-1] * len(moves.moves)
        for number in range(len(moves.moves)):
            checkpoint()
            for other in moves.before(number):
                self._add(MoveEdge(before=other, after=number, rule="session"))
        if moves.unique:
            self._add_read_edges()

    def needs(self, number: int) -> Sequence[int]:
        """The direct predecessors of a move in other timelines."""
        return self._needs[number]

    def followers(self) -> list[list[int]]:
        """A copy of the successors of each move."""
        return [list(edges) for edges in self._edges]

    def run(self, spent: Callable[[], bool]) -> str:
        """Add edges until none is new. Returns a short description of the outcome."""
        moves = self.moves
        clocks_bytes = len(moves.moves) * len(moves.timelines) * np.dtype(np.int32).itemsize
        if clocks_bytes > CLOCKS_BYTES_MAX:
            if self._sort_topologically() is None:
                return "a cycle"
            return "skipped because it needs too much memory"
        self._writes = self._writes_by_timeline()
        # Invariant: every edge holds in every order that explains the history. So a cycle shows that there is none.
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

    def _add(self, edge: MoveEdge) -> bool:
        """Add an edge, and return whether it is new."""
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
        first_writes: dict[int, dict[int, int]] = {}  # key → timeline → its first write of the key
        for number, move in enumerate(moves.moves):
            if move.leaves is not NOTHING:
                first_writes.setdefault(move.key, {}).setdefault(moves.timeline[number], number)
        for number, move in enumerate(moves.moves):
            checkpoint()
            if move.finds is NOTHING:
                continue
            if move.finds != moves.initial:
                self.source[number] = moves.writers[move.key, move.finds][0]
                self._add(MoveEdge(before=self.source[number], after=number, rule="read-from"))
                continue
            for first in first_writes.get(move.key, {}).values():
                # A compare-and-set on the initial value is itself the first write, so link it to the next one.
                after = first if first != number else self._next_write(number)
                if after is not None:
                    self._add(MoveEdge(before=number, after=after, rule="initial"))

    def _next_write(self, number: int) -> int | None:
        """The next write of the key in the timeline of a move."""
        moves = self.moves
        timeline = moves.timelines[moves.timeline[number]]
        for other in timeline[moves.place[number] + 1 :]:
            if moves.moves[other].key == moves.moves[number].key and moves.moves[other].leaves is not NOTHING:
                return other
        return None

    def _writes_by_timeline(self) -> dict[int, dict[int, _TimelineWrites]]:
        """Index the writes by key and timeline."""
        moves = self.moves
        index: dict[int, dict[int, _TimelineWrites]] = {}
        for number, move in enumerate(moves.moves):
            if move.leaves is NOTHING:
                continue
            of_key = index.setdefault(move.key, {})
            timeline = moves.timeline[number]
            if timeline not in of_key:
                of_key[timeline] = _TimelineWrites(positions=[], writes=[])
            of_key[timeline].positions.append(moves.place[number])
            of_key[timeline].writes.append(number)
        return index

    # ── rounds ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _sort_topologically(self) -> list[int] | None:
        """Order the moves by all edges. If there is a cycle, store it and return None."""
        numbers = range(len(self._edges))
        order = list(walk_topologically(self._edges, ranks=numbers))
        if len(order) == len(numbers):
            return order
        self.cycle = self._find_cycle(set(numbers) - set(order))
        return None

    def _find_cycle(self, unsorted: set[int]) -> list[int]:
        """Find a short cycle among the moves that could not be sorted, which lie on a cycle or behind one."""
        attempts = (self._find_path(start, start, ROUNDS_MAX + 1) for start in sorted(unsorted))
        cycles = [cycle for cycle in islice(attempts, CYCLES_MAX) if cycle]
        if cycles:
            return min(cycles, key=len)
        # All of those lie behind a cycle, so go on to the first move that lies on one.
        return next(cycle for cycle in attempts if cycle)

    def _find_path(self, start: int, goal: int, before_round: int) -> list[int]:
        """Find a shortest path of at least one edge, using only edges added before a round; [] if there is none."""

        def edges_from(node: int) -> list[tuple[int, int]]:
            return [(after, after) for after in self._edges[node] if self._round_added[node, after] < before_round]

        rest = find_shortest_path(start, edges_from, is_goal=lambda node: node == goal)
        if not rest:
            return []
        return [start, *rest]

    def _round(self, order: Iterable[int]) -> int:
        """Compute the clocks and add the edges that follow from them. Returns the number of new edges."""
        clocks = self._clocks(order)
        added = 0
        for number in range(len(self.moves.moves)):
            for edge in self._derive_edges(number, clocks):
                if self._add(edge):
                    added += 1
        return added

    def _clocks(self, order: Iterable[int]) -> NDArray[np.int32]:
        """For each move and timeline, how many moves of that timeline precede it, counting itself.

        Shape (moves, timelines), int32. The second move of timeline 0 has the row [2, 3] if it follows the third move
        of timeline 1.
        """
        moves = self.moves
        clocks = np.zeros((len(moves.moves), len(moves.timelines)), np.int32)
        # Invariant: all predecessors of this move have passed their clocks on to it.
        for number in order:
            clock = clocks[number]
            clock[moves.timeline[number]] = moves.place[number] + 1
            for after in self._edges[number]:
                np.maximum(clocks[after], clock, out=clocks[after])
        return clocks

    def _derive_edges(self, read: int, clocks: NDArray[np.int32]) -> Iterator[MoveEdge]:
        """Apply both rules to a move that read a write. One edge per timeline is enough; the others follow from it."""
        moves = self.moves
        source = self.source[read]
        if source < 0:
            return
        clock = clocks[read]
        seen_of_source_timeline = clocks[:, moves.timeline[source]].item
        for timeline, (positions, writes) in self._writes[moves.moves[read].key].items():
            # The last write that precedes the read also precedes the source.
            preceding = int(clock[timeline])
            if timeline == moves.timeline[read]:
                preceding -= 1  # a move counts in its own clock, but a compare-and-set does not precede itself
            count = bisect_left(positions, preceding)
            if count and writes[count - 1] != source:
                yield MoveEdge(before=writes[count - 1], after=source, rule="overwrites", read=read)
            # The first write that follows the source also follows the read. Clocks grow along a timeline.
            first = bisect_left(writes, moves.place[source] + 1, key=seen_of_source_timeline)
            while first < len(writes) and writes[first] in (source, read):
                first += 1
            if first < len(writes):
                yield MoveEdge(before=read, after=writes[first], rule="overwritten", read=read)

    # ── proof ────────────────────────────────────────────────────────────────────────────────────────────────────────

    def proof(self) -> tuple[list[MoveEdge], list[MoveEdge]]:
        """Return the derived edges that the cycle depends on, in order of derivation, and the cycle."""
        proven: dict[tuple[int, int], MoveEdge] = {}
        cycle = [self._edges[before][after] for before, after in pairwise(self.cycle)]
        for edge in cycle:
            self._prove(edge, proven)
        return list(proven.values()), [proven.get((edge.before, edge.after), edge) for edge in cycle]

    def _prove(self, edge: MoveEdge, proven: dict[tuple[int, int], MoveEdge]) -> None:
        """Add an edge to `proven`, after the derived edges on its path. Iterative, since proofs can be deep."""
        todo = [(edge, False)]
        paths: dict[tuple[int, int], list[int]] = {}
        # An edge is visited twice: first to find its path, and again when the edges on that path are proven. Those are
        # from earlier rounds, so this ends.
        while todo:
            current, is_path_proven = todo.pop()
            pair = (current.before, current.after)
            if current.rule not in ("overwrites", "overwritten") or pair in proven:
                continue
            if is_path_proven:
                proven[pair] = msgspec.structs.replace(current, path=tuple(paths[pair]))
                continue
            if current.rule == "overwrites":
                path = self._find_path(current.before, current.read, self._round_added[pair])
            else:
                path = self._find_path(self.source[current.read], current.after, self._round_added[pair])
            paths[pair] = path
            todo.append((current, True))
            todo += [(self._edges[before][after], False) for before, after in pairwise(path)]
