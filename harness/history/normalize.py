"""Normalizes the events of a foreign history, in the ways that need the whole file.

The reader applies these steps before `harness.history.validate.EventCheck` validates the events one by one:

1. Order: sort by `index` if every event has one, else by `time` if every event has one, else keep the file's order.
   At equal times, a process follows itself, and operations of different processes overlap.
2. Names: give transactions the `f` that Elle's own files leave out.
3. Keys: split Jepsen's `[key, value]` pairs. A read that is invoked with `[key, null]` shows that a file uses them.
4. Invocations: if the file has only completions, start each operation when its process finished the previous one.
5. Processes: if a client runs several operations at once, give each its own process.

No step guesses: an ambiguous file is rejected.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Sequence
from itertools import groupby
from typing import Any, Final, TypeVar

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history.history import History
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.validate import ASKS, NO_EVENT, Event, MalformedError, has_steps, is_pair, shows_keys

ABSENT: Final = -1
"""Marks a missing index, time or process."""
_Op = TypeVar("_Op", bound=Op)
_READS: Final = ("r", "rr", "rp")


class ArrangementError(MalformedError):
    """The file is contradictory or ambiguous; `index` is the event at which that shows."""

    def __init__(self, event: Event, problem: str) -> None:
        super().__init__(problem)
        self.index = event.index


# ── order ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def in_order(index: NDArray[np.int64], time: NDArray[np.int64], invokes: NDArray[np.bool_]) -> bool:
    """Whether events are already sorted.

    Args:
        index, time: One entry per event, ABSENT where it is missing.
        invokes: Whether each event is an invocation.
    """
    given = index[index >= 0]
    if len(given) == len(index) or (time < 0).any():
        return _is_ascending(given)
    ends_then_begins = ~invokes[:-1] & invokes[1:] & (time[:-1] == time[1:])
    return _is_ascending(given) and _is_ascending(time) and (len(given) > 0 or not ends_then_begins.any())


def _is_ascending(numbers: NDArray[np.int64]) -> bool:
    return bool((np.diff(numbers) >= 0).all())


def order(events: Sequence[Event]) -> tuple[list[Event], bool]:
    """Sort the events, and set each `index` to the event's position in the file, for error messages.

    Returns:
        The events, and whether two simultaneous operations had to be put into an order that the file does not give.

    Raises:
        ArrangementError: Only some events have an index, and those indexes contradict the order.
    """
    numbered = [e if e.index == row else msgspec.structs.replace(e, index=row) for row, e in enumerate(events)]
    index = np.array([event.index for event in events], np.int64)
    time = np.array([ABSENT if event.time is None else event.time for event in events], np.int64)
    if in_order(index, time, np.array([event.type == "invoke" for event in events], np.bool_)):
        return numbered, False
    unindexed = np.flatnonzero(index < 0)
    if not len(unindexed):
        return [numbered[row] for row in np.argsort(index, kind="stable").tolist()], False
    ordered, is_arbitrary = (numbered, False) if (time < 0).any() else _order_by_time(numbered)
    indexes = index[[event.index for event in ordered]]
    if not _is_ascending(indexes[indexes >= 0]):
        raise ArrangementError(
            numbered[unindexed[0]], "the event has no index, while those of others give another order"
        )
    return ordered, is_arbitrary


def with_ties_reversed(history: History) -> History:
    """Return a history whose order is "time" with the other process first, wherever that is arbitrary."""
    ordered, _ = _order_by_time(history.events, reverse=True)
    events = [msgspec.structs.replace(op, index=index) for index, op in enumerate(ordered)]
    unknown = tuple(index for index, op in enumerate(ordered) if op.index in history.unknown)
    return History(history.header, events, history.truncated, unknown)


def _order_by_time(events: Sequence[_Op], *, reverse: bool = False) -> tuple[list[_Op], bool]:
    """Sort events that all have a time, so that simultaneous operations overlap as far as they can.

    At each moment, the operations that only begin come first, and those that only end come last. In between are the
    processes that end an operation and begin the next. If there are two, one must go first: that is arbitrary, and
    `checkers/equal_times.py` drops a violation that rests on it. `reverse` lets the other one go first.
    """
    ordered: list[_Op] = []
    running = Counter[int | str]()
    is_arbitrary = False
    by_time = sorted(events, key=lambda event: event.time or 0)
    for _, simultaneous in groupby(by_time, lambda event: event.time):
        first: list[_Op] = []
        middle: list[_Op] = []
        last: list[_Op] = []
        by_process = sorted(simultaneous, key=lambda event: repr(event.process), reverse=reverse)
        for process, group in groupby(by_process, lambda event: event.process):
            if process in (NEMESIS, ABSENT):
                first += group
                continue
            own = _alternate(list(group), running)
            while own and own[0].type == "invoke":
                first.append(own.popleft())
            ending: deque[_Op] = deque()
            while own and own[-1].type != "invoke":
                ending.appendleft(own.pop())
            is_arbitrary |= bool(middle and own)
            middle += own
            last += ending
        ordered += [*first, *middle, *last]
    return ordered, is_arbitrary


def _alternate(events: Sequence[_Op], running: Counter[int | str]) -> deque[_Op]:
    """Order the simultaneous events of one process so that it ends an operation before it begins the next.

    `running` counts the open operations of each process, and is updated.
    """
    process = events[0].process
    invocations = deque(event for event in events if event.type == "invoke")
    completions = deque(event for event in events if event.type != "invoke")
    ordered: deque[_Op] = deque()
    while invocations and completions:
        if running[process] > 0:
            ordered.append(completions.popleft())
            running[process] -= 1
        else:
            ordered.append(invocations.popleft())
            running[process] += 1
    running[process] += len(invocations) - len(completions)
    return ordered + invocations + completions


# ── names and keys ───────────────────────────────────────────────────────────────────────────────────────────────────


def with_names(events: list[Event]) -> list[Event]:
    """Set `f` to "txn" if no client event has an `f` and some values are clearly transactions.

    Raises:
        ArrangementError: A line is not an event, such as a header in the middle of the file.
    """
    clients = [event for event in events if event.process != NEMESIS]
    for event in clients:
        if not event.f and event.process == ABSENT and event.type == "invoke":
            raise ArrangementError(event, NO_EVENT)
    if any(event.f for event in clients) or not any(has_steps(event.value) for event in clients):
        return events
    return [event if event.process == NEMESIS else msgspec.structs.replace(event, f="txn") for event in events]


def with_keys(events: list[Event]) -> list[Event]:
    """Split `[key, value]` into `key` and `value` if the history uses independent keys.

    Events that already have a `key` stay as they are.

    Raises:
        ArrangementError: The history uses independent keys, but a value is not a pair.
    """
    keyless = (event for event in events if event.key is None and event.process != NEMESIS)
    sample = next((event for event in keyless if shows_keys(event.f, event.type, event.value)), None)
    if sample is None:
        return events
    keys: dict[int | str, Any] = {}
    split: list[Event] = []
    for event in events:
        value = event.value
        if event.key is None and event.process != NEMESIS:
            begins = event.type == "invoke"
            if is_pair(value) and (begins or value[0] == keys.get(event.process)):
                keys[event.process], value = value
            elif begins or (event.type == "ok" and event.f in ASKS and value is not msgspec.UNSET):
                raise ArrangementError(event, f"the value must be [key, value], as a {sample.f} asks for [key, null]")
            event = msgspec.structs.replace(event, key=keys.get(event.process), value=value)
        split.append(event)
    return split


# ── invocations and processes ────────────────────────────────────────────────────────────────────────────────────────


def with_invocations(events: list[Event]) -> tuple[list[Event], bool]:
    """Add invocations to a history that has only completions. Any other history is returned unchanged.

    Returns:
        The events, and whether their order is entirely unknown because none names a process.
    """
    clients = [event for event in events if event.process != NEMESIS]
    if not clients or any(event.type == "invoke" for event in clients):
        return events, False
    if all(event.process == ABSENT for event in clients):
        separate = [msgspec.structs.replace(event, process=number) for number, event in enumerate(clients)]
        return [*map(_invocation, separate), *separate, *(event for event in events if event.process == NEMESIS)], True
    # inserted[row] lists the invocations that go before that row. For completions of the processes 0, 1, 0 the result
    # is: invoke 0, invoke 1, ok 0, invoke 0, ok 1, ok 0.
    inserted: dict[int, list[Event]] = {}
    last: dict[int | str, int] = {}
    for row, event in enumerate(events):
        if event.process != NEMESIS:
            inserted.setdefault(last.get(event.process, 0), []).append(_invocation(event))
            last[event.process] = row + 1
    return [each for row, event in enumerate(events) for each in (*inserted.get(row, ()), event)], False


def _invocation(completion: Event) -> Event:
    """Reconstruct the invocation of a completion."""
    value = None if completion.f in ASKS else _without_results(completion.value)
    return msgspec.structs.replace(completion, type="invoke", value=value, node=None, error=None, version=None)


def _without_results(value: Any) -> Any:
    """Blank the results of a transaction's reads. Other values are returned unchanged."""
    return [[*step[:2], None] if step[0] in _READS else step for step in value] if has_steps(value) else value


def apart(events: list[Event]) -> list[Event] | None:
    """Move overlapping operations of one process to processes of their own.

    A completion belongs to the running operation with the same function. If there are several, the value decides.

    Returns:
        None if a completion matches no operation or several, or if a process leaves several operations open.
    """
    unused = 1 + max((event.process for event in events if isinstance(event.process, int)), default=-1)
    running: dict[int | str, list[tuple[Event, int | str]]] = {}
    separated: list[Event] = []
    for event in events:
        process = event.process
        open_ops = running.setdefault(process, [])
        if process != NEMESIS and event.type == "invoke":
            if open_ops:
                process, unused = unused, unused + 1
            open_ops.append((event, process))
        elif process != NEMESIS:
            position = _find_invocation(event, [op for op, _ in open_ops])
            if position is None:
                return None
            process = open_ops.pop(position)[1]
        separated.append(event if process == event.process else msgspec.structs.replace(event, process=process))
    return None if any(len(left) > 1 for left in running.values()) else separated


def _find_invocation(completion: Event, running: Sequence[Event]) -> int | None:
    """Return the position of the only running operation that matches a completion, or None."""
    fitting = [index for index, op in enumerate(running) if op.f == completion.f]
    if len(fitting) > 1:
        same = [index for index in fitting if running[index].value == completion.value]
        asked = _without_results(completion.value)
        fitting = same or [index for index in fitting if _without_results(running[index].value) == asked]
    return fitting[0] if len(fitting) == 1 else None
