"""Tracks which transactions must precede which, with vector clocks instead of graph searches.

Acknowledged transactions are divided into chains whose internal order is certain. `past[node, chain]` counts the nodes
of a chain that are at or before a node, so "a precedes b" is one comparison:

    chain 0:  T0 ── T1 ── T2            past[T4] = [2, 2]     T0 and T1 precede T4, and so does T3
    chain 1:      T3 ──┴─ T4            T1 precedes T4, since past[T4, chain of T1] > position of T1

`future[node, chain]` likewise counts the nodes at or after it. For snapshot isolation a transaction is two nodes, its
start and its commit. An indeterminate transaction has clocks but no chain, as it may take effect at any later time.

All clocks are computed together. Real time and session order are running maxima, and single arcs raise some clocks
further. Both steps repeat until nothing changes, which takes few rounds because real time spreads each fact quickly.

Cost: the clocks are nodes times chains numbers, and a round takes O((nodes + arcs) * chains).
Source: vector clocks are from Fidge, 1988; one number per chain is from Jagadish, 1990.
"""

from __future__ import annotations

import heapq
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.transactions.table import Ints, Mask, mark_run_starts
from splitbrain.history.operations import NEVER

ClockRows = NDArray[np.int32]
"""Shape (nodes, chains): one vector clock in each row."""
CELLS_MAX: Final = 150_000_000
"""The maximum size of `past`: nodes times chains."""


class ContradictionError(Exception):
    """Some transactions would have to precede themselves.

    Attributes:
        nodes: Some of their nodes.
    """

    def __init__(self, nodes: Ints) -> None:
        super().__init__("transactions precede themselves")
        self.nodes = nodes


@dataclass(frozen=True, eq=False)
class Chains:
    """A division of the transactions into chains. The arrays are int64; the examples are for the module's picture.

    Attributes:
        of: (transactions,), the chain of each, or -1 for an indeterminate one: [0, 0, 0, 1, 1].
        place: (transactions,), its position in that chain: [0, 1, 2, 0, 1].
        lengths: (chains,), the length of each: [3, 2].
    """

    of: Ints
    place: Ints
    lengths: Ints


def build_time_chains(invoke: Ints, response: Ints) -> Chains:
    """Build as few chains as possible: a transaction joins one whose last member ended before it began."""
    began = invoke.tolist()
    ended = response.tolist()
    chain_of = [-1] * len(invoke)
    place = [0] * len(invoke)
    lengths: list[int] = []
    chain_ends: list[tuple[int, int]] = []  # a heap of (event at which the last member ended, chain)
    for txn in np.argsort(invoke, kind="stable").tolist():
        if ended[txn] == NEVER:
            continue
        if chain_ends and chain_ends[0][0] < began[txn]:
            _, chain = heapq.heappop(chain_ends)
        else:
            chain = len(lengths)
            lengths.append(0)
        chain_of[txn] = chain
        place[txn] = lengths[chain]
        lengths[chain] += 1
        heapq.heappush(chain_ends, (ended[txn], chain))
    return Chains(of=np.array(chain_of, np.int64), place=np.array(place, np.int64), lengths=np.array(lengths, np.int64))


def build_session_chains(session: Ints, is_acknowledged: Mask) -> Chains:
    """Build one chain per session. The transactions must be in order of invocation."""
    txns = np.flatnonzero(is_acknowledged)
    txns = txns[np.argsort(session[txns], kind="stable")]
    is_first = mark_run_starts(session[txns])
    starts = np.flatnonzero(is_first)
    chain_of = np.full(len(session), -1)
    chain_of[txns] = np.cumsum(is_first) - 1
    place = np.zeros(len(session), np.int64)
    place[txns] = np.arange(len(txns)) - starts[chain_of[txns]]
    return Chains(of=chain_of, place=place, lengths=np.diff(np.append(starts, len(txns))))


def build_single_chains(is_acknowledged: Mask) -> Chains:
    """Build one chain per transaction, for levels that prescribe no order."""
    return Chains(
        of=np.where(is_acknowledged, np.cumsum(is_acknowledged) - 1, -1),
        place=np.zeros(len(is_acknowledged), np.int64),
        lengths=np.ones(np.count_nonzero(is_acknowledged), np.int64),
    )


class _DirectedClocks:
    """The clocks of all nodes in one direction: `past`, or `future`, for which every order and arc is reversed.

    Args:
        chain: int64 (nodes,), the chain of each node, or -1.
        own_count: int64 (nodes,), how many nodes of its own chain are at or before each node.

    Attributes:
        chain_nodes: The nodes of each chain, in order. Not needed with real time, which orders the chains too.
    """

    def __init__(self, chain: Ints, own_count: Ints, chain_count: int) -> None:
        self._chain = chain
        self._own_count = own_count
        self.rows = np.zeros((len(chain), chain_count), np.int32)
        chained = np.flatnonzero(chain >= 0)
        self.rows[chained, chain[chained]] = own_count[chained]
        self.chain_nodes: list[Ints] = []

        nothing = np.zeros(0, np.int64)
        # Real time: node `_followers[i]` follows all of `_by_end[: _last_ended[i] + 1]`.
        self._by_end = nothing
        self._followers = nothing
        self._last_ended = nothing
        # The arcs, sorted by target.
        self._sources = nothing
        self._targets = nothing

    def set_real_time(self, earlier: Ints, ended: Ints, later: Ints, began: Ints) -> None:
        """Order nodes by real time.

        Args:
            earlier, ended: Nodes, and the event at which each ended.
            later, began: Nodes, and the event at which each began. Each follows all nodes that had ended by then.
        """
        by_end = np.argsort(ended, kind="stable")
        ended_count = np.searchsorted(ended[by_end], began)
        self._by_end = earlier[by_end]
        self._followers = later[ended_count > 0]
        self._last_ended = ended_count[ended_count > 0] - 1

    def add_arcs(self, sources: Ints, targets: Ints) -> None:
        sources = np.concatenate([self._sources, sources])
        targets = np.concatenate([self._targets, targets])
        by_target = np.argsort(targets, kind="stable")
        self._sources = sources[by_target]
        self._targets = targets[by_target]

    def propagate(self) -> None:
        """Propagate the clocks along real time, chains and arcs until nothing changes."""
        rose_last_round = np.ones(len(self.rows), bool)
        # Invariant: a clock counts only true predecessors. An arc can raise its target only if its source has risen
        # since the arcs were last applied.
        while rose_last_round.any():
            check_deadline()
            rose = np.zeros(len(self.rows), bool)
            if len(self._followers):
                running_max = np.maximum.accumulate(self.rows[self._by_end], axis=0)
                rose[self._raise_clocks(self._followers, running_max[self._last_ended])] = True
            for nodes in self.chain_nodes:
                running_max = np.maximum.accumulate(self.rows[nodes], axis=0)
                rose[self._raise_clocks(nodes[1:], running_max[:-1])] = True
            arcs = np.flatnonzero(rose_last_round[self._sources] | rose[self._sources])
            if len(arcs):
                targets = self._targets[arcs]
                first_of_target = np.flatnonzero(mark_run_starts(targets))
                source_max = np.maximum.reduceat(self.rows[self._sources[arcs]], first_of_target, axis=0)
                rose[self._raise_clocks(targets[first_of_target], source_max)] = True
            rose_last_round = rose

    def _raise_clocks(self, nodes: Ints, predecessors: ClockRows) -> Ints:
        """Raise the clock of each node to at least its predecessors' clocks, and return the nodes that changed.

        Raises:
            ContradictionError: A node would precede itself.
        """
        chain = self._chain[nodes]
        precedes_itself = (chain >= 0) & (predecessors[np.arange(len(nodes)), chain] >= self._own_count[nodes])
        if precedes_itself.any():
            raise ContradictionError(nodes[precedes_itself])
        old = self.rows[nodes]
        rises = np.any(predecessors > old, axis=1)
        risen: Ints = nodes[rises]
        if len(risen):
            self.rows[risen] = np.maximum(old[rises], predecessors[rises])
        return risen


class Precedence:
    """The known partial order of n transactions.

    Args:
        is_split: Whether transaction t is two nodes: its start t and its commit n + t. Otherwise it is the node t.
        times: The events at which each began and ended (or NEVER). With None, only the chains order them.
        arcs: Further pairs of ordered transactions, as sources and targets.

    Attributes:
        node_chain, node_place: int64 (nodes,), the chain of each node (or -1), and its position among the chain's
            nodes. If transactions are split, the one at place p has the nodes at 2p and 2p + 1.

    Raises:
        MemoryError: There are too many transactions and chains.
    """

    def __init__(
        self, chains: Chains, is_split: bool, times: tuple[Ints, Ints] | None, arcs: tuple[Ints, Ints] | None = None
    ) -> None:
        self.chains = chains
        self.is_split = is_split
        self.txn_count = len(chains.of)
        self.nodes_per_txn = 2 if is_split else 1
        self.chain_count = max(1, len(chains.lengths))
        if self.txn_count * self.nodes_per_txn * self.chain_count > CELLS_MAX:
            raise MemoryError

        self.node_chain = np.tile(chains.of, self.nodes_per_txn)
        self.node_place = chains.place
        if is_split:
            self.node_place = np.concatenate([2 * chains.place, 2 * chains.place + 1])
        self._chain_sizes = np.zeros(self.chain_count, np.int64)  # in nodes
        self._chain_sizes[: len(chains.lengths)] = chains.lengths * self.nodes_per_txn
        own_future = self._chain_sizes[self.node_chain] - self.node_place
        self._past = _DirectedClocks(self.node_chain, self.node_place + 1, self.chain_count)
        self._future = _DirectedClocks(self.node_chain, own_future, self.chain_count)

        txns = np.arange(self.txn_count)
        if times is None:
            self._order_by_chains()
        else:
            began, ended = times
            determinate = txns[ended != NEVER]
            commits = self.commits(determinate)
            self._past.set_real_time(commits, ended[determinate], txns, began)
            self._future.set_real_time(txns, -began, commits, -ended[determinate])
        if is_split:
            self.add_arcs(txns, self.commits(txns))
        if arcs is not None:
            earlier, later = arcs
            self.add_arcs(self.commits(earlier), later)

    def _order_by_chains(self) -> None:
        chained = np.flatnonzero(self.node_chain >= 0)
        by_chain = chained[np.lexsort((self.node_place[chained], self.node_chain[chained]))]
        for nodes in np.split(by_chain, np.cumsum(self._chain_sizes)[:-1]):
            if len(nodes) > 1:
                self._past.chain_nodes.append(nodes)
                self._future.chain_nodes.append(nodes[::-1])

    def commits(self, txns: Ints) -> Ints:
        """Return the nodes at which transactions take effect."""
        return txns + self.txn_count if self.is_split else txns

    def commit_of(self, txn: int) -> int:
        """Return the node at which one transaction takes effect."""
        return txn + self.txn_count if self.is_split else txn

    def add_arcs(self, sources: Ints, targets: Ints) -> None:
        """Add arcs between nodes. They take effect at the next `propagate`."""
        self._past.add_arcs(sources, targets)
        self._future.add_arcs(targets, sources)

    def propagate(self) -> None:
        """Bring all clocks up to date.

        Raises:
            ContradictionError: The known order has a cycle.
        """
        self._past.propagate()
        self._future.propagate()

    @property
    def past(self) -> ClockRows:
        """How many nodes of each chain are at or before each node."""
        return self._past.rows

    def find_first_after(self, nodes: Ints, chain: int) -> Ints:
        """For each node, return the position of the first node of a chain that is at or after it."""
        first: Ints = self._chain_sizes[chain] - self._future.rows[nodes, chain].astype(np.int64)
        return first

    def precedes(self, sources: Ints, targets: Ints) -> Mask:
        """Whether each source is known to precede its target."""
        chain = self.node_chain[sources]
        is_chained = chain >= 0
        result: Mask = is_chained & (self._past.rows[targets, chain] > self.node_place[sources])
        if not is_chained.all():
            # An indeterminate node is in no chain. It precedes another node if some chain has a node between them,
            # that is, if its future and the other's past overlap there.
            rest = np.flatnonzero(~is_chained)
            covered = self._future.rows[sources[rest]] + self._past.rows[targets[rest]]
            result[rest] = (covered > self._chain_sizes).any(axis=1)
        if self.is_split:  # even an indeterminate transaction starts before it commits
            result |= targets == sources + self.txn_count
        result &= sources != targets
        return result

    def compute_heights(self) -> Ints:
        """Return each node's predecessors minus its successors. Sorting by that gives a topological order."""
        heights: Ints = self._past.rows.sum(axis=1, dtype=np.int64) - self._future.rows.sum(axis=1, dtype=np.int64)
        return heights
