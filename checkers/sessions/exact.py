"""Decides session guarantees exactly, in any combination and for any definition.

The guarantees determine the smallest set of writes that each read must see. It is passed on from operation to operation
as a vector clock: how much of each timeline (see `checkers.sessions.trace`) is seen. All writes in the set must come
before the one whose value the read returned. So every read gives conditions "this write comes after all others in the
first n of this list". Real time, versions and sessions give conditions of the same form. The guarantees hold if some
order of the writes meets all conditions, which `checkers.sessions.arrange` finds out.

    session 1 writes 1, then 2         by real time, 2 comes after 1
    session 2 reads 2, then 1          the second read must see 2, so 1 comes after 2: there is no order

Sources: Viotti and Vukolić (ACM Computing Surveys 2016) for the sets; vector clocks with binary search as in AWDIT
(Møldrup and Pavlogiannis, PLDI 2025).
Limits: time and memory grow with operations × timelines.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.sessions.arrange import Conditions, Lists, Wait, arrange
from splitbrain.checkers.sessions.definition import MR, MW, RYW, WFR, Rules
from splitbrain.checkers.sessions.quick import by_time
from splitbrain.checkers.sessions.trace import INITIAL, NOTHING, Column, Trace
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history.operations import NEVER

Clock = NDArray[np.int32]
NUMBERS_AT_ONCE: Final = 1 << 21
"""The maximum number of clock entries in one block of reads."""
TIME_OVER: Final = "the time ran out before every read was looked at."


@dataclass
class Findings:
    """The result of judging; true if there is a violation.

    Attributes:
        stale: Reads that returned a write although they had to see a later one.
        newer: For each stale read, that later write, if only causality orders the two.
        cycle: Writes that must precede one another in a cycle, if no single read is stale.
        order: An order of the writes that explains every read.
        orders: One order per session, if no single order does.
        obliged: How many reads had to see some write.
        undecided: Why the result is inconclusive, or "".
    """

    stale: list[int] = field(default_factory=list)
    newer: dict[int, int] = field(default_factory=dict)
    cycle: list[Wait] = field(default_factory=list)
    order: Column | None = None
    orders: dict[int, Column] = field(default_factory=dict)
    obliged: int = 0
    undecided: str = ""

    def __bool__(self) -> bool:
        return bool(self.stale or self.cycle)


# ── what each read has to see ────────────────────────────────────────────────────────────────────────────────────────


class _Clocks:
    """Propagates vector clocks, event by event.

    Column t of a clock is n if the writes among the first n operations of timeline t are visible. Without monotonic
    writes, a read reveals only a single write of another session. Then column `timelines + t` is n if the writes that
    the first n operations of timeline t read are visible.

    Attributes:
        implied: For each write, the clock that a reader of it must also see.
        keep: Whether to keep `implied` for writes that have no readers left.
    """

    def __init__(self, trace: Trace, rules: Rules) -> None:
        self.trace = trace
        self.ryw, self.mr, self.mw, self.wfr = (name in rules for name in (RYW, MR, MW, WFR))
        self.width = len(trace.timelines) * (1 if self.mw else 2)
        self.zero = np.zeros(self.width, np.int32)
        self.implied: dict[int, Clock] = {}
        self.keep = False
        self.complete = False
        self.events = self._events_in_time_order() if trace.real_time else self._events_in_causal_order()

    def views(self, spent: Callable[[], bool]) -> Iterator[tuple[Column, Clock]]:
        """Yield blocks of (reads, their clocks). Stops without setting `complete` if the budget is spent."""
        block_size = max(1, NUMBERS_AT_ONCE // self.width)
        reads, views = list[int](), list[Clock]()
        for read, view in self._run():
            reads.append(read)
            views.append(view)
            if len(reads) == block_size:
                yield np.array(reads), np.stack(views)
                reads, views = [], []
                if spent():
                    return
        if reads:
            yield np.array(reads), np.stack(views)
        self.complete = True

    def _run(self) -> Iterator[tuple[int, Clock]]:
        """Yield each read whose source is known, with its clock."""
        trace, zero, implied, maximum = self.trace, self.zero, self.implied, np.maximum
        session, timeline, position = trace.session.tolist(), trace.timeline.tolist(), (trace.place + 1).tolist()
        source, reads = trace.source.tolist(), trace.reads.tolist()
        readers, events_left = Counter(source), Counter(session[number] for number, _ in self.events)
        # What each session knows from its finished writes and reads. Clocks are shared, so never modify an old one.
        wrote, read = dict.fromkeys(session, zero), dict.fromkeys(session, zero)
        required: dict[int, Clock] = {}
        finished: set[int] = set()
        for number, ends in self.events:
            owner, write = session[number], number
            if not ends and reads[number]:
                required[number] = self._join(wrote[owner] if self.ryw else zero, read[owner] if self.mr else zero)
            elif not ends:
                implied[number] = self._join(wrote[owner] if self.mw else zero, read[owner] if self.wfr else zero)
            elif not reads[number]:
                wrote[owner] = clock = maximum(wrote[owner], implied[number])
                clock[timeline[number]] = position[number]
                finished.add(number)
            else:
                write, known = source[number], required.pop(number)
                if write == INITIAL:
                    yield number, known
                elif write >= 0:
                    inherited = implied.get(write, zero)
                    yield number, self._join(known, inherited)
                    read[owner] = clock = maximum(read[owner], inherited)
                    by, reach = (write, position[write]) if self.mw else (number, position[number])
                    column = timeline[by] + (0 if self.mw else len(trace.timelines))
                    clock[column] = max(int(clock[column]), reach)
                    readers[write] -= 1
            if ends and write in finished and not readers[write] and not self.keep:
                del implied[write]
                finished.remove(write)
            events_left[owner] -= 1
            if not events_left[owner]:
                wrote[owner] = read[owner] = zero  # histories can have very many sessions

    def _join(self, first: Clock, second: Clock) -> Clock:
        if first is self.zero or first is second:
            return second
        return first if second is self.zero else np.maximum(first, second)

    def _events_in_time_order(self) -> list[tuple[int, bool]]:
        """List all invocations and responses as (operation number, whether it is the response)."""
        trace = self.trace
        ended = np.flatnonzero(trace.response != NEVER)
        moments = np.concatenate([trace.invoke, trace.response[ended]])
        numbers = np.concatenate([np.arange(len(trace)), ended])
        order = np.argsort(moments)
        return list(zip(numbers[order].tolist(), (order >= len(trace)).tolist(), strict=True))

    def _events_in_causal_order(self) -> list[tuple[int, bool]]:
        """List the events of a history without real time, so that a write begins before a read of it ends.

        Sessions can wait for one another in a cycle. Then one proceeds anyway, and the clocks are iterated to a
        fixpoint.
        """
        trace, events, begun = self.trace, list[tuple[int, bool]](), set[int]()
        queues: dict[int, deque[tuple[int, bool]]] = {}
        for event in self._events_in_time_order():
            queues.setdefault(int(trace.session[event[0]]), deque()).append(event)
        waiting: dict[int, list[int]] = {}
        ready = list(queues)
        while ready or waiting:
            checkpoint()
            if not ready:
                self.keep = True
                write = next(iter(waiting))
                begun.add(write)
                ready = waiting.pop(write)
            queue = queues[session := ready.pop()]
            while queue:
                number, ends = queue[0]
                source = int(trace.source[number])
                if ends and source >= 0 and source not in begun:
                    waiting.setdefault(source, []).append(session)
                    break
                events.append(queue.popleft())
                if not ends and not trace.reads[number]:
                    begun.add(number)
                    ready += waiting.pop(number, ())
        while self.keep:
            self.events, before = events, {write: clock.tobytes() for write, clock in self.implied.items()}
            for _ in self._run():
                pass
            if before == {write: clock.tobytes() for write, clock in self.implied.items()}:
                break
        return events


# ── what that means for the order of writes ──────────────────────────────────────────────────────────────────────────


def judge(trace: Trace, rules: Rules, spent: Callable[[], bool]) -> Findings:
    """Decide whether some order of the writes explains every read.

    Args:
        trace: The reads and writes of the history.
        rules: The guarantees, and what the order must respect.
        spent: Says whether the budget is spent.
    """
    findings, clocks = Findings(), _Clocks(trace, rules)
    reads = _Obligations(trace, rules, clocks.width)
    conditions: list[Conditions] = []
    for block, views in clocks.views(spent):
        checkpoint()
        stale, obliged, batch = reads.conditions(block, views)
        findings.stale += stale.tolist()
        findings.obliged += obliged
        conditions.append(batch)
    if not findings and clocks.complete:
        _arrange(trace, rules, conditions, findings, spent)
    elif not findings:
        findings.undecided = TIME_OVER
    return findings


def overwritten(trace: Trace, rules: Rules, spent: Callable[[], bool]) -> Findings:
    """Find reads of a write that their session knew to be overwritten.

    Args:
        trace: The reads and writes of the history.
        rules: The guarantees, and what the order must respect.
        spent: Says whether the budget is spent.
    """
    findings, clocks = Findings(), _Clocks(trace, rules)
    clocks.keep = True
    reads = _Obligations(trace, rules, clocks.width)
    timeline, position = trace.timeline.tolist(), trace.place.tolist()
    for block, views in clocks.views(spent):
        stale, obliged, batch = reads.conditions(block, views)
        findings.obliged += obliged
        findings.newer.update(dict.fromkeys(stale.tolist(), -1))
        last = batch.lists.items[batch.stop - 1]
        if trace.real_time:  # a write that began earlier cannot have seen the source
            later = np.flatnonzero(trace.invoke[last] > trace.invoke[batch.after])
            batch, last = batch.only(later), last[later]
        assert batch.read is not None
        for read, source, write in zip(batch.read.tolist(), batch.after.tolist(), last.tolist(), strict=True):
            if write != source and clocks.implied[write][timeline[source]] > position[source]:
                findings.newer[read] = write
    findings.stale = sorted(findings.newer)
    if not findings and not clocks.complete:
        findings.undecided = TIME_OVER
    return findings


class _Obligations:
    """What reads have to see, as conditions on the order of writes."""

    def __init__(self, trace: Trace, rules: Rules, width: int) -> None:
        self.trace, self.width = trace, width
        self.real_time = rules.definition.order == "real-time"
        timelines, writes = len(trace.timelines), trace.writes
        read = np.flatnonzero(trace.source >= 0) if width > timelines else writes[:0]
        items = np.concatenate([writes, trace.source[read]])
        column = np.concatenate([trace.timeline[writes], trace.timeline[read] + timelines])
        ops = np.concatenate([writes, read])
        # One list of writes for each pair of key and clock column.
        group = trace.key[ops] * width + column
        self.names = np.unique(group)
        self.lists = Lists.of(items, group, trace.place[ops])
        self.newest, self.latest = self.lists.running_max(trace.version), self.lists.running_max(trace.invoke)
        self.last_response = self.lists.running_max(np.minimum(trace.response, int(trace.invoke.max()) + 1))

    def conditions(self, reads: Column, views: Clock) -> tuple[Column, int, Conditions]:
        """Return (the certainly stale reads, the number of reads that had to see a write, conditions for the rest)."""
        trace, width = self.trace, self.width
        low = np.searchsorted(self.names, trace.key[reads] * width)
        count = np.searchsorted(self.names, (trace.key[reads] + 1) * width) - low
        # Pair each read with every list of its key: low = [4, 0], count = [2, 1] gives reads 0, 0, 1 and lists 4, 5, 0.
        which = np.repeat(np.arange(len(reads)), count)
        names = self.names[np.arange(len(which)) - np.repeat(np.cumsum(count) - count - low, count)]
        reach = views[which, names % width]
        pairs = np.flatnonzero(reach)
        start, stop = self.lists.until(names[pairs], reach[pairs])
        pairs, start, stop = pairs[stop > start], start[stop > start], stop[stop > start]
        read = reads[which[pairs]]
        source, last = trace.source[read], stop - 1
        stale = (source == INITIAL) | ((trace.version[source] > NOTHING) & (self.newest[last] > trace.version[source]))
        needed = ~stale
        if self.real_time:
            stale |= self.latest[last] > trace.response[source]
            needed = ~stale & (self.last_response[last] >= trace.invoke[source])  # otherwise real time implies it
        conditions = Conditions("sees", self.lists, source, start, stop, read).only(needed)
        return np.unique(read[stale]), len(np.unique(read)), conditions


def _arrange(
    trace: Trace, rules: Rules, seen: Sequence[Conditions], findings: Findings, spent: Callable[[], bool]
) -> None:
    """Search for one order for all reads. If there is none and the definition allows it, search per session."""
    rank = by_time(trace)
    writes = trace.writes[rank[trace.writes] > NOTHING]  # without those that may not have happened
    fixed = list(_base_conditions(trace, rules, writes))
    result = arrange([*fixed, *seen], writes, rank, spent)
    if isinstance(result, list) and rules.definition.order == "weak" and trace.reads.any():
        sessions = trace.history.operations.session[trace.row]
        for session in np.unique(sessions[trace.reads]).tolist():
            own_conditions = [batch.only(sessions[batch.read] == session) for batch in seen]
            result = arrange([*fixed, *own_conditions], writes, rank, spent)
            if not isinstance(result, np.ndarray):
                break
            findings.orders[session] = result
        else:
            return
        findings.orders = {}
    if result is None:
        findings.undecided = TIME_OVER
    elif isinstance(result, list):
        findings.cycle = result
    else:
        findings.order = result


def _base_conditions(trace: Trace, rules: Rules, writes: Column) -> Iterator[Conditions]:
    """Derive what versions, real time and sessions require of the order of writes, regardless of reads."""
    reads = np.flatnonzero(trace.source >= 0)
    scope = trace.key if rules.definition.per_key else np.zeros_like(trace.key)
    versioned = writes[trace.version[writes] > NOTHING]
    versions = Lists.of(versioned, trace.key[versioned], trace.version[versioned])
    yield Conditions("version", versions, versioned, *versions.until(trace.key[versioned], trace.version[versioned]))
    if rules.definition.order == "real-time":
        done = writes[trace.response[writes] != NEVER]
        ended = Lists.of(done, scope[done], trace.response[done])
        yield Conditions("real-time", ended, writes, *ended.until(scope[writes], trace.invoke[writes]))
    number, timeline, length = _session_prefixes(trace, writes)
    if MW in rules and rules.definition.order != "real-time":  # real time implies session order
        own = Lists.of(writes, trace.timeline[writes], trace.place[writes])
        yield Conditions("session", own, number, *own.until(timeline, length))
    if WFR in rules:
        own = Lists.of(trace.source[reads], trace.timeline[reads], trace.place[reads])
        yield Conditions("read-before", own, number, *own.until(timeline, length))


def _session_prefixes(trace: Trace, numbers: Column) -> tuple[Column, Column, Column]:
    """Find what had ended in its session when an operation began: (operation, timeline, how much of the timeline)."""
    parts = [(numbers, trace.timeline[numbers], trace.place[numbers])]
    for timelines in trace.timelines_of.values():
        for timeline in timelines if len(timelines) > 1 else ():
            ended = trace.response[trace.timelines[timeline]]
            for other in timelines:
                if other != timeline:
                    others = np.intersect1d(numbers, trace.timelines[other])
                    parts.append((others, np.full(len(others), timeline), np.searchsorted(ended, trace.invoke[others])))
    numbers, of_timeline, length = (np.concatenate(columns) for columns in zip(*parts, strict=True))
    return numbers, of_timeline, length
