"""The fast path for session guarantees: confirms a likely order of writes, or finds reads that are obviously stale.

Let T be the newest write that a session knew when a read began, from its own writes and reads of any key. If every
write is newer than all that must precede it, the read need not see anything newer than T. So it is correct if no write
of its key lies between the write that it returned and T. Read-your-writes and monotonic reads alone say nothing across
keys; for them, T considers only writes of the read's key, which is exact.

    wrote a=1 (version 4), read b=2 (version 9), read a=1 (version 4)      correct if versions 5 to 9 did not write a

A read with updates counts as a read of its last one, if they directly follow its source in the order of their key.

This confirms most valid histories. `find_stale_reads` finds most violations: reads that are older than what their own
session had written or read. `checkers.sessions.exact` decides the rest.

An order of writes is given as a rank: an int64 array of the shape (operations,). [1, NOTHING, 0] says that write 2
precedes write 0, and that operation 1 is a read, or a write that need not have happened.

Cost: O(n log n), all of it in NumPy.
Source: Terry et al. (PDIS 1994) enforce the guarantees in this way, with a vector in the place of T.
"""

from __future__ import annotations

import numpy as np

from splitbrain.checkers.sessions.columns import Column, Mask, argsort_groups, pair_codes, suffix_min
from splitbrain.checkers.sessions.definition import MR, MW, RYW, WFR, Rules
from splitbrain.checkers.sessions.trace import INITIAL, NOTHING, UNKNOWN, ReadTrace
from splitbrain.history.operations import NEVER


def rank_writes_by_time(trace: ReadTrace) -> Column:
    """Rank the writes by when they had certainly happened: at their own response, or their first read's."""
    happened = np.where(trace.reads, NEVER, trace.response)
    reads = np.flatnonzero(trace.source >= 0)
    np.minimum.at(happened, trace.source[reads], trace.response[reads])
    writes = trace.writes
    if trace.updates:
        writes = _follow_updates(trace, happened)
    writes = writes[happened[writes] != NEVER]
    rank = np.full(len(trace), NOTHING)
    rank[writes[np.argsort(happened[writes], kind="stable")]] = np.arange(len(writes))
    return rank


def _follow_updates(trace: ReadTrace, happened: Column) -> Column:
    """Lower `happened` in place, to agree with the chains. Returns the writes in the order that breaks ties."""
    updates = trace.updates
    time = happened[updates.items]
    np.minimum.at(time, updates.stop[updates.readers] - 1, trace.response[updates.readers])
    # An acknowledged update that no read reflects comes after the chains of its key, unless it can be overwritten.
    is_unread = ~trace.reads
    is_unread[updates.items] = False
    first_unread = np.full(len(trace.accesses.keys), int(trace.response[updates.readers].max()))
    is_last = is_unread & ~np.isin(trace.key, trace.key[trace.overwrites])
    np.minimum.at(first_unread, trace.key[is_last], happened[is_last])
    time = np.minimum(time, first_unread[trace.key[updates.items]])
    np.minimum.at(happened, updates.items, suffix_min(updates.chain, time))
    position = np.where(is_last, len(updates.items), -1)
    position[updates.items] = np.arange(len(updates.items)) - updates.chain
    return trace.writes[argsort_groups(position[trace.writes] + 1)]


def explains_all_reads(trace: ReadTrace, rules: Rules, rank: Column) -> bool:
    """Try to confirm that the order of writes given by `rank` explains every read. False proves nothing."""
    writes = trace.writes[rank[trace.writes] > NOTHING]
    if not _respects_versions(trace, writes, rank) or not _are_updates_consecutive(trace, writes, rank):
        return False
    known = _KnownRanks(trace, rank)

    # Every write must be newer than all that has to precede it.
    if rules.definition.order == "real-time":
        # Without cross-key guarantees, per-key versions that respect real time can always be merged.
        is_by_key = rules.definition.per_key or (rank is trace.version and MW not in rules and WFR not in rules)
        scope = trace.whole_key if is_by_key else np.zeros_like(trace.key)
        if np.any(known.newest(scope, writes, written=True, read=False) >= rank[writes]):
            return False
    follows_writes = MW in rules and rules.definition.order != "real-time"
    if np.any(known.newest(trace.session, writes, written=follows_writes, read=WFR in rules) >= rank[writes]):
        return False
    return not np.any(known.newest_visible(rules, known.reads) > known.returned)


def find_known_ranks(trace: ReadTrace, rules: Rules, rank: Column, reads: Column) -> Column:
    """For some reads, find the rank of the newest write of their key up to T; see the module docstring."""
    return _KnownRanks(trace, rank).newest_visible(rules, reads)


class _KnownRanks:
    """The ranks of the writes that sessions have completed and read.

    Attributes:
        reads, returned: The traced reads, and the rank of the last write that each reflects.
    """

    def __init__(self, trace: ReadTrace, rank: Column) -> None:
        self._trace = trace
        self._rank = rank
        self._finished = trace.writes[trace.response[trace.writes] != NEVER]
        self.reads = np.flatnonzero(trace.source != UNKNOWN)
        last = trace.source.copy()
        last[trace.updates.readers] = trace.updates.items[trace.updates.stop[trace.updates.readers] - 1]
        self.returned = np.where(last[self.reads] == INITIAL, NOTHING, rank[last[self.reads]])

    def newest(self, group: Column, accesses: Column, *, written: bool, read: bool) -> Column:
        """For each access, the newest write that its group had completed or read before it began."""
        if not written and not read:
            return np.full(len(accesses), NOTHING)
        trace = self._trace
        writes = self._finished if written else self._finished[:0]
        earlier = np.append(writes, self.reads) if read else writes
        ranks = np.append(self._rank[writes], self.returned) if read else self._rank[writes]
        return find_newest_ranks(
            group[earlier], trace.response[earlier], ranks, group[accesses], trace.invoke[accesses]
        )

    def newest_visible(self, rules: Rules, reads: Column) -> Column:
        """For each read, the newest write of its key up to T."""
        trace = self._trace
        if MW not in rules and WFR not in rules:
            return self.newest(pair_codes(trace.session, trace.key), reads, written=RYW in rules, read=MR in rules)
        newest = self.newest(trace.session, reads, written=RYW in rules, read=MR in rules)
        if trace.accesses.elements:
            newest_of_view = np.full(int(trace.view[-1]) + 1, NOTHING)
            np.maximum.at(newest_of_view, trace.view[self.reads], self.returned)
            newest = np.maximum(newest, newest_of_view[trace.view[reads]])
        return _newest_of_key(trace.key, self._rank, trace.writes[self._rank[trace.writes] > NOTHING], reads, newest)


def _are_updates_consecutive(trace: ReadTrace, writes: Column, rank: Column) -> bool:
    """Whether the updates of each read are the writes of its key that directly follow its source."""
    updates = trace.updates
    if not updates:
        return True
    ordered = writes[np.argsort(pair_codes(trace.key[writes], rank[writes]))]
    previous = np.empty(len(trace), np.int64)
    previous[ordered] = np.where(np.diff(trace.key[ordered], prepend=-1) == 0, np.roll(ordered, 1), INITIAL)
    expected = np.roll(updates.items, 1)
    expected[updates.start[updates.readers]] = trace.source[updates.readers]
    return np.array_equal(previous[updates.items], expected)


def find_stale_reads(trace: ReadTrace, rules: Rules) -> Column:
    """Find the reads that returned something older than their own session had written or read on that key.

    For read-your-writes and monotonic reads, this finds every read that a single write proves stale. The trace must
    have no updates.
    """
    reads = np.flatnonzero(trace.source != UNKNOWN)
    source = trace.source[reads]
    group = pair_codes(trace.session, trace.key)

    # A write is newer than a read's source if it began after the source had ended, or if its version is greater.
    # Every event comes after NOTHING, and neither an event nor a version comes after NEVER.
    source_ended = np.full(len(reads), NEVER)
    if rules.definition.order == "real-time":
        source_ended = trace.response[source]
    source_ended[source == INITIAL] = NOTHING
    source_version = np.where(trace.version[source] > NOTHING, trace.version[source], NEVER)

    def knew_newer(shown_by: Column, writes: Column) -> Mask:
        """Mark the reads whose session knew a newer write. It knows writes[i] once shown_by[i] has ended."""
        is_newer = np.zeros(len(reads), np.bool_)
        for age, of_source in ((trace.invoke, source_ended), (trace.version, source_version)):
            known = find_newest_ranks(
                group[shown_by], trace.response[shown_by], age[writes], group[reads], trace.invoke[reads]
            )
            is_newer |= known > of_source
        return is_newer

    is_stale = np.zeros(len(reads), np.bool_)
    if RYW in rules:
        finished = trace.writes[trace.response[trace.writes] != NEVER]
        is_stale |= knew_newer(shown_by=finished, writes=finished)
    if MR in rules:
        traced = reads[source >= 0]
        is_stale |= knew_newer(shown_by=traced, writes=trace.source[traced])
    return reads[is_stale]


def _respects_versions(trace: ReadTrace, writes: Column, rank: Column) -> bool:
    """Whether the writes of each key are in the order of their versions, where these are known."""
    versioned = writes[trace.version[writes] > NOTHING]
    if not len(versioned) or rank is trace.version:
        return True
    order = versioned[np.lexsort((trace.version[versioned], trace.key[versioned]))]
    together = trace.key[order][1:] == trace.key[order][:-1]
    return bool(np.all(np.diff(rank[order])[together] > 0))


def find_newest_ranks(group: Column, ended: Column, rank: Column, query_group: Column, begun: Column) -> Column:
    """For each query, find the highest rank that its group had learned before its event. Takes O(events).

    If group 0 learns rank 7 at event 3, then its query at event 2 gives NOTHING, and its query at event 4 gives 7.

    Args:
        group, ended, rank: One entry per fact: the group that learned it, the event index, and its rank.
        query_group, begun: One entry per query: the group and the event index. No event index occurs twice.

    Returns:
        A rank for each query, or NOTHING.
    """
    size = int(max(ended.max(initial=0), begun.max(initial=0))) + 1
    # Both arrays are indexed by event. Ranks are stored plus one, so that NOTHING is 0.
    group_at = np.full(size, -1)
    group_at[begun] = query_group
    group_at[ended] = group
    ranks = np.zeros(size, np.int64)
    ranks[ended] = rank + 1
    events = np.flatnonzero(group_at >= 0)
    events = events[argsort_groups(group_at[events])]
    # Raising each group above the previous one makes a single accumulate restart at every group.
    floor = group_at[events] * (int(rank.max(initial=0)) + 2)
    ranks[events] = np.maximum.accumulate(floor + ranks[events]) - floor
    return ranks[begun] - 1


def _newest_of_key(key: Column, rank: Column, writes: Column, reads: Column, limit: Column) -> Column:
    """For each read, the highest rank up to `limit` among the writes of its key."""
    span = int(max(rank.max(initial=0), limit.max(initial=0))) + 2
    sort_keys = np.sort(key[writes] * span + rank[writes])
    if not len(sort_keys):
        return np.full(len(reads), NOTHING)
    stop = np.searchsorted(sort_keys, key[reads] * span + limit, side="right")
    candidate = sort_keys[np.maximum(stop - 1, 0)]  # may belong to another key
    exists = (candidate // span == key[reads]) & (candidate % span <= limit)
    return np.where(exists, candidate % span, NOTHING)
