"""The possible orders of events that have the same time.

Each process keeps its own order, and operations of different processes overlap wherever they can. So at each timestamp,
the operations that only begin come first, and those that only end come last. In between are the *turns*, at which a
process ends an operation and begins its next:

    p0: a write ends at 5 ms, and a read begins        p1: a read ends at 5 ms, and a write begins

If two processes turn at the same timestamp, that is a *tie*. One of them went first, and the history does not say
which. `harness/analysis/equal_times.py` checks such histories.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, count, groupby, product
from typing import Final, Generic, TypeVar

from msgspec.structs import replace

from splitbrain.history.history import History
from splitbrain.history.op import NEMESIS, Op, encode_canonical, process_name

ABSENT: Final = -1
"""Marks a missing index, time or process."""
_Op = TypeVar("_Op", bound=Op)


@dataclass
class _TiedEvents(Generic[_Op]):
    """The events with one timestamp.

    Attributes:
        first: The invocations that can go before everything else, and the events of no client.
        turns: A list for each process that turns: completion, invocation, completion, invocation, …
        last: The completions that can go after everything else.
    """

    first: list[_Op] = field(default_factory=list)
    turns: list[list[_Op]] = field(default_factory=list)
    last: list[_Op] = field(default_factory=list)

    @property
    def is_tie(self) -> bool:
        return len(self.turns) > 1

    def arrange(self, middle: Iterable[_Op]) -> list[_Op]:
        return [*self.first, *middle, *self.last]


def order_by_time(events: Sequence[_Op]) -> tuple[list[_Op], bool]:
    """Sort events that all have a time. The result depends neither on the names of processes nor on their order.

    Returns:
        The events, and whether there is a tie.
    """
    groups = _group_by_time(sorted(events, key=lambda event: event.time or 0))
    ordered: list[_Op] = []
    for tied in groups:
        ordered += tied.arrange(chain(*tied.turns))
    return ordered, any(tied.is_tie for tied in groups)


class Ties:
    """The other orders of a history whose order follows from its times."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._tied_events = _group_by_time(history.events)

    def has_more_orders_than(self, limit: int) -> bool:
        """Whether `list_orders` would yield more than `limit` histories."""
        orders = 1
        for tied in self._tied_events:
            # The turns of a process keep their order, so they only choose their places among those counted so far.
            total_turns = 0
            for process_events in tied.turns:
                own_turns = len(process_events) // 2
                total_turns += own_turns
                orders *= math.comb(total_turns, own_turns)
                if orders > limit:
                    return True
        return False

    def list_orders(self) -> Iterator[History]:
        """Yield the history with each order of the turns. Any other order of the events only has fewer overlaps."""
        orders_by_timestamp = []
        for tied in self._tied_events:
            orders_by_timestamp.append([tied.arrange(middle) for middle in _interleave(tied.turns)])
        for chosen in product(*orders_by_timestamp):
            yield self._renumber(chain(*chosen))

    def reverse(self) -> History:
        """Return the history in which, at every tie, the processes take their turns in the opposite order."""
        events: list[Op] = []
        for tied in self._tied_events:
            events += tied.arrange(chain(*reversed(tied.turns)))
        return self._renumber(events)

    def loosen(self) -> History:
        """Return the history in which all operations at a tie overlap, even those of one process.

        Every precedence in it holds in all possible orders. An operation that overlaps an earlier
        one of its process moves to a new process of its session: from p0 to "p0+1", "p0+2" and so on.
        """
        events: list[Op] = []
        for tied in self._tied_events:
            middle = list(chain(*tied.turns))
            if tied.is_tie:
                middle.sort(key=lambda event: event.type != "invoke")
            events += tied.arrange(middle)
        return self._renumber(_separate(events))

    def _renumber(self, events: Iterable[Op]) -> History:
        ordered = list(events)
        valueless = frozenset(self._history.unknown)
        unknown = tuple(index for index, op in enumerate(ordered) if op.index in valueless)
        numbered = [replace(op, index=index) for index, op in enumerate(ordered)]
        return History(self._history.header, numbered, self._history.truncated, unknown, notes=self._history.notes)


def _group_by_time(events: Sequence[_Op]) -> list[_TiedEvents[_Op]]:
    """Group events that are sorted by time by their timestamp."""
    ranks = _rank_processes(events)
    pending = Counter[int | str]()
    groups = []
    for time, simultaneous in groupby(events, lambda event: event.time):
        tied = _TiedEvents[_Op]()
        groups.append(tied)
        if time is None:
            tied.first += simultaneous
            continue
        by_process = sorted(simultaneous, key=lambda event: ranks[event.process])
        for process, group in groupby(by_process, lambda event: event.process):
            if process in (NEMESIS, ABSENT):
                tied.first += group
                continue
            # Take the leading invocations and the trailing completions of this process. What remains are its turns.
            own_events = _alternate(list(group), pending)
            while own_events and own_events[0].type == "invoke":
                tied.first.append(own_events.popleft())
            ending: deque[_Op] = deque()
            while own_events and own_events[-1].type != "invoke":
                ending.appendleft(own_events.pop())
            tied.last += ending
            if own_events:
                tied.turns.append(list(own_events))
    return groups


def _rank_processes(events: Sequence[Op]) -> dict[int | str, int]:
    """Order the processes by what they did, the nemesis first. Two that did the same can stand in for each other."""
    logs: defaultdict[int | str, list[tuple[int, str, str]]] = defaultdict(list)
    for event in events:
        content = (event.f, encode_canonical(event.key), repr(event.value), event.node, event.version, event.final)
        logs[event.process].append((event.time or 0, event.type, repr(content)))
    ranked = sorted(logs, key=lambda process: (process != NEMESIS, logs[process]))
    return {process: rank for rank, process in enumerate(ranked)}


def _alternate(events: Sequence[_Op], pending: Counter[int | str]) -> deque[_Op]:
    """Order the simultaneous events of one process so that it ends an operation before it begins the next.

    `pending` counts the pending operations of each process, and is updated.
    """
    process = events[0].process
    invocations = deque(event for event in events if event.type == "invoke")
    completions = deque(event for event in events if event.type != "invoke")
    ordered: deque[_Op] = deque()
    while invocations and completions:
        if pending[process] > 0:
            ordered.append(completions.popleft())
            pending[process] -= 1
        else:
            ordered.append(invocations.popleft())
            pending[process] += 1
    pending[process] += len(invocations) - len(completions)
    return ordered + invocations + completions


def _interleave(turns: Sequence[list[Op]]) -> Iterator[list[Op]]:
    """Yield each way to merge the turns of several processes. A turn is two events."""
    if len(turns) < 2:
        yield list(chain(*turns))
        return
    for position, own_events in enumerate(turns):
        rest = [*turns[:position], own_events[2:], *turns[position + 1 :]]
        for later in _interleave([events for events in rest if events]):
            yield own_events[:2] + later


def _separate(events: Iterable[Op]) -> Iterator[Op]:
    """Rename processes so that none overlaps itself. The operations of one end in the order in which they began."""
    # By process, the numbers that its pending operations use: 0 for "p0" itself, 1 for "p0+1", and so on.
    busy: defaultdict[int | str, deque[int]] = defaultdict(deque)
    for event in events:
        if event.process == NEMESIS:
            yield event
            continue
        used_numbers = busy[event.process]
        if event.type == "invoke":
            number = next(candidate for candidate in count() if candidate not in used_numbers)
            used_numbers.append(number)
        else:
            number = used_numbers.popleft()
        if number:
            session = event.process if event.session is None else event.session
            yield replace(event, process=f"{process_name(event.process)}+{number}", session=session)
        else:
            yield event
