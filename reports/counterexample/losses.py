"""Narrows down when a write, or an element of a set or a queue, was lost.

A checker proves a loss by the last read. Many unrelated faults lie between the write and that read.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from splitbrain.history import Operations
from splitbrain.history.operations import Interner
from splitbrain.reports.counterexample.calls import ClientCall
from splitbrain.reports.counterexample.examples import AnomalyExample, read_calls_by_key, sort_calls, written_value


def narrow_loss(operations: Operations, example: AnomalyExample) -> AnomalyExample:
    """Add the operations just before and after the loss to an example of a lost change; return any other as it is."""
    missed = example.missed
    if missed is None or example.decisive.f not in ("read", "dequeue"):
        return example
    is_lost_write = example.is_loss and missed.f in ("write", "cas")
    if not is_lost_write and missed.f not in ("add", "enqueue"):
        return example
    calls = next(read_calls_by_key(operations, [missed.key]), [])
    calls = [call for call in calls if call.status == "ok"]
    between = [call for call in calls if missed.response < call.index < example.decisive.index]
    if is_lost_write:
        last_seen = _find_last_sighting(missed, example.decisive, between)
        if last_seen is None:
            return example
        return replace(example, calls=sort_calls([*example.calls, last_seen]), last_seen=last_seen)
    if missed.f == "add":
        last_seen, first_missing = _bracket_in_set(missed, between)
        seen_ending = f": {example.value} is there."
        missing_ending = f": {example.value} is not there."
    else:
        last_seen, first_missing = _bracket_in_queue(missed, calls, between)
        seen_ending = f", which was enqueued before {example.value}."
        missing_ending = f", which was enqueued after {example.value}."

    shown = list(example.calls)
    endings = {}
    for call, ending in ((last_seen, seen_ending), (first_missing, missing_ending)):
        if call is not None:
            shown.append(call)
            endings[call.index] = ending
    return replace(example, calls=sort_calls(shown), endings=endings, last_seen=last_seen, first_missing=first_missing)


def _find_last_sighting(write: ClientCall, miss: ClientCall, calls: Sequence[ClientCall]) -> ClientCall | None:
    """Return the last read of a lost write's value before the read that missed it.

    If another node missed it, a read from the node that acknowledged it does not show that it was ever replicated.
    """
    for call in reversed(calls):
        has_value = call.f == "read" and call.result == written_value(write) and call.response < miss.index
        if has_value and (call.node != write.node or call.node == miss.node):
            return call
    return None


def _bracket_in_set(add: ClientCall, calls: Sequence[ClientCall]) -> tuple[ClientCall | None, ClientCall | None]:
    """Return the last read that has the element, and the first read after that."""
    last_seen = None
    first_missing = None
    for call in reversed(calls):
        if call.f != "read" or not isinstance(call.result, list | tuple):
            continue
        if add.argument in call.result:
            last_seen = call
            break
        first_missing = call
    return last_seen, first_missing


def _bracket_in_queue(
    lost: ClientCall, calls: Sequence[ClientCall], between: Sequence[ClientCall]
) -> tuple[ClientCall | None, ClientCall | None]:
    """Return the last dequeue of an element that was ahead of the lost one, and the first of one that was behind it."""
    enqueues = {Interner.token(call.argument): call for call in calls if call.f == lost.f}
    last_seen = None
    for call in between:
        enqueue = enqueues.get(Interner.token(call.result)) if call.f == "dequeue" else None
        if enqueue is None:
            continue
        if enqueue.response < lost.index:
            last_seen = call
        elif enqueue.index > lost.response:
            # If a later entry of the same leader survived, no rollback took the element: it was lost at its turn.
            has_survived = enqueue.version and lost.version and enqueue.version[0] == lost.version[0]
            if has_survived:
                return last_seen, call
            return None, call
    return None, None
