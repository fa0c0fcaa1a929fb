"""A history of registers in columns: what each operation read or wrote, and which write each read returned.

    operation                                            counts as
    read that succeeded                                  a read
    write that succeeded or is indeterminate             a write
    cas [old, new] that succeeded or is indeterminate    a write of `new`
    cas that failed, if the header says "returned"       a read of the current value, which it returned

A read returned the one write of its value that had begun before the read ended. Three types of reads are always wrong:

    garbage-read    the value was never written
    aborted-read    the only writes of the value that had begun failed
    future-read     the read ended before the write began

Versions. A system may return the version of a key that an operation wrote or read. The versions of a key are trusted
if every successful operation on it has one, no two writes share one, and every read has the version of the write that
it returned. Then they order the writes of the key, and show which of several writes of one value a read returned.
Otherwise they are ignored.

A timeline is a sequence of non-overlapping operations by one process of a session. It ends with an indeterminate write,
because the next operation of the session may overlap it.

Cost: O(n) if each value is written once and there are no versions; else O(n log n).
Limitations: if several writes can explain a read, it is ambiguous, and its source is unknown.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.sessions.obligations import AccessColumns
from splitbrain.history import History
from splitbrain.history.operations import FAIL, NEVER, OK, Operations

Column = NDArray[np.int64]
"""A one-dimensional array of int64."""
Mask = NDArray[np.bool_]
"""A one-dimensional array of bool."""
INITIAL: Final = -1
"""The source of a read that returned the initial value."""
UNKNOWN: Final = -2
"""The source of a read that cannot be traced to one write."""
NOTHING: Final = -1
"""The version of the initial value, and of a write whose version is unknown."""


class ImpossibleRead(NamedTuple):
    """A read that no write explains. For a future read, `write` is the write that began too late; otherwise -1."""

    read: int
    rule: str
    write: int


@dataclass(frozen=True)
class ReadTrace:
    """Completed reads, and writes that happened or may have, numbered in the order of their invocations.

    The arrays from `row` to `version` have the shape (operations,). `reads` is bool, and the others are int64. If one
    session writes 5 and then reads it, without versions:

        number   row   reads   invoke   response   source    version
        0        0     False   0        1          UNKNOWN   NOTHING
        1        1     True    2        3          0         NOTHING

    Attributes:
        row: The row in `history.operations`.
        reads: True for a read, False for a write.
        invoke, response: Event indices. The response of an indeterminate write is NEVER.
        session, process, key: Codes of `history.operations`. `split_by_key` renumbers the sessions.
        source: For a read, the number of the write that it returned, INITIAL or UNKNOWN. UNKNOWN for a write.
        version: For a write, a number that grows with its version. NOTHING where none is trusted or known.
        trusted: Shape (keys,), bool: whether the versions of the key with this code are trusted.
        ambiguous: The numbers of the reads that several writes can explain.
        impossible: The reads that no write explains. Their source is UNKNOWN.
        real_time: Whether the events are in real-time order.
    """

    history: History
    row: Column
    reads: Mask
    invoke: Column
    response: Column
    session: Column
    process: Column
    key: Column
    source: Column
    version: Column
    trusted: Mask
    ambiguous: Column
    impossible: tuple[ImpossibleRead, ...]
    real_time: bool

    def __len__(self) -> int:
        return len(self.row)

    def without_versions(self) -> ReadTrace:
        """A copy in which versions do not order the writes."""
        return replace(self, version=np.full_like(self.version, NOTHING), trusted=np.zeros_like(self.trusted))

    def split_by_key(self) -> ReadTrace:
        """A copy in which each pair of session and key is a separate session."""
        _, session = np.unique(pair_codes(self.session, self.key), return_inverse=True)
        return replace(self, session=session)

    def access_columns(self) -> AccessColumns:
        """The input of `count_obligations`."""
        node = self.history.operations.node[self.row]
        saw_write = self.reads & (self.source != INITIAL)
        return AccessColumns(self.session, self.key, node, self.invoke, self.response, self.reads, saw_write)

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
        """Shape (operations,): the timeline of each, such as [0, 1, 0] if a second process comes in between."""
        owner = pair_codes(self.session, self.process)
        order = np.argsort(owner, kind="stable")
        has_new_owner = np.diff(owner[order]) != 0
        overlaps_previous = self.response[order][:-1] > self.invoke[order][1:]
        begins = np.ones(len(order), np.bool_)
        begins[1:] = has_new_owner | overlaps_previous
        timeline = np.empty(len(order), np.int64)
        timeline[order] = np.cumsum(begins) - 1
        return timeline

    @cached_property
    def timelines(self) -> list[Column]:
        """The operations of each timeline, in order: [[0, 2], [1]] for the timelines [0, 1, 0]."""
        order = np.argsort(self.timeline, kind="stable")
        return np.split(order, np.flatnonzero(np.diff(self.timeline[order])) + 1)

    @cached_property
    def place(self) -> Column:
        """Shape (operations,): the position of each in its timeline: [0, 0, 1] for the timelines [0, 1, 0]."""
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
        operations = self.history.operations
        row = int(self.row[number])
        is_cas = operations.fs[operations.f[row]] == "cas"
        if self.reads[number]:
            return _returned_value(operations, row)
        argument = operations.values[operations.argument[row]]
        return argument[1] if is_cas else argument


def build_trace(history: History) -> ReadTrace:
    """Trace every read of a history to its write; see the module docstring."""
    operations = history.operations
    real_time = history.header.order != "session"
    effects = _parse_effects(history)
    row = np.flatnonzero(effects.is_read | effects.is_write)
    is_read = effects.is_read[row]
    readers = np.flatnonzero(is_read)
    writers = np.flatnonzero(~is_read)
    response = operations.response[row]
    values = _OperationValues(
        key=operations.key[row].astype(np.int64),
        value=effects.value[row],
        begun=operations.invoke[row],
        ended=response if real_time else np.full(len(row), NEVER),
    )

    # First by values alone. The arrays from here on have one entry for each read.
    candidates = values.candidates(writers, readers)
    is_initial = values.value[readers] == effects.initial
    source = candidates.only_source(is_initial)
    is_ambiguous = np.where(is_initial, candidates.in_time > 0, candidates.in_time > 1)

    # Then by versions, where several writes have the value.
    versions = _ReportedVersions(
        values,
        reported=_rank_versions(operations.generation[row], operations.log_index[row]),
        ended=response != NEVER,
        readers=readers,
        writers=writers,
        source=source,
    )
    resolvable = np.flatnonzero(is_ambiguous & versions.trusted[values.key[readers]])
    if len(resolvable):
        source[resolvable] = versions.sources(readers[resolvable], is_initial[resolvable])
        is_ambiguous[resolvable] = source[resolvable] == UNKNOWN

    unexplained = np.flatnonzero(~is_initial & (candidates.in_time == 0))
    late_write = np.where(candidates.total[unexplained] > 0, candidates.first[unexplained], -1)
    source_by_operation = np.full(len(row), UNKNOWN)
    source_by_operation[readers] = source
    return ReadTrace(
        history=history,
        row=row,
        reads=is_read,
        invoke=values.begun,
        response=response,
        session=operations.session[row].astype(np.int64),
        process=operations.process[row].astype(np.int64),
        key=values.key,
        source=source_by_operation,
        version=versions.written,
        trusted=versions.trusted,
        ambiguous=readers[is_ambiguous],
        impossible=tuple(_classify_impossible(history, row, readers[unexplained], late_write)),
        real_time=real_time,
    )


def pair_codes(major: Column, minor: Column) -> Column:
    """Combine two columns of codes into one that sorts like the pairs: [0, 1, 1] and [2, 0, 2] give [2, 3, 5]."""
    return major * (int(minor.max(initial=0)) + 1) + minor


class _Effects(NamedTuple):
    """The classification of each row of `history.operations`. The arrays have the shape (rows,).

    Attributes:
        value: The code of the value that was read or written. Equal values have equal codes.
        initial: The code of the initial value, or -1 if it does not occur.
    """

    is_read: Mask
    is_write: Mask
    value: Column
    initial: int


def _parse_effects(history: History) -> _Effects:
    operations = history.operations
    calls_read = _calls(operations, "read")
    is_read = calls_read & (operations.status == OK)
    is_write = _calls(operations, "write") & (operations.status != FAIL)
    value = np.where(calls_read, operations.result, operations.argument).astype(np.int64)
    initial = to_token(history.header.initial)
    if "cas" not in operations.fs:
        return _Effects(is_read=is_read, is_write=is_write, value=value, initial=_find_code(operations, initial))

    # The values of a compare-and-set are inside a list, so they may have no code yet.
    codes: dict[Token, int] = {}
    for known in operations.values:
        codes.setdefault(to_token(known), len(codes))
    for row in np.flatnonzero(_calls(operations, "cas")).tolist():
        argument = operations.values[operations.argument[row]]
        result = operations.values[operations.result[row]]
        if not isinstance(argument, list) or len(argument) != 2:
            continue
        if operations.status[row] != FAIL:
            is_write[row] = True
            value[row] = codes.setdefault(to_token(argument[1]), len(codes))
        elif isinstance(result, list) and len(result) == 3 and history.returns_state(row):
            is_read[row] = True
            value[row] = codes.setdefault(to_token(result[2]), len(codes))
    return _Effects(is_read=is_read, is_write=is_write, value=value, initial=codes.get(initial, -1))


def _calls(operations: Operations, f: str) -> Mask:
    """Mark the rows that call the function `f`."""
    if f not in operations.fs:
        return np.zeros(len(operations.f), np.bool_)
    marks: Mask = operations.f == operations.fs.index(f)
    return marks


def _find_code(operations: Operations, token: Token) -> int:
    """The code of a value, or -1 if it does not occur."""
    if token is None:
        return 0  # null has this code in every history
    for code, value in enumerate(operations.values):
        if to_token(value) == token:
            return code
    return -1


def _returned_value(operations: Operations, row: int) -> Any:
    """The value that a read or a failed compare-and-set found."""
    result = operations.values[operations.result[row]]
    is_cas = operations.fs[operations.f[row]] == "cas"
    return result[2] if is_cas else result


class _CandidateWrites(NamedTuple):
    """The writes that have the key and the value of each read. The arrays have the shape (reads,).

    Attributes:
        total: How many there are.
        in_time: How many of them began before the read ended.
        first: The number of the one that began first. Meaningless if there is none.
    """

    total: Column
    in_time: Column
    first: Column

    def only_source(self, is_initial: Mask) -> Column:
        """For each read, the write or INITIAL if only that explains it; else UNKNOWN."""
        of_initial_value = np.where(self.in_time == 0, INITIAL, UNKNOWN)
        of_other_value = np.where(self.in_time == 1, self.first, UNKNOWN)
        return np.where(is_initial, of_initial_value, of_other_value)


class _OperationValues(NamedTuple):
    """The key, value and interval of each operation. `ended` is NEVER if the history has no real time."""

    key: Column
    value: Column
    begun: Column
    ended: Column

    def candidates(self, writers: Column, readers: Column) -> _CandidateWrites:
        """Find, among some writes, those that some reads may have returned."""
        value_count = int(self.value.max(initial=0)) + 1
        writer_of_value = np.full(value_count, -1)
        writer_of_value[self.value[writers]] = writers
        values_are_unique = np.array_equal(writer_of_value[self.value[writers]], writers)
        if not values_are_unique:
            return self._candidates_by_sorting(writers, readers)
        first = writer_of_value[self.value[readers]]
        exists = (first >= 0) & (self.key[first] == self.key[readers])
        in_time = exists & (self.begun[first] < self.ended[readers])
        return _CandidateWrites(total=exists.astype(np.int64), in_time=in_time.astype(np.int64), first=first)

    def _candidates_by_sorting(self, writers: Column, readers: Column) -> _CandidateWrites:
        # A group is the writes of one value to one key.
        name = pair_codes(self.key, self.value)
        names, group_of_write = np.unique(name[writers], return_inverse=True)
        group_of_read = np.minimum(np.searchsorted(names, name[readers]), len(names) - 1)
        exists = names[group_of_read] == name[readers]

        # Sorting by group * span + invocation lets one bisection find "writes of this group before event e".
        span = int(self.begun.max()) + 2
        order = np.argsort(group_of_write, kind="stable")
        sort_keys = (group_of_write * span + self.begun[writers])[order]
        floor = group_of_read * span
        start = np.searchsorted(sort_keys, floor)
        stop = np.searchsorted(sort_keys, floor + span)
        stop_in_time = np.searchsorted(sort_keys, floor + np.minimum(self.ended[readers], span - 1))
        return _CandidateWrites(
            total=np.where(exists, stop - start, 0),
            in_time=np.where(exists, stop_in_time - start, 0),
            first=writers[order][np.minimum(start, len(order) - 1)],
        )


class _ReportedVersions:
    """The versions that operations reported, as far as they can be trusted.

    Attributes:
        trusted: As `ReadTrace.trusted`.
        written: As `ReadTrace.version`.
    """

    def __init__(
        self, values: _OperationValues, reported: Column, ended: Mask, readers: Column, writers: Column, source: Column
    ) -> None:
        """`reported` and `ended` have an entry for each operation, and `source` has one for each of `readers`."""
        self.values = values
        self.reported = reported
        self.writers = writers
        self.ended = ended
        key = values.key
        self.trusted = np.ones(int(key.max(initial=-1)) + 1, np.bool_)
        self.written = np.full(len(reported), NOTHING)

        # Every successful operation must have a version.
        self._distrust(np.flatnonzero(ended & (reported == NOTHING)))
        if not self.trusted[key].any():
            return

        # A read must have the version of its write. An indeterminate write gets its version from a read.
        self.written[writers] = np.where(ended[writers], reported[writers], NOTHING)
        is_traced = source >= 0
        reads = readers[is_traced]
        sources = source[is_traced]
        is_indeterminate = ~ended[sources]
        self.written[sources[is_indeterminate]] = reported[reads[is_indeterminate]]
        self._distrust(reads[self.written[sources] != reported[reads]])

        # No two writes of a key may share a version. Sorted by key * span + version, they would be neighbours.
        self.span = int(reported.max()) + 2
        versioned = writers[self.written[writers] != NOTHING]
        sort_keys = key[versioned] * self.span + self.written[versioned]
        order = np.argsort(sort_keys)
        self.sort_keys = sort_keys[order]
        self.sorted_writes = versioned[order]
        self._distrust(self.sorted_writes[1:][np.diff(self.sort_keys) == 0])

        # No other read may have the version of a write of a different value.
        others = readers[~is_traced]
        write = self._of_version(others)
        self._distrust(others[(write >= 0) & (values.value[write] != values.value[others])])
        self.written[~self.trusted[key]] = NOTHING

    def _distrust(self, numbers: Column) -> None:
        """Stop trusting the versions of the keys of some operations."""
        self.trusted[self.values.key[numbers]] = False

    def _of_version(self, reads: Column) -> Column:
        """For each read, the write with the same version, or -1."""
        wanted = self.values.key[reads] * self.span + self.reported[reads]
        if not len(self.sort_keys):
            return np.full(len(reads), -1)
        position = np.minimum(np.searchsorted(self.sort_keys, wanted), len(self.sort_keys) - 1)
        is_found = (self.sort_keys[position] == wanted) & (self.reported[reads] != NOTHING)
        return np.where(is_found, self.sorted_writes[position], -1)

    def sources(self, reads: Column, is_initial: Mask) -> Column:
        """Use the versions to find the sources of reads whose value was written more than once."""
        write = self._of_version(reads)
        # A version that no write reported can only belong to an indeterminate write, or to the initial value.
        indeterminate = self.writers[~self.ended[self.writers]]
        fallback = self.values.candidates(indeterminate, reads).only_source(is_initial)
        source = np.where(write >= 0, write, fallback)
        learned = (source >= 0) & (self.written[source] == NOTHING)
        self.written[source[learned]] = self.reported[reads[learned]]
        return source


def _rank_versions(generation: Column, index: Column) -> Column:
    """Map versions to small integers in the same order, and missing ones to NOTHING."""
    reported = generation >= 0
    width = int(index.max(initial=0)) + 1
    has_negative_index = int(index[reported].min(initial=0)) < 0
    bound = (int(generation.max(initial=0)) + 1) * width
    if not has_negative_index and bound < 1 << 31:  # small enough to be multiplied by a key's code without overflow
        return np.where(reported, generation * width + index, NOTHING)
    order = np.lexsort((index, generation))
    grows = (np.diff(generation[order]) > 0) | (np.diff(index[order]) != 0)
    level = np.empty(len(order), np.int64)
    level[order] = np.append(0, np.cumsum(grows))
    return np.where(reported, level, NOTHING)


def _classify_impossible(history: History, row: Column, reads: Column, late: Column) -> list[ImpossibleRead]:
    """Classify reads that no write explains as future, aborted or garbage reads."""
    if not len(reads):
        return []
    operations = history.operations
    failed_writes: dict[tuple[int, Token], int] = {}  # by key and value, the first invocation
    for failed in np.flatnonzero(operations.status == FAIL).tolist():
        f = operations.fs[operations.f[failed]]
        key = int(operations.key[failed])
        argument = operations.values[operations.argument[failed]]
        if f == "write":
            failed_writes.setdefault((key, to_token(argument)), int(operations.invoke[failed]))
        elif f == "cas" and isinstance(argument, list) and len(argument) == 2:
            failed_writes.setdefault((key, to_token(argument[1])), int(operations.invoke[failed]))
    problems = []
    for read, write in zip(reads.tolist(), late.tolist(), strict=True):
        key = int(operations.key[row[read]])
        value = _returned_value(operations, int(row[read]))
        end = NEVER if history.header.order == "session" else int(operations.response[row[read]])
        if write >= 0:
            rule = "future-read"
        elif failed_writes.get((key, to_token(value)), NEVER) < end:
            rule = "aborted-read"
        else:
            rule = "garbage-read"
        problems.append(ImpossibleRead(read=read, rule=rule, write=write))
    return problems
