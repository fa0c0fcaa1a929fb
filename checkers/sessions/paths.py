"""Explains why a read had to see a write, in the fewest steps.

returned        the read reflects the write
own-write       the session of the read had completed the write                         read-your-writes
earlier-read    an earlier read of the session reflects it                             monotonic-reads
earlier-write   the session of the previous write had completed this one                monotonic-writes
read-before     the session of the previous write had read this one                    writes-follow-reads

read 9, own-write 4                   the session of read 9 had completed write 4
read 9, earlier-read 1 (by read 5)    read 5 of that session had returned write 1

The search is breadth first. It looks at each operation at most once for each rule, so one explanation costs O(n).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

import numpy as np

from splitbrain.checkers.core.graphs import find_shortest_path
from splitbrain.checkers.sessions.definition import MR, MW, RYW, WFR, Rules
from splitbrain.checkers.sessions.trace import ReadTrace

RETURNED: Final = "returned"
GUARANTEE_OF_RULE: Final = {"own-write": RYW, "earlier-read": MR, "earlier-write": MW, "read-before": WFR}


class Hop(NamedTuple):
    """A step to a write, by a rule; `read` is the read that returned the write, or -1."""

    rule: str
    write: int
    read: int = -1


def find_path(trace: ReadTrace, rules: Rules, start: int, wanted: int | Callable[[int], bool]) -> list[Hop]:
    """Find the shortest explanation why the operation `start` had to see or follow a write; [] if there is none.

    `wanted` is the number of that write, or a function that selects it.
    """
    since = 0
    if trace.real_time and not callable(wanted):
        # Every hop leads back in time. So no operation that ended before the wanted write began leads to it.
        since = int(trace.invoke[wanted])
    scanned: dict[tuple[str, int], int] = {}

    def hops_from(number: int) -> Iterator[tuple[int, Hop]]:
        return ((hop.write, hop) for hop in _next_hops(trace, rules, number, since, scanned))

    if callable(wanted):
        return find_shortest_path(start, hops_from, is_goal=wanted)
    return find_shortest_path(start, hops_from, is_goal=lambda write: write == wanted)


def find_earlier_read(trace: ReadTrace, write: int, source: int) -> int:
    """Find a read that returned the write `source`, and that the session of `write` had completed before it wrote."""
    earlier = _earlier_in_session(trace, write, rule="read-before", since=0, scanned={})
    return next(other for other in earlier if source in trace.list_reflected(other))


def _next_hops(
    trace: ReadTrace, rules: Rules, here: int, since: int, scanned: dict[tuple[str, int], int]
) -> Iterator[Hop]:
    """Yield the hops from the operation `here`, the latest first."""
    if trace.reads[here]:
        by_writes = "own-write"
        by_reads = "earlier-read"
    else:
        by_writes = "earlier-write"
        by_reads = "read-before"
    if GUARANTEE_OF_RULE[by_writes] in rules:
        for other in _earlier_in_session(trace, here, by_writes, since, scanned):
            if not trace.reads[other]:
                yield Hop(rule=by_writes, write=other)
    if GUARANTEE_OF_RULE[by_reads] in rules:
        for other in _earlier_in_session(trace, here, by_reads, since, scanned):
            for write in reversed(trace.list_reflected(other)):
                yield Hop(rule=by_reads, write=write, read=other)
    for part in range(*np.searchsorted(trace.view, [trace.view[here], trace.view[here] + 1])):
        for write in reversed(trace.list_reflected(part)):
            yield Hop(rule=RETURNED, write=write, read=part)


def _earlier_in_session(
    trace: ReadTrace, number: int, rule: str, since: int, scanned: dict[tuple[str, int], int]
) -> Iterator[int]:
    """List the operations of a session that completed between the event `since` and this one, latest first.

    `scanned` maps (rule, timeline) to how much of the timeline was listed before. That part is skipped.
    """
    for timeline in trace.timelines_of[int(trace.session[number])]:
        members = trace.timelines[timeline]
        too_early, completed = np.searchsorted(trace.response[members], [since, trace.invoke[number]]).tolist()
        before = scanned.get((rule, timeline), too_early)
        scanned[rule, timeline] = max(before, completed)
        yield from members[before:completed][::-1].tolist()
