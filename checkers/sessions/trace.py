"""A history of registers in columns: what each operation read or wrote, and which write each read returned.

    operation                                            counts as
    read that succeeded                                  a read
    write that succeeded or is indeterminate             a write
    cas [old, new] that succeeded or is indeterminate    a write of `new`
    cas that failed, if the header says "returned"       a read of the current value, which it returned

A read returned the one write of its value that had begun before the read ended. Three kinds of reads are always wrong:

    garbage-read    the value was never written
    aborted-read    the only writes of the value failed
    future-read     the read ended before the write began

Versions. A system may return the version of a key that an operation wrote or read. The versions of a key are believed
if every successful operation on it has one, no two writes share one, and every read has the version of the write that
it returned. Then they order the writes of the key, and show which of several writes of one value a read returned.
Otherwise they are ignored.

A timeline is what one process of a session did, one operation after another. It ends with an indeterminate write,
because the next operation of the session may overlap it.

Limits: if several writes can explain a read, it is ambiguous, and its source is unknown.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.json_values import Token, token_of
from splitbrain.harness.history import History
from splitbrain.harness.history.operations import FAIL, NEVER, OK, Operations

Column = NDArray[np.int64]
Marks = NDArray[np.bool_]
INITIAL: Final = -1
"""The source of a read that returned the initial value."""
UNKNOWN: Final = -2
"""The source of a read that cannot be traced to one write."""
NOTHING: Final = -1
"""The version of the initial value, and of a write whose version is unknown."""


class Impossible(NamedTuple):
    """A read that no write explains. For a future read, `write` is the write that began too late; otherwise -1."""

    read: int
    rule: str
    write: int


@dataclass(frozen=True)
class Trace:
    """Completed reads, and writes that happened or may have, numbered in the order of their invocations.

    Attributes:
        row: rows of `history.operations`.
        reads: whether each is a read; else it is a write.
        invoke, response: event indices; NEVER for an indeterminate write.
        session, process, key: codes of `history.operations`; `each_key_apart` renumbers the sessions.
        source: per read the number of the write that it returned, INITIAL or UNKNOWN; UNKNOWN for writes.
        version: per write its version as a number that grows with it; NOTHING where none is believed or known.
        believed: per code of a key, whether its versions are believed.
        ambiguous: reads that several writes can explain.
        impossible: reads that cannot be right; their source is UNKNOWN.
        real_time: whether the order of events says what happened first in different sessions.
    """

    history: History
    row: Column
    reads: Marks
    invoke: Column
    response: Column
    session: Column
    process: Column
    key: Column
    source: Column
    version: Column
    believed: Marks
    ambiguous: Column
    impossible: tuple[Impossible, ...]
    real_time: bool

    def __len__(self) -> int:
        return len(self.row)

    def without_versions(self) -> Trace:
        """A copy in which versions do not order the writes."""
        return replace(self, version=np.full_like(self.version, NOTHING), believed=np.zeros_like(self.believed))

    def each_key_apart(self) -> Trace:
        """A copy in which each pair of session and key is a separate session."""
        name = self.session * (int(self.key.max(initial=0)) + 1) + self.key
        return replace(self, session=np.unique(name, return_inverse=True)[1])

    @cached_property
    def writes(self) -> Column:
        """Numbers of the writes."""
        return np.flatnonzero(~self.reads)

    @cached_property
    def keys(self) -> Column:
        """Codes of the keys that were used."""
        return np.flatnonzero(np.bincount(self.key))

    @cached_property
    def timeline(self) -> Column:
        """The timeline of each operation; see the module docstring."""
        name = self.session * (int(self.process.max(initial=0)) + 1) + self.process
        order = np.argsort(name, kind="stable")
        begins = np.ones(len(order), np.bool_)
        begins[1:] = (name[order][1:] != name[order][:-1]) | (self.response[order][:-1] > self.invoke[order][1:])
        timeline = np.empty(len(order), np.int64)
        timeline[order] = np.cumsum(begins) - 1
        return timeline

    @cached_property
    def timelines(self) -> list[Column]:
        """The operations of each timeline, in order."""
        order = np.argsort(self.timeline, kind="stable")
        return np.split(order, np.flatnonzero(np.diff(self.timeline[order])) + 1)

    @cached_property
    def place(self) -> Column:
        """The position of each operation in its timeline."""
        place = np.empty(len(self), np.int64)
        for timeline in self.timelines:
            place[timeline] = np.arange(len(timeline))
        return place

    @cached_property
    def timelines_of(self) -> dict[int, list[int]]:
        """The timelines of each session."""
        timelines: dict[int, list[int]] = {}
        for number, timeline in enumerate(self.timelines):
            timelines.setdefault(int(self.session[timeline[0]]), []).append(number)
        return timelines

    def value(self, number: int) -> Any:
        """The value that an operation read or wrote."""
        o, row = self.history.operations, int(self.row[number])
        argument, result = o.values[o.argument[row]], o.values[o.result[row]]
        if o.fs[o.f[row]] == "cas":
            return result[2] if self.reads[number] else argument[1]
        return result if self.reads[number] else argument


def trace_of(history: History) -> Trace:
    """Trace every read of a history to its write; see the module docstring."""
    o, real_time = history.operations, history.header.order != "session"
    reads, writes, value, initial = _parse_effects(history)
    row = np.flatnonzero(reads | writes)
    reads, value, key = reads[row], value[row], o.key[row].astype(np.int64)
    invoke, response = o.invoke[row], o.response[row]
    readers, writers = np.flatnonzero(reads), np.flatnonzero(~reads)
    values = _Values(key, value, invoke, response if real_time else np.full(len(row), NEVER))

    total, count, first = values.candidates(writers, readers)
    is_initial = value[readers] == initial
    source = np.where(is_initial, np.where(count == 0, INITIAL, UNKNOWN), np.where(count == 1, first, UNKNOWN))
    versions = _Versions(
        values, _rank_versions(o.generation[row], o.log_index[row]), response != NEVER, readers, writers, source
    )
    ambiguous = np.where(is_initial, count > 0, count > 1)
    if (resolvable := np.flatnonzero(ambiguous & versions.believed[key[readers]])).size:
        source[resolvable] = versions.sources(readers[resolvable], is_initial[resolvable])
        ambiguous[resolvable] = source[resolvable] == UNKNOWN
    wrong = np.flatnonzero(~is_initial & (count == 0))
    late = np.where(total[wrong] > 0, first[wrong], -1)

    sources = np.full(len(row), UNKNOWN)
    sources[readers] = source
    impossible = tuple(_classify_impossible(history, row, readers[wrong], late))
    session, process = o.session[row].astype(np.int64), o.process[row].astype(np.int64)
    return Trace(
        history, row, reads, invoke, response, session, process, key, sources, versions.written, versions.believed,
        readers[ambiguous], impossible, real_time,
    )  # fmt: skip


def _parse_effects(history: History) -> tuple[Marks, Marks, Column, int]:
    """Return the columns (is a read, is a write, code of the value), and the code of the initial value."""
    o = history.operations
    is_read, is_write = (o.f == (o.fs.index(name) if name in o.fs else -1) for name in ("read", "write"))
    value = np.where(is_read, o.result, o.argument).astype(np.int64)
    reads, writes = is_read & (o.status == OK), is_write & (o.status != FAIL)
    start = token_of(history.header.initial)
    if "cas" not in o.fs:
        if start is None:
            return reads, writes, value, 0
        return reads, writes, value, next((code for code, known in enumerate(o.values) if token_of(known) == start), -1)
    codes: dict[Token, int] = {}
    for known in o.values:
        codes.setdefault(token_of(known), len(codes))
    for row in np.flatnonzero(o.f == o.fs.index("cas")).tolist():
        argument, result = o.values[o.argument[row]], o.values[o.result[row]]
        if not isinstance(argument, list) or len(argument) != 2:
            continue
        if o.status[row] != FAIL:
            writes[row], value[row] = True, codes.setdefault(token_of(argument[1]), len(codes))
        elif isinstance(result, list) and len(result) == 3 and history.returns_state(row):
            reads[row], value[row] = True, codes.setdefault(token_of(result[2]), len(codes))
    return reads, writes, value, codes.get(start, -1)


class _Values(NamedTuple):
    """The key, value and interval of each operation. `ended` is NEVER if the history has no real time."""

    key: Column
    value: Column
    begun: Column
    ended: Column

    def candidates(self, writers: Column, readers: Column) -> tuple[Column, Column, Column]:
        """For each read: the number of writes of its value, how many began before it ended, and the first one."""
        key, value, begun, ended = self
        width = int(value.max(initial=0)) + 1
        writer = np.full(width, -1)
        writer[value[writers]] = writers
        if np.array_equal(writer[value[writers]], writers):  # every value was written once, so no sorting is needed
            first = writer[value[readers]]
            total = (first >= 0) & (key[first] == key[readers])
            return total.astype(np.int64), (total & (begun[first] < ended[readers])).astype(np.int64), first
        names, groups = np.unique(key[writers] * width + value[writers], return_inverse=True)
        order = np.argsort(groups, kind="stable")  # and by invocation within a group
        span = int(begun.max()) + 2
        # Sorting by group * span + invocation lets one bisection find "writes of this value before event e".
        ranked = (groups * span + begun[writers])[order]
        wanted = key[readers] * width + value[readers]
        group = np.minimum(np.searchsorted(names, wanted), len(names) - 1)
        low = np.searchsorted(ranked, group * span)
        exists = names[group] == wanted
        total = np.where(exists, np.searchsorted(ranked, (group + 1) * span) - low, 0)
        until = np.searchsorted(ranked, group * span + np.minimum(ended[readers], span - 1))
        return total, np.where(exists, until - low, 0), writers[order][np.minimum(low, len(order) - 1)]


class _Versions:
    """The versions that operations reported, as far as they can be believed.

    Attributes:
        believed: per code of a key; see the module docstring.
        written: per write its version; NOTHING where none is believed or known.
    """

    def __init__(
        self, values: _Values, reported: Column, ended: Marks, readers: Column, writers: Column, source: Column
    ) -> None:
        self.values, self.reported, self.writers, self.ended = values, reported, writers, ended
        key, value, _, _ = values
        self.believed = np.ones(int(key.max(initial=-1)) + 1, np.bool_)
        self.believed[key[ended & (reported == NOTHING)]] = False
        self.written = np.full(len(reported), NOTHING)
        if not self.believed[key].any():
            return
        self.written[writers] = np.where(ended[writers], reported[writers], NOTHING)
        traced = source >= 0
        reads, sources = readers[traced], source[traced]
        learned = ~ended[sources]
        self.written[sources[learned]] = reported[reads[learned]]
        self.believed[key[reads[self.written[sources] != reported[reads]]]] = False
        # Sorted by key and version, no two writes are equal, and no other read has the version of a write.
        self.span = int(reported.max()) + 2
        known = writers[self.written[writers] != NOTHING]
        names = key[known] * self.span + self.written[known]
        order = np.argsort(names)
        self.names, self.known = names[order], known[order]
        self.believed[key[self.known[1:][self.names[1:] == self.names[:-1]]]] = False
        others = readers[~traced]
        write = self._of_version(others)
        self.believed[key[others[(write >= 0) & (value[write] != value[others])]]] = False
        self.written[~self.believed[key]] = NOTHING

    def _of_version(self, reads: Column) -> Column:
        """For each read, the write with the same version, or -1."""
        wanted = self.values.key[reads] * self.span + self.reported[reads]
        if not len(self.names):
            return np.full(len(reads), -1)
        at = np.minimum(np.searchsorted(self.names, wanted), len(self.names) - 1)
        return np.where((self.names[at] == wanted) & (self.reported[reads] != NOTHING), self.known[at], -1)

    def sources(self, reads: Column, is_initial: Marks) -> Column:
        """Use the versions to find the sources of reads whose value was written more than once."""
        write = self._of_version(reads)
        _, count, first = self.values.candidates(self.writers[~self.ended[self.writers]], reads)
        rest = np.where(is_initial, np.where(count == 0, INITIAL, UNKNOWN), np.where(count == 1, first, UNKNOWN))
        source = np.where(write >= 0, write, rest)
        learned = (source >= 0) & (self.written[source] == NOTHING)
        self.written[source[learned]] = self.reported[reads[learned]]
        return source


def _rank_versions(generation: Column, index: Column) -> Column:
    """Map versions to small integers in the same order, and missing ones to NOTHING."""
    reported = generation >= 0
    width = int(index.max(initial=0)) + 1
    if int(index[reported].min(initial=0)) >= 0 and (int(generation.max(initial=0)) + 1) * width < 1 << 31:
        return np.where(reported, generation * width + index, NOTHING)
    order = np.lexsort((index, generation))
    grows = (np.diff(generation[order]) > 0) | (np.diff(index[order]) != 0)
    level = np.empty(len(order), np.int64)
    level[order] = np.append(0, np.cumsum(grows))
    return np.where(reported, level, NOTHING)


def _classify_impossible(history: History, row: Column, reads: Column, late: Column) -> list[Impossible]:
    """Classify reads that no write explains as future, aborted or garbage reads."""
    if not len(reads):
        return []
    o: Operations = history.operations
    failed = set()
    for index in np.flatnonzero(o.status == FAIL).tolist():
        f, argument = o.fs[o.f[index]], o.values[o.argument[index]]
        if f == "write" or (f == "cas" and isinstance(argument, list) and len(argument) == 2):
            failed.add((int(o.key[index]), token_of(argument if f == "write" else argument[1])))
    problems = []
    for read, write in zip(reads.tolist(), late.tolist(), strict=True):
        at = int(row[read])
        value = o.values[o.result[at]]
        value = value[2] if o.fs[o.f[at]] == "cas" else value
        aborted = (int(o.key[at]), token_of(value)) in failed
        rule = "future-read" if write >= 0 else "aborted-read" if aborted else "garbage-read"
        problems.append(Impossible(read, rule, write))
    return problems
