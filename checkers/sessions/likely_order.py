"""The fast path for session guarantees: confirms a likely order of writes, or finds reads that are obviously stale.

Let T be the newest write that a session knew when a read began, from its own writes and reads of any key. If every
write is newer than all that must precede it, the read need not see anything newer than T. So it is correct if no write
of its key lies between the write that it returned and T. Read-your-writes and monotonic reads alone say nothing across
keys; for them, T considers only writes of the read's key, which is exact.

    wrote a=1 (version 4), read b=2 (version 9), read a=1 (version 4)      correct if versions 5 to 9 did not write a

This confirms most valid histories. `find_stale_reads` finds most violations: reads that are older than what their own
session had written or read. `checkers.sessions.exact` decides the rest.

An order of writes is given as a rank: an int64 array of the shape (operations,). [1, NOTHING, 0] says that write 2
precedes write 0, and that operation 1 is a read, or a write that need not have happened.

Cost: O(n log n), all of it in NumPy.
Source: Terry et al. (PDIS 1994) enforce the guarantees in this way, with a vector in the place of T.
"""

from __future__ import annotations

import numpy as np

from splitbrain.checkers.sessions.definition import MR, MW, RYW, WFR, Rules
from splitbrain.checkers.sessions.trace import INITIAL, NOTHING, UNKNOWN, Column, Mask, ReadTrace, pair_codes
from splitbrain.history.operations import NEVER


def rank_writes_by_time(trace: ReadTrace) -> Column:
    """Rank the writes by when they had certainly happened: at their own response, or their first read's."""
    happened = np.where(trace.reads, NEVER, trace.response)
    reads = np.flatnonzero(trace.source >= 0)
    np.minimum.at(happened, trace.source[reads], trace.response[reads])
    order = np.argsort(happened, kind="stable")
    rank = np.empty(len(trace), np.int64)
    rank[order] = np.arange(len(trace))
    rank[happened == NEVER] = NOTHING
    return rank


def explains_all_reads(trace: ReadTrace, rules: Rules, rank: Column) -> int | None:
    """Try to confirm that the order of writes given by `rank` explains every read.

    Returns:
        The number of reads that must observe some write, or None if the order is not confirmed. None proves nothing.
    """
    writes = trace.writes[rank[trace.writes] > NOTHING]
    if not _respects_versions(trace, writes, rank):
        return None
    finished = writes[trace.response[writes] != NEVER]
    reads = np.flatnonzero(trace.source != UNKNOWN)
    source = trace.source[reads]
    returned_rank = np.where(source == INITIAL, NOTHING, rank[source])
    across_keys = (MW in rules or WFR in rules) and not rules.definition.per_key

    def newest_written(group: Column, ops: Column) -> Column:
        """For each operation, the newest write of its group that had ended before it began."""
        return find_newest_ranks(
            group[finished], trace.response[finished], rank[finished], group[ops], trace.invoke[ops]
        )

    def newest_read(group: Column, ops: Column) -> Column:
        """For each operation, the newest write that its group had read before it began."""
        return find_newest_ranks(group[reads], trace.response[reads], returned_rank, group[ops], trace.invoke[ops])

    # Every write must be newer than all that has to precede it.
    if rules.definition.order == "real-time":
        # Without cross-key guarantees, per-key orders that respect real time can always be merged.
        scope = np.zeros_like(trace.key) if across_keys else trace.key
        if np.any(newest_written(scope, writes) >= rank[writes]):
            return None
    elif MW in rules and np.any(newest_written(trace.session, writes) >= rank[writes]):
        return None
    if WFR in rules and np.any(newest_read(trace.session, writes) >= rank[writes]):
        return None

    # No read may be older than the newest write of its key up to T; see the module docstring.
    group = trace.session if across_keys else _session_and_key(trace, rules)
    must_see = np.full(len(reads), NOTHING)
    if RYW in rules:
        must_see = newest_written(group, reads)
    if MR in rules:
        must_see = np.maximum(must_see, newest_read(group, reads))
    if across_keys:
        must_see = _newest_of_key(trace.key, rank, writes, reads, must_see)
    if np.any(must_see > returned_rank):
        return None
    return int(np.count_nonzero(must_see > NOTHING))


def find_stale_reads(trace: ReadTrace, rules: Rules) -> Column:
    """Find the reads that returned something older than their own session had written or read on that key.

    For read-your-writes and monotonic reads, this finds every read that a single write proves stale.
    """
    reads = np.flatnonzero(trace.source != UNKNOWN)
    source = trace.source[reads]
    group = _session_and_key(trace, rules)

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


def _session_and_key(trace: ReadTrace, rules: Rules) -> Column:
    """Give each pair of session and key a number, for every operation."""
    if rules.definition.per_key:
        return trace.session  # see `ReadTrace.split_by_key`
    return pair_codes(trace.session, trace.key)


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
    events = events[_argsort_groups(group_at[events])]
    # Raising each group above the previous one makes a single accumulate restart at every group.
    floor = group_at[events] * (int(rank.max(initial=0)) + 2)
    ranks[events] = np.maximum.accumulate(floor + ranks[events]) - floor
    return ranks[begun] - 1


def _argsort_groups(groups: Column) -> Column:
    """A stable order by group, 16 bits at a time: NumPy sorts these in linear time."""
    order = np.arange(len(groups))
    bits = max(1, int(groups.max(initial=0)).bit_length())
    # Invariant: `order` sorts the groups by their lowest `shift` bits.
    for shift in range(0, bits, 16):
        digits = (groups[order] >> shift & 0xFFFF).astype(np.uint16)
        order = order[np.argsort(digits, kind="stable")]
    return order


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
