"""Replaces drains, with which Jepsen's queue tests end, by dequeues. A drain takes elements until the queue is empty.

    {"process": 3, "type": "invoke", "f": "drain"}
    {"process": 3, "type": "ok", "f": "drain", "value": [7, 9]}

That is a dequeue of 7, one of 9, and one that found the queue empty, at unknown times between the two events. So each
becomes a dequeue by a separate process that lasts as long as the drain. This keeps what came out and when, but not the
order: that 7 came before 9 is lost. An indeterminate drain may have taken any missing element, so it becomes that many
indeterminate dequeues; one that failed took nothing.

    >>> drain = [Op(process=3, f="drain"), Op(process=3, type="ok", f="drain", value=[7])]
    >>> [(op.process, op.type, op.value) for op in expand_drains(drain)]
    [('p3.1', 'invoke', None), (3, 'invoke', None), ('p3.1', 'ok', 7), (3, 'ok', None)]

Limitations: only for checkers of delivery (`total-queue`); those that check the order must reject drains.
Source: the queue tests of Jepsen, jepsen.checker/expand-queue-drain-ops, which doesn't accept indeterminate drains.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import count
from typing import Any

import msgspec

from splitbrain.base.errors import HistoryError
from splitbrain.formats.infer_model import DRAIN
from splitbrain.history.op import Op, encode_canonical, process_name


def expand_drains(events: Sequence[Op]) -> list[Op]:
    """Replace each drain by dequeues, and number the events again from 0.

    Raises:
        HistoryError: A drain succeeded without a list of elements.
    """
    numbers: defaultdict[int | str, Iterator[int]] = defaultdict(lambda: count(1))
    drains = list(_find_drains(events))
    missing = 0
    if any(end is None or events[end].type == "info" for _, end in drains):
        missing = _count_missing(events)

    replacements: dict[int, list[Op]] = {}  # by the position of the event that they replace
    for start, end in drains:
        completion = None if end is None else events[end]
        results = _list_results(completion, missing)
        # The last dequeue keeps the process of the drain. The others are named after it, since reports show them.
        owner = events[start].process
        processes: list[int | str] = [f"{process_name(owner)}.{next(numbers[owner])}" for _ in results[1:]]
        if results:
            processes.append(owner)
        replacements[start] = [_as_dequeue(events[start], process, None) for process in processes]
        if end is not None:
            outcomes = zip(processes, results, strict=True)
            replacements[end] = [_as_dequeue(events[end], process, result) for process, result in outcomes]

    expanded: list[Op] = []
    for position, event in enumerate(events):
        for op in replacements.get(position, (event,)):
            if op.index != len(expanded):
                op = msgspec.structs.replace(op, index=len(expanded))
            expanded.append(op)
    return expanded


def _find_drains(events: Sequence[Op]) -> Iterator[tuple[int, int | None]]:
    """Yield the positions of each drain's invocation and completion; the second is None if it never completed."""
    pending: dict[int | str, int] = {}
    for row, op in enumerate(events):
        if op.f != DRAIN or not op.is_client():
            continue
        if op.type == "invoke":
            pending[op.process] = row
        elif op.process in pending:
            yield pending.pop(op.process), row
    yield from ((row, None) for row in pending.values())


def _list_results(completion: Op | None, missing: int) -> Sequence[Any]:
    """List the results of the dequeues that replace a drain, as many as may have happened."""
    if completion is None or completion.type == "info":
        return [None] * missing
    if completion.type == "fail":
        return [None]
    if not isinstance(completion.value, list | tuple):
        found = encode_canonical(completion.value).decode()
        raise HistoryError(f"Event {completion.index}: a drain returned {found}; expected a list.")
    if any(element is None for element in completion.value):
        raise HistoryError(f"Event {completion.index}: a drain returned a null element, which means an empty queue.")
    return [*completion.value, None]


def _as_dequeue(op: Op, process: int | str, value: Any) -> Op:
    return msgspec.structs.replace(op, process=process, f="dequeue", value=value)


def _count_missing(events: Sequence[Op]) -> int:
    """Count the elements that may have been enqueued and are not known to have been dequeued."""
    enqueued = Counter[bytes]()
    dequeued = Counter[bytes]()
    calls = dict[int | str, Op]()
    for op in events:
        if op.type == "invoke":
            calls[op.process] = op
            if op.f == "enqueue":
                enqueued[encode_canonical(op.value)] += 1
        elif op.type == "fail" and op.f == "enqueue" and op.process in calls:
            enqueued[encode_canonical(calls[op.process].value)] -= 1
        elif op.type == "ok" and op.f in ("dequeue", DRAIN):
            if op.f == DRAIN and isinstance(op.value, list | tuple):
                dequeued.update(map(encode_canonical, op.value))
            else:
                dequeued[encode_canonical(op.value)] += 1
    return (enqueued - dequeued).total()
