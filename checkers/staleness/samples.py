"""Collects the reads and finished writes on which staleness is measured.

If the versions of a key are believed (see `checkers.sessions.trace`), they order its writes. Otherwise, a write is
certainly newer than a value if it began after some operation on that value had ended. An indeterminate write counts as
finished when the first read of it ends. Reads that are wrong, or cannot be traced to one write, are left out.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.sessions.trace import NOTHING, UNKNOWN, Column, ReadTrace, trace_of
from splitbrain.checkers.staleness.missed import MissedCounts, ReadsToJudge, Writes, count
from splitbrain.checkers.staleness.zones import FOREVER, Done
from splitbrain.harness.history import History
from splitbrain.harness.history.operations import NEVER


@dataclass
class Samples:
    """The reads of a history with their staleness.

    Attributes:
        reads, writes, missed: See `checkers.staleness.missed`.
        exact: For each read, whether versions make its figures exact.
        keys, keys_by_versions: The number of keys, and of those with consistent versions.
        left_out: The number of reads that could not be traced to one write.
        zones: For each key without versions: its operations by event index, the same by time (None without times), and
            the rows of its reads.
    """

    reads: ReadsToJudge
    writes: Writes
    missed: MissedCounts
    exact: NDArray[np.bool_]
    keys: int
    keys_by_versions: int
    left_out: int = 0
    zones: dict[int, tuple[Done, Done | None, Column]] = field(default_factory=dict)


def samples_of(history: History) -> Samples:
    """Collect the reads and writes of a history, and count what each read missed."""
    t = trace_of(history)
    numbers = np.flatnonzero(t.source != UNKNOWN)
    traced = np.flatnonzero(t.source >= 0)
    first_read = np.full(len(t), NEVER)
    np.minimum.at(first_read, t.source[traced], t.response[traced])
    over = np.where(t.response != NEVER, t.response, first_read)
    # Without versions, a value ranks at the first response that involves it, and a write at its invocation.
    value_level = np.append(np.where(t.believed[t.key], t.version, np.minimum(t.response, first_read)), NOTHING)
    write_level = np.where(t.believed[t.key], t.version, t.invoke)
    done = t.writes[over[t.writes] != NEVER]
    reads = ReadsToJudge(t.row[numbers], t.key[numbers], value_level[t.source[numbers]], t.invoke[numbers])
    writes = Writes(t.row[done], t.key[done], write_level[done], over[done])
    return Samples(
        reads, writes, count(reads, writes), t.believed[t.key[numbers]], len(t.keys), int(t.believed[t.keys].sum()),
        int(t.reads.sum()) - len(numbers), dict(_zones(t, np.concatenate([done, numbers]))),
    )  # fmt: skip


def _zones(t: ReadTrace, numbers: Column) -> Iterator[tuple[int, tuple[Done, Done | None, Column]]]:
    """Yield the operations of each key that has no versions and no ambiguous reads."""
    o = t.history.operations
    unversioned = np.setdiff1d(t.keys[~t.believed[t.keys]], t.key[t.ambiguous])
    if not len(unversioned):
        return
    numbers = np.sort(numbers[np.isin(t.key[numbers], unversioned)])
    numbers = numbers[np.argsort(t.key[numbers], kind="stable")]
    starts = np.searchsorted(t.key[numbers], unversioned)
    for key, members in zip(unversioned.tolist(), np.split(numbers, starts[1:]), strict=True):
        rows = t.row[members]
        reads = t.reads[members]
        # Value 0 is the initial one; the others are numbered in order of their writes.
        value = np.unique(np.append(-1, np.where(reads, t.source[members], members)), return_inverse=True)[1][1:]
        ended = t.response[members] != NEVER
        by_index = Done(reads, value, t.invoke[members], np.where(ended, t.response[members], FOREVER))
        begin_ns = o.invoke_ns[rows]
        end_ns = np.where(ended, o.response_ns[rows], FOREVER)
        timed = bool(np.all(begin_ns >= 0) and np.all(end_ns >= 0))
        yield key, (by_index, Done(reads, value, begin_ns, end_ns) if timed else None, rows[reads])
