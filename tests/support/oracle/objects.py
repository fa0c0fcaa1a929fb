"""Oracles for the checkers of counters, queues, locks, lists and sets. They try every order; see `structures`."""

from itertools import permutations

from tests.support.oracle.structures import fenced, grown, holds, operations


def counter_holds(events):
    """Increments return the new number, and adds return nothing. A counter at 0 may read as null."""

    def step(number, op):
        if op.f == "read":
            return number if op.outcome == "info" or (op.result or 0) == number else None
        number += op.argument
        if op.f == "increment" and op.outcome == "ok" and op.result != number:
            return None
        return number

    return holds(events, step, 0)


def grown_holds(events):
    return holds(events, grown, ())


def idempotent_holds(events):
    """A set to which elements may be added again, which changes nothing."""

    def step(elements, op):
        if op.f == "add":
            return elements | {op.argument}
        if op.outcome == "info":
            return elements
        shows_each_once = len(op.result) == len(elements) and set(op.result) == elements
        return elements if shows_each_once else None

    return holds(events, step, frozenset())


def lock_holds(events):
    return holds(events, fenced, (None, -1))


def redelivering_queue_holds(events):
    """Whether nothing is invented, and each element that the drain missed has its own indeterminate dequeue."""
    ops = operations(events)
    enqueues = [op for op in ops if op.f == "enqueue"]
    dequeues = [op for op in ops if op.f == "dequeue" and op.outcome == "ok"]
    for dequeue in dequeues:
        if not any(op.argument == dequeue.result and op.start < dequeue.end for op in enqueues):
            return False

    empties = [op for op in ops if op.outcome == "fail" and op.error == "empty"]
    received = {op.result for op in dequeues}
    indeterminate = [op for op in ops if op.f == "dequeue" and op.outcome == "info"]
    for drain in empties:
        if any(op.start > drain.start for op in empties) or any(op.start > drain.end for op in dequeues):
            continue
        missing = [op for op in enqueues if op.outcome == "ok" and op.end < drain.start and op.argument not in received]
        choices = permutations(indeterminate, len(missing))
        return any(all(taker.start < drain.end for taker in takers) for takers in choices)
    return True


def queue_holds(events):
    """Whether each dequeue matches its own enqueue, and each missing element its own indeterminate dequeue."""
    ops = operations(events)
    enqueues = [op for op in ops if op.f == "enqueue" and op.outcome != "fail"]
    dequeues = [op for op in ops if op.f == "dequeue" and op.outcome == "ok"]
    for dequeue in dequeues:
        if not any(op.argument == dequeue.result and op.start < dequeue.end for op in enqueues):
            return False
    received = {op.result for op in dequeues}
    if len(received) < len(dequeues):
        return False

    # A missing element must have been taken before a later dequeue found the queue empty.
    empties = [op for op in ops if op.outcome == "fail" and op.error == "empty"]
    deadlines = []
    for enqueue in enqueues:
        later_ends = [empty.end for empty in empties if empty.start > enqueue.end]
        if enqueue.outcome == "ok" and enqueue.argument not in received and later_ends:
            deadlines.append(min(later_ends))
    indeterminate = [op for op in ops if op.f == "dequeue" and op.outcome == "info"]
    for takers in permutations(indeterminate, len(deadlines)):
        if all(taker.start < deadline for taker, deadline in zip(takers, deadlines, strict=True)):
            return True
    return False
