"""The accesses of a history in columns, and the writes that each read reflects.

`checkers.sessions.models` splits operations into accesses. A read reflects its *source*, which is an overwrite or the
initial value, and the *updates* after that. This module traces the reads of registers, which have only a source: the
one write of their value that had begun before they ended. `elements` and `counters` trace the others.

These reads are always wrong:

    garbage-read         the value was never written
    aborted-read         the only writes of the value that had begun failed
    intermediate-read    the transaction that wrote the value overwrote it
    future-read          the read ended before the write began
    duplicate-element    a list has an element more often than it was appended
    impossible-count     no increments that had begun add up to the value of a counter

Versions. A system may return the version of a key that an operation wrote or read. The versions of a key are trusted
if every successful operation on it has one, no two writes share one, and every read has the version of the write that
it returned. Then they order the writes of the key, and show which of several writes of one value a read returned.
Otherwise they are ignored. The session checkers also accept a write without a version, which gets that of its reads,
and a read of the initial value without one.

A timeline is a sequence of accesses of one session. Each had ended when the next began, unless both belong to one
operation. It has at most one write of each operation, and it ends with an indeterminate write.

Cost: O(n) if each value is written once and there are no versions; else O(n log n).
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final, NamedTuple

import numpy as np

from splitbrain.checkers.core.json_values import Token, to_token
from splitbrain.checkers.sessions import models
from splitbrain.checkers.sessions.columns import (
    Column,
    Mask,
    argsort_groups,
    expand_ranges,
    pair_codes,
    running_max,
    split_groups,
)
from splitbrain.checkers.sessions.obligations import AccessColumns
from splitbrain.checkers.sessions.updates import Chain, Updates
from splitbrain.history import History
from splitbrain.history.operations import NEVER

INITIAL: Final = -1
"""The source of a read that returned the initial value."""
UNKNOWN: Final = -2
"""The source of a read that cannot be traced to one write."""
NOTHING: Final = -1
"""The version of the initial value, and of a write whose version is unknown."""
PART_FACTOR: Final = 10**10
"""A certificate names an access by the index of its invocation, plus its part times this."""


class ImpossibleRead(NamedTuple):
    """A read that no writes explain, with the value or element at fault. `write_row` is a write of that, or -1."""

    read: int
    rule: str
    value: Any
    write_row: int = -1


@dataclass(frozen=True)
class ReadTrace:
    """Completed reads, and writes that happened or may have, numbered in the order of their invocations.

    The arrays from `row` to `version` have the shape (accesses,). If one session writes 5 and then reads it, without
    versions:

        number   row   reads   invoke   response   source    version
        0        0     False   0        1          UNKNOWN   NOTHING
        1        1     True    2        3          0         NOTHING

    Attributes:
        accesses: What the model made of the history, including the accesses that had no effect.
        row: The row in `history.operations`.
        name: How certificates name the access.
        reads, overwrites: Whether it is a read, and whether an overwrite. The other accesses are updates.
        invoke, response: Distinct numbers in the order of the events: their indices, if each operation has one access.
            The response of an indeterminate write is NEVER.
        session: A code of `history.operations`. `split_by_key` renumbers the sessions.
        key, code: The number of the object, and the code of the value, as in `accesses`.
        source: For a read, the number of the overwrite that it reflects, INITIAL or UNKNOWN. UNKNOWN for a write.
        version: A number that grows with the version of a write, or of an ambiguous read that cannot be of the initial
            value. NOTHING where none is trusted or known.
        updates: The other writes that each read reflects.
        trusted: Shape (objects,), bool: whether the versions of the object are trusted.
        ambiguous, impossible: The reads that several choices of writes explain, and those that none does.
        missing_own_write: The reads that contradict their own transaction. All these have the source UNKNOWN.
        real_time: Whether the events are in real-time order.
    """

    history: History
    accesses: models.ModelAccesses
    row: Column
    name: Column
    reads: Mask
    overwrites: Mask
    invoke: Column
    response: Column
    session: Column
    key: Column
    code: Column
    source: Column
    version: Column
    updates: Updates
    trusted: Mask
    ambiguous: Column
    impossible: tuple[ImpossibleRead, ...]
    missing_own_write: Column
    real_time: bool

    def __len__(self) -> int:
        return len(self.row)

    def without_versions(self) -> ReadTrace:
        """A copy in which versions do not order the writes."""
        return replace(self, version=np.full_like(self.version, NOTHING))

    def split_by_key(self) -> ReadTrace:
        """A copy in which each pair of session and key is a separate session."""
        _, session = np.unique(pair_codes(self.session, self.whole_key), return_inverse=True)
        return replace(self, session=session)

    def attribute(self, sources: Mapping[int, int], chains: Sequence[Chain]) -> ReadTrace:
        """A copy in which some ambiguous reads have these sources and updates."""
        source = self.source.copy()
        source[list(sources)] = list(sources.values())
        ambiguous = self.ambiguous[source[self.ambiguous] == UNKNOWN]
        updates = self.updates.add(chains) if chains else self.updates
        return replace(self, source=source, updates=updates, ambiguous=ambiguous)

    def with_impossible(self, problems: Sequence[ImpossibleRead]) -> ReadTrace:
        """A copy in which more reads are impossible."""
        ambiguous = self.ambiguous[~np.isin(self.ambiguous, [problem.read for problem in problems])]
        return replace(self, ambiguous=ambiguous, impossible=tuple(sorted([*self.impossible, *problems])))

    def access_columns(self) -> AccessColumns:
        """The input of `count_obligations`."""
        operations = self.history.operations
        saw_write = self.reads & (self.source != INITIAL)
        saw_write[self.updates.readers] = True
        node = operations.node[self.row]
        invoke, response = self.invoke, self.response
        if self.accesses.part is not None:
            invoke, response = operations.invoke[self.row], operations.response[self.row]
        return AccessColumns(self.session, self.key, node, invoke, response, self.reads, saw_write)

    # ── objects and values ───────────────────────────────────────────────────────────────────────────────────────────

    @cached_property
    def writes(self) -> Column:
        """Numbers of the writes."""
        return np.flatnonzero(~self.reads)

    @cached_property
    def writes_of(self) -> dict[int, Column]:
        """The writes of each object that has any."""
        return {int(self.key[writes[0]]): writes for writes in split_groups(self.writes, self.key)}

    @cached_property
    def keys(self) -> Column:
        """Numbers of the objects that were used."""
        return np.flatnonzero(np.bincount(self.key))

    @cached_property
    def whole_key(self) -> Column:
        """Like `key`, but the elements of a set belong to one object."""
        if not self.accesses.elements:
            return self.key
        whole = np.arange(len(self.accesses.keys))
        for number, (key, _) in self.accesses.elements.items():
            whole[number] = key
        return whole[self.key]

    def invocation(self, number: int) -> int:
        """The index of the invocation that an access belongs to."""
        return int(self.name[number]) % PART_FACTOR

    def value(self, number: int) -> Any:
        """The value that an access read or wrote."""
        return self.accesses.values[self.code[number]]

    # ── what reads reflect ───────────────────────────────────────────────────────────────────────────────────────────

    @property
    def shows_order(self) -> bool:
        """Whether a read shows the order of its updates."""
        return self.accesses.datatype in ("list", "string")

    @cached_property
    def deadline(self) -> Column:
        """For each access, the event before which a write must have begun for the access to reflect it."""
        return self.response if self.real_time else np.full(len(self), NEVER)

    @cached_property
    def view(self) -> Column:
        """An ascending number for each access. Reads that see the same writes, like the parts of a set, share one."""
        return self.row if self.accesses.elements else np.arange(len(self))

    def may_reflect(self, read: int, write: int) -> bool:
        """Whether a write began in time for a read, and belongs to another operation."""
        return bool(self.invoke[write] < self.deadline[read] and self.row[write] != self.row[read])

    @cached_property
    def follows_increment(self) -> Mask:
        """Shape (accesses,): marks the counts that increments returned. Each reflects the access before it."""
        is_second: Mask = np.diff(self.row, prepend=-1) == 0
        return is_second & (self.accesses.datatype == "counter")

    def list_reflected(self, read: int) -> list[int]:
        """The writes that a read reflects, its source first."""
        source = int(self.source[read])
        updates = self.updates.of(read).tolist()
        return [source, *updates] if source >= 0 else updates

    @cached_property
    def new_updates(self) -> tuple[Column, Column]:
        """Pairs of a read and a position in `updates.items` that it is the first of its timeline to reflect."""
        reads = self.updates.readers
        group = pair_codes(self.timeline[reads], self.updates.start[reads])
        order = np.argsort(group, kind="stable")
        reads = reads[order]
        stop = running_max(group[order], self.updates.stop[reads])
        is_first = np.diff(group[order], prepend=-1) != 0
        number, position = expand_ranges(np.where(is_first, self.updates.start[reads], np.roll(stop, 1)), stop)
        return reads[number], position

    @cached_property
    def revealed(self) -> tuple[Column, Column]:
        """Pairs of a read and a write that it reflects. Each update occurs once for each timeline."""
        with_source = np.flatnonzero(self.source >= 0)
        reads, position = self.new_updates
        writes = self.updates.items[position]
        order = np.argsort(reads, kind="stable")
        first = order[np.unique(pair_codes(self.timeline[reads], writes)[order], return_index=True)[1]]
        return np.append(with_source, reads[first]), np.append(self.source[with_source], writes[first])

    def classify_impossible(self, read: int, value: Any, late_write: int = -1) -> ImpossibleRead:
        """Say why a read cannot have had a value or an element. `late_write` is a write of it that began too late."""
        if late_write >= 0:
            return ImpossibleRead(read, "future-read", value, int(self.row[late_write]))
        operations = self.history.operations
        rule, row = self._discarded_writes.get((int(self.key[read]), to_token(value)), ("", -1))
        if not rule or (self.real_time and operations.invoke[row] > operations.response[self.row[read]]):
            return ImpossibleRead(read, "garbage-read", value)
        return ImpossibleRead(read, rule, value, row)

    @cached_property
    def _discarded_writes(self) -> dict[tuple[int, Token], tuple[str, int]]:
        """By object and value, the first write without effect: the anomaly of reading it, and its row."""
        accesses = self.accesses
        writes: dict[tuple[int, Token], tuple[str, int]] = {}
        for number in np.flatnonzero(np.isin(accesses.role, (models.ABORTED, models.INTERMEDIATE))).tolist():
            rule = "aborted-read" if accesses.role[number] == models.ABORTED else "intermediate-read"
            token = to_token(accesses.values[accesses.value[number]])
            writes.setdefault((int(accesses.key[number]), token), (rule, int(accesses.row[number])))
        return writes

    # ── timelines ────────────────────────────────────────────────────────────────────────────────────────────────────

    @cached_property
    def timeline(self) -> Column:
        """Shape (accesses,): the timeline of each, such as [0, 1, 0] if a second session comes in between."""
        # First split each session into runs that could be timelines.
        order = argsort_groups(self.session)
        is_same_operation = np.diff(self.row[order]) == 0
        overlaps_previous = self.response[order][:-1] > self.invoke[order][1:]
        begins = np.ones(len(order), np.bool_)
        begins[1:] = np.where(is_same_operation, ~self.reads[order][1:], overlaps_previous)
        begins[1:] |= np.diff(self.session[order]) != 0
        first = order[begins]
        last = order[np.roll(begins, -1)]

        # Then let each run continue a timeline of its session that has ended.
        ends = defaultdict[int, list[tuple[int, int]]](list)  # by session, a heap of (last response, timeline)
        timeline_of_run = []
        count = 0
        runs = zip(self.session[first].tolist(), self.invoke[first].tolist(), self.response[last].tolist(), strict=True)
        for session, invoke, response in runs:
            if ends[session] and ends[session][0][0] < invoke:
                _, number = heapq.heappop(ends[session])
            else:
                number = count
                count += 1
            heapq.heappush(ends[session], (response, number))
            timeline_of_run.append(number)
        timeline = np.empty(len(order), np.int64)
        timeline[order] = np.array(timeline_of_run)[np.cumsum(begins) - 1]
        return timeline

    @cached_property
    def timelines(self) -> list[Column]:
        """The accesses of each timeline, in order: [[0, 2], [1]] for the timelines [0, 1, 0]."""
        return split_groups(np.arange(len(self)), self.timeline)

    @cached_property
    def place(self) -> Column:
        """Shape (accesses,): the position of each in its timeline: [0, 0, 1] for the timelines [0, 1, 0]."""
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


def build_trace(history: History, *, needs_all_versions: bool = True) -> ReadTrace:
    """Trace every read of a register to its write. The reads of other objects are left ambiguous.

    Raises:
        HistoryError: See `models.list_accesses`.
    """
    operations = history.operations
    accesses = models.list_accesses(history)
    numbers = np.flatnonzero((accesses.role != models.IGNORED) & (accesses.role < models.ABORTED))
    row = accesses.row[numbers]
    role = accesses.role[numbers]
    name = invoke = operations.invoke[row]
    response = operations.response[row]
    if accesses.part is not None:
        name = invoke + accesses.part[numbers] * PART_FACTOR
        invoke, response = _separate_events(invoke, response)
    untraced = ReadTrace(
        history=history,
        accesses=accesses,
        row=row,
        name=name,
        reads=(role == models.READ) | (role == models.MISSES_OWN_WRITE),
        overwrites=role == models.OVERWRITE,
        invoke=invoke,
        response=response,
        session=operations.session[row].astype(np.int64),
        key=accesses.key[numbers],
        code=accesses.value[numbers],
        source=np.full(len(row), UNKNOWN),
        version=np.full(len(row), NOTHING),
        updates=Updates.none(len(row)),
        trusted=np.zeros(len(accesses.keys), np.bool_),
        ambiguous=np.flatnonzero(role == models.READ),
        impossible=(),
        missing_own_write=np.flatnonzero(role == models.MISSES_OWN_WRITE),
        real_time=history.header.order != "session",
    )
    return untraced if accesses.is_collection.all() else _trace_registers(untraced, needs_all_versions)


def _separate_events(invoke: Column, response: Column) -> tuple[Column, Column]:
    """Renumber the events, so that each access has its own: [0, 0] and [1, 1] become [0, 1] and [2, 3]."""
    order = np.argsort(np.append(invoke, response), kind="stable")
    number = np.empty_like(order)
    number[order] = np.arange(len(order))
    return number[: len(invoke)], np.where(response == NEVER, NEVER, number[len(invoke) :])


def _trace_registers(trace: ReadTrace, needs_all_versions: bool) -> ReadTrace:
    operations = trace.history.operations
    accesses = trace.accesses
    readers = trace.ambiguous[~accesses.is_collection[trace.key[trace.ambiguous]]]
    writers = np.flatnonzero(trace.overwrites)
    values = _OperationValues(key=trace.key, value=trace.code, begun=trace.invoke, ended=trace.deadline)

    # First by values alone. The arrays from here on have one entry for each read.
    candidates = values.candidates(writers, readers)
    is_initial = trace.code[readers] == accesses.initial[trace.key[readers]]
    if accesses.part is not None:  # a transaction cannot read what it writes later
        candidates.in_time[(candidates.in_time == 1) & (trace.row[candidates.first] == trace.row[readers])] = 0
    source = candidates.only_source(is_initial)
    is_unexplained = ~is_initial & (candidates.in_time == 0)

    # Then by versions, where several writes have the value.
    if accesses.has_versions is not None:
        reported = _rank_versions(operations.generation[trace.row], operations.log_index[trace.row])
        is_binding = trace.response != NEVER
        if not needs_all_versions and reported.min(initial=0) == NOTHING < reported.max(initial=NOTHING):
            is_optional = trace.overwrites.copy()
            is_optional[readers] = source == INITIAL
            has_any = np.bincount(trace.key[is_binding & (reported != NOTHING)], minlength=len(accesses.keys)) > 0
            is_binding &= (reported != NOTHING) | ~(is_optional & has_any[trace.key])
        versions = _ReportedVersions(values, reported, is_binding, readers, writers, source)
        versions.restrict(accesses.has_versions)
        resolvable = np.flatnonzero((source == UNKNOWN) & ~is_unexplained & versions.trusted[trace.key[readers]])
        if len(resolvable):
            source[resolvable] = versions.sources(readers[resolvable], is_initial[resolvable])
            unresolved = readers[resolvable[(source[resolvable] == UNKNOWN) & ~is_initial[resolvable]]]
            versions.written[unresolved] = reported[unresolved]
        trace = replace(trace, version=versions.written, trusted=versions.trusted)

    trace.source[readers] = source
    late_writes = np.where(candidates.total[is_unexplained] > 0, candidates.first[is_unexplained], -1)
    impossible = [
        trace.classify_impossible(read, trace.value(read), late_write)
        for read, late_write in zip(readers[is_unexplained].tolist(), late_writes.tolist(), strict=True)
    ]
    ambiguous = trace.ambiguous[trace.source[trace.ambiguous] == UNKNOWN]
    return replace(trace, ambiguous=ambiguous).with_impossible(impossible)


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
        self,
        values: _OperationValues,
        reported: Column,
        is_binding: Mask,
        readers: Column,
        writers: Column,
        source: Column,
    ) -> None:
        """Check the versions.

        Args:
            reported, is_binding: For each access, its version, and whether it must have one.
            source: For each of `readers`.
        """
        self.values = values
        self.reported = reported
        self.writers = writers
        self.is_binding = is_binding
        key = values.key
        self.trusted = np.ones(int(key.max(initial=-1)) + 1, np.bool_)
        self.written = np.full(len(reported), NOTHING)

        self._distrust(np.flatnonzero(is_binding & (reported == NOTHING)))
        if not self.trusted[key].any():
            return

        # A read must have the version of its write. A write without one gets it from a read.
        self.written[writers] = np.where(is_binding[writers], reported[writers], NOTHING)
        is_traced = source >= 0
        reads = readers[is_traced]
        sources = source[is_traced]
        is_unversioned = ~is_binding[sources]
        self.written[sources[is_unversioned]] = reported[reads[is_unversioned]]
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

    def restrict(self, has_versions: Mask) -> None:
        """Stop trusting the versions of the objects that are not marked."""
        self.trusted &= has_versions[: len(self.trusted)]
        self.written[~self.trusted[self.values.key]] = NOTHING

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
        # A version that no write reported can only belong to a write without one, or to the initial value.
        unversioned = self.writers[~self.is_binding[self.writers]]
        fallback = self.values.candidates(unversioned, reads).only_source(is_initial)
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
