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

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.core.graphs import find_shortest_path, walk_topologically
from splitbrain.checkers.sessions.accesses import NOTHING, RegisterAccesses

CLOCKS_BYTES_MAX: Final = 1 << 30
ROUNDS_MAX: Final = 1_000
CYCLES_MAX: Final = 64
"""The maximum number of starting points in the search for a short cycle. More could only shorten the explanation."""


class _TimelineWrites(NamedTuple):
    """The writes of one key in one timeline, and the position of each in that timeline."""

    positions: list[int]
    writes: list[int]


class PrecedenceEdge(msgspec.Struct, frozen=True):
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
    """The graph of known edges between accesses.

    Attributes:
        cycle: The accesses of a cycle, once one is found.
        source: For each access, the write that it read, or -1.
    """

    def __init__(self, accesses: RegisterAccesses) -> None:
        self.accesses = accesses
        self.cycle: list[int] = []
        self.rounds = 0
        self._edges: list[dict[int, PrecedenceEdge]] = [{} for _ in accesses.ops]  # before → after → edge
        self._predecessors: list[list[int]] = [[] for _ in accesses.ops]
        self._round_added: dict[tuple[int, int], int] = {}
        self.source = [-1] * len(accesses.ops)
        for number in range(len(accesses.ops)):
            check_deadline()
            for other in accesses.before(number):
                self._add(PrecedenceEdge(before=other, after=number, rule="session"))
        if accesses.unique:
            self._add_read_edges()

    def predecessors(self, number: int) -> Sequence[int]:
        """The direct predecessors of an access in other timelines."""
        return self._predecessors[number]

    def followers(self) -> list[list[int]]:
        """A copy of the successors of each access."""
        return [list(edges) for edges in self._edges]

    def run(self, is_out_of_time: Callable[[], bool]) -> str:
        """Add edges until none is new. Returns a short description of the outcome."""
        accesses = self.accesses
        clocks_bytes = len(accesses.ops) * len(accesses.timelines) * np.dtype(np.int32).itemsize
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
            if is_out_of_time():
                return "cut short"
            if not self._round(order):
                return "complete"
        return "cut short"

    # ── edges ────────────────────────────────────────────────────────────────────────────────────────────────────────

    def _add(self, edge: PrecedenceEdge) -> bool:
        """Add an edge, and return whether it is new."""
        known = self._edges[edge.before]
        if edge.after in known or edge.before == edge.after:
            return False
        known[edge.after] = edge
        self._round_added[edge.before, edge.after] = self.rounds
        if self.accesses.timeline[edge.before] != self.accesses.timeline[edge.after]:
            self._predecessors[edge.after].append(edge.before)
        return True

    def _add_read_edges(self) -> None:
        accesses = self.accesses
        first_writes: dict[int, dict[int, int]] = {}  # key → timeline → its first write of the key
        for number, access in enumerate(accesses.ops):
            if access.written_value is not NOTHING:
                first_writes.setdefault(access.key, {}).setdefault(accesses.timeline[number], number)
        for number, access in enumerate(accesses.ops):
            check_deadline()
            if access.read_value is NOTHING:
                continue
            if access.read_value != accesses.initial:
                self.source[number] = accesses.writers[access.key, access.read_value][0]
                self._add(PrecedenceEdge(before=self.source[number], after=number, rule="read-from"))
                continue
            for first in first_writes.get(access.key, {}).values():
                # A compare-and-set on the initial value is itself the first write, so link it to the next one.
                after = first if first != number else self._next_write(number)
                if after is not None:
                    self._add(PrecedenceEdge(before=number, after=after, rule="initial"))

    def _next_write(self, number: int) -> int | None:
        """The next write of the key in the timeline of an access."""
        accesses = self.accesses
        timeline = accesses.timelines[accesses.timeline[number]]
        for other in timeline[accesses.place[number] + 1 :]:
            if accesses.ops[other].key == accesses.ops[number].key and accesses.ops[other].written_value is not NOTHING:
                return other
        return None

    def _writes_by_timeline(self) -> dict[int, dict[int, _TimelineWrites]]:
        """Index the writes by key and timeline."""
        accesses = self.accesses
        index: dict[int, dict[int, _TimelineWrites]] = {}
        for number, access in enumerate(accesses.ops):
            if access.written_value is NOTHING:
                continue
            of_key = index.setdefault(access.key, {})
            timeline = accesses.timeline[number]
            if timeline not in of_key:
                of_key[timeline] = _TimelineWrites(positions=[], writes=[])
            of_key[timeline].positions.append(accesses.place[number])
            of_key[timeline].writes.append(number)
        return index

    # ── rounds ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _sort_topologically(self) -> list[int] | None:
        """Order the accesses by all edges. If there is a cycle, store it and return None."""
        numbers = range(len(self._edges))
        order = list(walk_topologically(self._edges, ranks=numbers))
        if len(order) == len(numbers):
            return order
        self.cycle = self._find_cycle(set(numbers) - set(order))
        return None

    def _find_cycle(self, unsorted: set[int]) -> list[int]:
        """Find a short cycle among the accesses that could not be sorted, which lie on a cycle or behind one."""
        attempts = (self._find_path(start, start, ROUNDS_MAX + 1) for start in sorted(unsorted))
        cycles = [cycle for cycle in islice(attempts, CYCLES_MAX) if cycle]
        if cycles:
            return min(cycles, key=len)
        # All of those lie behind a cycle, so continue to the first access that lies on one.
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
        for number in range(len(self.accesses.ops)):
            for edge in self._derive_edges(number, clocks):
                if self._add(edge):
                    added += 1
        return added

    def _clocks(self, order: Iterable[int]) -> NDArray[np.int32]:
        """For each access and timeline, how many accesses of that timeline precede it, counting itself.

        Shape (accesses, timelines), int32. The second access of timeline 0 has the row [2, 3] if it follows the third
        access of timeline 1.
        """
        accesses = self.accesses
        clocks = np.zeros((len(accesses.ops), len(accesses.timelines)), np.int32)
        # Invariant: all predecessors of this access have passed their clocks on to it.
        for number in order:
            clock = clocks[number]
            clock[accesses.timeline[number]] = accesses.place[number] + 1
            for after in self._edges[number]:
                np.maximum(clocks[after], clock, out=clocks[after])
        return clocks

    def _derive_edges(self, read: int, clocks: NDArray[np.int32]) -> Iterator[PrecedenceEdge]:
        """Apply both rules to an access that read a write. One edge per timeline implies the others."""
        accesses = self.accesses
        source = self.source[read]
        if source < 0:
            return
        clock = clocks[read]
        seen_of_source_timeline = clocks[:, accesses.timeline[source]].item
        for timeline, (positions, writes) in self._writes[accesses.ops[read].key].items():
            # The last write that precedes the read also precedes the source.
            preceding = int(clock[timeline])
            if timeline == accesses.timeline[read]:
                preceding -= 1  # an access counts in its own clock, but a compare-and-set does not precede itself
            count = bisect_left(positions, preceding)
            if count and writes[count - 1] != source:
                yield PrecedenceEdge(before=writes[count - 1], after=source, rule="overwrites", read=read)
            # The first write that follows the source also follows the read. Clocks grow along a timeline.
            first = bisect_left(writes, accesses.place[source] + 1, key=seen_of_source_timeline)
            while first < len(writes) and writes[first] in (source, read):
                first += 1
            if first < len(writes):
                yield PrecedenceEdge(before=read, after=writes[first], rule="overwritten", read=read)

    # ── proof ────────────────────────────────────────────────────────────────────────────────────────────────────────

    def proof(self) -> tuple[list[PrecedenceEdge], list[PrecedenceEdge]]:
        """Return the derived edges that the cycle depends on, in order of derivation, and the cycle."""
        proven: dict[tuple[int, int], PrecedenceEdge] = {}
        cycle = [self._edges[before][after] for before, after in pairwise(self.cycle)]
        for edge in cycle:
            self._prove(edge, proven)
        return list(proven.values()), [proven.get((edge.before, edge.after), edge) for edge in cycle]

    def _prove(self, edge: PrecedenceEdge, proven: dict[tuple[int, int], PrecedenceEdge]) -> None:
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
