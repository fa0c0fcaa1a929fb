"""Finds the transactions that may have written the value of each read.

A read of a register returns the value of the last write before it. If several transactions left that value at the key,
each of them is a possible writer. So is the initial state, if it has that value.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

import numpy as np

from splitbrain.checkers.transactions.facts import Facts, concat_ranges
from splitbrain.checkers.transactions.precedence import Mask
from splitbrain.checkers.transactions.table import READ, Ints
from splitbrain.harness.history.levels import COMMITTED, MONOTONIC, REAL_TIME, Level
from splitbrain.harness.history.operations import FAIL, NEVER, OK

INITIAL: Final = -1
"""Stands for the initial state in a column of writers."""
OPTIONS_MAX: Final = 30_000_000


class TooManyError(Exception):
    """There are too many possible writers; the message says how many."""


@dataclass(eq=False)
class RegisterProblem:
    """The transactions that did not fail, their external reads, and their final writes.

    Attributes:
        rows: Rows of the table, in order of invocation. The other columns name a transaction by its index in `rows`.
        invoke, response: Event indices; the response of an indeterminate transaction is NEVER.
        session, ok: The session's code, and whether the transaction was acknowledged.
        read_txn, read_key, read_value, read_step: Reads that precede any own write of the key, sorted by key.
        read_place: The position of the step in its transaction. All reads of one scan share it.
        write_txn, write_key, write_value: The last write of each transaction to each key.
        initial: The code of each key's initial value.
        option_read, option_writer: Pairs of a read and one of its possible writers, sorted by read.
    """

    rows: Ints
    invoke: Ints
    response: Ints
    session: Ints
    ok: Mask
    read_txn: Ints
    read_key: Ints
    read_value: Ints
    read_step: Ints
    read_place: Ints
    write_txn: Ints
    write_key: Ints
    write_value: Ints
    initial: Ints
    option_read: Ints = field(default_factory=lambda: np.zeros(0, np.int64))
    option_writer: Ints = field(default_factory=lambda: np.zeros(0, np.int64))

    def __len__(self) -> int:
        return len(self.rows)

    def find_writers(self, read: int) -> Ints:
        """Return all other transactions that left the value which a read returned."""
        same = (self.write_key == self.read_key[read]) & (self.write_value == self.read_value[read])
        writers: Ints = self.write_txn[same & (self.write_txn != self.read_txn[read])]
        return writers

    def part(self, reads: Ints, txns: Ints, level: Level) -> RegisterProblem:
        """Restrict the problem to some reads and transactions, and find their possible writers again.

        Args:
            reads: Indices of reads; each belongs to one of `txns`.
            txns: Indices of transactions, ascending.
            level: The level to judge.
        """
        renumbered = np.full(len(self), -1)
        renumbered[txns] = np.arange(len(txns))
        writes = np.flatnonzero(
            renumbered[self.write_txn] >= 0
        )  # of unread keys too: they conflict at snapshot isolation
        part = RegisterProblem(
            self.rows[txns],
            self.invoke[txns],
            self.response[txns],
            self.session[txns],
            self.ok[txns],
            renumbered[self.read_txn[reads]],
            self.read_key[reads],
            self.read_value[reads],
            self.read_step[reads],
            self.read_place[reads],
            renumbered[self.write_txn[writes]],
            self.write_key[writes],
            self.write_value[writes],
            self.initial,
        )
        part.find_options(level)
        return part

    def find_options(self, level: Level) -> None:
        """Fill in the possible writers. If the level keeps real time, that rules out nearly all of them.

        Raises:
            TooManyError: The reads have more than OPTIONS_MAX possible writers in total.
        """
        if level.strength == COMMITTED:
            return  # any writer will do there, so `committed` needs no list of them
        in_real_time = level.order == REAL_TIME
        p = self
        values, codes = np.unique(np.concatenate([p.write_value, p.read_value]), return_inverse=True)
        written = codes[: len(p.write_value)]
        read = codes[len(p.write_value) :]
        written_code = p.write_key * len(values) + written
        read_code = p.read_key * len(values) + read
        options: list[tuple[Ints, Ints]] = []
        is_initial = p.read_value == p.initial[p.read_key]
        for acknowledged in (True, False):
            writes = np.flatnonzero(p.ok[p.write_txn] == acknowledged)
            ended = p.response[p.write_txn[writes]]
            order = np.lexsort((ended, written_code[writes]))
            writes = writes[order]
            ended = ended[order]
            low = np.searchsorted(written_code[writes], read_code)
            high = np.searchsorted(written_code[writes], read_code, side="right")
            if acknowledged and in_real_time:
                overwritten = _find_latest_overwrite(p)
                is_initial &= overwritten < 0
                low, high = _bound_by_time(p, writes, written_code, read_code, overwritten)
            count = np.maximum(high - low, 0)
            if int(count.sum()) > OPTIONS_MAX:
                raise TooManyError(f"{len(p.read_txn):,} reads have {int(count.sum()):,} possible writers")
            reads = np.repeat(np.arange(len(count)), count)
            options.append((reads, p.write_txn[writes[concat_ranges(low, count)]]))
        initially = np.flatnonzero(is_initial)
        options.append((initially, np.full(len(initially), INITIAL)))
        reads, writers = (np.concatenate(both) for both in zip(*options, strict=True))
        kept = writers != p.read_txn[reads]
        if in_real_time:
            kept &= (writers == INITIAL) | (p.invoke[writers] < p.response[p.read_txn[reads]])
        reads = reads[kept]
        writers = writers[kept]
        order = np.lexsort((writers, reads))
        self.option_read = reads[order]
        self.option_writer = writers[order]


def problem_of(facts: Facts, level: Level) -> RegisterProblem:
    """Collect all reads and writes of registers.

    Args:
        facts: The analyzed history.
        level: The level to judge.

    Raises:
        TooManyError: The reads have more than OPTIONS_MAX possible writers in total.
    """
    table = facts.table
    rows = np.flatnonzero(table.status != FAIL)
    renumbered = np.full(len(table), -1)
    renumbered[rows] = np.arange(len(rows))
    ok = table.status[rows] == OK
    response = np.where(ok, table.response[rows], NEVER)
    reads = np.flatnonzero((table.step_f == READ) & ~facts.is_list[table.step_key] & (facts.own_before == 0))
    # Equal reads of a key are merged, except at monotonic atomic view: there the second one may have to see more.
    if level.strength != MONOTONIC and len(reads):
        same = np.lexsort((reads, table.step_value[reads], facts.group[reads]))
        group = facts.group[reads[same]]
        value = table.step_value[reads[same]]
        first = np.ones(len(same), bool)
        first[1:] = (group[1:] != group[:-1]) | (value[1:] != value[:-1])
        reads = reads[same[first]]
    reads = reads[np.lexsort((reads, table.step_key[reads]))]  # by key: looking up neighbours is quick
    writes = facts.last_change[facts.has_change]
    writes = np.sort(writes[~facts.is_list[table.step_key[writes]] & (renumbered[table.step_txn[writes]] >= 0)])
    problem = RegisterProblem(
        rows,
        table.invoke[rows],
        response,
        table.session[rows].astype(np.int64),
        ok,
        renumbered[table.step_txn[reads]],
        table.step_key[reads].astype(np.int64),
        table.step_value[reads],
        reads,
        table.places(reads),
        renumbered[table.step_txn[writes]],
        table.step_key[writes].astype(np.int64),
        table.step_value[writes],
        facts.state,
    )
    problem.find_options(level)
    return problem


def _find_latest_overwrite(p: RegisterProblem) -> Ints:
    """For each read, return the latest start among the writers of its key that ended before the read began, or -1.

    A write that ended before that moment was certainly overwritten. Example: with writes during events 0-1 and 2-3, a
    read that begins at 4 gets 2, which rules out the first write.
    """
    writes = np.flatnonzero(p.ok[p.write_txn])
    ended = p.response[p.write_txn[writes]]
    began = p.invoke[p.write_txn[writes]]
    key = p.write_key[writes]
    order = np.lexsort((ended, key))
    ended = ended[order]
    began = began[order]
    key = key[order]
    span = int(p.invoke.max(initial=0)) + int(ended.max(initial=0)) + 2
    latest = np.maximum.accumulate(key * span + began)  # a later key begins higher, so that no maximum leaks into it
    at = np.searchsorted(key * span + ended, p.read_key * span + p.invoke[p.read_txn]) - 1
    has = at >= 0
    has[has] = key[at[has]] == p.read_key[has]
    return np.where(has, latest[at] - p.read_key * span if len(latest) else -1, -1)


def _bound_by_time(
    p: RegisterProblem, writes: Ints, written_code: Ints, read_code: Ints, overwritten: Ints
) -> tuple[Ints, Ints]:
    """For each read, return the slice of `writes` (sorted by code, then completion) that real time allows."""
    code = written_code[writes]
    ended = p.response[p.write_txn[writes]]
    span = int(ended.max(initial=0)) + int(p.response[p.ok].max(initial=0)) + 2
    low = np.searchsorted(code * span + ended, read_code * span + np.maximum(overwritten, 0))
    # `earliest[i]`: the earliest start from write i on. The slice ends where that is after the read's end.
    began = p.invoke[p.write_txn[writes]]
    earliest = np.minimum.accumulate((code * span + began)[::-1])[::-1]
    high = np.searchsorted(earliest, read_code * span + p.response[p.read_txn])
    return low, high
