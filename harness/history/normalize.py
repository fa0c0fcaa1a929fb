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

from collections.abc import Sequence
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history.op import NEMESIS
from splitbrain.harness.history.ties import ABSENT, order_by_time
from splitbrain.harness.history.validate import (
    ASKS,
    NO_EVENT,
    MalformedError,
    WrittenEvent,
    has_steps,
    is_pair,
    shows_keys,
)

_READS: Final = ("r", "rr", "rp")


class ArrangementError(MalformedError):
    """The file is contradictory or ambiguous; `index` is the event at which that shows."""

    def __init__(self, event: WrittenEvent, problem: str) -> None:
        super().__init__(problem)
        self.index = event.index


# ── order ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def is_in_order(index: NDArray[np.int64], time: NDArray[np.int64], invokes: NDArray[np.bool_]) -> bool:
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


def sort_events(events: Sequence[WrittenEvent]) -> tuple[list[WrittenEvent], bool]:
    """Sort the events, and set each `index` to the event's position in the file, for error messages.

    Returns:
        The events, and whether two simultaneous operations had to be put into an order that the file does not give.

    Raises:
        ArrangementError: Only some events have an index, and those indexes contradict the order.
    """
    numbered = [e if e.index == row else msgspec.structs.replace(e, index=row) for row, e in enumerate(events)]
    index = np.array([event.index for event in events], np.int64)
    time = np.array([ABSENT if event.time is None else event.time for event in events], np.int64)
    if is_in_order(index, time, np.array([event.type == "invoke" for event in events], np.bool_)):
        return numbered, False
    unindexed = np.flatnonzero(index < 0)
    if not len(unindexed):
        return [numbered[row] for row in np.argsort(index, kind="stable").tolist()], False
    ordered, is_arbitrary = (numbered, False) if (time < 0).any() else order_by_time(numbered)
    indexes = index[[event.index for event in ordered]]
    if not _is_ascending(indexes[indexes >= 0]):
        raise ArrangementError(
            numbered[unindexed[0]], "the event has no index, while those of others give another order"
        )
    return ordered, is_arbitrary


# ── names and keys ───────────────────────────────────────────────────────────────────────────────────────────────────


def name_transactions(events: list[WrittenEvent]) -> list[WrittenEvent]:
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


def split_keys(events: list[WrittenEvent]) -> list[WrittenEvent]:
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
    split: list[WrittenEvent] = []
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


def is_ordered_by_time(events: Sequence[WrittenEvent]) -> bool:
    """Whether nothing but their times orders the events of a file."""
    return all(event.index < 0 and event.time is not None and event.time >= 0 for event in events)


def add_invocations(events: list[WrittenEvent]) -> tuple[list[WrittenEvent], bool]:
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
    inserted: dict[int, list[WrittenEvent]] = {}
    last: dict[int | str, int] = {}
    for row, event in enumerate(events):
        if event.process != NEMESIS:
            start = last.get(event.process, 0)
            invocation = msgspec.structs.replace(_invocation(event), time=events[max(0, start - 1)].time)
            inserted.setdefault(start, []).append(invocation)
            last[event.process] = row + 1
    return [each for row, event in enumerate(events) for each in (*inserted.get(row, ()), event)], False


def _invocation(completion: WrittenEvent) -> WrittenEvent:
    """Reconstruct the invocation of a completion."""
    value = None if completion.f in ASKS else _without_results(completion.value)
    return msgspec.structs.replace(completion, type="invoke", value=value, node=None, error=None, version=None)


def _without_results(value: Any) -> Any:
    """Blank the results of a transaction's reads. Other values are returned unchanged."""
    return [[*step[:2], None] if step[0] in _READS else step for step in value] if has_steps(value) else value


def separate_overlaps(events: list[WrittenEvent]) -> list[WrittenEvent] | None:
    """Move overlapping operations of one process to processes of their own.

    A completion belongs to the running operation with the same function. If there are several, the value decides.

    Returns:
        None if a completion matches no operation or several, or if a process leaves several operations open.
    """
    unused = 1 + max((event.process for event in events if isinstance(event.process, int)), default=-1)
    running: dict[int | str, list[tuple[WrittenEvent, int | str]]] = {}
    separated: list[WrittenEvent] = []
    for event in events:
        process = event.process
        open_ops = running.setdefault(process, [])
        if process != NEMESIS and event.type == "invoke":
            if open_ops:
                process = unused
                unused = unused + 1
            open_ops.append((event, process))
        elif process != NEMESIS:
            position = _find_invocation(event, [op for op, _ in open_ops])
            if position is None:
                return None
            process = open_ops.pop(position)[1]
        separated.append(event if process == event.process else msgspec.structs.replace(event, process=process))
    return None if any(len(left) > 1 for left in running.values()) else separated


def _find_invocation(completion: WrittenEvent, running: Sequence[WrittenEvent]) -> int | None:
    """Return the position of the only running operation that matches a completion, or None."""
    fitting = [index for index, op in enumerate(running) if op.f == completion.f]
    if len(fitting) > 1:
        same = [index for index in fitting if running[index].value == completion.value]
        asked = _without_results(completion.value)
        fitting = same or [index for index in fitting if _without_results(running[index].value) == asked]
    return fitting[0] if len(fitting) == 1 else None
