"""Decides the weak levels, and parallel snapshot isolation, where reads have several possible writers.

A history satisfies such a level if there is a commit order, and a writer for each read, such that every *visible* write
of another value precedes that writer. Visible to a transaction are:

    monotonic atomic view         the writers of its earlier reads
    read atomic                   the writers of all its reads, and its predecessors in the session
    causal                        all transactions that reach it through reads and sessions
    parallel snapshot isolation   as causal, and a writer of a key also sees the earlier writers of that key

This uses the search of `ordering`, with another replay. Sets of transactions are bit sets there, indexed by position in
the commit order. The last visible writer of another value is therefore the highest bit of an intersection.

Cost: a replay takes a few operations on bit sets for each read and write, and transactions² bits of memory.
Source: Biswas and Enea, "On the Complexity of Checking Transactional Consistency", OOPSLA 2019.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

import numpy as np

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.core.graphs import find_shortest_path
from splitbrain.checkers.transactions.graph_arrays import list_session_edges
from splitbrain.checkers.transactions.inference import Inference
from splitbrain.checkers.transactions.ordering import NO_WRITER, LazyClauseSearch
from splitbrain.checkers.transactions.possible_writers import INITIAL
from splitbrain.verdicts.hierarchy import CAUSAL, MONOTONIC, PARALLEL, SESSION, Level

BY_ORDER: Final = -1
"""The reason of an edge between two writers of a key, under parallel snapshot isolation."""
BY_SESSION: Final = -2


class _VisibilityEdge(NamedTuple):
    """Makes `source` visible to a transaction. `reason` is the read that does so, or BY_ORDER, or BY_SESSION."""

    source: int
    reason: int


class VisibilitySearch(LazyClauseSearch):
    """Searches for a commit order and a writer for each read. Each transaction is one node at these levels.

    Attributes:
        writer: int64 (reads,), the writer of each read in the current order.
    """

    def __init__(self, inference: Inference, seconds_left: Callable[[], float], steps_max: float, level: Level) -> None:
        super().__init__(inference, seconds_left, steps_max)
        problem = self.problem
        self._strength = level.strength
        self.writer = inference.writer
        self._edges_into: dict[int, list[_VisibilityEdge]] = {}  # for the transactions that happened, in commit order

        self._reads_of: list[list[int]] = [[] for _ in range(len(problem))]  # in the order of their micro-ops
        for read in np.lexsort((problem.read_micro_op, problem.read_txn)).tolist():
            self._reads_of[problem.read_txn[read]].append(read)
        # Session order follows invocations: an indeterminate transaction may commit after later ones of its session.
        self._previous_in_session: dict[int, int] = {}
        if level.order == SESSION and level.strength > MONOTONIC:
            earlier, later = list_session_edges(problem.session, problem.response)
            self._previous_in_session = dict(zip(later.tolist(), earlier.tolist(), strict=True))

    def _replay(self) -> None:
        """Give each read a writer, and add clauses for each violation."""
        self.writer = np.where(self._inference.is_settled, self._inference.writer, NO_WRITER)
        for read, writer in self._chosen:
            self.writer[read] = writer
        for read in np.flatnonzero(self.writer == NO_WRITER).tolist():
            self.writer[read] = self._find_nearest_writer(read)
            if self.writer[read] == NO_WRITER:
                self._declare_read(read)
        if (self.writer != NO_WRITER).all():
            self._find_edges()
            self._check_reads()

    def _find_edges(self) -> None:
        """Find the direct visibility edges of each transaction."""
        keys_written: dict[int, list[int]] = {}
        if self._strength == PARALLEL:
            for txn, key, _ in self.problem.walk_writes():
                keys_written.setdefault(txn, []).append(key)
        writer_of = self.writer.tolist()
        last_writer: dict[int, int] = {}  # by key
        self._edges_into = {}
        for txn in self.order.nodes[self.happened[self.order.nodes]].tolist():
            check_deadline()
            edges = []
            for read in self._reads_of[txn]:
                if writer_of[read] != INITIAL:
                    edges.append(_VisibilityEdge(writer_of[read], read))
            if txn in self._previous_in_session:
                edges.append(_VisibilityEdge(self._previous_in_session[txn], BY_SESSION))
            for key in keys_written.get(txn, ()):
                if key in last_writer:
                    edges.append(_VisibilityEdge(last_writer[key], BY_ORDER))
                last_writer[key] = txn
            self._edges_into[txn] = edges

    def _check_reads(self) -> None:
        """Check every read against the writes that are visible to it."""
        problem = self.problem
        bit = [1 << place for place in self.order.place.tolist()]  # the set that has only this transaction
        key_writers: dict[int, int] = {}
        value_writers: dict[tuple[int, int], int] = {}
        for txn, key, value in problem.walk_writes():
            if self.happened[txn]:
                key_writers[key] = key_writers.get(key, 0) | bit[txn]
                value_writers[key, value] = value_writers.get((key, value), 0) | bit[txn]

        for read, visible in self._walk_visible_sets(bit):
            key = int(problem.read_key[read])
            same_value = value_writers.get((key, int(problem.read_value[read])), 0)
            other_writers = key_writers.get(key, 0) & ~same_value & ~bit[problem.read_txn[read]]
            last_other_place = (visible & other_writers).bit_length() - 1
            writer = int(self.writer[read])
            if last_other_place > self._get_commit_place(writer):
                self._forbid_visible_overwrite(read, writer, other_writer=int(self.order.nodes[last_other_place]))

    def _walk_visible_sets(self, bit: list[int]) -> Iterator[tuple[int, int]]:
        """Yield each read with the set of transactions that are visible to it."""
        # The set that a transaction makes visible to its readers: its causal past, or for read atomic its session's
        # past.
        past: dict[int, int] = {}
        # Invariant: every edge points forward in the commit order, so the past of its source is complete.
        for txn, edges in self._edges_into.items():
            check_deadline()
            if self._strength == MONOTONIC:
                yield from self._walk_monotonic_sets(txn, bit)
                continue
            past[txn] = 0
            direct_writers = 0
            for source, reason in edges:
                if self._strength >= CAUSAL or reason == BY_SESSION:
                    past[txn] |= bit[source] | past[source]
                else:
                    direct_writers |= bit[source]
            visible = past[txn] | direct_writers
            for read in self._reads_of[txn]:
                yield read, visible

    def _walk_monotonic_sets(self, txn: int, bit: list[int]) -> Iterator[tuple[int, int]]:
        """Yield each read of a transaction with the writers of its earlier micro-ops. A scan counts as one."""
        writers_so_far = 0
        visible = 0
        current_micro_op = -1
        for read in self._reads_of[txn]:
            if self.problem.read_place[read] != current_micro_op:
                current_micro_op = self.problem.read_place[read]
                visible = writers_so_far
            yield read, visible
            if self.writer[read] != INITIAL:
                writers_so_far |= bit[self.writer[read]]

    def _forbid_visible_overwrite(self, read: int, writer: int, other_writer: int) -> None:
        """Require that `other_writer`, which wrote another value, precedes the writer, or has no path to the read."""
        self._declare_read(read)
        literals: list[int | None] = []
        if writer != INITIAL:
            literals.append(self._precedes(other_writer, writer))
        for target, (source, reason) in self._find_path(other_writer, read):
            if reason >= 0:
                self._declare_read(reason)
                literals.append(-self._reads_from(reason, source))
            elif reason == BY_ORDER:
                literals.append(self._precedes(target, source))
                literals += self._list_not_happened(target, source)
        self._require(read, writer, list(dict.fromkeys(literals)))

    def _find_path(self, other_writer: int, read: int) -> list[tuple[int, _VisibilityEdge]]:
        """Return a shortest path that makes `other_writer` visible to a read, as (transaction, edge into it)."""
        reader = int(self.problem.read_txn[read])
        micro_op_of = self.problem.read_place

        def walk_edges_backwards(target: int) -> Iterator[tuple[int, tuple[int, _VisibilityEdge]]]:
            for edge in self._edges_into[target]:
                if self._strength == MONOTONIC and micro_op_of[edge.reason] >= micro_op_of[read]:
                    continue
                # Below causal, a read makes only its own writer visible, and only to its own transaction.
                if self._strength < CAUSAL and edge.reason >= 0 and (target, edge.source) != (reader, other_writer):
                    continue
                yield edge.source, (target, edge)

        path = find_shortest_path(reader, walk_edges_backwards, other_writer.__eq__)
        assert path, f"transaction {reader} does not see {other_writer}"
        return path[::-1]
