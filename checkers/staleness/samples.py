"""Collects the reads and completed writes on which staleness is measured.

If the versions of a key are trusted (see `checkers.sessions.trace`), they order its writes. Otherwise, a write is
certainly newer than a value if it began after some operation on that value had ended. An indeterminate write counts
as completed when the first read of it ends. Reads that are wrong, or cannot be traced to one write, are left out.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.sessions.trace import NOTHING, UNKNOWN, build_trace
from splitbrain.checkers.staleness.missed import CompletedWrites, MissedCounts, ReadsToCheck, count_missed
from splitbrain.history import History
from splitbrain.history.operations import NEVER


@dataclass
class Samples:
    """The reads of a history with their staleness.

    Attributes:
        is_exact: bool (reads,), whether versions make the measurements of each read exact.
        versioned_key_count: The number of keys with consistent versions.
        left_out_count: The number of reads that could not be traced to one write.
    """

    reads: ReadsToCheck
    writes: CompletedWrites
    missed: MissedCounts
    is_exact: NDArray[np.bool_]
    key_count: int
    versioned_key_count: int
    left_out_count: int


def collect_samples(history: History) -> Samples:
    """Collect the reads and writes of a history, and count the writes that each read missed."""
    trace = build_trace(history)
    # These arrays have an entry for each operation of the trace, but only the entries of writes are used.
    first_read_end = np.full(len(trace), NEVER)
    reads_of_writes = np.flatnonzero(trace.source >= 0)
    np.minimum.at(first_read_end, trace.source[reads_of_writes], trace.response[reads_of_writes])
    ended = np.where(trace.response != NEVER, trace.response, first_read_end)
    # Without versions, a value ranks at the first response that involves it, and a write at its invocation.
    has_version = trace.trusted[trace.key]
    write_rank = np.where(has_version, trace.version, trace.invoke)
    value_rank = np.where(has_version, trace.version, np.minimum(trace.response, first_read_end))
    value_rank = np.append(value_rank, NOTHING)  # the source of the initial value is -1, which picks this entry

    traced = np.flatnonzero(trace.source != UNKNOWN)
    reads = ReadsToCheck(
        row=trace.row[traced], key=trace.key[traced], rank=value_rank[trace.source[traced]], began=trace.invoke[traced]
    )
    completed = trace.writes[ended[trace.writes] != NEVER]
    writes = CompletedWrites(
        row=trace.row[completed], key=trace.key[completed], rank=write_rank[completed], ended=ended[completed]
    )
    return Samples(
        reads=reads,
        writes=writes,
        missed=count_missed(reads, writes),
        is_exact=has_version[traced],
        key_count=len(trace.keys),
        versioned_key_count=int(trace.trusted[trace.keys].sum()),
        left_out_count=int(trace.reads.sum()) - len(traced),
    )
