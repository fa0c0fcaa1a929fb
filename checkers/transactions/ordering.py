"""Decides serializability and snapshot isolation where reads have several possible writers.

It searches for an order of all transactions in which every read sees the value that it returned:

1. Sort the nodes topologically by the arcs from `inference`.
2. Replay the history in that order. If every read sees its value, the order is the proof.
3. Add clauses for each read that sees another value, solve them (`conditions`), adjust the order, and go to 2.

Cost: a replay takes O(n log n) for n reads and writes. The problem is NP-complete, but few reads ever need clauses,
because the first order is nearly right.
Source: lazy clause generation is from Ohrimenko, Stuckey and Codish, 2009; the choice of writers from VeriStrong, 2026.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import numpy as np

from splitbrain.checkers.transactions.clingo_search import Arc
from splitbrain.checkers.transactions.conditions import Conditions, SearchLimitError, Statement
from splitbrain.checkers.transactions.inference import Inference
from splitbrain.checkers.transactions.possible_writers import INITIAL
from splitbrain.checkers.transactions.precedence import Precedence
from splitbrain.checkers.transactions.table import Ints

EAGER_CLAUSES_MAX: Final = 2_000
"""A read with at most this many clauses gets them all eagerly; others get only those that an order violates."""
BETWEEN_MAX: Final = 6
"""Of the writes that lie between such a read and its writer, only this many get a clause in one round."""
ROUNDS_MAX: Final = 500
NO_WRITER: Final = INITIAL - 1
"""Stands for the writer of a read that none of its possible writers precedes."""


class AdjustableOrder:
    """A topological order of the nodes of `precedence` that can be adjusted to further arcs.

    Args:
        tie_breaks: int64 (nodes,). Of two nodes with the same height, the one with the lower number here comes first.

    Attributes:
        nodes, place: int64 (nodes,), the nodes in order, and the position of each: [2, 0, 1] and [1, 2, 0].
    """

    def __init__(self, precedence: Precedence, tie_breaks: Ints) -> None:
        self._precedence = precedence
        self.nodes = np.lexsort((tie_breaks, precedence.compute_heights()))
        self.place = np.empty(len(self.nodes), np.int64)
        self.place[self.nodes] = np.arange(len(self.nodes))

    def respect(self, arcs: list[Arc]) -> None:
        """Adjust the order to these arcs. They must not form a cycle with the known ones."""
        successors: dict[int, list[int]] = {}
        for source, target in arcs:
            successors.setdefault(source, []).append(target)
        for source, target in arcs:
            if self.place[source] > self.place[target]:
                self._move_behind(source, target, successors)

    def _move_behind(self, source: int, target: int, successors: dict[int, list[int]]) -> None:
        """Move `target` behind `source`, along with the nodes between them that must follow `target`."""
        low = self.place[target]
        high = self.place[source]
        region = self.nodes[low : high + 1]
        is_moved = np.zeros(len(region), bool)
        waiting = [target]
        # Invariant: if a node is moved, so is all that is known to follow it in the region. Its successors by the new
        # arcs are moved or waiting.
        while waiting:
            node = waiting.pop()
            if not low <= self.place[node] <= high or is_moved[self.place[node] - low]:
                continue
            is_moved[self.place[node] - low] = True
            is_follower = self._precedence.precedes(np.full(len(region), node), region) & ~is_moved
            is_moved |= is_follower
            for follower in region[is_follower].tolist():
                waiting += successors.get(follower, ())
            waiting += successors.get(node, ())
        region = np.concatenate([region[~is_moved], region[is_moved]])
        self.nodes[low : high + 1] = region
        self.place[region] = np.arange(low, high + 1)


class LazyClauseSearch:
    """The search for serializability and snapshot isolation. `visibility` extends it to the weak levels.

    Args:
        inference: It must have run.
        steps_max: The work that the search may do; see `clingo_search`.

    Attributes:
        order: The current order. After `run`, it is the proof.
        happened: bool (transactions,), which take part: the acknowledged ones, and those that a read has as its writer.
    """

    def __init__(self, inference: Inference, seconds_left: Callable[[], float], steps_max: float) -> None:
        problem = inference.problem
        self.problem = problem
        self._inference = inference
        self._precedence = inference.precedence
        self.conditions = Conditions(self._precedence, seconds_left, steps_max)
        self.order = AdjustableOrder(self._precedence, np.tile(problem.invoke, self._precedence.nodes_per_txn))

        # The candidates of read r are those from `_first_candidate[r]` up to `_first_candidate[r + 1]`.
        self._first_candidate = np.searchsorted(problem.candidate_read, np.arange(len(problem.read_txn) + 1))
        self._writes_by_key = np.argsort(problem.write_key, kind="stable")
        self._sorted_keys = problem.write_key[self._writes_by_key]
        self._declared_reads: list[int] = []  # those whose choice of a writer is among the conditions
        self._is_declared = np.zeros(len(problem.read_txn), bool)
        self._chosen: set[tuple[int, int]] = set()  # the pairs of read and writer in the last solution

        settled_writers = inference.writer[inference.is_settled]
        self._certainly_happened = problem.ok.copy()
        self._certainly_happened[settled_writers[settled_writers != INITIAL]] = True
        self.happened = self._certainly_happened

    def run(self) -> None:
        """Adjust `order` until every read sees the value that it returned.

        Raises:
            UnsolvableError: No such order exists.
            SearchLimitError: The search ran out of time, steps or rounds.
        """
        # Invariant: every valid order satisfies all conditions so far. So if they have no solution, there is none.
        for _ in range(ROUNDS_MAX):
            self.happened = self._certainly_happened.copy()
            self.happened[[writer for _, writer in self._chosen if writer != INITIAL]] = True
            condition_count = len(self.conditions)
            self._replay()
            if len(self.conditions) == condition_count:
                return
            if self.conditions.is_exhausted():
                break
            self.conditions.solve(self._holds)
            self.order.respect(self.conditions.list_true_arcs())
            self._chosen = set()
            for read in self._declared_reads:
                for writer in self._list_candidates(read):
                    if self.conditions.is_true(("from", read, writer)):
                        self._chosen.add((read, writer))
        raise self._make_limit_error()

    def _make_limit_error(self) -> SearchLimitError:
        return SearchLimitError(self.conditions.describe_unsolved(range(len(self.conditions))))

    # ── the replay ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _replay(self) -> None:
        """Replay the history in the current order, and add clauses for each violation."""
        problem = self.problem
        place = self.order.place
        # Sort the writes by key, and then by the place of their commit.
        writes = self._writes_by_key[self.happened[problem.write_txn[self._writes_by_key]]]
        span = len(place) + 1
        codes = problem.write_key[writes] * span + place[self._precedence.commits(problem.write_txn[writes])]
        by_code = np.argsort(codes)
        writes = writes[by_code]

        # Each read sees the last write of its key before it, or else the initial value.
        last = np.searchsorted(codes[by_code], problem.read_key * span + place[problem.read_txn]) - 1
        sees_write = last >= 0
        sees_write[sees_write] = problem.write_key[writes[last[sees_write]]] == problem.read_key[sees_write]
        seen_value = problem.initial[problem.read_key]
        seen_value[sees_write] = problem.write_value[writes[last[sees_write]]]
        for read in np.flatnonzero(seen_value != problem.read_value).tolist():
            self._constrain_read(read)
            if self.conditions.is_exhausted():  # without real time, each read can add thousands of clauses
                raise self._make_limit_error()

        if self._precedence.is_split:
            # Under snapshot isolation, each writer of a key must start after the one before it has committed.
            earlier = problem.write_txn[writes[:-1]]
            later = problem.write_txn[writes[1:]]
            is_same_key = problem.write_key[writes[:-1]] == problem.write_key[writes[1:]]
            overlaps = is_same_key & (place[self._precedence.commits(earlier)] > place[later])
            for first, second in zip(earlier[overlaps].tolist(), later[overlaps].tolist(), strict=True):
                self._forbid_overlap(first, second)

    def _list_candidates(self, read: int) -> list[int]:
        """Return the possible writers of a read."""
        start = self._first_candidate[read]
        stop = self._first_candidate[read + 1]
        writers: list[int] = self.problem.candidate_writer[start:stop].tolist()
        return writers

    def _list_other_writers(self, read: int) -> Ints:
        """Return the other transactions that left another value at the key of a read."""
        problem = self.problem
        key = problem.read_key[read]
        start, stop = np.searchsorted(self._sorted_keys, [key, key + 1])
        writes = self._writes_by_key[start:stop]
        writers = problem.write_txn[writes[problem.write_value[writes] != problem.read_value[read]]]
        other_writers: Ints = writers[writers != problem.read_txn[read]]
        return other_writers

    # ── clauses ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _constrain_read(self, read: int) -> None:
        """Add the clauses of a read: it has a writer, and no write of another value lies between them."""
        candidates = self._list_candidates(read)
        other_writers = self._list_other_writers(read)
        is_new = not self._is_declared[read]
        self._declare_read(read)
        if is_new and len(candidates) * len(other_writers) <= EAGER_CLAUSES_MAX:
            for writer in candidates:
                self._forbid_between(read, writer, other_writers)
            return

        place = self.order.place
        other_places = place[self._precedence.commits(other_writers)]
        precedes_read = (other_places < place[self.problem.read_txn[read]]) & self.happened[other_writers]
        for writer in candidates:
            if self._chosen and (read, writer) not in self._chosen:
                continue
            between = other_writers[precedes_read & (other_places > self._get_commit_place(writer))]
            if len(between) > BETWEEN_MAX:
                half = BETWEEN_MAX // 2
                between = np.concatenate([between[:half], between[-half:]])
            self._forbid_between(read, writer, between)

    def _declare_read(self, read: int) -> None:
        """Require, once, that a read chooses one of its possible writers, and that this one happened before it."""
        if self._is_declared[read]:
            return
        self._is_declared[read] = True
        self._declared_reads.append(read)
        candidates = self._list_candidates(read)
        reader = int(self.problem.read_txn[read])
        self.conditions.add([self._reads_from(read, writer) for writer in candidates], read)
        for writer in candidates:
            if writer == INITIAL:
                continue
            self._require(read, writer, [self._precedes(self._precedence.commit_of(writer), reader)])
            if not self._certainly_happened[writer]:
                self._require(read, writer, [self._has_happened(writer)])

    def _forbid_between(self, read: int, writer: int, other_writers: Ints) -> None:
        """Require that none of `other_writers` lies between `writer` and the read, if the read chooses that writer."""
        precedence = self._precedence
        reader = int(self.problem.read_txn[read])
        writer_commit = precedence.commit_of(writer)  # unused for the initial state
        other_commits = precedence.commits(other_writers)
        is_outside = precedence.precedes(np.full(len(other_writers), reader), other_commits)
        if writer != INITIAL:
            is_outside |= precedence.precedes(other_commits, np.full(len(other_writers), writer_commit))
        for other_writer in other_writers[~is_outside].tolist():
            other_commit = precedence.commit_of(other_writer)
            literals = [self._precedes(reader, other_commit)]
            if writer != INITIAL:
                literals.append(self._precedes(other_commit, writer_commit))
            literals += self._list_not_happened(other_writer)
            self._require(read, writer, literals)

    def _forbid_overlap(self, first: int, second: int) -> None:
        """Require that one of two writers of a key commits before the other starts."""
        commit_of = self._precedence.commit_of
        literals = [self._precedes(commit_of(first), second), self._precedes(commit_of(second), first)]
        literals += self._list_not_happened(first, second)
        self.conditions.add([literal for literal in literals if literal is not None], read=-1)

    def _require(self, read: int, writer: int, literals: list[int | None]) -> None:
        """Require one of the literals if the read chooses this writer. None is a literal known to be false."""
        possible = [literal for literal in literals if literal is not None]
        self.conditions.add([-self._reads_from(read, writer), *possible], read)

    # ── literals ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _reads_from(self, read: int, writer: int) -> int:
        return self.conditions.number(("from", read, writer))

    def _has_happened(self, txn: int) -> int:
        return self.conditions.number(("happened", txn, 0))

    def _list_not_happened(self, *txns: int) -> list[int]:
        """Return the literal "it did not happen" for each of these transactions for which that is possible."""
        return [-self._has_happened(txn) for txn in txns if not self._certainly_happened[txn]]

    def _precedes(self, source: int, target: int) -> int | None:
        """Return the literal "source precedes target", or None if the opposite is known."""
        if self._precedence.precedes(np.array([target]), np.array([source]))[0]:
            return None
        return self.conditions.number(("arc", source, target))

    # ── truth values in the current order ────────────────────────────────────────────────────────────────────────────

    def _holds(self, statement: Statement) -> bool:
        kind, first, second = statement
        if kind == "arc":
            return bool(self.order.place[first] < self.order.place[second])
        if kind == "happened":
            return bool(self.happened[first])
        return self._find_nearest_writer(first) == second

    def _get_commit_place(self, writer: int) -> int:
        if writer == INITIAL:
            return -1
        return int(self.order.place[self._precedence.commit_of(writer)])

    def _find_nearest_writer(self, read: int) -> int:
        """Return the last possible writer that precedes a read, or NO_WRITER."""
        reader_place = int(self.order.place[self.problem.read_txn[read]])
        nearest = NO_WRITER
        nearest_place = -2  # even before the initial state
        for writer in self._list_candidates(read):
            place = self._get_commit_place(writer)
            if nearest_place < place < reader_place and (writer == INITIAL or self.happened[writer]):
                nearest = writer
                nearest_place = place
        return nearest
