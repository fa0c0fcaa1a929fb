"""Counts the reads that had an obligation under each session guarantee. Without one, a guarantee holds vacuously.

    guarantee              a read has an obligation if
    read-your-writes       its session had written its key
    monotonic-reads        its session had read its key, and seen a write
    monotonic-writes       it saw a write, and any session wrote its key after another write
    writes-follow-reads    it saw a write, and any session wrote its key after seeing a write

The latest such operation on its key is the one that obliges it.
"Had" and "after" mean that one operation completed before the other began. A guarantee that is made of several, such as
PRAM, counts the reads that have an obligation under any of them. The final reads of a run do not count, because no
replica lags then.

Cost: O(n log n).
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.sessions.columns import Column, Mask, pair_codes
from splitbrain.checkers.sessions.definition import GUARANTEES, MR, MW, RYW
from splitbrain.history import History
from splitbrain.history.op import FINAL_READS
from splitbrain.history.operations import NEVER, UNKNOWN_NODE
from splitbrain.verdicts.hierarchy import list_implied
from splitbrain.verdicts.verdict import Obligations

_NONE: Final = -1
PREFIX_LENGTH: Final = 2_000


class AccessColumns(NamedTuple):
    """Successful reads, and writes that happened or may have. Each array has the shape (accesses,).

    Any order is correct, and that of the invocations is the fastest.

    Attributes:
        session, key: Codes that are not negative.
        node: As in `Operations.node`.
        invoke, response: Event indices. The response of an indeterminate write is NEVER.
        saw_write: Whether it is a read that reflected any write.
    """

    session: Column
    key: Column
    node: NDArray[np.int32]
    invoke: Column
    response: Column
    is_read: Mask
    saw_write: Mask


def count_obligations(history: History, accesses: AccessColumns, guarantees: Collection[str]) -> dict[str, Obligations]:
    """Count the obligations under each guarantee, for `Verdict.obligations`.

    Counting costs about half as much as checking, and only the reports of runs show the counts. So in any other
    history, it stops after PREFIX_LENGTH accesses if these have tested each guarantee.
    """
    if not history.header.plan and len(accesses.key) > PREFIX_LENGTH:
        counts = _count(history, AccessColumns._make(column[:PREFIX_LENGTH] for column in accesses), guarantees)
        last_node = np.empty(int(accesses.session.max()) + 1, accesses.node.dtype)
        last_node[accesses.session] = accesses.node
        do_sessions_move = np.any(accesses.node != last_node[accesses.session])
        if all(each.on_other_node if do_sessions_move else each.reads for each in counts.values()):
            return counts
    return _count(history, accesses, guarantees)


def _count(history: History, accesses: AccessColumns, guarantees: Collection[str]) -> dict[str, Obligations]:
    end = next((op.index for op in history.fault_events if op.f == FINAL_READS), NEVER)
    search = _Search(accesses, end, has_real_time=history.header.order != "session")
    parts = {name: [part for part in list_implied(name) if part in GUARANTEES] for name in guarantees}
    causes = {part: search.find_causes(part) for part in set().union(*parts.values())}
    node = accesses.node[search.reads]
    counts = {}
    for name in guarantees:
        is_obliged = np.zeros(len(node), np.bool_)
        has_moved = np.zeros(len(node), np.bool_)
        for part in parts[name]:
            has_cause = causes[part] != _NONE
            earlier_node = accesses.node[causes[part]]
            is_obliged |= has_cause
            has_moved |= has_cause & (earlier_node != node) & (earlier_node != UNKNOWN_NODE) & (node != UNKNOWN_NODE)
        counts[name] = Obligations(reads=int(is_obliged.sum()), on_other_node=int(has_moved.sum()))
    return counts


class _Search:
    """Finds the access that obliges each of `reads`, which are those that began before the event `end`."""

    def __init__(self, accesses: AccessColumns, end: int, *, has_real_time: bool) -> None:
        self.accesses = accesses
        self.has_real_time = has_real_time
        # A group is the accesses of one session to one key. In this order, the later sorts and bisections are cheap.
        pair = pair_codes(accesses.key, accesses.session)
        self.order = np.argsort(pair.astype(np.min_scalar_type(pair.max(initial=0))), kind="stable")
        self.group = np.empty_like(pair)
        self.group[self.order] = np.cumsum(np.diff(pair[self.order], prepend=0) != 0)
        self.reads = self._select(accesses.is_read & (accesses.invoke < end))

    def find_causes(self, guarantee: str) -> Column:
        """Return the number of an access, or _NONE, for each read."""
        session, key, _, invoke, response, is_read, saw_write = self.accesses
        reads = self.reads
        earlier = self._select(~is_read & (response != NEVER) if guarantee in (RYW, MW) else saw_write)
        if guarantee in (RYW, MR):
            return _find_latest(self.group, earlier, response[earlier], reads, invoke[reads])
        first_response = np.full(int(session.max(initial=0)) + 1, NEVER)
        np.minimum.at(first_response, session[earlier], response[earlier])
        writes = self._select(~is_read & (invoke > first_response[session]))
        ends = response[reads] if self.has_real_time else np.full(len(reads), NEVER)
        return np.where(saw_write[reads], _find_latest(key, writes, invoke[writes], reads, ends), _NONE)

    def _select(self, mask: Mask) -> Column:
        return self.order.compress(mask[self.order])


def _find_latest(group: Column, candidates: Column, times: Column, reads: Column, limits: Column) -> Column:
    """For each read, find the candidate of its group with the latest time before the read's limit; else _NONE."""
    if not len(candidates):
        return np.full(len(reads), _NONE)
    span = int(times.max()) + 1
    sort_keys = group[candidates] * span + times
    order = np.argsort(sort_keys, kind="stable")
    sort_keys = sort_keys[order]
    floor = group[reads] * span
    position = np.searchsorted(sort_keys, floor + np.minimum(limits, span)) - 1
    return np.where((position >= 0) & (sort_keys[position] >= floor), candidates[order][position], _NONE)
