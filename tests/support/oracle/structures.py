"""Linearizability of any object by trying every order: the definition itself, for histories of a few events.

    holds(events, step, state)      step(state, op) returns the state after `op`, or None if `op` is illegal there

An indeterminate operation never ends, and may be left out. This module shares nothing with the checkers.
"""

from __future__ import annotations

from typing import Any, NamedTuple

ENDLESS = 1 << 62
REVEALING_ERRORS = ("empty", "held", "not-holder")
"""An operation that fails with one of these has observed the state. Other failures say nothing."""


class PairedOp(NamedTuple):
    """An operation. `start` and `end` are event indices, and `outcome` is "ok", "fail" or "info"."""

    start: int
    end: int
    outcome: str
    f: str
    argument: Any
    result: Any = None
    error: str | None = None


def operations(events) -> list[PairedOp]:
    """Pair the events, in order of invocation. Failed operations are included."""
    running = {}
    ops = []
    for event in events:
        if event.type == "invoke":
            running[event.process] = event
            continue
        invocation = running.pop(event.process)
        end = ENDLESS if event.type == "info" else event.index
        ops.append(
            PairedOp(
                start=invocation.index,
                end=end,
                outcome=event.type,
                f=event.f,
                argument=invocation.value,
                result=event.value,
                error=event.error,
            )
        )
    for event in running.values():
        ops.append(PairedOp(start=event.index, end=ENDLESS, outcome="info", f=event.f, argument=event.value))
    return sorted(ops, key=lambda op: op.start)


def holds(events, step, state: Any) -> bool:
    """Whether some legal order contains every operation that is not indeterminate."""
    ops = _list_relevant(events)
    required = {op.start for op in ops if op.outcome != "info"}
    return any(required <= done for done, _ in _walk_prefixes(ops, step, state))


def states_before(events, step, state: Any, moment: int) -> set[Any]:
    """Return the states that are possible just before the event `moment`.

    Operations that are pending at that event are optional, but must match the results that they returned later.
    """
    ops = [op for op in _list_relevant(events) if op.start < moment]
    required = {op.start for op in ops if op.end < moment}
    return {state for done, state in _walk_prefixes(ops, step, state) if required <= done}


def _list_relevant(events) -> list[PairedOp]:
    return [op for op in operations(events) if op.outcome != "fail" or op.error in REVEALING_ERRORS]


def _walk_prefixes(ops, step, initial):
    """Yield (the starts of its operations, the state after them) for every legal prefix of an order."""
    empty_prefix = (frozenset(), initial)
    seen = {empty_prefix}
    to_visit = [empty_prefix]
    while to_visit:
        done, state = to_visit.pop()
        yield done, state
        remaining = [op for op in ops if op.start not in done]
        first_end = min((op.end for op in remaining), default=ENDLESS)
        for op in remaining:
            if op.start > first_end:
                break  # real time: another remaining operation ended before this one began
            after = step(state, op)
            prefix = (done | {op.start}, after)
            if after is not None and prefix not in seen:
                seen.add(prefix)
                to_visit.append(prefix)


def queue(state, op):
    """The state is the elements, oldest first."""
    if op.f == "enqueue":
        return (*state, op.argument)
    if op.outcome == "info":
        return state[1:]
    if op.outcome == "fail" or op.result is None:
        return None if state else state
    return state[1:] if state and state[0] == op.result else None


def stack(state, op):
    """The state is the elements, newest last."""
    if op.f == "push":
        return (*state, op.argument)
    if op.outcome == "info":
        return state[:-1]
    if op.outcome == "fail" or op.result is None:
        return None if state else state
    return state[:-1] if state and state[-1] == op.result else None


def members(state, op):
    """The state is a frozen set. An add or remove that returns true changed it; one that returns false did not."""
    if op.f == "contains":
        return _observe(state, op, expected=op.argument in state)
    after = state | {op.argument} if op.f == "add" else state - {op.argument}
    if _reports_change(op) and op.result != (after != state):
        return None
    return after


def mutex(held, op):
    if op.outcome == "fail":
        return True if held else None
    if op.f == "acquire":
        return None if held else True
    return False if held else None


def counter(number, op):
    """A counter whose adds return nothing."""
    if op.f == "add":
        return number + op.argument
    return _observe(number, op, expected=number)


def numbered(number, op):
    """A counter whose increments return the new number."""
    if op.f == "increment":
        number += op.argument
    return _observe(number, op, expected=number)


def grown(state, op):
    """The state is what a log or a set shows, as a tuple. A set is sorted."""
    if op.f == "append":
        return (*state, op.argument)
    if op.f == "add":
        return tuple(sorted((*state, op.argument)))
    return state if op.outcome == "info" or tuple(op.result) == state else None


def reporting_set(state, op):
    """The state is the elements of a set whose adds may say whether they changed it."""
    if op.f == "read":
        return state if op.outcome == "info" or set(op.result) == state else None
    is_new = op.argument not in state
    if _reports_change(op) and op.result != is_new:
        return None
    return state | {op.argument}


def fenced(state, op):
    """The state is (the holder's token or None, the greatest token so far)."""
    token, greatest = state
    if op.error == "held":
        return state if token is not None else None
    if op.error == "not-holder":
        return state if token != op.argument else None
    if op.f == "release":
        return (None, greatest) if token == op.argument else None
    if token is not None:
        return None
    if op.outcome == "info":
        return f"unknown {op.start}", greatest  # a token that no release can name
    return (op.result, op.result) if op.result > greatest else None


def _observe(state, op, expected):
    """Keep the state if the operation returned what is expected, or if its result is unknown."""
    return state if op.outcome == "info" or op.result == expected else None


def _reports_change(op) -> bool:
    return op.outcome == "ok" and isinstance(op.result, bool)
