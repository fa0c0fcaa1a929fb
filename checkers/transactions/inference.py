"""Derives the arcs that every valid order must have, and rules out possible writers, up to a fixpoint.

A read r sees the last write of its key before it. Let c be a possible writer of r, and w another writer of the key.

       if                                                          then
    1  c is the only possible writer                               c precedes r
    2  as in 1, and w precedes r                                   w precedes c
    3  as in 1, and w follows c                                    r precedes w
    4  c follows r, or w is between c and r                        c is ruled out
    5  snapshot isolation: writer a starts before w commits        a commits before w starts

A read without a possible writer is a violation, and so is a cycle. Only one w per chain matters: the last before r, or
the first after c. (The pruning of PolySI, VLDB 2023, with the clocks of AWDIT, PLDI 2025.)

At the weak levels only writers that are *visible* to r must precede c. A second set of clocks tracks visibility.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

import numpy as np

from splitbrain.checkers.transactions.possible_writers import INITIAL, RegisterProblem
from splitbrain.checkers.transactions.precedence import ContradictionError, Mask, Precedence
from splitbrain.checkers.transactions.table import Ints
from splitbrain.harness.base.deadline import checkpoint

PASSES_MAX: Final = 60


class ImpossibleError(Exception):
    """No order explains the history.

    Attributes:
        txns: Some of the transactions involved.
    """

    def __init__(self, txns: Ints) -> None:
        super().__init__("no order explains the history")
        self.txns = txns


class WritersByChain:
    """The acknowledged writers of each key in each chain, in order."""

    def __init__(self, problem: RegisterProblem, precedence: Precedence) -> None:
        chains = precedence.chains
        writes = np.flatnonzero(problem.ok[problem.write_txn])
        txn = problem.write_txn[writes]
        key = problem.write_key[writes]
        self._width = precedence.width
        self._length = int(chains.place.max(initial=0)) + 2
        code = (key * self._width + chains.of[txn]) * self._length + chains.place[txn]
        order = np.argsort(code)
        self._codes = code[order]
        self.txn = txn[order]
        self._groups = self._codes // self._length

    def last_before(self, key: Ints, chain: Ints, place: Ints) -> Ints:
        """Find the last writer of a key in a chain before a position, or -1.

        Args:
            key, chain, place: Arrays of equal length, with one entry per query.
        """
        return self._get_writer(key, chain, np.searchsorted(self._codes, self._encode(key, chain, place)) - 1)

    def first_from(self, key: Ints, chain: Ints, place: Ints) -> Ints:
        """Find the first writer of a key in a chain at or after a position, or -1.

        Args:
            key, chain, place: Arrays of equal length, with one entry per query.
        """
        return self._get_writer(key, chain, np.searchsorted(self._codes, self._encode(key, chain, place)))

    def _encode(self, key: Ints, chain: Ints, place: Ints) -> Ints:
        code: Ints = (key * self._width + chain) * self._length + np.minimum(place, self._length - 1)
        return code

    def _get_writer(self, key: Ints, chain: Ints, at: Ints) -> Ints:
        if not len(self.txn):
            return np.full(len(at), -1)
        inside = (at >= 0) & (at < len(self.txn))
        at = np.where(inside, at, 0)
        return np.where(inside & (self._groups[at] == key * self._width + chain), self.txn[at], -1)


@dataclass(eq=False)
class Inference:
    """Applies the rules. It adds arcs to `precedence`, and removes possible writers from `problem`.

    Attributes:
        visible: What each transaction sees, for causal consistency and parallel snapshot isolation.
        sees: What a read certainly sees: "nothing", its "session", or "everything" that precedes it.
        single: Whether each read has only one possible writer left. `writer` then names it.
    """

    problem: RegisterProblem
    precedence: Precedence
    visible: Precedence | None = None
    sees: str = "everything"
    single: Mask = field(init=False)

    def __post_init__(self) -> None:
        problem = self.problem
        self.single = np.zeros(len(problem.read_txn), bool)
        self.writer = np.full(len(problem.read_txn), INITIAL)
        self.writers = WritersByChain(problem, self.precedence)
        self._bounds = np.zeros((len(problem.read_txn), self.precedence.width), np.int32)
        self._last = np.full(self._bounds.shape, -1, np.int32)
        self._since = np.full(self._bounds.shape, -1, np.int32)
        self._added = 0

    def run(self) -> None:
        """Apply all rules until nothing changes.

        Raises:
            ImpossibleError: the history breaks the level.
        """
        try:
            for _ in range(PASSES_MAX):
                checkpoint()
                self._added = 0
                fresh = self._settle_single()
                self.precedence.settle()
                if self.visible is not None:
                    self.visible.settle()
                changed = self._update_last_writers()
                self._order_writers(fresh, changed)
                if self.precedence.split:
                    self._keep_apart()
                if not self._drop_options() and not self._added:
                    return
            self.precedence.settle()
        except ContradictionError as error:
            raise ImpossibleError(np.unique(error.nodes % max(1, len(self.problem)))) from error

    def _add(self, sources: Ints, targets: Ints) -> None:
        """Add the arcs that are not known yet."""
        if not len(sources):
            return
        new = ~self.precedence.precedes(sources, targets)
        if new.any():
            nodes = len(self.precedence.chain)
            arcs = np.unique(sources[new] * nodes + targets[new])
            self.precedence.add(arcs // nodes, arcs % nodes)
            self._added += len(arcs)

    def _settle_single(self) -> Ints:
        """Apply rule 1. Return the reads that have just come down to one possible writer."""
        p = self.problem
        count = np.bincount(p.option_read, minlength=len(p.read_txn))
        if (count == 0).any():
            raise ImpossibleError(np.unique(p.read_txn[count == 0]))
        fresh = np.flatnonzero((count == 1) & ~self.single)
        self.single[fresh] = True
        only = np.flatnonzero(count[p.option_read] == 1)
        self.writer[p.option_read[only]] = p.option_writer[only]
        real = fresh[self.writer[fresh] != INITIAL]
        sources = self.precedence.commit(self.writer[real])
        targets = p.read_txn[real]
        self._add(sources, targets)
        if self.visible is not None and self.sees == "everything":
            self.visible.add(sources, targets)
        return fresh

    def _update_last_writers(self) -> tuple[Ints, Ints]:
        """Find the last visible writer for each read and chain. Return the reads and chains where it changed."""
        p = self.problem
        precedence = self.precedence
        steps = precedence.steps
        chains = precedence.chains
        if self.sees == "nothing":
            return p.read_txn[:0], p.read_txn[:0]
        own = np.flatnonzero(chains.of[p.read_txn] >= 0)
        if self.sees == "session":
            bounds = np.zeros_like(self._bounds)
        else:
            bounds = (precedence if self.visible is None else self.visible).past[p.read_txn] // steps
        bounds[own, chains.of[p.read_txn[own]]] = chains.place[p.read_txn[own]]
        reads, chain = np.nonzero(bounds != self._bounds)
        self._bounds = bounds
        last = self.writers.last_before(p.read_key[reads], chain, bounds[reads, chain].astype(np.int64))
        moved = last != self._last[reads, chain]
        self._last[reads, chain] = last
        return reads[moved], chain[moved]

    def _order_writers(self, fresh: Ints, changed: tuple[Ints, Ints]) -> None:
        """Apply rules 2 and 3."""
        p = self.problem
        precedence = self.precedence
        width = self.precedence.width
        reads = np.concatenate([changed[0], np.repeat(fresh, width)])
        chain = np.concatenate([changed[1], np.tile(np.arange(width), len(fresh))])
        other = self._last[reads, chain].astype(np.int64)
        writer = self.writer[reads]
        applies = self.single[reads] & (other >= 0) & (other != writer)
        if (applies & (writer == INITIAL)).any():
            raise ImpossibleError(np.unique(p.read_txn[reads[applies & (writer == INITIAL)]]))
        self._add(precedence.commit(other[applies]), precedence.commit(writer[applies]))
        if self.visible is not None or self.sees != "everything":
            return
        self._order_later_writers()

    def _order_later_writers(self) -> None:
        """Apply rule 3 to the first writer in each chain after the one that was read."""
        p = self.problem
        precedence = self.precedence
        single = np.flatnonzero(self.single)
        writer = self.writer[single]
        known = writer != INITIAL
        node = precedence.commit(np.maximum(writer, 0))
        for chain in range(precedence.width):
            since = np.where(known, precedence.first_after(node, chain) // precedence.steps, 0)
            same = known & (precedence.chains.of[writer] == chain)
            since[same] = precedence.chains.place[writer[same]] + 1
            changed = np.flatnonzero(since != self._since[single, chain])
            if not len(changed):
                continue
            reads = single[changed]
            self._since[reads, chain] = since[changed]
            other = self.writers.first_from(p.read_key[reads], np.full(len(reads), chain), since[changed])
            applies = (other >= 0) & (other != p.read_txn[reads])
            self._add(p.read_txn[reads[applies]], precedence.commit(other[applies]))

    def _drop_options(self) -> bool:
        """Apply rule 4. Return whether it ruled out a writer."""
        p = self.problem
        precedence = self.precedence
        ambiguous = np.flatnonzero(~self.single[p.option_read])
        if not len(ambiguous):
            return False
        reads = p.option_read[ambiguous]
        writer = p.option_writer[ambiguous]
        real = writer != INITIAL
        node = precedence.commit(np.maximum(writer, 0))
        ruled_out = real & precedence.precedes(p.read_txn[reads], node)
        for chain in range(precedence.width):
            last = self._last[reads, chain]
            has_other = (last >= 0) & (last != writer)
            ruled_out |= has_other & ~real
            at = np.flatnonzero(has_other & real & ~ruled_out)
            ruled_out[at] = precedence.precedes(node[at], precedence.commit(last[at].astype(np.int64)))
        if not ruled_out.any():
            return False
        kept = np.ones(len(p.option_read), bool)
        kept[ambiguous[ruled_out]] = False
        p.option_read, p.option_writer = p.option_read[kept], p.option_writer[kept]
        return True

    def _keep_apart(self) -> None:
        """Apply rule 5."""
        p = self.problem
        precedence = self.precedence
        writes = np.flatnonzero(p.ok[p.write_txn])
        txn = p.write_txn[writes]
        key = p.write_key[writes]
        place = precedence.chains.place
        of = precedence.chains.of
        for chain in range(precedence.width):
            started = (precedence.past[txn + len(p), chain].astype(np.int64) + 1) // 2
            own = of[txn] == chain
            started[own] = place[txn[own]]
            other = self.writers.last_before(key, np.full(len(txn), chain), started)
            applies = other >= 0
            self._add(precedence.commit(other[applies]), txn[applies])
