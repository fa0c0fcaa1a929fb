"""Finds the writes that were missed, never seen again and then overwritten. `checker.py` has the rules."""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt

from splitbrain.checkers.core.json_values import Token
from splitbrain.history import History
from splitbrain.history.op import OBSERVATIONS, Version
from splitbrain.history.operations import OK
from splitbrain.observations.faults import fault_windows

Rank = tuple[int, int]
"""Orders the values and writes of one key: a value came before every write with a higher rank."""
Leadership = tuple[int, int]
"""(the code of the leader, the invocation of the latest write that identifies it as the leader)."""
NO_LEADER: Final[Leadership] = (-1, -1)
CHANGES_MIN: Final = 10
CHANGES_FRACTION_MIN: Final = 0.2
"""If the acknowledging node changes this often outside faults, in number and per write, followers forward writes."""


class KeyAccess(NamedTuple):
    """A read that returned, or a write with any outcome.

    Attributes:
        row: The operation's row in `Operations`.
        invoke, response: Event indices; `response` is NEVER for an indeterminate write.
        status: OK, FAIL or INFO. A read is always OK.
        is_read: True for a read, False for a write.
        value, token: The value that was read or written, and its hashable form.
        replaced: For a successful compare-and-set, the token of the value that it replaced.
    """

    row: int
    invoke: int
    response: int
    version: Version | None
    is_read: bool
    status: int
    value: Any
    token: Token
    replaced: tuple[Token, ...] = ()


class ValueRead(NamedTuple):
    """A value that a read returned, or that a successful compare-and-set replaced."""

    access: KeyAccess
    token: Token
    rank: Rank


class MissedWrite(NamedTuple):
    """A write, and an operation that found an older value after it."""

    write: KeyAccess
    missed_by: KeyAccess


class MissedWrites:
    """Collects the missed writes key by key. Reads from event `start` on are final, and never count as misses."""

    def __init__(self, history: History, start: int) -> None:
        self._history = history
        self._start = start
        self._reads_lag = False
        self._missed_by_leader: list[MissedWrite] = []
        self._missed_by_others: list[MissedWrite] = []

    def add_key(self, writes: Sequence[tuple[KeyAccess, Rank]], value_reads: Sequence[ValueRead]) -> None:
        """Search one key.

        Args:
            writes: Its acknowledged writes that are not known to be lost, with their ranks.
            value_reads: In the order of their invocations.
        """
        last_seen: dict[Token, int] = {}
        for value_read in value_reads:
            last_seen[value_read.token] = max(last_seen.get(value_read.token, -1), value_read.access.response)
        stale = self._find_unexplained_stale(writes, value_reads, last_seen)
        if not stale:
            return

        stale_anywhere = _OldestValueReads(stale)
        stale_on_leader = _OldestValueReads(
            [value_read for value_read in stale if self._is_by_leader(value_read.access)]
        )
        for write, rank in writes:
            seen_until = last_seen.get(write.token, -1)
            was_never_seen = seen_until < write.invoke
            on_leader = stale_on_leader.find_below(rank, after=max(write.response, seen_until))
            anywhere = stale_anywhere.find_below(rank, after=write.response)
            if on_leader is not None:
                self._missed_by_leader.append(MissedWrite(write=write, missed_by=on_leader.access))
            elif anywhere is not None and was_never_seen:
                self._missed_by_others.append(MissedWrite(write=write, missed_by=anywhere.access))
                self._reads_lag |= self._reports_lag(anywhere.access, write)

    def list_missed(self) -> list[MissedWrite]:
        """List the missed writes of all keys, the earliest first. If reads lag, only the leader's reads count."""
        missed = list(self._missed_by_leader)
        if not self._reads_lag:
            missed += self._missed_by_others
        return sorted(missed, key=lambda miss: miss.write.invoke)

    def _find_unexplained_stale(
        self, writes: Sequence[tuple[KeyAccess, Rank]], value_reads: Sequence[ValueRead], last_seen: dict[Token, int]
    ) -> list[ValueRead]:
        """Find the stale reads that lag cannot explain. A read lagged if a write that it missed was seen later."""
        by_response = deque(sorted(writes, key=lambda pair: pair[0].response))
        # Invariant, over the writes that were acknowledged before the current observation began: `newest` is their
        # highest rank, and the top of the heap is the highest of those that are seen again later.
        newest: Rank = (-1, -1)
        heap: list[tuple[Rank, int]] = []  # (negated rank, the event at which the write was last seen)
        unexplained = []
        for value_read in value_reads:
            now = value_read.access.invoke
            if now >= self._start:
                break
            while by_response and by_response[0][0].response < now:
                write, rank = by_response.popleft()
                newest = max(newest, rank)
                heapq.heappush(heap, (_negate(rank), last_seen.get(write.token, -1)))
            while heap and heap[0][1] < now:
                heapq.heappop(heap)

            missed_a_write_seen_later = heap and _negate(heap[0][0]) > value_read.rank
            if missed_a_write_seen_later:
                self._reads_lag = True
            elif newest > value_read.rank:
                unexplained.append(value_read)
        return unexplained

    def _reports_lag(self, read: KeyAccess, write: KeyAccess) -> bool:
        """Whether the node reported that it had not applied the log as far as the write."""
        applied = self._history.events[read.response].applied
        return applied is not None and write.version is not None and applied < write.version

    def _is_by_leader(self, access: KeyAccess) -> bool:
        node = int(self._history.operations.node[access.row])
        if node == 0:  # unknown
            return True
        if not access.is_read:  # a compare-and-set: the node has just acknowledged it
            return True
        if self._followers_acknowledge:
            return False
        responses, leaderships = self._leaders_after_writes
        acknowledged_count = bisect_left(responses, access.invoke)
        if acknowledged_count == 0:
            return False
        leader, since = leaderships[acknowledged_count - 1]
        fault_events = self._fault_indexes
        has_fault_event_since = bisect_left(fault_events, since) != bisect_left(fault_events, access.response)
        return leader == node and not has_fault_event_since

    @cached_property
    def _acknowledged(self) -> npt.NDArray[np.bool_]:
        """For each operation, whether it is an acknowledged write."""
        operations = self._history.operations
        writing = [code for code, f in enumerate(operations.fs) if f in ("write", "cas")]
        acknowledged: npt.NDArray[np.bool_] = (operations.status == OK) & np.isin(operations.f, writing)
        return acknowledged

    @cached_property
    def _followers_acknowledge(self) -> bool:
        """Whether the acknowledging node changes frequently, even outside faults."""
        operations = self._history.operations
        outside_faults = self._acknowledged.copy()
        for window in fault_windows(self._history.fault_events):
            stop = len(self._history.events) if window.stop_index is None else window.stop_index
            outside_faults &= (operations.response < window.start_index) | (operations.response > stop)
        by_response = np.argsort(operations.response[outside_faults])
        nodes = operations.node[outside_faults][by_response]  # [1, 1, 2, 1] has two changes
        changes = int(np.count_nonzero(nodes[1:] != nodes[:-1]))
        return changes >= max(CHANGES_MIN, CHANGES_FRACTION_MIN * len(nodes))

    @cached_property
    def _fault_indexes(self) -> list[int]:
        return [op.index for op in self._history.fault_events if op.f not in OBSERVATIONS]

    @cached_property
    def _leaders_after_writes(self) -> tuple[list[int], list[Leadership]]:
        """The events that acknowledge a write, ascending, and the leader after each of them.

        A write identifies its node as the leader if it began after all acknowledgements of other nodes.
        """
        operations = self._history.operations
        columns = (operations.response, operations.invoke, operations.node)
        writes = sorted(zip(*(column[self._acknowledged].tolist() for column in columns), strict=True))
        leaderships = []
        leadership = NO_LEADER
        previous_node = -1
        previous_response = -1
        last_response_of_others = -1
        for response, invoke, node in writes:
            if node != previous_node:
                last_response_of_others = previous_response
                leadership = NO_LEADER
            if invoke > last_response_of_others:
                leadership = max(leadership, (node, invoke))
            leaderships.append(leadership)
            previous_node = node
            previous_response = response
        return [response for response, _, _ in writes], leaderships


class _OldestValueReads:
    """Finds the oldest value that was observed after an event, in O(log n). The input is in invocation order."""

    def __init__(self, value_reads: Sequence[ValueRead]) -> None:
        self._invocations = [value_read.access.invoke for value_read in value_reads]
        self._oldest_from = list(value_reads)  # entry i has the lowest rank among observations[i:]
        for index in reversed(range(len(value_reads) - 1)):
            if self._oldest_from[index + 1].rank < self._oldest_from[index].rank:
                self._oldest_from[index] = self._oldest_from[index + 1]

    def find_below(self, rank: Rank, *, after: int) -> ValueRead | None:
        """Find the oldest observation that began after an event, if its rank is below this one."""
        index = bisect_right(self._invocations, after)
        if index < len(self._invocations) and self._oldest_from[index].rank < rank:
            return self._oldest_from[index]
        return None


def _negate(rank: Rank) -> Rank:
    return -rank[0], -rank[1]
