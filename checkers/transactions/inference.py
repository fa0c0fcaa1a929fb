"""Derives the arcs that every valid order must have, and rules out possible writers, up to a fixpoint.

A read r sees the last write of its key before it. Let c be a possible writer of r, and w another writer of the key.

       if                                                          then
    1  c is the only possible writer                               c precedes r
    2  as in 1, and w precedes r                                   w precedes c
    3  as in 1, and w follows c                                    r precedes w
    4  c follows r, or w is between c and r                        c is ruled out
    5  snapshot isolation: writer a starts before w commits        a commits before w starts

A read without a possible writer is a violation, and so is a cycle. Only one w per chain matters: the last before r, or
the first after c.

At the weak levels only writers that are *visible* to r must precede c. A second set of clocks tracks visibility.

Cost: a pass takes a binary search for each read and chain, and a comparison for each possible writer and chain.
Source: the pruning of PolySI, VLDB 2023, with the clocks of AWDIT, PLDI 2025.
"""

from __future__ import annotations

from typing import Final, Literal

import numpy as np

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.transactions.possible_writers import INITIAL, RegisterProblem
from splitbrain.checkers.transactions.precedence import ContradictionError, Precedence
from splitbrain.checkers.transactions.table import Ints

PASSES_MAX: Final = 60
"""Stopping before the fixpoint is safe. It only leaves more to the search."""

VisibilityScope = Literal["nothing", "session", "everything"]
"""The predecessors that are certainly visible to a read."""


class ImpossibleError(Exception):
    """No order explains the history.

    Attributes:
        txns: Some of the transactions involved.
    """

    def __init__(self, txns: Ints) -> None:
        super().__init__("no order explains the history")
        self.txns = txns


class WritersByChain:
    """The acknowledged writers of each key in each chain, in order.

    The arguments of a query are int64 arrays of equal length, and the result has a transaction, or -1, for each entry.
    """

    def __init__(self, problem: RegisterProblem, precedence: Precedence) -> None:
        chains = precedence.chains
        writes = np.flatnonzero(problem.ok[problem.write_txn])
        txns = problem.write_txn[writes]
        self._chain_count = precedence.chain_count
        self._place_count = int(chains.place.max(initial=0)) + 2  # with one place beyond the end of every chain
        codes = self._encode(problem.write_key[writes], chains.of[txns], chains.place[txns])
        by_code = np.argsort(codes)
        self._codes = codes[by_code]
        self._txns = txns[by_code]
        self._key_and_chain = self._codes // self._place_count

    def find_last_before(self, key: Ints, chain: Ints, place: Ints) -> Ints:
        """Find the last writer of a key in a chain before a position."""
        return self._get_writer(key, chain, np.searchsorted(self._codes, self._encode(key, chain, place)) - 1)

    def find_first_from(self, key: Ints, chain: Ints, place: Ints) -> Ints:
        """Find the first writer of a key in a chain at or after a position."""
        return self._get_writer(key, chain, np.searchsorted(self._codes, self._encode(key, chain, place)))

    def _encode(self, key: Ints, chain: Ints, place: Ints) -> Ints:
        """Combine the three into one number that sorts by key, then by chain, then by place."""
        code: Ints = (key * self._chain_count + chain) * self._place_count + np.minimum(place, self._place_count - 1)
        return code

    def _get_writer(self, key: Ints, chain: Ints, index: Ints) -> Ints:
        """Return the writer at each index, or -1 if the index is out of range or belongs to another key or chain."""
        if not len(self._txns):
            return np.full(len(index), -1)
        is_in_range = (index >= 0) & (index < len(self._txns))
        index = np.where(is_in_range, index, 0)
        is_match = is_in_range & (self._key_and_chain[index] == key * self._chain_count + chain)
        return np.where(is_match, self._txns[index], -1)


class Inference:
    """Applies the rules. It adds arcs to `precedence`, and removes possible writers from `problem`.

    Args:
        visibility: The visibility relation, for causal consistency and parallel snapshot isolation. Without it, a
            read that sees "everything" sees all that precedes it.

    Attributes:
        is_settled: bool (reads,), whether each read has only one possible writer left.
        writer: int64 (reads,), that writer, for the reads that are settled.
    """

    def __init__(
        self, problem: RegisterProblem, precedence: Precedence, visibility: Precedence | None, scope: VisibilityScope
    ) -> None:
        self.problem = problem
        self.precedence = precedence
        self._visibility = visibility
        self._scope = scope
        self._writers = WritersByChain(problem, precedence)
        self._new_arc_count = 0
        read_count = len(problem.read_txn)
        self.is_settled = np.zeros(read_count, bool)
        self.writer = np.full(read_count, INITIAL)

        # These are int32 (reads, chains). They are kept between passes, so that a pass looks up only what has changed.
        shape = (read_count, precedence.chain_count)
        self._seen_count = np.zeros(shape, np.int32)  # how many transactions of the chain the read sees
        self._last_seen_writer = np.full(shape, -1, np.int32)  # the last of them that wrote its key, or -1
        self._first_after_writer = np.full(shape, -1, np.int32)  # the first place in the chain after the read's writer

    def run(self) -> None:
        """Apply all rules until nothing changes.

        Raises:
            ImpossibleError: The history violates the level.
        """
        try:
            # Invariant: every valid order has all arcs so far, and takes each read's writer from its remaining
            # candidates.
            for _ in range(PASSES_MAX):
                check_deadline()
                self._new_arc_count = 0
                newly_settled = self._settle_reads()
                self.precedence.propagate()
                if self._visibility is not None:
                    self._visibility.propagate()
                self._order_earlier_writers(newly_settled)
                if self._visibility is None and self._scope == "everything":
                    self._order_later_writers()
                if self.precedence.is_split:
                    self._separate_writers()
                has_dropped = self._prune_candidates()
                if not has_dropped and not self._new_arc_count:
                    return
            self.precedence.propagate()
        except ContradictionError as error:
            txns = error.nodes % max(1, len(self.problem))
            raise ImpossibleError(np.unique(txns)) from error

    def _add_arcs(self, sources: Ints, targets: Ints) -> None:
        """Add the arcs that are not known yet, each once."""
        if not len(sources):
            return
        is_new = ~self.precedence.precedes(sources, targets)
        if is_new.any():
            node_count = len(self.precedence.node_chain)
            arcs = np.unique(sources[is_new] * node_count + targets[is_new])
            self.precedence.add_arcs(arcs // node_count, arcs % node_count)
            self._new_arc_count += len(arcs)

    def _settle_reads(self) -> Ints:
        """Apply rule 1. Return the reads that now have only one possible writer."""
        problem = self.problem
        candidate_count = np.bincount(problem.candidate_read, minlength=len(problem.read_txn))
        if (candidate_count == 0).any():
            raise ImpossibleError(np.unique(problem.read_txn[candidate_count == 0]))
        newly_settled = np.flatnonzero((candidate_count == 1) & ~self.is_settled)
        self.is_settled[newly_settled] = True
        only_candidates = np.flatnonzero(candidate_count[problem.candidate_read] == 1)
        self.writer[problem.candidate_read[only_candidates]] = problem.candidate_writer[only_candidates]

        reads = newly_settled[self.writer[newly_settled] != INITIAL]
        sources = self.precedence.commits(self.writer[reads])
        targets = problem.read_txn[reads]
        self._add_arcs(sources, targets)
        if self._visibility is not None:
            self._visibility.add_arcs(sources, targets)
        return newly_settled

    def _update_last_seen_writers(self) -> tuple[Ints, Ints]:
        """Find the last visible writer for each read and chain. Return the reads and chains where it changed."""
        problem = self.problem
        chains = self.precedence.chains
        if self._scope == "nothing":
            nothing = np.zeros(0, np.int64)
            return nothing, nothing
        if self._scope == "session":
            seen_count = np.zeros_like(self._seen_count)
        else:
            clocks = self._visibility or self.precedence
            seen_count = clocks.past[problem.read_txn] // self.precedence.nodes_per_txn
        # In its own chain, a reader sees exactly the transactions before it.
        chained = np.flatnonzero(chains.of[problem.read_txn] >= 0)
        readers = problem.read_txn[chained]
        seen_count[chained, chains.of[readers]] = chains.place[readers]

        reads, chain = np.nonzero(seen_count != self._seen_count)
        self._seen_count = seen_count
        last = self._writers.find_last_before(problem.read_key[reads], chain, seen_count[reads, chain].astype(np.int64))
        has_changed = last != self._last_seen_writer[reads, chain]
        self._last_seen_writer[reads, chain] = last
        return reads[has_changed], chain[has_changed]

    def _order_earlier_writers(self, newly_settled: Ints) -> None:
        """Apply rule 2 wherever the last visible writer has changed, and to all chains of newly settled reads."""
        chain_count = self.precedence.chain_count
        changed_reads, changed_chains = self._update_last_seen_writers()
        reads = np.concatenate([changed_reads, np.repeat(newly_settled, chain_count)])
        chain = np.concatenate([changed_chains, np.tile(np.arange(chain_count), len(newly_settled))])
        other = self._last_seen_writer[reads, chain].astype(np.int64)
        writer = self.writer[reads]
        applies = self.is_settled[reads] & (other >= 0) & (other != writer)
        precedes_initial = applies & (writer == INITIAL)
        if precedes_initial.any():
            raise ImpossibleError(np.unique(self.problem.read_txn[reads[precedes_initial]]))
        self._add_arcs(self.precedence.commits(other[applies]), self.precedence.commits(writer[applies]))

    def _order_later_writers(self) -> None:
        """Apply rule 3 to the first writer in each chain after the one that was read."""
        problem = self.problem
        precedence = self.precedence
        settled = np.flatnonzero(self.is_settled)
        writer = self.writer[settled]
        has_writer = writer != INITIAL
        commit = precedence.commits(np.maximum(writer, 0))  # meaningless for the initial state, and masked below
        for chain in range(precedence.chain_count):
            # The whole chain follows the initial state.
            first_after = precedence.find_first_after(commit, chain) // precedence.nodes_per_txn
            first_after = np.where(has_writer, first_after, 0)
            is_writers_chain = has_writer & (precedence.chains.of[writer] == chain)
            first_after[is_writers_chain] = precedence.chains.place[writer[is_writers_chain]] + 1

            changed = np.flatnonzero(first_after != self._first_after_writer[settled, chain])
            if not len(changed):
                continue
            reads = settled[changed]
            places = first_after[changed]
            self._first_after_writer[reads, chain] = places
            other = self._writers.find_first_from(problem.read_key[reads], np.full(len(reads), chain), places)
            applies = (other >= 0) & (other != problem.read_txn[reads])
            self._add_arcs(problem.read_txn[reads[applies]], precedence.commits(other[applies]))

    def _prune_candidates(self) -> bool:
        """Apply rule 4. Return whether it ruled out a writer."""
        problem = self.problem
        precedence = self.precedence
        candidates = np.flatnonzero(~self.is_settled[problem.candidate_read])
        if not len(candidates):
            return False
        reads = problem.candidate_read[candidates]
        writer = problem.candidate_writer[candidates]
        is_initial = writer == INITIAL
        commit = precedence.commits(np.maximum(writer, 0))  # meaningless for the initial state, and masked below
        is_ruled_out = ~is_initial & precedence.precedes(problem.read_txn[reads], commit)
        for chain in range(precedence.chain_count):
            other = self._last_seen_writer[reads, chain]
            sees_other = (other >= 0) & (other != writer)
            is_ruled_out |= sees_other & is_initial
            undecided = np.flatnonzero(sees_other & ~is_ruled_out)
            other_commit = precedence.commits(other[undecided].astype(np.int64))
            is_ruled_out[undecided] = precedence.precedes(commit[undecided], other_commit)
        if not is_ruled_out.any():
            return False

        is_kept = np.ones(len(problem.candidate_read), bool)
        is_kept[candidates[is_ruled_out]] = False
        problem.candidate_read = problem.candidate_read[is_kept]
        problem.candidate_writer = problem.candidate_writer[is_kept]
        return True

    def _separate_writers(self) -> None:
        """Apply rule 5 to each writer and, in each chain, the last writer of its key to start before its commit."""
        problem = self.problem
        precedence = self.precedence
        writes = np.flatnonzero(problem.ok[problem.write_txn])
        txn = problem.write_txn[writes]
        key = problem.write_key[writes]
        for chain in range(precedence.chain_count):
            # The nodes of a chain alternate between starts and commits, so 3 nodes include 2 starts.
            nodes_before = precedence.past[precedence.commits(txn), chain].astype(np.int64)
            started_count = (nodes_before + 1) // 2
            is_own_chain = precedence.chains.of[txn] == chain
            started_count[is_own_chain] = precedence.chains.place[txn[is_own_chain]]
            other = self._writers.find_last_before(key, np.full(len(txn), chain), started_count)
            self._add_arcs(precedence.commits(other[other >= 0]), txn[other >= 0])
