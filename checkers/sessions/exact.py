"""Decides session guarantees exactly, in any combination and for any definition.

The guarantees determine the smallest set of writes that each read must see. It is passed on from operation to operation
as a vector clock: how much of each timeline (see `checkers.sessions.trace`) is seen. All writes in the set must come
before the one whose value the read returned. So every read gives conditions "this write comes after all others in the
first n of this list". Real time, versions and sessions give conditions of the same form. The guarantees hold if some
order of the writes meets all conditions, which `checkers.sessions.arrange` decides.

    session 1 writes 1, then 2         by real time, 2 comes after 1
    session 2 reads 2, then 1          the second read must see 2, so 1 comes after 2: there is no order

Sources: Viotti and Vukolić (ACM Computing Surveys 2016) for the sets; vector clocks with binary search as in AWDIT
(Møldrup and Pavlogiannis, PLDI 2025).
Cost: time and memory grow with operations × timelines. With an order for each session, the last step may be repeated
for each session.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import permutations
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.sessions.arrange import OrderConditions, WriteDependency, WriteLists, arrange
from splitbrain.checkers.sessions.definition import MR, MW, RYW, WFR, Rules
from splitbrain.checkers.sessions.likely_order import rank_writes_by_time
from splitbrain.checkers.sessions.trace import INITIAL, NOTHING, Column, ReadTrace
from splitbrain.history.operations import NEVER

Clock = NDArray[np.int32]
"""Shape (width,), or (reads, width) for a block of reads. `_VectorClocks` says what the columns mean."""
CLOCK_ENTRIES_PER_BLOCK: Final = 1 << 21
"""The maximum number of clock entries in one block of reads."""
TIMEOUT_REASON: Final = "the time ran out before every read was checked."


@dataclass
class Findings:
    """The result of checking; true if there is a violation.

    Attributes:
        stale: Reads that returned a write although they had to see a later one.
        newer: For each stale read, that later write, if only causality orders the two.
        cycle: Writes that must precede one another in a cycle, if no single read is stale.
        order: An order of the writes that explains every read.
        orders: One order per session, if no single order does.
        constrained_reads: The number of reads that must observe some write.
        why_inconclusive: Why the result is inconclusive, or "".
    """

    stale: list[int] = field(default_factory=list)
    newer: dict[int, int] = field(default_factory=dict)
    cycle: list[WriteDependency] = field(default_factory=list)
    order: Column | None = None
    orders: dict[int, Column] = field(default_factory=dict)
    constrained_reads: int = 0
    why_inconclusive: str = ""

    def __bool__(self) -> bool:
        return bool(self.stale or self.cycle)


# ── what each read has to see ────────────────────────────────────────────────────────────────────────────────────────


class _VectorClocks:
    """Propagates vector clocks, event by event.

    Column t of a clock is n if the writes among the first n operations of timeline t are visible. Without monotonic
    writes, a read reveals only a single write of another session. Then column `timelines + t` is n if the writes that
    the first n operations of timeline t read are visible.

    For example, with two timelines and without monotonic writes, [3, 0, 0, 1] stands for the writes among the first
    three operations of timeline 0, and the write that the first operation of timeline 1 read.

    Attributes:
        implied: For each write, the clock that a reader of it must also see.
        retains_clocks: Whether to keep `implied` for writes that have no readers left.
        events: Invocations and responses as (number of the operation, whether it is the response).
        complete: Whether `views` has reached the last read.
    """

    def __init__(self, trace: ReadTrace, rules: Rules) -> None:
        self.trace = trace
        self.rules = rules
        self.width = len(trace.timelines)
        if MW not in rules:
            self.width *= 2
        self.zero = np.zeros(self.width, np.int32)
        self.implied: dict[int, Clock] = {}
        self.retains_clocks = False
        self.complete = False
        self.events = self._events_in_time_order()
        if not trace.real_time:
            self.events = self._events_in_causal_order()
            if self.retains_clocks:
                self._iterate_to_fixpoint()

    def views(self, is_out_of_time: Callable[[], bool]) -> Iterator[tuple[Column, Clock]]:
        """Yield blocks of (reads, their clocks). Stops without setting `complete` if the time limit is reached."""
        block_size = max(1, CLOCK_ENTRIES_PER_BLOCK // self.width)
        reads: list[int] = []
        views: list[Clock] = []
        for read, view in self._run():
            reads.append(read)
            views.append(view)
            if len(reads) == block_size:
                yield np.array(reads), np.stack(views)
                reads = []
                views = []
                if is_out_of_time():
                    return
        if reads:
            yield np.array(reads), np.stack(views)
        self.complete = True

    def _run(self) -> Iterator[tuple[int, Clock]]:
        """Yield each read whose source is known, with its clock."""
        zero = self.zero
        implied = self.implied
        read_your_writes = RYW in self.rules
        monotonic_reads = MR in self.rules
        monotonic_writes = MW in self.rules
        writes_follow_reads = WFR in self.rules
        # Lists are faster than arrays for one entry at a time.
        session_of = self.trace.session.tolist()
        timeline = self.trace.timeline.tolist()
        length = (self.trace.place + 1).tolist()  # of the timeline, up to and including the operation
        source = self.trace.source.tolist()
        is_read = self.trace.reads.tolist()
        timeline_count = len(self.trace.timelines)

        has_written = dict.fromkeys(session_of, zero)
        has_read = dict.fromkeys(session_of, zero)
        required: dict[int, Clock] = {}  # the clock that its session requires of each pending read
        # These three serve only to drop clocks that nothing needs any more.
        readers_left = Counter(source)
        events_left = Counter(session_of[number] for number, _ in self.events)
        finished: set[int] = set()

        # Invariant: `has_written` and `has_read` cover the writes that a session has finished and read so far, and all
        # that these imply. Clocks are shared, so only one that was just made may be changed.
        for number, is_response in self.events:
            session = session_of[number]
            write = number
            if not is_response and is_read[number]:
                own_writes = has_written[session] if read_your_writes else zero
                own_reads = has_read[session] if monotonic_reads else zero
                required[number] = self._join(own_writes, own_reads)
            elif not is_response:
                own_writes = has_written[session] if monotonic_writes else zero
                own_reads = has_read[session] if writes_follow_reads else zero
                implied[write] = self._join(own_writes, own_reads)
            elif not is_read[number]:
                clock = np.maximum(has_written[session], implied[write])
                clock[timeline[write]] = length[write]
                has_written[session] = clock
                finished.add(write)
            else:
                write = source[number]
                known = required.pop(number)
                if write == INITIAL:
                    yield number, known
                elif write >= 0:
                    inherited = implied.get(write, zero)
                    yield number, self._join(known, inherited)
                    if monotonic_writes:
                        column = timeline[write]
                        visible = length[write]
                    else:
                        column = timeline_count + timeline[number]
                        visible = length[number]
                    clock = np.maximum(has_read[session], inherited)
                    clock[column] = max(int(clock[column]), visible)
                    has_read[session] = clock
                    readers_left[write] -= 1

            if is_response and write in finished and not readers_left[write] and not self.retains_clocks:
                del implied[write]
                finished.remove(write)
            events_left[session] -= 1
            if not events_left[session]:  # histories can have very many sessions
                has_written[session] = zero
                has_read[session] = zero

    def _join(self, first: Clock, second: Clock) -> Clock:
        """Return the pointwise maximum of two clocks. To save a copy, it may be one of the arguments."""
        if first is self.zero or first is second:
            return second
        if second is self.zero:
            return first
        return np.maximum(first, second)

    def _events_in_time_order(self) -> list[tuple[int, bool]]:
        """List all invocations and responses as (operation number, whether it is the response)."""
        trace = self.trace
        ended = np.flatnonzero(trace.response != NEVER)
        indices = np.concatenate([trace.invoke, trace.response[ended]])
        numbers = np.concatenate([np.arange(len(trace)), ended])
        order = np.argsort(indices)
        is_response = order >= len(trace)
        return list(zip(numbers[order].tolist(), is_response.tolist(), strict=True))

    def _events_in_causal_order(self) -> list[tuple[int, bool]]:
        """Reorder the events of a history without real time, so that a write begins before a read of it ends.

        Sessions can wait for one another in a cycle. Then one proceeds anyway, and `retains_clocks` is set.
        """
        trace = self.trace
        queues: dict[int, deque[tuple[int, bool]]] = {}
        for number, is_response in self.events:
            queues.setdefault(int(trace.session[number]), deque()).append((number, is_response))
        events: list[tuple[int, bool]] = []
        begun: set[int] = set()
        waiting: dict[int, list[int]] = {}  # write → the sessions whose next event is the end of a read of it
        ready = list(queues)
        # Invariant: every session with events left is ready, or waits for a write that has not begun.
        while ready or waiting:
            check_deadline()
            if not ready:
                self.retains_clocks = True
                write = next(iter(waiting))
                begun.add(write)
                ready = waiting.pop(write)
            session = ready.pop()
            queue = queues[session]
            while queue:
                number, is_response = queue[0]
                source = int(trace.source[number])
                if is_response and source >= 0 and source not in begun:
                    waiting.setdefault(source, []).append(session)
                    break
                events.append(queue.popleft())
                if not is_response and not trace.reads[number]:
                    begun.add(number)
                    ready += waiting.pop(number, ())
        return events

    def _iterate_to_fixpoint(self) -> None:
        """Pass over the events until `implied` is stable. This ends, because clocks only grow."""
        while True:
            before = {write: clock.tobytes() for write, clock in self.implied.items()}
            for _ in self._run():
                pass
            after = {write: clock.tobytes() for write, clock in self.implied.items()}
            if before == after:
                return


# ── what that means for the order of writes ──────────────────────────────────────────────────────────────────────────


def check(trace: ReadTrace, rules: Rules, is_out_of_time: Callable[[], bool]) -> Findings:
    """Decide whether some order of the writes explains every read. Stops once `is_out_of_time()` is true."""
    findings = Findings()
    clocks = _VectorClocks(trace, rules)
    constraints = _VisibilityConstraints(trace, rules, clocks.width)
    conditions: list[OrderConditions] = []
    for reads, views in clocks.views(is_out_of_time):
        check_deadline()
        block = constraints.of_block(reads, views)
        findings.stale += block.stale.tolist()
        findings.constrained_reads += block.constrained_reads
        conditions.append(block.conditions)
    if findings.stale:
        return findings
    if clocks.complete:
        _arrange(trace, rules, conditions, findings, is_out_of_time)
    else:
        findings.why_inconclusive = TIMEOUT_REASON
    return findings


def find_overwritten_reads(trace: ReadTrace, rules: Rules, is_out_of_time: Callable[[], bool]) -> Findings:
    """Find reads of a write that their session knew to be overwritten. Stops once `is_out_of_time()` is true.

    Such a read had to see another write of its key, which in turn implies the write that the read returned.
    """
    findings = Findings()
    clocks = _VectorClocks(trace, rules)
    clocks.retains_clocks = True
    constraints = _VisibilityConstraints(trace, rules, clocks.width)
    timeline = trace.timeline.tolist()
    position = trace.place.tolist()
    for reads, views in clocks.views(is_out_of_time):
        block = constraints.of_block(reads, views)
        findings.constrained_reads += block.constrained_reads
        findings.newer.update(dict.fromkeys(block.stale.tolist(), -1))
        batch = block.conditions
        last = batch.lists.items[batch.stop - 1]  # the last write of a list implies all that the earlier ones do
        if trace.real_time:  # a write that began earlier cannot have seen the source
            later = np.flatnonzero(trace.invoke[last] > trace.invoke[batch.after])
            batch = batch.only(later)
            last = last[later]
        assert batch.read is not None
        for read, source, write in zip(batch.read.tolist(), batch.after.tolist(), last.tolist(), strict=True):
            if write != source and clocks.implied[write][timeline[source]] > position[source]:
                findings.newer[read] = write
    findings.stale = sorted(findings.newer)
    if not findings and not clocks.complete:
        findings.why_inconclusive = TIMEOUT_REASON
    elif not findings and not trace.real_time:
        # Without real time, writes can form a causal cycle. Otherwise they have an order, whatever was read.
        _arrange(trace, rules, [], findings, is_out_of_time)
    return findings


class _CheckedReads(NamedTuple):
    """The reads of a block that are certainly stale, how many had to see a write, and conditions for the others."""

    stale: Column
    constrained_reads: int
    conditions: OrderConditions


class _VisibilityConstraints:
    """Translates the visible writes of each read into conditions on the order of writes.

    There is one list of writes for each key and clock column, named key * width + column. The entry of a clock in that
    column says how much of the list a read of the key has to see.
    """

    def __init__(self, trace: ReadTrace, rules: Rules, width: int) -> None:
        self.trace = trace
        self.width = width
        self.real_time = rules.definition.order == "real-time"
        writes = trace.writes
        reads = np.empty(0, np.int64)
        if MW not in rules:  # only then do clocks have columns for what was read
            reads = np.flatnonzero(trace.source >= 0)
        shown_by = np.concatenate([writes, reads])
        items = np.concatenate([writes, trace.source[reads]])
        column = np.concatenate([trace.timeline[writes], trace.timeline[reads] + len(trace.timelines)])
        name = trace.key[shown_by] * width + column
        self.names = np.unique(name)
        self.lists = WriteLists.of(items, name, trace.place[shown_by])

        # Shape (items,): the maximum from the start of an item's list up to the item.
        self.newest_version = self.lists.running_max(trace.version)
        self.last_invoke = self.lists.running_max(trace.invoke)
        after_last_invoke = int(trace.invoke.max()) + 1  # as good as NEVER, which would overflow
        self.last_response = self.lists.running_max(np.minimum(trace.response, after_last_invoke))

    def of_block(self, reads: Column, views: Clock) -> _CheckedReads:
        """Check some reads, given a clock for each."""
        trace = self.trace
        read, start, stop = self._visible_prefixes(reads, views)
        source = trace.source[read]
        last = stop - 1
        saw_newer_version = (trace.version[source] > NOTHING) & (self.newest_version[last] > trace.version[source])
        is_stale = (source == INITIAL) | saw_newer_version
        is_needed = ~is_stale
        if self.real_time:
            is_stale |= self.last_invoke[last] > trace.response[source]
            follows_from_real_time = self.last_response[last] < trace.invoke[source]
            is_needed = ~is_stale & ~follows_from_real_time
        conditions = OrderConditions(rule="sees", lists=self.lists, after=source, start=start, stop=stop, read=read)
        return _CheckedReads(
            stale=np.unique(read[is_stale]),
            constrained_reads=len(np.unique(read)),
            conditions=conditions.only(is_needed),
        )

    def _visible_prefixes(self, reads: Column, views: Clock) -> tuple[Column, Column, Column]:
        """Return the columns (read, start, stop): the read has to see lists.items[start:stop], which is not empty."""
        key = self.trace.key[reads]
        first_list = np.searchsorted(self.names, key * self.width)
        list_count = np.searchsorted(self.names, (key + 1) * self.width) - first_list
        # Pair each read with every list of its key. first_list = [4, 0] and list_count = [2, 1] give the pairs
        # (read 0, list 4), (read 0, list 5) and (read 1, list 0).
        read_of_pair = np.repeat(np.arange(len(reads)), list_count)
        first_pair = np.cumsum(list_count) - list_count
        list_of_pair = np.arange(len(read_of_pair)) + np.repeat(first_list - first_pair, list_count)
        names = self.names[list_of_pair]
        visible = views[read_of_pair, names % self.width]
        pairs = np.flatnonzero(visible)
        start, stop = self.lists.until(names[pairs], visible[pairs])
        has_writes = stop > start
        return reads[read_of_pair[pairs[has_writes]]], start[has_writes], stop[has_writes]


def _arrange(
    trace: ReadTrace,
    rules: Rules,
    seen: Sequence[OrderConditions],
    findings: Findings,
    is_out_of_time: Callable[[], bool],
) -> None:
    """Search for one order for all reads. If there is none and the definition allows it, search per session."""
    if WFR in rules and not trace.real_time:
        findings.cycle = _find_read_of_own_future(trace)
        if findings.cycle:
            return
    rank = rank_writes_by_time(trace)
    writes = trace.writes[rank[trace.writes] > NOTHING]  # without those that may not have happened
    fixed = list(_base_conditions(trace, rules, writes))
    result = arrange([*fixed, *seen], writes, rank, is_out_of_time)
    if isinstance(result, list) and rules.definition.order == "weak" and trace.reads.any():
        sessions = trace.history.operations.session[trace.row]
        for session in np.unique(sessions[trace.reads]).tolist():
            own_conditions = [batch.only(sessions[batch.read] == session) for batch in seen]
            result = arrange([*fixed, *own_conditions], writes, rank, is_out_of_time)
            if not isinstance(result, np.ndarray):
                break
            findings.orders[session] = result
        else:
            return
        findings.orders = {}
    if result is None:
        findings.why_inconclusive = TIMEOUT_REASON
    elif isinstance(result, list):
        findings.cycle = result
    else:
        findings.order = result


def _find_read_of_own_future(trace: ReadTrace) -> list[WriteDependency]:
    """Find a write that must follow itself, because its session had read it. `arrange` looks only at other writes."""
    reads = np.flatnonzero(trace.source >= 0)
    writes = trace.source[reads]
    is_early = (trace.session[reads] == trace.session[writes]) & (trace.response[reads] < trace.invoke[writes])
    return [
        WriteDependency(before=write, after=write, rule="read-before", read=-1)
        for write in writes[is_early][:1].tolist()
    ]


def _base_conditions(trace: ReadTrace, rules: Rules, writes: Column) -> Iterator[OrderConditions]:
    """Derive the conditions that follow from versions, real time and sessions, regardless of reads."""
    reads = np.flatnonzero(trace.source >= 0)
    scope = trace.key if rules.definition.per_key else np.zeros_like(trace.key)
    versioned = writes[trace.version[writes] > NOTHING]
    versions = WriteLists.of(versioned, trace.key[versioned], trace.version[versioned])
    yield OrderConditions.after_prefix("version", versions, versioned, trace.key[versioned], trace.version[versioned])
    if rules.definition.order == "real-time":
        finished = writes[trace.response[writes] != NEVER]
        by_response = WriteLists.of(finished, scope[finished], trace.response[finished])
        yield OrderConditions.after_prefix("real-time", by_response, writes, scope[writes], trace.invoke[writes])
    write, timeline, length = _session_prefixes(trace, writes)
    if MW in rules and rules.definition.order != "real-time":  # real time implies session order
        written = WriteLists.of(writes, trace.timeline[writes], trace.place[writes])
        yield OrderConditions.after_prefix("session", written, write, timeline, length)
    if WFR in rules:
        returned = WriteLists.of(trace.source[reads], trace.timeline[reads], trace.place[reads])
        yield OrderConditions.after_prefix("read-before", returned, write, timeline, length)


def _session_prefixes(trace: ReadTrace, numbers: Column) -> tuple[Column, Column, Column]:
    """Find the session prefix that had completed when each of these operations began.

    Returns three columns. The row (7, 2, 3) says that operation 7 began after the first 3 operations of timeline 2.
    """
    operations = [numbers]
    timelines = [trace.timeline[numbers]]
    lengths = [trace.place[numbers]]
    for of_session in trace.timelines_of.values():
        for timeline, other in permutations(of_session, 2):
            responses = trace.response[trace.timelines[timeline]]
            in_other = np.intersect1d(numbers, trace.timelines[other])
            operations.append(in_other)
            timelines.append(np.full(len(in_other), timeline))
            lengths.append(np.searchsorted(responses, trace.invoke[in_other]))
    return np.concatenate(operations), np.concatenate(timelines), np.concatenate(lengths)
