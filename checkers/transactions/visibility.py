"""Searches for an order at the weak levels, where a read has several possible writers.

A history satisfies such a level if there is a commit order, and a writer for each read, such that every *visible* write
of another value precedes that writer (Biswas and Enea, OOPSLA 2019). Visible to a transaction are:

    monotonic atomic view         the writers of its earlier reads
    read atomic                   the writers of all its reads, and its predecessors in the session
    causal                        all transactions that reach it through reads and sessions
    parallel snapshot isolation   as causal, and a writer of a key also sees the earlier writers of that key

Sets of transactions are bit sets, indexed by position in the commit order. The last visible writer of another value is
therefore the highest bit of an intersection.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from splitbrain.checkers.transactions.graph import sessions
from splitbrain.checkers.transactions.ordering import Ordering
from splitbrain.checkers.transactions.possible_writers import INITIAL
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history.levels import CAUSAL, MONOTONIC, PARALLEL


class Edge(NamedTuple):
    """Makes `source` visible. `read` is the read that does so, or BY_ORDER for two writers, or BY_SESSION."""

    source: int
    read: int


BY_ORDER: Final = -1
BY_SESSION: Final = -2


@dataclass(eq=False)
class Visibility(Ordering):
    """Searches for a commit order and a writer for each read.

    Attributes:
        strength: The strength of the isolation level.
        keeps_sessions: Whether the level keeps the order of sessions.
        writer: the writer of each read in the last order.
    """

    strength: int = CAUSAL
    keeps_sessions: bool = True

    def _replay(self) -> None:
        """Give each read its nearest writer, and add clauses for everything that goes wrong."""
        p = self.problem
        place = self.order.place
        self.writer = np.where(self.inference.single, self.inference.writer, INITIAL - 1)
        for read, writer in self._chosen:
            self.writer[read] = writer
        for read in np.flatnonzero(self.writer < INITIAL).tolist():
            nearest = self._find_nearest(read)
            if nearest < INITIAL:
                self._declare_read(read)
            self.writer[read] = nearest
        if (self.writer < INITIAL).any():
            return
        self._reads: list[list[int]] = [[] for _ in range(len(p))]
        for read in np.lexsort((p.read_step, p.read_txn)).tolist():
            self._reads[int(p.read_txn[read])].append(read)
        bits = [1 << int(at) for at in place]
        self._check_reads(bits)

    def _check_reads(self, bits: list[int]) -> None:
        """Check every read against the writes that are visible to it."""
        p = self.problem
        place = self.order.place
        key_writers: dict[int, int] = {}
        value_writers: dict[tuple[int, int], int] = {}
        keys: dict[int, list[int]] = {}
        for txn, key, value in zip(p.write_txn.tolist(), p.write_key.tolist(), p.write_value.tolist(), strict=True):
            if self.happened[txn]:
                keys.setdefault(txn, []).append(key)
                key_writers[key] = key_writers.get(key, 0) | bits[txn]
                value_writers[key, value] = value_writers.get((key, value), 0) | bits[txn]
        self._find_edges(keys)
        past: dict[int, int] = {}  # the causal past of each transaction; for read atomic, only its session
        for txn in filter(self._edges.__contains__, self.order.nodes.tolist()):
            checkpoint()
            seen, past[txn] = 0, 0
            for source, by in self._edges[txn]:
                further = bits[source] | (past[source] if self.strength != MONOTONIC else 0)
                if self.strength >= CAUSAL or by == BY_SESSION:
                    past[txn] |= further
                seen |= bits[source] if by >= 0 and self.strength < CAUSAL else further
            if self.strength == MONOTONIC:
                seen = 0
            fresh = 0
            step = -1
            for read in self._reads[txn]:
                if p.read_place[read] != step:  # the reads of one step don't see what the others read
                    seen = seen | fresh
                    fresh = 0
                    step = int(p.read_place[read])
                key = int(p.read_key[read])
                writer = int(self.writer[read])
                others = key_writers.get(key, 0) & ~value_writers.get((key, int(p.read_value[read])), 0) & ~bits[txn]
                latest = (seen & others).bit_length() - 1
                if latest > (-1 if writer == INITIAL else int(place[writer])):
                    self._forbid(read, writer, int(self.order.nodes[latest]))
                if self.strength == MONOTONIC and writer != INITIAL:
                    fresh |= bits[writer]

    def _find_edges(self, keys: dict[int, list[int]]) -> None:
        """Find what each transaction sees directly. `keys` holds the keys that each one wrote."""
        p = self.problem
        self._edges: dict[int, list[Edge]] = {}
        # Session order is that of invocations: an indeterminate transaction may commit after later ones of its session.
        earlier, later = sessions(p.session.astype(np.int32), p.response)
        previous = dict(zip(later.tolist(), earlier.tolist(), strict=True))
        writers: dict[int, int] = {}
        for txn in self.order.nodes[self.happened[self.order.nodes]].tolist():
            checkpoint()
            edges = [Edge(int(self.writer[read]), read) for read in self._reads[txn] if self.writer[read] != INITIAL]
            if self.keeps_sessions and txn in previous and self.strength > MONOTONIC:
                edges.append(Edge(previous[txn], BY_SESSION))
            if self.strength == PARALLEL:
                edges += [Edge(writers[key], BY_ORDER) for key in keys.get(txn, ()) if key in writers]
                writers.update(dict.fromkeys(keys.get(txn, ()), txn))
            self._edges[txn] = edges

    def _forbid(self, read: int, writer: int, other: int) -> None:
        """Require that `other`, which wrote another value, precedes the writer or is invisible to the reader."""
        self._declare_read(read)
        literals: list[int | None] = [] if writer == INITIAL else [self._arc(other, writer)]
        txn = int(self.problem.read_txn[read])
        for target, edge in self._find_path(txn, other, read):
            if edge.read >= 0:
                self._declare_read(edge.read)
                literals.append(-self._number("from", edge.read, edge.source))
            elif edge.read == BY_ORDER:
                literals.append(self._arc(target, edge.source))
                literals += [-self._number("happened", t, 0) for t in (target, edge.source) if not self._certain[t]]
        self._require(read, writer, list(dict.fromkeys(literals)))

    def _find_path(self, txn: int, other: int, read: int) -> list[tuple[int, Edge]]:
        """Return a shortest path that makes `other` visible to a read of `txn`."""
        parents: dict[int, tuple[int, Edge]] = {}
        queue = deque([txn])
        while queue:
            checkpoint()
            target = queue.popleft()
            for edge in self._edges[target]:
                late = (
                    self.strength == MONOTONIC and self.problem.read_place[edge.read] >= self.problem.read_place[read]
                )
                # Below causal, a read makes only its own writer visible, and only to its own transaction.
                through_read = self.strength < CAUSAL and edge.read >= 0 and (target, edge.source) != (txn, other)
                if late or through_read or edge.source in parents:
                    continue
                parents[edge.source] = target, edge
                if edge.source == other:
                    steps = [parents[other]]
                    while steps[-1][0] != txn:
                        steps.append(parents[steps[-1][0]])
                    return steps
                queue.append(edge.source)
        raise AssertionError(f"transaction {txn} does not see {other}")

    def _declare_read(self, read: int) -> None:
        """Add the clauses that choose the writer of a read, unless they exist."""
        if read not in self._constrained:
            self._constrained[read] = True
            self._require_writer(read)
