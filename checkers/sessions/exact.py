"""Decides session guarantees exactly, in any combination and for any definition.

The guarantees determine the smallest set of writes that each read must see. It is passed on from operation to operation
as a vector clock: how much of each timeline (see `checkers.sessions.trace`) is seen. The read must reflect each write
of its key in the set, unless that write comes before its source. So reads give conditions "this write comes after
all others in the first n of this list". Real time, versions, sessions and the elements of a list give conditions of the
same form. The guarantees hold if some order of the writes meets all of them, which `checkers.sessions.arrange` decides.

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
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.sessions.arrange import Cycle, OrderConditions, WriteDependency, WriteLists, arrange
from splitbrain.checkers.sessions.columns import Column, Mask, expand_ranges, pair_codes, running_max, split_groups
from splitbrain.checkers.sessions.definition import MR, MW, RYW, WFR, Rules
from splitbrain.checkers.sessions.likely_order import rank_writes_by_time
from splitbrain.checkers.sessions.trace import INITIAL, NOTHING, UNKNOWN, ReadTrace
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
        stale: Reads that had to see a write which they do not reflect, and which is later than their source.
        against_causality: For a read that puts a write before one of its causes: that write, and the cause.
        missing_own_write: Reads that contradict their own transaction.
        always_stale: The result of `bounds.find_stale_reads`.
        cycles: Writes that must precede one another in a cycle, if no single read is stale.
        refutation: Accesses that have a violation under every attribution.
        order: An order of the writes that explains every read.
        orders: One order per session, if no single order does.
    """

    stale: list[int] = field(default_factory=list)
    against_causality: dict[int, tuple[int, int]] = field(default_factory=dict)
    missing_own_write: list[int] = field(default_factory=list)
    always_stale: dict[int, Callable[[], list[int]]] = field(default_factory=dict)
    cycles: list[Cycle] = field(default_factory=list)
    refutation: list[int] = field(default_factory=list)
    order: Column | None = None
    orders: dict[int, Column] = field(default_factory=dict)
    why_inconclusive: str = ""

    @property
    def reads(self) -> list[int]:
        """The reads that are each a violation, in order."""
        return sorted({*self.stale, *self.against_causality, *self.missing_own_write, *self.always_stale})

    def __bool__(self) -> bool:
        return bool(self.cycles or self.refutation or self.reads)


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
        self.retains_clocks = bool(trace.updates)
        self.has_cycle = False
        self.complete = False
        self.events = self._events_in_time_order()
        if not trace.real_time:
            self.events = self._events_in_causal_order()
            if self.has_cycle:
                self.retains_clocks = True
                self._iterate_to_fixpoint()

    def views(self, is_out_of_time: Callable[[], bool]) -> Iterator[tuple[Column, Clock]]:
        """Yield blocks of (reads, their clocks). Stops without setting `complete` if the time limit is reached."""
        block_size = max(1, CLOCK_ENTRIES_PER_BLOCK // self.width)
        reads: list[int] = []
        views: list[Clock] = []
        for read, view in self._share_views() if self.trace.accesses.elements else self._run():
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

    def _share_views(self) -> Iterator[tuple[int, Clock]]:
        """Like `_run`, but each part of a read of a set sees all that any of them does."""
        view_of = self.trace.view.tolist()
        part_count = Counter(self.trace.view[self.trace.source != UNKNOWN].tolist())
        parts: dict[int, dict[int, Clock]] = {}
        for read, clock in self._run():
            view = view_of[read]
            parts.setdefault(view, {})[read] = clock
            if len(parts[view]) == part_count[view]:
                shared = np.max(list(parts[view].values()), axis=0)
                yield from ((part, shared) for part in parts.pop(view))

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
        with_updates = set(self.trace.updates.readers.tolist())
        chain_clocks = _ChainClocks(self, timeline, length)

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
                if write == INITIAL and number not in with_updates:
                    yield number, known
                elif write != UNKNOWN:
                    inherited = implied.get(write, zero)
                    if number in with_updates and (monotonic_writes or writes_follow_reads):
                        inherited = self._join(inherited, chain_clocks.take(number))
                    yield number, self._join(known, inherited)
                    clock = np.maximum(has_read[session], inherited)
                    if not monotonic_writes:
                        column = timeline_count + timeline[number]
                        clock[column] = max(int(clock[column]), length[number])
                    elif write >= 0:
                        clock[timeline[write]] = max(int(clock[timeline[write]]), length[write])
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

        Sessions can wait for one another in a cycle. Then one proceeds anyway, and `has_cycle` is set.
        """
        trace = self.trace
        queues: dict[int, deque[tuple[int, bool]]] = {}
        for number, is_response in self.events:
            queues.setdefault(int(trace.session[number]), deque()).append((number, is_response))
        events: list[tuple[int, bool]] = []
        begun: set[int] = set()
        waiting: dict[int, list[int]] = {}  # write → the sessions whose next event is the end of a read of it
        ready = list(queues)
        revealed: dict[int, list[int]] = {}
        for read, write in zip(*(column.tolist() for column in trace.revealed), strict=True):
            revealed.setdefault(read, []).append(write)
        # Invariant: every session with events left is ready, or waits for a write that has not begun.
        while ready or waiting:
            check_deadline()
            if not ready:
                self.has_cycle = True
                write = next(iter(waiting))
                begun.add(write)
                ready = waiting.pop(write)
            session = ready.pop()
            queue = queues[session]
            while queue:
                number, is_response = queue[0]
                needed = revealed.get(number) if is_response else None
                while needed and needed[-1] in begun:
                    needed.pop()
                if needed:
                    waiting.setdefault(needed[-1], []).append(session)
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


class _ChainClocks:
    """The clock that each prefix of a chain of updates implies. Those of a chain are dropped after its last read."""

    def __init__(self, clocks: _VectorClocks, timeline: Sequence[int], length: Sequence[int]) -> None:
        self._clocks = clocks
        self._timeline = timeline
        self._length = length
        self._updates = clocks.trace.updates
        self._readers_left = Counter(self._updates.start[self._updates.readers].tolist())
        self._of_prefixes: dict[int, list[Clock]] = {}

    def take(self, read: int) -> Clock:
        """Return the clock of a read's updates. Call this once for each read."""
        check_deadline()
        clocks = self._clocks
        start = int(self._updates.start[read])
        writes = self._updates.of(read)
        of_prefixes = self._of_prefixes.setdefault(start, [clocks.zero])
        for write in writes[len(of_prefixes) - 1 :].tolist():
            clock = of_prefixes[-1]
            column = self._timeline[write]
            if clock[column] < self._length[write]:  # otherwise it has the write, and all that this implies
                clock = np.maximum(clock, clocks.implied.get(write, clocks.zero))
                if MW in clocks.rules:
                    clock[column] = max(int(clock[column]), self._length[write])
            of_prefixes.append(clock)
        self._readers_left[start] -= 1
        if not self._readers_left[start]:
            del self._of_prefixes[start]
        return of_prefixes[len(writes)]


# ── what that means for the order of writes ──────────────────────────────────────────────────────────────────────────


def check(trace: ReadTrace, rules: Rules, is_out_of_time: Callable[[], bool], cycles_max: int) -> Findings:
    """Decide whether some order of the writes explains every read. Stops once `is_out_of_time()` is true."""
    findings = Findings()
    clocks = _VectorClocks(trace, rules)
    constraints = _VisibilityConstraints(trace, rules, clocks.width)
    conditions = list(_listed_conditions(trace))
    for reads, views in clocks.views(is_out_of_time):
        check_deadline()
        block = constraints.of_block(reads, views)
        findings.stale += block.stale.tolist()
        conditions += [block.conditions, block.conditions_of_updates]
    if findings.stale:
        return findings
    if not clocks.complete:
        return Findings(why_inconclusive=TIMEOUT_REASON)
    return _arrange(trace, rules, conditions, is_out_of_time, cycles_max)


def find_overwritten_reads(
    trace: ReadTrace, rules: Rules, is_out_of_time: Callable[[], bool], cycles_max: int
) -> Findings:
    """Find the reads that put a write before one of its causes. Stops once `is_out_of_time()` is true.

    For a register, such a read had to see another write of its key, which in turn implies the write that it returned.
    """
    findings = Findings()
    clocks = _VectorClocks(trace, rules)
    clocks.retains_clocks = True
    constraints = _VisibilityConstraints(trace, rules, clocks.width)
    timeline = trace.timeline.tolist()
    position = trace.place.tolist()
    # For each read of appends, the writes that its source must have overwritten. Of the reads that share a chain, the
    # longest covers the others.
    overwritten: dict[int, list[int]] = {}
    if trace.shows_order:
        readers = trace.updates.readers[np.argsort(trace.updates.stop[trace.updates.readers])]
        longest = dict(zip(trace.updates.start[readers].tolist(), readers.tolist(), strict=True))
        overwritten = {read: [] for read in longest.values()}
    for reads, views in clocks.views(is_out_of_time):
        block = constraints.of_block(reads, views)
        findings.stale += block.stale.tolist()
        batch = block.conditions
        last = batch.lists.items[batch.stop - 1]  # the last write of a list implies all that the earlier ones do
        if trace.real_time:  # a write that began earlier cannot have seen the source
            later = np.flatnonzero(trace.invoke[last] > trace.invoke[batch.after])
            batch = batch.only(later)
            last = last[later]
        assert batch.read is not None
        for read, source, write in zip(batch.read.tolist(), batch.after.tolist(), last.tolist(), strict=True):
            if write != source and clocks.implied[write][timeline[source]] > position[source]:
                findings.against_causality[read] = (write, source)
        pairs = block.conditions_of_updates
        assert pairs.read is not None
        for read, write in zip(pairs.read.tolist(), pairs.lists.items.tolist(), strict=True):
            overwritten[read].append(write)
    if not clocks.complete:
        return findings or Findings(why_inconclusive=TIMEOUT_REASON)
    for read, writes in overwritten.items():
        if inversion := _find_inversion(clocks, writes, trace.list_reflected(read)):
            findings.against_causality[read] = inversion
    if findings or trace.real_time:
        return findings
    # Without real time, writes can form a causal cycle. Otherwise they have an order, whatever was read.
    return _arrange(trace, rules, [], is_out_of_time, cycles_max)


def _find_inversion(clocks: _VectorClocks, overwritten: list[int], reflected: list[int]) -> tuple[int, int] | None:
    """Find a write, and a cause of it that comes later among the reflected writes."""
    check_deadline()
    trace = clocks.trace
    writes = overwritten + reflected
    implied = np.maximum.accumulate(np.stack([clocks.zero, *(clocks.implied[write] for write in writes)]))
    is_early = implied[np.arange(len(overwritten), len(writes)), trace.timeline[reflected]] > trace.place[reflected]
    if not is_early.any():
        return None
    cause = reflected[is_early.argmax()]
    return writes[np.argmax(implied[:, trace.timeline[cause]] > trace.place[cause]) - 1], cause


def _listed_conditions(trace: ReadTrace) -> Iterator[OrderConditions]:
    """The appends that a read reflects follow its source, and one another."""
    updates = trace.updates
    if not updates or not trace.shows_order:
        return
    reads, position = trace.new_updates
    chains = WriteLists(items=updates.items, ends=updates.chain, span=1)
    yield OrderConditions("listed", chains, updates.items[position], updates.start[reads], position, reads)
    reads = updates.readers[trace.source[updates.readers] >= 0]
    yield OrderConditions.of_pairs("listed", trace.source[reads], updates.items[updates.start[reads]], reads)


class _CheckedReads(NamedTuple):
    """The reads of a block that are certainly stale, and the conditions of the others: without updates, and with."""

    stale: Column
    conditions: OrderConditions
    conditions_of_updates: OrderConditions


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
        reads = revealed = np.empty(0, np.int64)
        if MW not in rules:  # only then do clocks have columns for what was read
            reads, revealed = trace.revealed
        shown_by = np.concatenate([writes, reads])
        items = np.concatenate([writes, revealed])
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
        stale_with_updates = read[:0]
        conditions_of_updates = OrderConditions.of_pairs("sees", read[:0], read[:0], read[:0])
        if trace.updates:
            has_updates = trace.updates.stop[read] > trace.updates.start[read]
            stale_with_updates, conditions_of_updates = self._check_updates(
                read[has_updates], start[has_updates], stop[has_updates]
            )
            read, start, stop = read[~has_updates], start[~has_updates], stop[~has_updates]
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
            stale=np.union1d(read[is_stale], stale_with_updates),
            conditions=conditions.only(is_needed),
            conditions_of_updates=conditions_of_updates,
        )

    def _check_updates(self, read: Column, start: Column, stop: Column) -> tuple[Column, OrderConditions]:
        """Check the visible prefixes of reads with updates. Returns the stale reads, and the others' conditions."""
        trace = self.trace
        is_initial = trace.source[read] == INITIAL
        stale = read[is_initial][self._misses_any(read[is_initial], start[is_initial], stop[is_initial])]

        # Any other read may lack a write that its source overwrote.
        number, position = expand_ranges(start[~is_initial], stop[~is_initial])
        read = read[~is_initial][number]
        write = self.lists.items[position]
        source = trace.source[read]
        is_missing = (write != source) & (trace.updates.locate(read, write) >= trace.updates.stop[read])
        if self.real_time:
            stale = np.append(stale, read[is_missing & (trace.response[source] < trace.invoke[write])])
            is_missing &= trace.response[write] > trace.invoke[source]
        return stale, OrderConditions.of_pairs("sees", write[is_missing], source[is_missing], read[is_missing])

    def _misses_any(self, read: Column, start: Column, stop: Column) -> Mask:
        """Whether the updates of each read lack any of lists.items[start:stop]."""
        updates = self.trace.updates
        stop = np.minimum(stop, start + updates.stop[read] - updates.start[read] + 1)  # more cannot all be there
        # Look up each list once in each chain, as far as any read needs it.
        _, example, pair = np.unique(pair_codes(updates.start[read], start), return_index=True, return_inverse=True)
        length = np.zeros(len(example), np.int64)
        np.maximum.at(length, pair, stop - start)
        number, position = expand_ranges(start[example], start[example] + length)
        furthest = running_max(number, updates.locate(read[example][number], self.lists.items[position]))
        misses: Mask = furthest[(np.cumsum(length) - length)[pair] + stop - start - 1] >= updates.stop[read]
        return misses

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
    trace: ReadTrace, rules: Rules, seen: Sequence[OrderConditions], is_out_of_time: Callable[[], bool], cycles_max: int
) -> Findings:
    """Search for one order for all reads. If there is none and the definition allows it, search per session."""
    if WFR in rules and not trace.real_time and (cycle := _find_read_of_own_future(trace)):
        return Findings(cycles=[cycle])
    rank = rank_writes_by_time(trace)
    writes = trace.writes[rank[trace.writes] > NOTHING]  # without those that may not have happened
    fixed = list(_base_conditions(trace, rules, writes))
    is_by_session = rules.definition.order == "weak" and trace.reads.any()
    result = arrange([*fixed, *seen], writes, rank, is_out_of_time, 1 if is_by_session else cycles_max)
    if isinstance(result, list) and is_by_session:
        sessions = trace.history.operations.session[trace.row]
        orders = {}
        for session in np.unique(sessions[trace.reads]).tolist():
            own_conditions = [batch.only(sessions[batch.read] == session) for batch in seen]
            result = arrange([*fixed, *own_conditions], writes, rank, is_out_of_time, cycles_max)
            if not isinstance(result, np.ndarray):
                break
            orders[session] = result
        else:
            return Findings(orders=orders)
    if result is None:
        return Findings(why_inconclusive=TIMEOUT_REASON)
    return Findings(cycles=result) if isinstance(result, list) else Findings(order=result)


def _find_read_of_own_future(trace: ReadTrace) -> Cycle:
    """Find a write that must follow itself, because its session had read it. `arrange` looks only at other writes."""
    reads, writes = trace.revealed
    is_early = (trace.session[reads] == trace.session[writes]) & (trace.response[reads] < trace.invoke[writes])
    return [
        WriteDependency(before=write, after=write, rule="read-before", read=-1)
        for write in writes[is_early][:1].tolist()
    ]


def _base_conditions(trace: ReadTrace, rules: Rules, writes: Column) -> Iterator[OrderConditions]:
    """Derive the conditions that follow from versions, real time and sessions, regardless of reads."""
    scope = trace.whole_key if rules.definition.per_key else np.zeros_like(trace.key)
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
        reads, revealed = trace.revealed
        returned = WriteLists.of(revealed, trace.timeline[reads], trace.place[reads])
        yield OrderConditions.after_prefix("read-before", returned, write, timeline, length)


def _session_prefixes(trace: ReadTrace, numbers: Column) -> tuple[Column, Column, Column]:
    """Find the session prefix that had completed when each of these operations began.

    Returns three columns. The row (7, 2, 3) says that operation 7 began after the first 3 operations of timeline 2.
    """
    operations = [numbers[:0]]
    timelines = [numbers[:0]]
    lengths = [numbers[:0]]
    for of_session in split_groups(numbers, trace.session):
        for timeline in trace.timelines_of[int(trace.session[of_session[0]])]:
            operations.append(of_session)
            timelines.append(np.full(len(of_session), timeline))
            lengths.append(np.searchsorted(trace.response[trace.timelines[timeline]], trace.invoke[of_session]))
    return np.concatenate(operations), np.concatenate(timelines), np.concatenate(lengths)
