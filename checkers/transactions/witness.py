"""Shrinks a violation to a few transactions that violate the level regardless of all other transactions.

Removing reads and other transactions' writes only makes it easier to find an order. So a subset without an order is a
proof, if it is *closed*: it contains every possible writer of its reads. A writer may be missing only if it follows the
read, or if a writer in the subset certainly lies between the two.

Shrinking first removes transactions until each remaining one is needed, by delta debugging (Zeller and Hildebrandt,
IEEE TSE 2002). Then it looks for another proof with fewer transactions. Each subset that it tries costs one search.

Limitations: that second search covers the FIRST_WINDOW nearest transactions and ends after TRIALS_MAX subsets. So it
always finds the fewest in a history of up to eight transactions; in a longer one, a smaller proof may exist elsewhere.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np

from splitbrain.base.deadline import DeadlineExceeded
from splitbrain.checkers.transactions.committed import order_commits
from splitbrain.checkers.transactions.conditions import SearchLimitError
from splitbrain.checkers.transactions.inference import ImpossibleError
from splitbrain.checkers.transactions.possible_writers import RegisterProblem, TooManyWritersError
from splitbrain.checkers.transactions.registers import find_order
from splitbrain.checkers.transactions.table import Ints, Mask
from splitbrain.verdicts.hierarchy import COMMITTED, MONOTONIC, REAL_TIME, SESSION, UNCOMMITTED, Level

FIRST_WINDOW: Final = 60
"""In a longer history, shrinking starts from a window of this many transactions around the suspect ones."""

SUSPECTS_MAX: Final = 8
"""Windows are opened around at most this many suspect transactions."""

TRIALS_MAX: Final = 256
"""How many subsets the search for a smaller proof tries."""

NAMED_MAX: Final = 2
"""The witness of a single read includes the writers of its value if there are at most this many."""


@dataclass(frozen=True, eq=False)
class Witness:
    """Reads and transactions, as indices into `problem`, that no order at the level explains."""

    problem: RegisterProblem
    level: Level
    reads: Ints
    txns: Ints


def _split_cases(allowed: Ints, required: Ints, proof: Ints) -> Iterator[tuple[Ints, Ints]]:
    """Yield the allowed and the required transactions of each case in which a subset lacks a part of `proof`."""
    for txn in np.setdiff1d(proof, required):
        yield allowed[allowed != txn], required
        required = np.append(required, txn)


class WitnessShrinker:
    """Shrinks a violation to a witness.

    Args:
        problem: The whole history.
        level: The level that it violates.
        seconds_left: Returns the remaining time. At 0, the smallest witness so far is the result.
    """

    def __init__(self, problem: RegisterProblem, level: Level, seconds_left: Callable[[], float]) -> None:
        self._problem = problem
        self._level = level
        self.seconds_left = seconds_left
        self._writes_by_key = np.lexsort((problem.write_value, problem.write_key))
        self._sorted_keys = problem.write_key[self._writes_by_key]
        self._tried: dict[bytes, bool] = {}  # whether each subset of transactions is a proof

    def shrink(self, suspects: Ints) -> Witness:
        """Start near the suspect transactions, and remove all reads and transactions that the proof doesn't need."""
        txns = self._minimize(self._find_window(suspects), self._is_proof)
        txns = self._find_smallest_proof(txns)
        reads = self._minimize(self._find_closed_reads(txns), lambda kept: self._is_impossible(kept, txns))
        txns = self._minimize(txns, lambda kept: self._prove(reads, kept))
        if len(reads) == 1:
            txns = np.union1d(txns, self._find_writers_to_name(int(reads[0])))
        return Witness(problem=self._problem, level=self._level, reads=reads, txns=txns)

    def violates(self, witness: Witness, level: Level) -> bool:
        """Whether a witness violates another level as well."""
        if level.strength == UNCOMMITTED:
            return False
        return WitnessShrinker(self._problem, level, self.seconds_left)._prove(witness.reads, witness.txns)

    def _find_writers_to_name(self, read: int) -> Ints:
        """Return the writers of a read's value, if they are few. The proof needs none, but they help the reader."""
        problem = self._problem
        writers = problem.find_writers(read)
        if len(writers) > NAMED_MAX:
            return writers[:0]
        if self._level.order == REAL_TIME:
            writers = writers[problem.invoke[writers] < problem.response[problem.read_txn[read]]]
        return writers

    def _find_window(self, suspects: Ints) -> Ints:
        """Grow a window around the suspect transactions until it contains a violation."""
        txn_count = len(self._problem)
        centres = suspects[:SUSPECTS_MAX].tolist()
        radius = FIRST_WINDOW // 2
        while centres and 2 * radius * len(centres) < txn_count and self.seconds_left() > 0:
            window = np.unique(np.concatenate([np.arange(txn - radius, txn + radius) for txn in centres]))
            window = window[(window >= 0) & (window < txn_count)]
            if self._is_proof(window):
                return window
            radius *= 4
        return np.arange(txn_count)

    def _find_smallest_proof(self, proof: Ints) -> Ints:
        """Return the smallest proof near a proof that needs all its transactions.

        Any smaller proof lacks one of them. For the proof {a, b, c} there are three cases: it lacks a; it has a and
        lacks b; it has a and b and lacks c. A case that still contains a proof is split in the same way.
        """
        if self.seconds_left() <= 0:
            return proof
        distance = np.abs(np.arange(len(self._problem)) - proof[-1])
        nearest = np.argsort(distance, kind="stable")[:FIRST_WINDOW]
        cases = deque(_split_cases(allowed=np.union1d(nearest, proof), required=proof[:0], proof=proof))
        tried_max = len(self._tried) + TRIALS_MAX
        # Invariant: every nearby proof that is smaller than `proof` falls under one of the waiting cases.
        while cases and len(self._tried) < tried_max and self.seconds_left() > 0:
            allowed, required = cases.popleft()
            may_be_smaller = max(1, len(required)) < len(proof)
            if may_be_smaller and self._is_proof(allowed):
                other_proof = self._minimize(allowed, self._is_proof)
                proof = min(proof, other_proof, key=len)
                cases.extend(_split_cases(allowed, required, other_proof))
        return proof

    def _minimize(self, items: Ints, suffices: Callable[[Ints], bool]) -> Ints:
        """Remove ever smaller chunks of `items`, as long as the rest suffices."""
        chunk_size = len(items) // 2
        # Invariant: `items` suffices.
        while chunk_size:
            count_before = len(items)
            start = 0
            while start < len(items):
                if self.seconds_left() <= 0:
                    return items
                rest = np.concatenate([items[:start], items[start + chunk_size :]])
                if suffices(rest):
                    items = rest
                else:
                    start += chunk_size
            # One removal can enable another, so single items are tried again until none is removed.
            if chunk_size > 1 or len(items) == count_before:
                chunk_size //= 2
        return items

    # ── what is a proof ──────────────────────────────────────────────────────────────────────────────────────────────

    def _is_proof(self, txns: Ints) -> bool:
        """Whether these transactions violate the level, regardless of all other transactions."""
        subset = txns.tobytes()
        if subset not in self._tried:
            self._tried[subset] = self._is_impossible(self._find_closed_reads(txns), txns)
        return self._tried[subset]

    def _prove(self, reads: Ints, txns: Ints) -> bool:
        """Like `_is_proof`, but with exactly these reads."""
        is_kept = self._mark(txns)
        if not is_kept[self._problem.read_txn[reads]].all():
            return False
        return all(self._is_closed(read, is_kept) for read in reads.tolist()) and self._is_impossible(reads, txns)

    def _is_impossible(self, reads: Ints, txns: Ints) -> bool:
        """Whether a search shows that no order of these transactions explains these reads."""
        if not len(reads):
            return False
        try:
            part = self._problem.restrict(reads, txns, self._level)
            if self._level.strength == COMMITTED:
                order_commits(part, self._level.order)
            else:
                find_order(part, self._level, self.seconds_left)
        except ImpossibleError:
            return True
        except (SearchLimitError, TooManyWritersError, DeadlineExceeded):  # the larger witness stays
            return False
        return False

    def _mark(self, txns: Ints) -> Mask:
        is_kept = np.zeros(len(self._problem), bool)
        is_kept[txns] = True
        return is_kept

    def _find_closed_reads(self, txns: Ints) -> Ints:
        """Return the reads of `txns` whose possible writers are all among `txns`."""
        is_kept = self._mark(txns)
        reads = np.flatnonzero(is_kept[self._problem.read_txn]).tolist()
        return np.array([read for read in reads if self._is_closed(read, is_kept)], np.int64)

    def _is_closed(self, read: int, is_kept: Mask) -> bool:
        """Whether the read cannot have seen any writer that is not kept."""
        problem = self._problem
        reader = int(problem.read_txn[read])
        key = problem.read_key[read]
        start, stop = np.searchsorted(self._sorted_keys, [key, key + 1])
        writes = self._writes_by_key[start:stop]
        writes = writes[problem.write_txn[writes] != reader]
        writers = problem.write_txn[writes]
        missing = writers[(problem.write_value[writes] == problem.read_value[read]) & ~is_kept[writers]]
        if not len(missing):
            return True

        # Each missing writer must follow the read, or a kept one must have overwritten it before the read.
        overwriters = writers[is_kept[writers] & problem.ok[writers]]
        if self._level.strength <= MONOTONIC:
            overwriters = overwriters[:0]  # a read may return what was overwritten before it began
        if self._level.order == REAL_TIME:
            overwriters = overwriters[problem.response[overwriters] < problem.invoke[reader]]
            is_overwritten = problem.response[missing] < problem.invoke[overwriters].max(initial=-1)
            is_later = problem.invoke[missing] > problem.response[reader]
            return bool((is_overwritten | is_later).all())
        if self._level.order == SESSION:
            session = problem.session[reader]
            overwriters = overwriters[(problem.session[overwriters] == session) & (overwriters < reader)]
            is_overwritten = (missing < overwriters.max(initial=-1)) & problem.ok[missing]
            is_later = missing > reader
            return bool(((problem.session[missing] == session) & (is_overwritten | is_later)).all())
        return False
