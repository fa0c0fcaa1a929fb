"""Decides monotonic atomic view, read atomic and causal consistency for unique values.

A history satisfies such a level if it has a commit order with this property: if t3 reads x from t1, and another writer
t2 of x is visible to t3, then t2 precedes t1. Visible to t3 are:

    monotonic atomic view   the writers of its earlier reads (Biswas and Enea call this read committed)
    read atomic             the writers of all its reads, and its predecessors in the session
    causal                  all transactions that reach it through reads and sessions

At a level that respects no order, each transaction is a separate session. A read of a list counts as a read from the
writer of its last element.

Each case forces an edge t2 → t1, whose micro-ops are the write by t2 and the read by t3. An order exists exactly if
these edges, together with sessions, reads and known versions, form no cycle, and none leads to the initial state. For
causal, only the last visible writer of x in each session matters; vector clocks and binary search find it.

Cost: the first two levels are at most quadratic in the micro-ops of each transaction. Causal takes a binary search for
each read and session, and its clocks have transactions times sessions numbers, at most CLOCKS_MAX.
Source: Biswas and Enea, "On the Complexity of Checking Transactional Consistency", OOPSLA 2019; AWDIT, PLDI 2025.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.base.deadline import DeadlineExceeded, check_deadline, overtime
from splitbrain.checkers.core.graphs import find_shortest_path
from splitbrain.checkers.transactions.cycles import STARTS_MAX, Cycle, CycleEdge
from splitbrain.checkers.transactions.dependencies import FORCED, RW, SO, WR, WW, Edges
from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.graph_arrays import TICKS_PER_EVENT, find_earliest_times, sort_components
from splitbrain.checkers.transactions.table import Ints
from splitbrain.history.operations import OK
from splitbrain.verdicts.hierarchy import CAUSAL, MONOTONIC, SESSION, Level

CLOCKS_MAX: Final = 400_000_000
CYCLES_MAX: Final = 100
"""At most this many wrong reads of the initial state are reported."""

_Successors = dict[int, list[tuple[int, CycleEdge]]]
"""The outgoing edges of each row, as (target, edge)."""


class ReadFrom(NamedTuple):
    """A read, and the row of its writer; -1 stands for the initial state."""

    micro_op: int
    key: int
    writer: int


@dataclass
class WeakResult:
    """A commit order, cycles, or the reason for giving up.

    Attributes:
        visibility_paths: For forced edges, the path that makes t2 visible to t3. All those in `cycles` have one.
    """

    order: Ints | None = None
    cycles: list[Cycle] = field(default_factory=list)
    visibility_paths: dict[CycleEdge, tuple[CycleEdge, ...]] = field(default_factory=dict)
    why_inconclusive: str = ""


class WeakCheck:
    """Checks one history at one of the weak levels.

    Args:
        edges: The dependencies. They must not assume that no update is lost.
        readers: Check only the reads of these rows. Cycles are violations even then, but an order proves nothing.
    """

    def __init__(self, facts: Facts, edges: Edges, level: Level, readers: Ints | None = None) -> None:
        self._facts = facts
        self._table = facts.table
        self._level = level
        self._result = WeakResult()
        self._is_reader = self._is_included = facts.happened
        if readers is not None:
            self._is_reader = np.isin(np.arange(len(self._table)), readers)
            self._is_included = self._is_reader.copy()
            wr_edges = edges.select(edges.kind == WR)
            self._is_included[wr_edges.source[self._is_reader[wr_edges.target]]] = True
        if level.order == SESSION:
            self._session_of: list[int] = self._table.session.tolist()
        else:
            self._session_of = list(range(len(self._table)))
        # Both keep the first edge for each (source, target). Visibility flows only along reads and sessions.
        self._edges: dict[tuple[int, int], CycleEdge] = {}
        self._visibility_edges: dict[tuple[int, int], CycleEdge] = {}
        edges = edges.select((edges.kind == WW) | (edges.kind == WR))
        for edge in edges.select(self._is_included[edges.source] & self._is_included[edges.target]).walk():
            self._add_edge(CycleEdge(*edge))
        self._sessions = self._link_sessions()
        self._reads = self._index_reads()
        self._writes = self._index_writes()

    def _add_edge(self, edge: CycleEdge) -> None:
        if edge.source != edge.target:
            self._edges.setdefault((edge.source, edge.target), edge)
            if edge.kind in (WR, SO):
                self._visibility_edges.setdefault((edge.source, edge.target), edge)

    def _link_sessions(self) -> dict[int, list[int]]:
        """Add the edges of session order, and return the rows of each session.

        Nothing has to follow an indeterminate transaction. So it gets a separate session, with a negative code.
        """
        sessions: dict[int, list[int]] = {}
        for row in np.flatnonzero(self._is_included).tolist():
            session = self._session_of[row]
            if session in sessions:
                self._add_edge(CycleEdge(sessions[session][-1], row, SO))
            if self._table.status[row] == OK:
                sessions.setdefault(session, []).append(row)
            else:
                sessions[-1 - row] = [row]
        return sessions

    def _index_reads(self) -> dict[int, list[ReadFrom]]:
        """Return the reads of each row, in the order of its micro-ops."""
        table = self._table
        by_micro_op = np.argsort(self._facts.reads.micro_op)
        by_micro_op = by_micro_op[self._is_reader[table.micro_op_txn[self._facts.reads.micro_op[by_micro_op]]]]
        micro_ops = self._facts.reads.micro_op[by_micro_op]
        versions = self._facts.reads.version[by_micro_op]
        readers = table.micro_op_txn[micro_ops].tolist()
        keys = table.micro_op_key[micro_ops].tolist()
        writers = np.where(versions >= 0, table.micro_op_txn[versions], -1).tolist()
        reads: dict[int, list[ReadFrom]] = {}
        for reader, micro_op, key, writer in zip(readers, micro_ops.tolist(), keys, writers, strict=True):
            reads.setdefault(reader, []).append(ReadFrom(micro_op, key, writer))
        return reads

    def _index_writes(self) -> dict[int, dict[int, int]]:
        """Return, for each row that happened, its last writing micro-op on each key."""
        table = self._table
        micro_ops = self._facts.list_last_writes()
        micro_ops = micro_ops[self._is_included[table.micro_op_txn[micro_ops]]]
        writers = table.micro_op_txn[micro_ops].tolist()
        keys = table.micro_op_key[micro_ops].tolist()
        writes: dict[int, dict[int, int]] = {}
        for writer, key, micro_op in zip(writers, keys, micro_ops.tolist(), strict=True):
            writes.setdefault(writer, {})[key] = micro_op
        return writes

    @cached_property
    def _session_writers(self) -> dict[tuple[int, int], list[int]]:
        """The rows that wrote a key in a session, in order, by (key, session)."""
        writers: dict[tuple[int, int], list[int]] = {}
        for session, rows in self._sessions.items():
            for row in rows:
                for key in self._writes.get(row, ()):
                    writers.setdefault((key, session), []).append(row)
        return writers

    # ── what the levels require ───────────────────────────────────────────────────────────────────────────────────────

    def check(self) -> WeakResult:
        """Find a commit order, or cycles."""
        if self._level.strength == CAUSAL:
            self._force_causal_edges()
        elif self._level.strength == MONOTONIC:
            for reader in self._reads:
                self._force_monotonic_edges(reader)
        else:
            for reader in self._reads:
                self._force_atomic_edges(reader)
        result = self._result
        if not result.cycles and not result.why_inconclusive:
            order = self._sort_along(list(self._edges.values()))
            if order is not None:
                result.order = order[self._facts.happened[order]]
        return result

    def _force_edge(self, visible: int, reader: int, read: ReadFrom, path: tuple[CycleEdge, ...] = ()) -> None:
        """If a visible transaction wrote the key of a read, make it precede the read's writer.

        Args:
            path: The edges that make it visible to the reader. If empty, a path is searched for when a report needs it.
        """
        write = self._writes.get(visible, {}).get(read.key)
        if write is None or visible in (read.writer, reader):
            return
        if read.writer < 0:
            # Nothing can precede the initial state. The reader missed a write that it had to see.
            if len(self._result.cycles) < CYCLES_MAX:
                path = path or self._find_visibility_path(visible, reader)
                missed = CycleEdge(reader, visible, RW, read.micro_op, write)
                self._result.cycles.append(Cycle((*path, missed)))
        elif (visible, read.writer) not in self._edges:
            edge = CycleEdge(visible, read.writer, FORCED, write, read.micro_op)
            self._add_edge(edge)
            if path:
                self._result.visibility_paths[edge] = path

    def _make_wr_edge(self, read: ReadFrom, reader: int) -> CycleEdge:
        write = self._writes[read.writer].get(read.key, -1)
        return CycleEdge(read.writer, reader, WR, write, read.micro_op)

    def _force_monotonic_edges(self, reader: int) -> None:
        visible: dict[int, CycleEdge] = {}  # the writers of the reads so far
        for read in self._reads[reader]:
            for writer, edge in visible.items():
                self._force_edge(writer, reader, read, (edge,))
            if read.writer not in (-1, reader):
                visible.setdefault(read.writer, self._make_wr_edge(read, reader))

    def _force_atomic_edges(self, reader: int) -> None:
        reads = self._reads[reader]
        reads_by_key: dict[int, list[ReadFrom]] = {}
        visible: dict[int, CycleEdge] = {}
        for read in reads:
            reads_by_key.setdefault(read.key, []).append(read)
            if read.writer not in (-1, reader):
                visible[read.writer] = self._make_wr_edge(read, reader)

        for writer, edge in visible.items():
            written_keys = self._writes.get(writer, {})
            # Only the keys in both matter, so walk the smaller of the two.
            for key in written_keys if len(written_keys) < len(reads_by_key) else reads_by_key:
                if key in written_keys and key in reads_by_key:
                    for read in reads_by_key[key]:
                        self._force_edge(writer, reader, read, (edge,))

        for read in reads:
            own_writers = self._session_writers.get((read.key, self._session_of[reader]), [])
            earlier_count = bisect_left(own_writers, reader)
            if earlier_count:
                latest = own_writers[earlier_count - 1]
                self._force_edge(latest, reader, read, (CycleEdge(latest, reader, SO),))

    def _force_causal_edges(self) -> None:
        order = self._sort_along(list(self._visibility_edges.values()))
        if order is None:
            return
        txn_count = len(self._table)
        session_count = len(self._sessions)
        if txn_count * session_count > CLOCKS_MAX:
            too_many = f"{txn_count:,} transactions of {session_count:,} sessions are too many"
            self._result.why_inconclusive = f"{too_many} for causal order"
            return

        column_of = {session: column for column, session in enumerate(self._sessions)}
        place_of = {row: place for rows in self._sessions.values() for place, row in enumerate(rows)}
        clocks = self._compute_clocks(order, place_of)
        # For each key, its writers in each session: the session's column, their places in it, and their rows.
        writers_by_key: dict[int, list[tuple[int, list[int], list[int]]]] = {}
        for (key, session), rows in self._session_writers.items():
            places = [place_of[row] for row in rows]
            writers_by_key.setdefault(key, []).append((column_of[session], places, rows))

        for reader, reads in self._reads.items():
            check_deadline()
            clock = clocks[reader].tolist()
            for read in reads:
                for column, places, rows in writers_by_key.get(read.key, ()):
                    if not clock[column]:
                        continue
                    visible_count = bisect_left(places, clock[column])
                    if visible_count:
                        self._force_edge(rows[visible_count - 1], reader, read)

    def _compute_clocks(self, order: Ints, place_of: dict[int, int]) -> NDArray[np.int32]:
        """Count the causal predecessors of each transaction in each session.

        Returns:
            Shape (transactions, sessions). The row [2, 0] sees the first two transactions of the first session only.
        """
        clocks = np.zeros((len(self._table), len(self._sessions)), np.int32)
        column_of_row = {row: column for column, rows in enumerate(self._sessions.values()) for row in rows}
        predecessors: dict[int, list[int]] = {}
        for source, target in self._visibility_edges:
            predecessors.setdefault(target, []).append(source)
        # Invariant: the order is topological, so the clocks of a row's predecessors are complete.
        for row in order.tolist():
            check_deadline()
            clock = clocks[row]
            for source in predecessors.get(row, ()):
                np.maximum(clock, clocks[source], out=clock)
                column = column_of_row[source]
                clock[column] = max(clock[column], place_of[source] + 1)
        return clocks

    # ── order or cycle ───────────────────────────────────────────────────────────────────────────────────────────────

    def _sort_along(self, edges: list[CycleEdge]) -> Ints | None:
        """Sort all rows topologically. If the edges have cycles, record them and return None."""
        source = np.array([edge.source for edge in edges], np.int64)
        target = np.array([edge.target for edge in edges], np.int64)
        times, _ = find_earliest_times(source, target, np.arange(len(self._table)) * TICKS_PER_EVENT)
        order, components = sort_components(source, target, times)
        if not components:
            return order
        successors = _index_by_source(edges)
        try:
            with overtime():
                for members in components:
                    self._record_cycle(set(members.tolist()), successors)
        except DeadlineExceeded:
            if not self._result.cycles:
                raise
        return None

    def _record_cycle(self, members: set[int], successors: _Successors) -> None:
        """Record a short cycle of a component, and the path behind each of its forced edges."""
        inside = {row: [(target, edge) for target, edge in successors[row] if target in members] for row in members}
        starts = sorted(members)[:STARTS_MAX]
        cycle = min((_find_path(inside, start, start) for start in starts), key=len)
        paths = self._result.visibility_paths
        for edge in cycle:
            if edge.kind == FORCED and edge not in paths:
                reader = int(self._table.micro_op_txn[edge.then])
                paths[edge] = self._find_visibility_path(edge.source, reader)
        self._result.cycles.append(Cycle(cycle, component=(starts[0], len(members))))

    def _find_visibility_path(self, source: int, target: int) -> tuple[CycleEdge, ...]:
        """Find a shortest path of reads and session order."""
        return _find_path(self._visibility_successors, source, target)

    @cached_property
    def _visibility_successors(self) -> _Successors:
        return _index_by_source(self._visibility_edges.values())


def _index_by_source(edges: Iterable[CycleEdge]) -> _Successors:
    successors: _Successors = {}
    for edge in edges:
        successors.setdefault(edge.source, []).append((edge.target, edge))
    return successors


def _find_path(successors: _Successors, source: int, target: int) -> tuple[CycleEdge, ...]:
    """Find a shortest path that is known to exist."""
    path = find_shortest_path(source, lambda row: successors.get(row, ()), target.__eq__)
    assert path, f"no path from row {source} to row {target}"
    return tuple(path)
