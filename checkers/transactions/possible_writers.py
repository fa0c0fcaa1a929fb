"""Finds the transactions that may have written the value of each read.

A read of a register returns the value of the last write before it. If several transactions left that value at the key,
each of them is a possible writer. So is the initial state, if it has that value.

Real time rules out most of them: those that began after the read ended, and those that were certainly overwritten
before it began. Cost: O(n log n) for n micro-operations, plus sorting the pairs of a read and a possible writer.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from splitbrain.checkers.transactions.facts import Facts
from splitbrain.checkers.transactions.table import Ints, Mask, concat_ranges, mark_run_starts
from splitbrain.history.operations import FAIL, NEVER, OK
from splitbrain.verdicts.hierarchy import COMMITTED, MONOTONIC, REAL_TIME, Level

INITIAL: Final = -1
"""Stands for the initial state in a column of writers."""
CANDIDATES_MAX: Final = 30_000_000
"""A *candidate* is a pair of a read and one of its possible writers."""


class TooManyWritersError(Exception):
    """There are too many possible writers; the message says how many."""


@dataclass(eq=False)
class RegisterProblem:
    """The transactions that did not fail, their external reads, and their final writes. All but `ok` are int64.

    If transactions 0 and 1 both write x = 5, and transaction 2 reads that:

        write_txn    [0, 1]      read_txn    [2]      candidate_read    [0, 0]
        write_key    [0, 0]      read_key    [0]      candidate_writer  [0, 1]
        write_value  [5, 5]      read_value  [5]

    Attributes:
        rows: (transactions,), rows of the table, ascending. The other columns name a transaction by its index here.
        invoke, response: (transactions,), event indices. The response of an indeterminate transaction is NEVER.
        session, ok: (transactions,), the session's code, and whether the transaction was acknowledged.
        read_txn, read_key, read_value, read_micro_op: (reads,), those before any own write of the key, sorted by key.
        read_place: (reads,), the position of the micro-op in its transaction. All reads of one scan share it.
        write_txn, write_key, write_value: (writes,), the last write of each transaction to each key.
        initial: (keys,), the code of each key's initial value.
        candidate_read, candidate_writer: (options,), each read with each of its possible writers, sorted by read.
    """

    rows: Ints
    invoke: Ints
    response: Ints
    session: Ints
    ok: Mask
    read_txn: Ints
    read_key: Ints
    read_value: Ints
    read_micro_op: Ints
    read_place: Ints
    write_txn: Ints
    write_key: Ints
    write_value: Ints
    initial: Ints
    candidate_read: Ints = field(default_factory=lambda: np.zeros(0, np.int64))
    candidate_writer: Ints = field(default_factory=lambda: np.zeros(0, np.int64))

    def __len__(self) -> int:
        return len(self.rows)

    def walk_writes(self) -> Iterator[tuple[int, int, int]]:
        """Yield each write as (transaction, key, value)."""
        return zip(self.write_txn.tolist(), self.write_key.tolist(), self.write_value.tolist(), strict=True)

    def find_writers(self, read: int) -> Ints:
        """Return all other transactions that left the value which a read returned."""
        is_same = (self.write_key == self.read_key[read]) & (self.write_value == self.read_value[read])
        writers: Ints = self.write_txn[is_same & (self.write_txn != self.read_txn[read])]
        return writers

    def restrict(self, reads: Ints, txns: Ints, level: Level) -> RegisterProblem:
        """Keep only some reads and transactions, and find their possible writers at a level again.

        Args:
            reads: Indices of reads; each belongs to one of `txns`.
            txns: Indices of transactions, ascending.
        """
        renumbered = np.full(len(self), -1)
        renumbered[txns] = np.arange(len(txns))
        # Writes of keys that no client reads stay too, because they conflict at snapshot isolation.
        writes = np.flatnonzero(renumbered[self.write_txn] >= 0)
        part = RegisterProblem(
            rows=self.rows[txns],
            invoke=self.invoke[txns],
            response=self.response[txns],
            session=self.session[txns],
            ok=self.ok[txns],
            read_txn=renumbered[self.read_txn[reads]],
            read_key=self.read_key[reads],
            read_value=self.read_value[reads],
            read_micro_op=self.read_micro_op[reads],
            read_place=self.read_place[reads],
            write_txn=renumbered[self.write_txn[writes]],
            write_key=self.write_key[writes],
            write_value=self.write_value[writes],
            initial=self.initial,
        )
        part.find_candidates(level)
        return part

    def find_candidates(self, level: Level) -> None:
        """Fill in the possible writers.

        Raises:
            TooManyWritersError: The reads have more than CANDIDATES_MAX possible writers in total.
        """
        if level.strength == COMMITTED:
            return  # any writer suffices there, so `committed` needs no list of them
        respects_real_time = level.order == REAL_TIME
        # One number for each key and value, so that a binary search finds the writes that match a read.
        values, ranks = np.unique(np.concatenate([self.write_value, self.read_value]), return_inverse=True)
        write_code = self.write_key * len(values) + ranks[: len(self.write_value)]
        read_code = self.read_key * len(values) + ranks[len(self.write_value) :]
        may_be_initial = self.read_value == self.initial[self.read_key]

        read_parts = []
        writer_parts = []
        # An indeterminate write may take effect at any later time, so it is never known to be overwritten.
        for is_acknowledged in (True, False):
            writes = np.flatnonzero(self.ok[self.write_txn] == is_acknowledged)
            writes = writes[np.lexsort((self.response[self.write_txn[writes]], write_code[writes]))]
            # The candidates of read r are writes[low[r] : high[r]].
            if is_acknowledged and respects_real_time:
                overwritten_at = self._find_latest_overwrites()
                may_be_initial &= overwritten_at < 0
                low, high = self._bound_by_time(writes, write_code[writes], read_code, overwritten_at)
            else:
                low = np.searchsorted(write_code[writes], read_code)
                high = np.searchsorted(write_code[writes], read_code, side="right")
            counts = np.maximum(high - low, 0)
            total = int(counts.sum())
            if total > CANDIDATES_MAX:
                raise TooManyWritersError(f"{len(self.read_txn):,} reads have {total:,} possible writers")
            read_parts.append(np.repeat(np.arange(len(counts)), counts))
            writer_parts.append(self.write_txn[writes[concat_ranges(low, counts)]])
        initial_reads = np.flatnonzero(may_be_initial)
        reads = np.concatenate([*read_parts, initial_reads])
        writers = np.concatenate([*writer_parts, np.full(len(initial_reads), INITIAL)])

        is_possible = writers != self.read_txn[reads]
        if respects_real_time:
            is_possible &= (writers == INITIAL) | (self.invoke[writers] < self.response[self.read_txn[reads]])
        reads = reads[is_possible]
        writers = writers[is_possible]
        by_read = np.lexsort((writers, reads))
        self.candidate_read = reads[by_read]
        self.candidate_writer = writers[by_read]

    def _find_latest_overwrites(self) -> Ints:
        """For each read, return the latest start among the writers of its key that ended before it began, or -1.

        A write that ended before that point was certainly overwritten. Example: with writes during events 0-1 and 2-3,
        a read that begins at 4 gets 2, which rules out the first write.
        """
        writes = np.flatnonzero(self.ok[self.write_txn])
        if not len(writes):
            return np.full(len(self.read_txn), -1)
        writes = writes[np.lexsort((self.response[self.write_txn[writes]], self.write_key[writes]))]
        key = self.write_key[writes]
        began = self.invoke[self.write_txn[writes]]
        ended = self.response[self.write_txn[writes]]

        # In key * span + event, each key begins above all events of the keys before. So one running maximum and one
        # binary search serve all keys.
        span = int(self.invoke.max()) + int(ended.max()) + 2
        latest_start = np.maximum.accumulate(key * span + began)
        last_ended = np.searchsorted(key * span + ended, self.read_key * span + self.invoke[self.read_txn]) - 1
        is_same_key = (last_ended >= 0) & (key[last_ended] == self.read_key)
        return np.where(is_same_key, latest_start[last_ended] - self.read_key * span, -1)

    def _bound_by_time(self, writes: Ints, codes: Ints, read_code: Ints, overwritten_at: Ints) -> tuple[Ints, Ints]:
        """For each read, return the start and the end of a slice of `writes` that has all which real time allows.

        Args:
            writes, codes: The acknowledged writes and their codes, sorted by code and then by completion.
            read_code, overwritten_at: (reads,), the code of each, and the result of `_find_latest_overwrites`.
        """
        began = self.invoke[self.write_txn[writes]]
        ended = self.response[self.write_txn[writes]]
        span = int(ended.max(initial=0)) + int(self.response[self.ok].max(initial=0)) + 2
        # The slice begins with the first write that is not certainly overwritten.
        low = np.searchsorted(codes * span + ended, read_code * span + np.maximum(overwritten_at, 0))
        # It ends where all remaining writes began after the read had ended.
        earliest_remaining = np.minimum.accumulate((codes * span + began)[::-1])[::-1]
        high = np.searchsorted(earliest_remaining, read_code * span + self.response[self.read_txn])
        return low, high


def build_problem(facts: Facts, level: Level) -> RegisterProblem:
    """Collect all reads and writes of registers, and find the possible writers at a level.

    Raises:
        TooManyWritersError: The reads have more than CANDIDATES_MAX possible writers in total.
    """
    table = facts.table
    rows = np.flatnonzero(table.status != FAIL)
    renumbered = np.full(len(table), -1)
    renumbered[rows] = np.arange(len(rows))
    is_ok = table.status[rows] == OK

    reads = facts.list_register_reads()
    # Equal reads of a key are merged, except at monotonic atomic view: there the second one may have to see more.
    if level.strength != MONOTONIC:
        reads = reads[np.lexsort((reads, table.micro_op_value[reads], facts.group[reads]))]
        reads = reads[mark_run_starts(facts.group[reads]) | mark_run_starts(table.micro_op_value[reads])]
    reads = reads[
        np.lexsort((reads, table.micro_op_key[reads]))
    ]  # binary searches are faster if they come sorted by key

    writes = facts.list_last_writes()
    writes = np.sort(writes[~facts.is_list[table.micro_op_key[writes]] & (facts.micro_op_status[writes] != FAIL)])
    problem = RegisterProblem(
        rows=rows,
        invoke=table.invoke[rows],
        response=np.where(is_ok, table.response[rows], NEVER),
        session=table.session[rows].astype(np.int64),
        ok=is_ok,
        read_txn=renumbered[table.micro_op_txn[reads]],
        read_key=table.micro_op_key[reads].astype(np.int64),
        read_value=table.micro_op_value[reads],
        read_micro_op=reads,
        read_place=table.places(reads),
        write_txn=renumbered[table.micro_op_txn[writes]],
        write_key=table.micro_op_key[writes].astype(np.int64),
        write_value=table.micro_op_value[writes],
        initial=facts.initial_code,
    )
    problem.find_candidates(level)
    return problem
