"""Shrinks a violation to a few transactions that break the level whatever all others did.

Removing reads and foreign writes only makes it easier to find an order. So a subset without an order is a proof, if it
is *closed*: it contains every possible writer of its reads. A writer may be missing only if it follows the read,
or if a writer in the subset certainly lies between the two.

Shrinking first removes transactions until each remaining one is needed. Then it looks for another proof with fewer
transactions.

Limits: that second search covers the FIRST_WINDOW nearest transactions and ends after TRIALS_MAX subsets. So it always
finds the fewest in a history of up to eight transactions; in a longer one, a smaller proof may exist elsewhere.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np

from splitbrain.checkers.transactions.committed import order_commits
from splitbrain.checkers.transactions.conditions import OpenConditionsError
from splitbrain.checkers.transactions.inference import ImpossibleError
from splitbrain.checkers.transactions.possible_writers import RegisterProblem, TooManyError
from splitbrain.checkers.transactions.precedence import Mask
from splitbrain.checkers.transactions.registers import find_order
from splitbrain.checkers.transactions.table import Ints
from splitbrain.harness.base.deadline import TimeIsUp
from splitbrain.harness.history.levels import COMMITTED, MONOTONIC, REAL_TIME, SESSION, UNCOMMITTED, Level

FIRST_WINDOW: Final = 60
"""In a longer history, shrinking starts from a window of this many transactions around the blamed ones."""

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


def _divide(allowed: Ints, required: Ints, proof: Ints) -> Iterator[tuple[Ints, Ints]]:
    """Yield the allowed and the required transactions of each case in which a subset lacks a part of `proof`."""
    for txn in np.setdiff1d(proof, required):
        yield allowed[allowed != txn], required
        required = np.append(required, txn)


class Shrinking:
    """Shrinks a violation to a witness.

    Args:
        problem: The whole history.
        level: The level that it breaks.
        seconds_left: Returns the remaining time. At 0, the smallest witness so far is the result.
    """

    def __init__(self, problem: RegisterProblem, level: Level, seconds_left: Callable[[], float]) -> None:
        self.problem = problem
        self.level = level
        self.seconds_left = seconds_left
        order = np.lexsort((problem.write_value, problem.write_key))
        self._writes = order
        self._keys = problem.write_key[order]
        self._tried: dict[bytes, bool] = {}

    def witness(self, blamed: Ints) -> Witness:
        """Start near the blamed transactions, and remove all reads and transactions that the proof doesn't need."""
        txns = self._find_fewest(self._minimize(self._find_window(blamed), self._is_proof))
        reads = self._minimize(self._find_closed_reads(txns), lambda kept: self._is_impossible(kept, txns))
        txns = self._minimize(txns, lambda kept: self._are_closed(reads, kept) and self._is_impossible(reads, kept))
        if len(reads) == 1 and len(writers := self.problem.find_writers(int(reads[0]))) <= NAMED_MAX:
            if self.level.order == REAL_TIME:
                writers = writers[self.problem.invoke[writers] < self.problem.response[self.problem.read_txn[reads]]]
            txns = np.union1d(txns, writers)  # not needed as a proof, but they make it easy to understand
        return Witness(self.problem, self.level, reads, txns)

    def breaks(self, witness: Witness, level: Level) -> bool:
        """Whether a witness breaks another level as well."""
        if level.strength == UNCOMMITTED:
            return False
        other = Shrinking(self.problem, level, self.seconds_left)
        return other._are_closed(witness.reads, witness.txns) and other._is_impossible(witness.reads, witness.txns)

    def _find_window(self, blamed: Ints) -> Ints:
        """Grow a window around the blamed transactions until it contains a violation."""
        everyone = np.arange(len(self.problem))
        blamed = blamed[:8]
        radius = FIRST_WINDOW // 2
        while len(blamed) and 2 * radius * len(blamed) < len(everyone) and self.seconds_left() > 0:
            near = np.unique(np.concatenate([np.arange(txn - radius, txn + radius) for txn in blamed.tolist()]))
            near = near[(near >= 0) & (near < len(everyone))]
            if self._is_proof(near):
                return near
            radius *= 4
        return everyone

    def _find_fewest(self, proof: Ints) -> Ints:
        """Return the smallest proof near a proof that needs all its transactions.

        Any smaller proof lacks one of them. For the proof {a, b, c} there are three cases: it lacks a; it has a and
        lacks b; it has a and b and lacks c. A case that still contains a proof is divided in the same way.
        """
        if self.seconds_left() <= 0:
            return proof
        nearest = np.argsort(np.abs(np.arange(len(self.problem)) - proof[-1]), kind="stable")[:FIRST_WINDOW]
        cases = deque(_divide(np.union1d(nearest, proof), proof[:0], proof))
        trials_end = len(self._tried) + TRIALS_MAX
        while cases and len(self._tried) < trials_end and self.seconds_left() > 0:
            allowed, required = cases.popleft()
            if max(1, len(required)) < len(proof) and self._is_proof(allowed):
                other = self._minimize(allowed, self._is_proof)
                proof = min(proof, other, key=len)
                cases.extend(_divide(allowed, required, other))
        return proof

    def _is_proof(self, txns: Ints) -> bool:
        """Whether these transactions break the level, whatever all others did."""
        if (subset := txns.tobytes()) not in self._tried:
            self._tried[subset] = self._is_impossible(self._find_closed_reads(txns), txns)
        return self._tried[subset]

    def _minimize(self, items: Ints, test: Callable[[Ints], bool]) -> Ints:
        """Remove chunks of `items` as long as the rest passes the test (delta debugging: Zeller, 2002)."""
        size = len(items) // 2
        while size:
            start = 0
            length = len(items)
            while start < len(items):
                if self.seconds_left() <= 0:
                    return items
                rest = np.concatenate([items[:start], items[start + size :]])
                if test(rest):
                    items = rest
                else:
                    start += size
            size = size // 2 or int(len(items) < length)  # one removal can enable another
        return items

    def _is_impossible(self, reads: Ints, txns: Ints) -> bool:
        if not len(reads):
            return False
        try:
            part = self.problem.part(reads, txns, self.level)
            if self.level.strength == COMMITTED:
                order_commits(part, self.level.order)
            else:
                find_order(part, self.level, self.seconds_left)
        except ImpossibleError:
            return True
        except (OpenConditionsError, TooManyError, TimeIsUp):  # the larger witness stays
            return False
        return False

    def _find_closed_reads(self, txns: Ints) -> Ints:
        """Return the reads of `txns` whose possible writers are all among `txns`."""
        kept = np.zeros(len(self.problem), bool)
        kept[txns] = True
        reads = np.flatnonzero(kept[self.problem.read_txn])
        closed: Ints = reads[np.array([self._is_closed(read, kept) for read in reads.tolist()], bool)]
        return closed

    def _are_closed(self, reads: Ints, txns: Ints) -> bool:
        kept = np.zeros(len(self.problem), bool)
        kept[txns] = True
        return bool(kept[self.problem.read_txn[reads]].all()) and all(
            self._is_closed(read, kept) for read in reads.tolist()
        )

    def _is_closed(self, read: int, kept: Mask) -> bool:
        """Whether all possible writers of a read are kept."""
        p = self.problem
        reader = int(p.read_txn[read])
        low, high = np.searchsorted(self._keys, [p.read_key[read], p.read_key[read] + 1])
        writes = self._writes[low:high]
        writers = p.write_txn[writes]
        missing = writers[(p.write_value[writes] == p.read_value[read]) & ~kept[writers] & (writers != reader)]
        if not len(missing):
            return True
        others = writers[kept[writers] & p.ok[writers] & (writers != reader)]
        if self.level.strength <= MONOTONIC:
            others = others[:0]  # a read may return what was overwritten before it began
        if self.level.order == REAL_TIME:
            before = others[p.response[others] < p.invoke[reader]]
            latest = int(p.invoke[before].max(initial=-1))
            return bool(((p.response[missing] < latest) | (p.invoke[missing] > p.response[reader])).all())
        if self.level.order == SESSION:
            own = p.session[missing] == p.session[reader]
            before = others[(p.session[others] == p.session[reader]) & (others < reader)]
            latest = int(before.max(initial=-1))
            return bool((own & (((missing < latest) & p.ok[missing]) | (missing > reader))).all())
        return False
