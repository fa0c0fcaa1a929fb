"""Tracks which transactions must precede which, with vector clocks instead of graph searches.

Acknowledged transactions are divided into chains whose internal order is certain. `past[node, chain]` counts the nodes
of a chain that are at or before a node, so "a precedes b" is one comparison:

    chain 0:  T0 ── T1 ── T2            past[T4] = [2, 2]     T0 and T1 precede T4, and so does T3
    chain 1:      T3 ──┴─ T4            T1 precedes T4, since past[T4, chain of T1] > position of T1

`future[node, chain]` likewise counts the nodes at or after it. For snapshot isolation a transaction is two nodes, its
start and its commit. An indeterminate transaction has clocks but no chain, as it may take effect at any later time.

All clocks are computed at once. Real time and session order are running maxima, and single arcs raise some clocks
further. Both steps repeat until nothing changes, which takes few rounds because real time spreads each fact quickly.
(Vector clocks: Fidge, 1988; one number per chain: Jagadish, 1990.)
"""

from __future__ import annotations

import heapq
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.transactions.table import Ints
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history.operations import NEVER

Rows = NDArray[np.int32]
Mask = NDArray[np.bool_]
CELLS_MAX: Final = 150_000_000
"""The maximum size of `past`: nodes times chains."""


class ContradictionError(Exception):
    """Some transactions would have to precede themselves.

    Attributes:
        nodes: some of them.
    """

    def __init__(self, nodes: Ints) -> None:
        super().__init__("transactions precede themselves")
        self.nodes = nodes


@dataclass(frozen=True, eq=False)
class Chains:
    """A division of n transactions into chains.

    Attributes:
        of: int64[n], the chain of each transaction, or -1.
        place: int64[n], its position in that chain.
        count: The length of each chain.
    """

    of: Ints
    place: Ints
    count: Ints


def chains_by_time(invoke: Ints, response: Ints) -> Chains:
    """Build as few chains as possible: a transaction joins one whose last member ended before it began."""
    chains = [-1] * len(invoke)
    places = [0] * len(invoke)
    count = list[int]()
    free: list[tuple[int, int]] = []
    ended = response.tolist()
    starts = invoke.tolist()
    for txn in np.argsort(invoke, kind="stable").tolist():
        if ended[txn] == NEVER:
            continue
        if free and free[0][0] < starts[txn]:
            chain = heapq.heappop(free)[1]
        else:
            chain = len(count)
            count.append(0)
        chains[txn], places[txn] = chain, count[chain]
        count[chain] += 1
        heapq.heappush(free, (ended[txn], chain))
    return Chains(np.array(chains, np.int64), np.array(places, np.int64), np.array(count, np.int64))


def chains_by_session(session: NDArray[np.int32], acknowledged: Mask) -> Chains:
    """Build one chain per session. The transactions must be in order of invocation."""
    rows = np.flatnonzero(acknowledged)
    order = rows[np.argsort(session[rows], kind="stable")]
    first = np.ones(len(order), bool)
    first[1:] = session[order[1:]] != session[order[:-1]]
    starts = np.flatnonzero(first)
    chain = np.cumsum(first) - 1
    of = np.full(len(session), -1)
    place = np.zeros(len(session), np.int64)
    of[order], place[order] = chain, np.arange(len(order)) - starts[chain]
    return Chains(of, place, np.diff(np.append(starts, len(order))))


def chains_of_one(acknowledged: Mask) -> Chains:
    """Build one chain per transaction, for levels that prescribe no order."""
    of = np.where(acknowledged, np.cumsum(acknowledged) - 1, -1)
    return Chains(of, np.zeros(len(of), np.int64), np.ones(int(acknowledged.sum()), np.int64))


class _Direction:
    """The clocks of all nodes in one direction: `past`, or `future`, which counts from the end of each chain."""

    def __init__(self, chain: Ints, reached: Ints, width: int) -> None:
        self.chain = chain
        self.reached = reached
        self.rows = np.zeros((len(chain), width), np.int32)
        on_chain = np.flatnonzero(chain >= 0)
        self.rows[on_chain, chain[on_chain]] = reached[on_chain]
        self.earlier = self.later = self.after = np.zeros(0, np.int64)
        self.lines: list[Ints] = []
        self.sources = self.targets = np.zeros(0, np.int64)

    def add_real_time(self, earlier: Ints, ended: Ints, later: Ints, began: Ints) -> None:
        """Order nodes by real time.

        Args:
            earlier, ended: Nodes, and the event at which each ended.
            later, began: Nodes, and the event at which each began. Each follows all nodes that had ended by then.
        """
        order = np.argsort(ended, kind="stable")
        after = np.searchsorted(ended[order], began)
        self.earlier = earlier[order]
        self.later = later[after > 0]
        self.after = after[after > 0] - 1

    def raise_clocks(self, nodes: Ints, rows: Rows) -> Mask:
        """Raise the clocks of `nodes` to at least `rows`, and return which of them changed.

        Raises:
            ContradictionError: a node would precede itself.
        """
        chain = self.chain[nodes]
        cyclic: Mask = (chain >= 0) & (rows[np.arange(len(nodes)), chain] >= self.reached[nodes])
        if cyclic.any():
            raise ContradictionError(nodes[cyclic])
        old = self.rows[nodes]
        changed: Mask = np.any(rows > old, axis=1)
        if changed.any():
            self.rows[nodes[changed]] = np.maximum(old[changed], rows[changed])
        return changed

    def add(self, sources: Ints, targets: Ints) -> None:
        """Add arcs, and keep all arcs sorted by target."""
        sources = np.concatenate([self.sources, sources])
        targets = np.concatenate([self.targets, targets])
        order = np.argsort(targets, kind="stable")
        self.sources = sources[order]
        self.targets = targets[order]

    def settle(self) -> None:
        """Propagate the clocks along real time, chains and arcs until nothing changes."""
        changed = np.ones(len(self.rows), bool)
        while True:
            checkpoint()
            touched = np.zeros(len(self.rows), bool)
            if len(self.later):
                running = np.maximum.accumulate(self.rows[self.earlier], axis=0)
                touched[self.later[self.raise_clocks(self.later, running[self.after])]] = True
            for line in self.lines:
                running = np.maximum.accumulate(self.rows[line], axis=0)
                touched[line[1:][self.raise_clocks(line[1:], running[:-1])]] = True
            chosen = np.flatnonzero(changed[self.sources] | touched[self.sources])
            if len(chosen):
                targets = self.targets[chosen]
                first = np.flatnonzero(np.append(True, targets[1:] != targets[:-1]))
                rows = np.maximum.reduceat(self.rows[self.sources[chosen]], first, axis=0)
                touched[targets[first][self.raise_clocks(targets[first], rows)]] = True
            if not touched.any():
                return
            changed = touched


class Precedence:
    """The known partial order of n transactions.

    Args:
        chains: The division of the transactions.
        split: Whether transaction t is two nodes: its start t and its commit n + t.
        times: The events at which each began and ended (or NEVER). With None, only the chains order them.
        arcs: Further pairs of ordered transactions, as sources and targets.

    Raises:
        MemoryError: There are too many transactions and chains.
    """

    def __init__(
        self, chains: Chains, split: bool, times: tuple[Ints, Ints] | None, arcs: tuple[Ints, Ints] | None = None
    ) -> None:
        self.n = len(chains.of)
        self.split = split
        self.chains = chains
        self.steps = 2 if split else 1
        self.width = max(1, len(chains.count))
        if self.n * self.steps * self.width > CELLS_MAX:
            raise MemoryError
        txns = np.arange(self.n)
        self.chain = np.tile(chains.of, self.steps)
        self.own = np.concatenate([chains.place * self.steps + half for half in range(self.steps)])
        self.sizes = np.append(chains.count, 0)[: self.width] * self.steps
        self._past = _Direction(self.chain, self.own + 1, self.width)
        size = self.sizes[self.chain]
        self._future = _Direction(self.chain, size - self.own, self.width)
        if times is not None:
            began, ended = times
            over = txns[ended != NEVER]
            self._past.add_real_time(self.commit(over), ended[over], txns, began)
            self._future.add_real_time(txns, -began, self.commit(over), -ended[over])
        else:
            on_chain = np.flatnonzero(self.chain >= 0)
            order = on_chain[np.lexsort((self.own[on_chain], self.chain[on_chain]))]
            lines = [line for line in np.split(order, np.cumsum(self.sizes)[:-1]) if len(line) > 1]
            self._past.lines = lines
            self._future.lines = [line[::-1] for line in lines]
        if split:
            self.add(txns, self.commit(txns))
        if arcs is not None:
            self.add(self.commit(arcs[0]), arcs[1])

    def commit(self, txn: Ints) -> Ints:
        """Return the nodes at which transactions take effect."""
        return txn + self.n if self.split else txn

    def commit_of(self, txn: int) -> int:
        """Return the node at which one transaction takes effect."""
        return txn + self.n if self.split else txn

    def add(self, sources: Ints, targets: Ints) -> None:
        """Add arcs. They take effect at the next `settle`."""
        self._past.add(sources, targets)
        self._future.add(targets, sources)

    def settle(self) -> None:
        """Bring all rows up to date.

        Raises:
            ContradictionError: what is known contradicts itself.
        """
        self._past.settle()
        self._future.settle()

    @property
    def past(self) -> Rows:
        """How many nodes of each chain are at or before each node."""
        return self._past.rows

    def first_after(self, nodes: Ints, chain: int) -> Ints:
        """For each node, return the position of the first node of a chain that is at or after it."""
        first: Ints = self.sizes[chain] - self._future.rows[nodes, chain].astype(np.int64)
        return first

    def precedes(self, sources: Ints, targets: Ints) -> Mask:
        """Whether each source is known to precede its target."""
        by_past = (chain := self.chain[sources]) >= 0
        answer: Mask = by_past & (self._past.rows[targets, chain] > self.own[sources])
        if not by_past.all():
            # An indeterminate node is in no chain. It precedes another node if some chain has a node between them.
            rest = np.flatnonzero(~by_past)
            answer[rest] = (self._future.rows[sources[rest]] + self._past.rows[targets[rest]] > self.sizes).any(axis=1)
        if self.split:  # an indeterminate transaction is in no chain, but starts before it commits
            answer |= targets == sources + self.n
        answer &= sources != targets
        return answer

    def heights(self) -> Ints:
        """Return each node's predecessors minus its successors. Sorting by that gives a topological order."""
        heights: Ints = self._past.rows.sum(axis=1, dtype=np.int64) - self._future.rows.sum(axis=1, dtype=np.int64)
        return heights
