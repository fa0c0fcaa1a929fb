"""Normalizes the events of a foreign history, in the ways that need the whole file.

The reader applies these steps before `splitbrain.formats.validate.EventCheck` validates the events one by one:

1. Order: sort by `index` if every event has one, else by `time` if every event has one, else keep the file's order.
   At equal times, each process keeps its own order, and operations of different processes overlap. Indexes that
   contradict the times, or that count for each client, are rejected.
2. Names: give transactions the `f` that Elle's own files leave out.
3. Keys: split Jepsen's `[key, value]` pairs. A read that is invoked with `[key, null]` shows that a file uses them.
4. Invocations: if the file has only completions, start each operation after the last one of its process and session.
5. Processes: if a client runs several operations concurrently, spread them over processes that share its session. If
   neither a process nor a session is named, give each operation its own.

No step guesses: an ambiguous file is rejected.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import count
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.formats.validate import (
    ASKS,
    NO_EVENT,
    MalformedError,
    WrittenEvent,
    has_micro_ops,
    is_pair,
    shows_keys,
)
from splitbrain.history.header import Header
from splitbrain.history.op import NEMESIS, process_name
from splitbrain.history.ties import ABSENT, order_by_time

_READS: Final = ("r", "rr", "rp")
_JITTER_SHARE: Final = 0.01
_JITTER_NS_MAX: Final = 10**9


class ArrangementError(MalformedError):
    """The file is contradictory or ambiguous; `index` is the event at which that is detected."""

    def __init__(self, event: WrittenEvent, problem: str) -> None:
        super().__init__(problem)
        self.index = event.index


# ── order ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def is_in_order(index: NDArray[np.int64], time: NDArray[np.int64], is_invoke: NDArray[np.bool_]) -> bool:
    """Whether events are already sorted.

    Args:
        index, time: Shape (events,). ABSENT where the field is missing.
        is_invoke: Shape (events,).
    """
    given_indexes = index[index >= 0]
    if not _is_ascending(given_indexes):
        return False
    if len(given_indexes) == len(index) or (time < 0).any():
        return True  # the times do not decide the order
    if not _is_ascending(time):
        return False
    if len(given_indexes):
        return True
    # If one operation ends just when the next begins, only `order_by_time` can say whether they overlap.
    ends_then_begins = ~is_invoke[:-1] & is_invoke[1:] & (time[:-1] == time[1:])
    return not ends_then_begins.any()


def _is_ascending(numbers: NDArray[np.int64]) -> bool:
    return bool((np.diff(numbers) >= 0).all())


class TimeCheck:
    """Finds out whether the times of the clients' events contradict the order of their indexes.

    A thread reads the clock shortly before its event gets an index. So times may go back a little: by a hundredth of
    the whole history, and by a second at most. In our own format the index decides, and so it does without real time.
    """

    def __init__(self, header: Header) -> None:
        self._applies = not header.splitbrain and header.order != "session"
        self._earliest: int | None = None
        self._latest = 0
        self._setback = 0

    def add(self, time: NDArray[np.int64], is_fault: NDArray[np.bool_] | None = None) -> TimeCheck:
        """Take the next events, and return this check. Both arrays have the shape (events,); a time may be ABSENT."""
        if not self._applies:
            return self
        if is_fault is not None:
            time = time[~is_fault]
        time = time[time >= 0]
        if len(time):
            latest = np.maximum(np.maximum.accumulate(time), self._latest)
            self._setback = max(self._setback, int((latest - time).max()))
            self._latest = int(latest[-1])
            earliest = int(time.min())
            self._earliest = earliest if self._earliest is None else min(self._earliest, earliest)
        return self

    @property
    def disagrees(self) -> bool:
        """Whether the times went back by more than that."""
        span = self._latest - (self._earliest or 0)
        return self._setback > min(span * _JITTER_SHARE, _JITTER_NS_MAX)


def _reject_doubtful_indexes(
    events: Sequence[WrittenEvent], index: NDArray[np.int64], time: NDArray[np.int64], header: Header
) -> None:
    """Raise `ArrangementError` if the indexes, which all events have, may not be the order of the history."""
    rows = np.argsort(index, kind="stable")
    is_repeated = np.diff(index[rows]) == 0
    are_times_in_order = bool((time >= 0).all()) and _is_ascending(time[rows])
    if are_times_in_order:
        return
    is_repeated &= np.diff(rows) > 1  # neighbouring lines may share an index
    if is_repeated.any() and not _is_ascending(index) and header.order != "session":
        row = rows[1:][is_repeated][0]
        raise ArrangementError(
            events[row],
            f"the index {index[row]} is used twice, so indexes may count for each client; add --names ignore=index to"
            " order the events by their times, or else by their lines",
        )
    rows = rows[[events[row].process != NEMESIS and events[row].time is not None for row in rows.tolist()]]
    if TimeCheck(header).add(time[rows]).disagrees:
        setbacks = np.maximum.accumulate(time[rows]) - time[rows]
        raise ArrangementError(
            events[rows[setbacks.argmax()]],
            "the indexes and the times give different orders, as this event has an earlier time than one before it;"
            " add --names ignore=index to go by the times, or --names ignore=time to go by the indexes",
        )


def sort_events(events: Sequence[WrittenEvent], header: Header) -> tuple[list[WrittenEvent], bool]:
    """Sort the events, and set each `index` to the event's position in the file, for error messages.

    Returns:
        The events, and whether two simultaneous operations had to be put into an order that the file does not give.

    Raises:
        ArrangementError: The indexes contradict the times, or each other.
    """
    numbered = list(events)
    for row, event in enumerate(events):
        if event.index != row:
            numbered[row] = msgspec.structs.replace(event, index=row)

    # These have the shape (events,), and hold what the file says.
    index = np.array([event.index for event in events], np.int64)
    time = np.array([ABSENT if event.time is None else event.time for event in events], np.int64)
    is_invoke = np.array([event.type == "invoke" for event in events], np.bool_)
    if len(events) and (index >= 0).all():
        _reject_doubtful_indexes(numbered, index, time, header)
    if is_in_order(index, time, is_invoke):
        return numbered, False

    unindexed = np.flatnonzero(index < 0)
    if not len(unindexed):
        rows_by_index = np.argsort(index, kind="stable").tolist()
        return [numbered[row] for row in rows_by_index], False

    ordered = numbered
    has_ties = False
    if (time >= 0).all():
        ordered, has_ties = order_by_time(numbered)
    ordered_index = index[[event.index for event in ordered]]
    if not _is_ascending(ordered_index[ordered_index >= 0]):
        problem = "the event has no index, while those of others give another order"
        raise ArrangementError(numbered[unindexed[0]], problem)
    return ordered, has_ties


# ── names and keys ───────────────────────────────────────────────────────────────────────────────────────────────────


def name_transactions(events: list[WrittenEvent]) -> list[WrittenEvent]:
    """Set `f` to "txn" if no client event has an `f` and some values are clearly transactions.

    Raises:
        ArrangementError: A line is not an event, such as a header in the middle of the file.
    """
    clients = [event for event in events if event.process != NEMESIS]
    for event in clients:
        if not event.f and event.process == ABSENT and event.type == "invoke" and not has_micro_ops(event.value):
            raise ArrangementError(event, NO_EVENT)
    if any(event.f for event in clients) or not any(has_micro_ops(event.value) for event in clients):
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
    keys: dict[int | str, Any] = {}  # by process, the key of its latest invocation
    split: list[WrittenEvent] = []
    for event in events:
        if event.key is not None or event.process == NEMESIS:
            split.append(event)
            continue
        value = event.value
        is_invocation = event.type == "invoke"
        if is_pair(value) and (is_invocation or value[0] == keys.get(event.process)):
            key, value = value
            keys[event.process] = key
        elif is_invocation or (event.type == "ok" and event.f in ASKS and value is not msgspec.UNSET):
            raise ArrangementError(event, f"the value must be [key, value], as a {sample.f} asks for [key, null]")
        split.append(msgspec.structs.replace(event, key=keys.get(event.process), value=value))
    return split


def reject_ambiguous_pairs(completions: Iterable[WrittenEvent]) -> None:
    """Raise `MalformedError` if the values of a file without invocations may be `[key, value]`.

    Only the invocation of a read distinguishes independent keys from values that are pairs.
    """
    functions = set()
    for event in completions:
        if event.process == NEMESIS or event.type != "ok" or event.value in (None, msgspec.UNSET):
            continue
        if event.key is not None or not is_pair(event.value) or isinstance(event.value[0], list | dict):
            return
        functions.add(event.f.lower())
    if functions & ASKS and functions - ASKS:
        raise MalformedError(
            "every value is a pair, and no invocation shows whether it means [key, value]; if it does, move the key"
            " into a field named key, and if not, give all operations the same key"
        )


def may_be_counts(operations: Sequence[tuple[Any, Any, Any]]) -> bool:
    """Whether the values of increments may be the counts that they returned. Each operation is (f, key, value)."""
    attempts = Counter(repr(key) for f, key, _ in operations if f == "increment")
    numbered = [(f, repr(key), value) for f, key, value in operations if type(value) is int]
    values = [(key, value) for f, key, value in numbered if f == "increment"]
    # A counter with several such values may have started just below the lowest.
    value_counts = Counter(key for key, _ in values)
    starts = {key: value - 1 for key, value in sorted(values, reverse=True) if value > 0 and value_counts[key] > 1}
    are_reachable = all(value <= starts.get(key, 0) + attempts[key] for _, key, value in numbered)
    are_distinct = len(set(values)) == len(values)
    if len(numbered) == len(values):  # without reads, only counts could show a lost update
        return are_reachable and len(values) > len({key for key, _ in values})
    return are_reachable and are_distinct and any(value > 1 for _, value in values)


# ── invocations and processes ────────────────────────────────────────────────────────────────────────────────────────


def is_ordered_by_time(events: Sequence[WrittenEvent]) -> bool:
    """Whether nothing but their times orders the events of a file."""
    return all(event.index < 0 and event.time is not None and event.time >= 0 for event in events)


def name_processes_by_session(events: list[WrittenEvent]) -> list[WrittenEvent]:
    """Take the sessions for the processes, if all events of clients name only those."""
    if any(event.process != ABSENT or event.session is None for event in events if event.process != NEMESIS):
        return events
    return [msgspec.structs.replace(event, process=event.session) if event.is_client() else event for event in events]


def name_connection(client: Any, number: int) -> Any:
    """Name a process for the overlapping operations of a client: the client itself for 0, then "p3.2", "p3.3"."""
    return f"{process_name(client)}.{number + 1}" if number else client


def lacks_processes(events: Sequence[WrittenEvent]) -> bool:
    """Whether there are invocations and completions, and no event of a client names its process."""
    if any(event.process not in (ABSENT, NEMESIS) for event in events):
        return False
    return len({event.type == "invoke" for event in events if event.process == ABSENT}) == 2


def add_processes(events: list[WrittenEvent]) -> list[WrittenEvent]:
    """Give each operation its own process, so that nothing is assumed about sessions.

    Raises:
        ArrangementError: It is not clear to which invocation a completion belongs.
    """
    pending: list[WrittenEvent] = []
    named: list[WrittenEvent] = []
    next_process = 0
    for event in events:
        if event.process == ABSENT and event.type == "invoke":
            event = msgspec.structs.replace(event, process=next_process)
            next_process += 1
            pending.append(event)
        elif event.process == ABSENT:
            position = _find_invocation(event, pending)
            if position is None:
                raise ArrangementError(event, "no event names its process, and no single invocation fits this one")
            event = msgspec.structs.replace(event, process=pending.pop(position).process)
        named.append(event)
    return named


def add_invocations(events: list[WrittenEvent]) -> tuple[list[WrittenEvent], bool]:
    """Add invocations to a history that has only completions. Any other history is returned unchanged.

    Returns:
        The events, and whether their order is entirely unknown because none names a process.

    Raises:
        MalformedError: The value of an increment is ambiguous.
    """
    clients = [event for event in events if event.process != NEMESIS]
    if not clients or any(event.type == "invoke" for event in clients):
        return events, False
    has_increments = any(event.f == "increment" for event in clients)
    if has_increments and may_be_counts([(event.f, event.key, event.value) for event in clients]):
        raise MalformedError(
            "the value of an increment may be its amount, or the new count. For a count, record the invocations too."
            " For an amount, add --names add=increment"
        )
    if all(event.process == ABSENT for event in clients):
        # Each operation gets its own process, and all of them overlap.
        completions = [msgspec.structs.replace(event, process=number) for number, event in enumerate(clients)]
        invocations = [_make_invocation(completion) for completion in completions]
        faults = [event for event in events if event.process == NEMESIS]
        return [*invocations, *map(_without_amount, completions), *faults], True

    # inserted[row] lists the invocations that go before that row. For completions of the processes 0, 1, 0 the result
    # is: invoke 0, invoke 1, ok 0, invoke 0, ok 1, ok 0.
    inserted: dict[int, list[WrittenEvent]] = {}
    next_start: dict[int | str, int] = {}  # by process, the row after its latest completion
    next_of_session: dict[int | str | None, int] = {}
    for row, event in enumerate(events):
        if event.process != NEMESIS:
            start = max(next_start.get(event.process, 0), next_of_session.get(event.session, 0))
            start_time = events[max(0, start - 1)].time
            invocation = msgspec.structs.replace(_make_invocation(event), time=start_time)
            inserted.setdefault(start, []).append(invocation)
            next_start[event.process] = row + 1
            if event.session is not None:
                next_of_session[event.session] = row + 1
    merged: list[WrittenEvent] = []
    for row, event in enumerate(events):
        merged += inserted.get(row, ())
        merged.append(_without_amount(event))
    return merged, False


def _make_invocation(completion: WrittenEvent) -> WrittenEvent:
    """Reconstruct the invocation of a completion."""
    value = None if completion.f in ASKS else _without_results(completion.value)
    return msgspec.structs.replace(completion, type="invoke", value=value, node=None, error=None, version=None)


def _without_amount(completion: WrittenEvent) -> WrittenEvent:
    """Remove the value of an increment. It has become the argument, so it is not also the result."""
    return msgspec.structs.replace(completion, value=None) if completion.f == "increment" else completion


def _without_results(value: Any) -> Any:
    """Blank the results of a transaction's reads. Other values are returned unchanged."""
    if not has_micro_ops(value):
        return value
    return [[*micro_op[:2], None] if micro_op[0] in _READS else micro_op for micro_op in value]


def separate_overlaps(events: list[WrittenEvent]) -> list[WrittenEvent] | None:
    """Move overlapping operations of one process to separate processes of the same session.

    A completion belongs to the pending operation with the same function. If there are several, the value decides.

    Returns:
        None if a completion matches no operation or several, or if a process leaves several operations pending.
    """
    # By the process in the file: its pending invocations, each with the process that it was given.
    pending: dict[int | str, list[WrittenEvent]] = {}
    separated: list[WrittenEvent] = []
    for event in events:
        if event.process == NEMESIS:
            separated.append(event)
            continue
        invocations = pending.setdefault(event.process, [])
        if event.type == "invoke":
            busy = {invocation.process for invocation in invocations}
            process = next(name for number in count() if (name := name_connection(event.process, number)) not in busy)
            if process != event.process:
                session = event.process if event.session is None else event.session
                event = msgspec.structs.replace(event, process=process, session=session)
            invocations.append(event)
        else:
            position = _find_invocation(event, invocations)
            if position is None:
                return None
            event = msgspec.structs.replace(event, process=invocations.pop(position).process)
        separated.append(event)
    if any(len(invocations) > 1 for invocations in pending.values()):
        return None
    return separated


def _find_invocation(completion: WrittenEvent, pending: Sequence[WrittenEvent]) -> int | None:
    """Return the position of the only pending operation that matches a completion, or None."""
    matches = [index for index, op in enumerate(pending) if op.f == completion.f]
    if completion.session is not None:
        matches = [index for index in matches if pending[index].session in (None, completion.session)]
    if completion.key is not None:
        matches = [index for index in matches if pending[index].key == completion.key]
    if len(matches) > 1:
        same_value = [index for index in matches if pending[index].value == completion.value]
        request = _without_results(completion.value)
        same_request = [index for index in matches if _without_results(pending[index].value) == request]
        matches = same_value or same_request
    return matches[0] if len(matches) == 1 else None
