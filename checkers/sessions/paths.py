"""Explains why a read had to see a write, in the fewest steps.

returned        the read returned the write
own-write       the session of the read had finished the write                         read-your-writes
earlier-read    an earlier read of the session returned it                             monotonic-reads
earlier-write   the session of the previous write had finished this one                monotonic-writes
read-before     the session of the previous write had read this one                    writes-follow-reads

read 9, own-write 4                   the session of read 9 had finished write 4
read 9, earlier-read 1 (by read 5)    read 5 of that session had returned write 1
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

import numpy as np

from splitbrain.checkers.sessions.definition import MR, MW, RYW, WFR, Rules
from splitbrain.checkers.sessions.trace import Trace
from splitbrain.harness.base.deadline import checkpoint

RETURNED: Final = "returned"


class Hop(NamedTuple):
    """A step to a write, by a rule; `read` is the read that returned the write, or -1."""

    rule: str
    write: int
    read: int = -1


def path(trace: Trace, rules: Rules, start: int, wanted: int | Callable[[int], bool]) -> list[Hop]:
    """Find the shortest explanation why a read had to see a write, or why a write follows another one.

    Args:
        trace: The reads and writes of the history.
        rules: The guarantees that may be used.
        start: The read, or the later write.
        wanted: The write to arrive at, or a function that selects it.
    """
    parent: dict[Hop, Hop | None] = {}
    seen: set[int] = set()
    scanned: dict[tuple[str, int], int] = {}
    # In real time, every hop leads back in time. So no operation that ended before the wanted write began leads to it.
    since = int(trace.invoke[wanted]) if trace.real_time and not callable(wanted) else 0
    queue: deque[Hop | None] = deque([None])
    while queue:
        checkpoint()
        last = queue.popleft()
        for hop in _next_hops(trace, rules, start if last is None else last.write, since, scanned):
            if hop.write in seen:
                continue
            seen.add(hop.write)
            parent[hop] = last
            if wanted(hop.write) if callable(wanted) else hop.write == wanted:
                hops = [hop]
                while (before := parent[hops[-1]]) is not None:
                    hops.append(before)
                return hops[::-1]
            queue.append(hop)
    return []


def reader(trace: Trace, write: int, source: int) -> int:
    """Find a read of `source` that the session of a write had finished before it wrote.

    Args:
        trace: The reads and writes of the history.
        write: The write.
        source: The write that was read.
    """
    return next(other for other in _earlier_in_session(trace, write, "", 0, {}) if trace.source[other] == source)


def _next_hops(trace: Trace, rules: Rules, here: int, since: int, scanned: dict[tuple[str, int], int]) -> Iterator[Hop]:
    """Yield the hops from the operation `here`, the latest first."""
    by_writes, by_reads = ("own-write", RYW), ("earlier-read", MR)
    if not trace.reads[here]:
        by_writes, by_reads = ("earlier-write", MW), ("read-before", WFR)
    for rule, guarantee in (by_writes, by_reads):
        for other in _earlier_in_session(trace, here, rule, since, scanned) if guarantee in rules else ():
            if rule in ("own-write", "earlier-write") and not trace.reads[other]:
                yield Hop(rule, other)
            elif rule in ("earlier-read", "read-before") and trace.source[other] >= 0:
                yield Hop(rule, int(trace.source[other]), other)
    if trace.source[here] >= 0:
        yield Hop(RETURNED, int(trace.source[here]), here)


def _earlier_in_session(
    trace: Trace, number: int, rule: str, since: int, scanned: dict[tuple[str, int], int]
) -> Iterator[int]:
    """List what an operation's session completed between event `since` and its start: latest first, once per rule."""
    for timeline in trace.timelines_of[int(trace.session[number])]:
        members = trace.timelines[timeline]
        too_early, completed = np.searchsorted(trace.response[members], [since, trace.invoke[number]]).tolist()
        before = scanned.get((rule, timeline), too_early)
        scanned[rule, timeline] = max(before, completed)
        yield from members[before:completed][::-1].tolist()
