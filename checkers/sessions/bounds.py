"""Finds the ambiguous reads that are stale whichever writes they reflect, without trying each choice.

    register        write 3, write 3, write 4, read → 3        every write of 3 is older than the write of 4
    counter         read → 5, add 1, read → 5                  the second read has to reflect at least 6
    list, string    append 1, append 1, read → [1]             the same, for how often each element occurs

Only read-your-writes and monotonic reads give such bounds. They prove most violations in histories with repeated
values, and leave the rest to `checkers.sessions.attribution`.

Cost: O(n log n), if few requests of a session overlap.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from itertools import accumulate
from typing import Any, NamedTuple

import numpy as np

from splitbrain.base.deadline import with_deadline_checks
from splitbrain.checkers.sessions.columns import Column, split_groups
from splitbrain.checkers.sessions.counters import list_amounts
from splitbrain.checkers.sessions.definition import MR, RYW, Rules
from splitbrain.checkers.sessions.elements import Parser
from splitbrain.checkers.sessions.trace import INITIAL, NOTHING, UNKNOWN, ReadTrace
from splitbrain.history.operations import NEVER


class Past(NamedTuple):
    """What the session of a read had completed on its object when the read began.

    Attributes:
        reads: The latest reads: those that no other one of them follows.
        all_writes, write_count: Its writes are all_writes[:write_count], in the order of their responses. There are
            none without read-your-writes.
    """

    reads: tuple[int, ...]
    all_writes: list[int]
    write_count: int

    @property
    def writes(self) -> list[int]:
        return self.all_writes[: self.write_count]

    @property
    def last_writes(self) -> list[int]:
        """The last of its writes, or none."""
        return self.all_writes[max(0, self.write_count - 1) : self.write_count]


def list_pasts(trace: ReadTrace, rules: Rules) -> dict[int, Past]:
    """Return the past of each read of an object with ambiguous reads, in order."""
    is_relevant = (trace.source != UNKNOWN) | (~trace.reads & (trace.response != NEVER) & (RYW in rules))
    is_relevant[trace.ambiguous] = True
    numbers = np.flatnonzero(is_relevant & np.isin(trace.key, trace.key[trace.ambiguous]))
    order = np.argsort(np.append(trace.invoke[numbers], trace.response[numbers]))
    events = zip(np.tile(numbers, 2)[order].tolist(), (order >= len(numbers)).tolist(), strict=True)
    groups = list(zip(trace.session.tolist(), trace.key.tolist(), strict=True))
    is_read = trace.reads.tolist()
    writes = defaultdict[tuple[int, int], list[int]](list)
    latest = defaultdict[tuple[int, int], tuple[int, ...]](tuple)
    pasts = {}
    for number, is_response in with_deadline_checks(events):
        group = groups[number]
        if is_read[number] and not is_response:
            pasts[number] = Past(latest[group], writes[group], len(writes[group]))
        elif is_read[number]:
            latest[group] = (*(read for read in latest[group] if read not in pasts[number].reads), number)
        elif is_response:
            writes[group].append(number)
    return pasts


class RegisterWrites:
    """Finds the writes that a read of a register may have returned."""

    def __init__(self, trace: ReadTrace) -> None:
        self._trace = trace
        self._writes = defaultdict[tuple[int, int], list[int]](list)
        # With versions, a read is ambiguous only if no write reported its version.
        has_reported = (trace.response != NEVER) & (trace.history.operations.generation[trace.row] >= 0)
        writes = np.flatnonzero(trace.overwrites & ~(trace.trusted[trace.key] & has_reported))
        for write, key, code in zip(
            writes.tolist(), trace.key[writes].tolist(), trace.code[writes].tolist(), strict=True
        ):
            self._writes[key, code].append(write)

    def of(self, read: int) -> list[int]:
        """All writes of its value, whenever they began, in that order. Equal reads get the same list."""
        return self._writes[int(self._trace.key[read]), int(self._trace.code[read])]

    def may_be_initial(self, read: int) -> bool:
        """Whether it returned the initial value."""
        return bool(self._trace.code[read] == self._trace.accesses.initial[self._trace.key[read]])


Evidence = Callable[[], list[int]]
"""Lists the earlier accesses of its session that make a read stale. They can be many, so this is done on demand."""


def find_stale_reads(trace: ReadTrace, rules: Rules, pasts: Mapping[int, Past]) -> dict[int, Evidence]:
    """Find the reads that are stale under every attribution, by the bounds above."""
    reads = np.array(list(pasts), np.int64)
    if trace.accesses.datatype == "counter":
        return dict(_check_growth(trace, rules, pasts, reads, list_amounts(trace).tolist().__getitem__, 0))

    is_collection = trace.accesses.is_collection[trace.key[reads]]
    stale = dict(_check_registers(trace, rules, {read: pasts[read] for read in reads[~is_collection].tolist()}))
    stale.update(_check_versions(trace, rules, pasts))
    for of_key in split_groups(reads[is_collection], trace.key):
        parser = Parser(trace, int(trace.key[of_key[0]]))
        if parser.only_grows:
            stale.update(_check_growth(trace, rules, pasts, of_key, parser.count_elements, Counter()))
    return stale


def _check_versions(trace: ReadTrace, rules: Rules, pasts: Mapping[int, Past]) -> Iterator[tuple[int, Evidence]]:
    """An ambiguous read may still report a version, which must not be lower than one that its session has seen."""
    version = np.where(trace.source >= 0, trace.version[trace.source], trace.version).tolist()
    for read, past in pasts.items():
        if version[read] > NOTHING:
            for earlier in (*past.last_writes, *(past.reads if MR in rules else ())):
                if version[earlier] > version[read]:
                    yield read, [earlier].copy


class _Floor(NamedTuple):
    """A session has seen a write that began at `invoke` or later: by `access`, given the floor before that."""

    invoke: int
    access: int
    before: _Floor | None

    def list_accesses(self) -> list[int]:
        accesses = []
        floor: _Floor | None = self
        while floor is not None:
            accesses.append(floor.access)
            floor = floor.before
        return accesses


def _check_registers(trace: ReadTrace, rules: Rules, pasts: Mapping[int, Past]) -> Iterator[tuple[int, Evidence]]:
    """Give each read the oldest write that it may have returned. One that ended before the floor began is too old."""
    invoke = trace.invoke.tolist()
    response = trace.response.tolist() if rules.definition.order == "real-time" else [NEVER] * len(trace)
    candidates = RegisterWrites(trace)
    last_responses: dict[int, list[int]] = {}  # by the first write of a value, the running maximum over all of them
    floor_after: dict[int, _Floor] = {}
    for read, past in with_deadline_checks(pasts.items()):
        floors = [_Floor(invoke[write], write, None) for write in past.last_writes]
        floors += [floor_after[earlier] for earlier in past.reads if MR in rules and earlier in floor_after]
        floor = max(floors, key=lambda floor: floor.invoke, default=None)
        source = int(trace.source[read])
        if floor is None and (source == INITIAL or (source == UNKNOWN and candidates.may_be_initial(read))):
            continue

        if source == UNKNOWN:
            writes = candidates.of(read)
            if writes and writes[0] not in last_responses:
                last_responses[writes[0]] = list(accumulate((response[write] for write in writes), max))
            responses = last_responses[writes[0]] if writes else []
        else:
            writes = [] if source == INITIAL else [source]
            responses = [response[write] for write in writes]
        position = 0 if floor is None else bisect_left(responses, floor.invoke)
        if position < len(writes) and invoke[writes[position]] < trace.deadline[read]:
            needs_floor = position > 0 or candidates.may_be_initial(read)
            if floor is None or invoke[writes[position]] > floor.invoke:
                floor = _Floor(invoke[writes[position]], read, floor if needs_floor else None)
        elif floor is not None:
            yield read, floor.list_accesses
        if floor is not None:
            floor_after[read] = floor


def _check_growth(
    trace: ReadTrace, rules: Rules, pasts: Mapping[int, Past], reads: Column, measure: Callable[[int], Any], zero: Any
) -> Iterator[tuple[int, Evidence]]:
    """A read must have the session's writes; also an earlier read's value plus the writes that it cannot have had.

    Args:
        measure: What a write adds, or a read has: a number, or a `Counter` of elements.
    """
    invoke = trace.invoke
    response = trace.response
    totals: dict[int, tuple[int, Any]] = {}  # by the first write of a session: how many are summed up, and their sum
    for read in reads.tolist():
        past = pasts[read]
        found = measure(read)
        if trace.follows_increment[read] and trace.real_time:  # the bounds are on the count before it
            found -= measure(read - 1)
        if past.write_count:
            count, total = totals.get(past.all_writes[0], (0, zero))
            total = sum(map(measure, past.all_writes[count : past.write_count]), total)
            totals[past.all_writes[0]] = (past.write_count, total)
            if not total <= found:
                yield read, lambda past=past: past.writes  # type: ignore[misc]  # the default binds the loop variable
                continue
        for earlier in past.reads if MR in rules else ():
            start = bisect_right(past.all_writes, response[earlier], key=response.__getitem__)
            later = past.all_writes[start : past.write_count]
            later = [write for write in later if invoke[write] > trace.deadline[earlier]]
            if not sum(map(measure, later), measure(earlier)) <= found:
                yield read, [earlier, *later].copy
                break
