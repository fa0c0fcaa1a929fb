"""Finds the writes that were missed, never seen again and then overwritten. `checkers.durability` has the rules."""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt

from splitbrain.checkers.json_values import Token
from splitbrain.harness.history import History
from splitbrain.harness.history.faults import fault_windows
from splitbrain.harness.history.op import Version
from splitbrain.harness.history.operations import OK

Rank = tuple[int, int]
"""Orders the values and writes of one key: a value came before every write with a higher rank."""
NOBODY: Final[tuple[int, int]] = (-1, -1)
CHANGES_MIN: Final = 10
CHANGES_SHARE_MIN: Final = 0.2
"""If the acknowledging node changes this often outside faults, in number and per write, followers forward writes."""


class KeyAccess(NamedTuple):
    """A read that returned, or a write with any outcome.

    Attributes:
        row: The operation's row in `Operations`.
        invoke, response: Event indices; `response` is NEVER for an indeterminate write.
        status: OK, FAIL or INFO. A read is always OK.
        value, token: The value that was read or written, and its hashable form.
        before: For a successful compare-and-set, the token of the value that it replaced.
    """

    row: int
    invoke: int
    response: int
    version: Version | None
    reads: bool
    status: int
    value: Any
    token: Token
    before: tuple[Token, ...] = ()


class Sighting(NamedTuple):
    """A value that a read returned, or that a successful compare-and-set replaced."""

    access: KeyAccess
    token: Token
    rank: Rank


class MissedWrite(NamedTuple):
    """A write, and an operation that found an older value after it."""

    write: KeyAccess
    by: KeyAccess


class MissedWrites:
    """Collects the missed writes key by key. Reads from event `start` on are final: they see writes, and miss none."""

    def __init__(self, history: History, start: int) -> None:
        self._history = history
        self._start = start
        self._reads_lag = False
        self._missed_by_leader: list[MissedWrite] = []
        self._missed_by_others: list[MissedWrite] = []

    def add_key(self, writes: Sequence[tuple[KeyAccess, Rank]], sightings: Sequence[Sighting]) -> None:
        """Search one key.

        Args:
            writes: Its acknowledged writes that are not known to be lost, with their ranks.
            sightings: In the order of their invocations.
        """
        last_seen: dict[Token, int] = {}
        for sighting in sightings:
            last_seen[sighting.token] = max(last_seen.get(sighting.token, -1), sighting.access.response)
        unexplained = self._find_unexplained(writes, sightings, last_seen)
        if not unexplained:
            return
        of_leaders = _Oldest([sighting for sighting in unexplained if self._is_by_leader(sighting.access)])
        of_all = _Oldest(unexplained)
        for write, rank in writes:
            seen = last_seen.get(write.token, -1)
            by_leader = of_leaders.find_below(rank, after=max(write.response, seen))
            by_any = of_all.find_below(rank, after=write.response)
            if by_leader is not None:
                self._missed_by_leader.append(MissedWrite(write, by_leader.access))
            elif by_any is not None and seen < write.invoke:
                self._missed_by_others.append(MissedWrite(write, by_any.access))
                self._reads_lag |= self._admits_lag(by_any.access, write)

    def list_missed(self) -> list[MissedWrite]:
        """The missed writes of all keys, the earliest first."""
        missed = self._missed_by_leader if self._reads_lag else self._missed_by_leader + self._missed_by_others
        return sorted(missed, key=lambda one: one.write.invoke)

    def _find_unexplained(
        self, writes: Sequence[tuple[KeyAccess, Rank]], sightings: Sequence[Sighting], last_seen: dict[Token, int]
    ) -> list[Sighting]:
        """Return the stale reads that lag cannot explain. A read lagged if a write that it missed was seen later."""
        upcoming = sorted(writes, key=lambda ranked: ranked[0].response, reverse=True)
        newest: Rank = (-1, -1)
        # The acknowledged writes that are still to be seen, the highest rank on top: (negated rank, last seen).
        to_be_seen: list[tuple[Rank, int]] = []
        unexplained = []
        for sighting in sightings:
            invoke = sighting.access.invoke
            if invoke >= self._start:
                break
            while upcoming and upcoming[-1][0].response < invoke:
                write, rank = upcoming.pop()
                newest = max(newest, rank)
                heapq.heappush(to_be_seen, (_negate(rank), last_seen.get(write.token, -1)))
            while to_be_seen and to_be_seen[0][1] < invoke:
                heapq.heappop(to_be_seen)
            if to_be_seen and _negate(to_be_seen[0][0]) > sighting.rank:
                self._reads_lag = True
            elif newest > sighting.rank:
                unexplained.append(sighting)
        return unexplained

    def _admits_lag(self, read: KeyAccess, write: KeyAccess) -> bool:
        """Whether the node said in its answer that it had not applied the log as far as the write."""
        applied = self._history.events[read.response].applied
        return applied is not None and write.version is not None and applied < write.version

    def _is_by_leader(self, access: KeyAccess) -> bool:
        node = int(self._history.operations.node[access.row])
        if node == 0:  # unknown
            return True
        if not access.reads:  # a compare-and-set: the node has just acknowledged it
            return True
        if self._followers_acknowledge:
            return False
        responses, leaders = self._leaders_after_writes
        last = bisect_left(responses, access.invoke) - 1
        leader, since = leaders[last] if last >= 0 else NOBODY
        faults = self._fault_indexes
        return leader == node and bisect_left(faults, since) == bisect_left(faults, access.response)

    @cached_property
    def _acknowledged(self) -> npt.NDArray[np.bool_]:
        """For each operation, whether it is an acknowledged write."""
        operations = self._history.operations
        writing = [code for code, f in enumerate(operations.fs) if f in ("write", "cas")]
        acknowledged: npt.NDArray[np.bool_] = (operations.status == OK) & np.isin(operations.f, writing)
        return acknowledged

    @cached_property
    def _followers_acknowledge(self) -> bool:
        """Whether the nodes take turns at acknowledging writes, even outside faults."""
        operations = self._history.operations
        is_calm = self._acknowledged.copy()
        for window in fault_windows(self._history.fault_events):
            stop = len(self._history.events) if window.stop_index is None else window.stop_index
            is_calm &= (operations.response < window.start_index) | (operations.response > stop)
        nodes = operations.node[is_calm][np.argsort(operations.response[is_calm])]
        changes = int(np.count_nonzero(nodes[1:] != nodes[:-1]))
        return changes >= max(CHANGES_MIN, CHANGES_SHARE_MIN * len(nodes))

    @cached_property
    def _fault_indexes(self) -> list[int]:
        return [op.index for op in self._history.fault_events]

    @cached_property
    def _leaders_after_writes(self) -> tuple[list[int], list[tuple[int, int]]]:
        """Return the events that acknowledge a write, and for each who leads after it.

        A leader is (node, the invocation of its latest write that began after all acknowledgements of other nodes), or
        NOBODY.
        """
        operations = self._history.operations
        columns = (operations.response, operations.invoke, operations.node)
        rows = sorted(zip(*(column[self._acknowledged].tolist() for column in columns), strict=True))
        leaders = []
        leader: tuple[int, int] = NOBODY
        previous_node = previous_response = other_response = -1
        for response, invoke, node in rows:
            if node != previous_node:
                other_response = previous_response
                leader = NOBODY
            if invoke > other_response:
                leader = max(leader, (node, invoke))
            leaders.append(leader)
            previous_node = node
            previous_response = response
        return [response for response, _, _ in rows], leaders


class _Oldest:
    """Finds the oldest value that was sighted after an event."""

    def __init__(self, sightings: Sequence[Sighting]) -> None:
        self._invocations = [sighting.access.invoke for sighting in sightings]
        self._oldest_from = list(sightings)
        for index in reversed(range(len(sightings) - 1)):
            self._oldest_from[index] = min(self._oldest_from[index : index + 2], key=lambda sighting: sighting.rank)

    def find_below(self, rank: Rank, *, after: int) -> Sighting | None:
        index = bisect_right(self._invocations, after)
        if index < len(self._invocations) and self._oldest_from[index].rank < rank:
            return self._oldest_from[index]
        return None


def _negate(rank: Rank) -> Rank:
    return -rank[0], -rank[1]
