"""Collects the reads and completed writes on which staleness is measured.

If the versions of a key are trusted (see `checkers.sessions.trace`), they order its writes. Otherwise, a write is
certainly newer than a value if it began after some operation on that value had ended. An indeterminate write counts
as completed when the first read of it ends. Reads that are wrong, or cannot be traced to one write, are left out.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.sessions.columns import Column
from splitbrain.checkers.sessions.trace import NOTHING, UNKNOWN, ReadTrace, build_trace
from splitbrain.checkers.staleness.missed import CompletedWrites, MissedCounts, ReadsToCheck, count_missed
from splitbrain.checkers.staleness.zones import FOREVER, KeyOperations
from splitbrain.history import History
from splitbrain.history.operations import NEVER


class UnversionedKey(NamedTuple):
    """The operations on a key without versions.

    Attributes:
        by_index, by_time: With event indices, and with nanoseconds. `by_time` is None if the history has no timestamps.
        read_rows: The rows of its reads in `history.operations`.
    """

    by_index: KeyOperations
    by_time: KeyOperations | None
    read_rows: Column


@dataclass
class Samples:
    """The reads of a history with their staleness.

    Attributes:
        is_exact: bool (reads,), whether versions make the measurements of each read exact.
        versioned_key_count: The number of keys with consistent versions.
        left_out_count: The number of reads that could not be traced to one write.
        unversioned: The keys that have neither versions nor ambiguous reads, by their code.
    """

    reads: ReadsToCheck
    writes: CompletedWrites
    missed: MissedCounts
    is_exact: NDArray[np.bool_]
    key_count: int
    versioned_key_count: int
    left_out_count: int
    unversioned: dict[int, UnversionedKey]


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
        unversioned=_group_unversioned(trace, np.concatenate([completed, traced])),
    )


def _group_unversioned(trace: ReadTrace, numbers: Column) -> dict[int, UnversionedKey]:
    """Group some operations of the trace by key. Keep only the keys without versions and without ambiguous reads."""
    keys = np.setdiff1d(trace.keys[~trace.trusted[trace.keys]], trace.key[trace.ambiguous])
    if not len(keys):
        return {}
    numbers = numbers[np.isin(trace.key[numbers], keys)]
    numbers = numbers[np.lexsort((numbers, trace.key[numbers]))]
    groups = np.split(numbers, np.searchsorted(trace.key[numbers], keys[1:]))
    return {key: _build_unversioned_key(trace, group) for key, group in zip(keys.tolist(), groups, strict=True)}


def _build_unversioned_key(trace: ReadTrace, numbers: Column) -> UnversionedKey:
    rows = trace.row[numbers]
    is_read = trace.reads[numbers]
    # Number the values in order of their writes. The initial one, whose write is -1, gets 0 even if it was never read.
    write_of_value = np.where(is_read, trace.source[numbers], numbers)
    value = np.searchsorted(np.union1d(write_of_value, [-1]), write_of_value)
    has_ended = trace.response[numbers] != NEVER
    end = np.where(has_ended, trace.response[numbers], FOREVER)
    by_index = KeyOperations(is_read=is_read, value=value, begin=trace.invoke[numbers], end=end)

    operations = trace.history.operations
    begin_ns = operations.invoke_ns[rows]
    end_ns = np.where(has_ended, operations.response_ns[rows], FOREVER)
    by_time = None
    if np.all(begin_ns >= 0) and np.all(end_ns >= 0):
        by_time = by_index._replace(begin=begin_ns, end=end_ns)
    return UnversionedKey(by_index=by_index, by_time=by_time, read_rows=rows[is_read])
