"""Linearizability of any object by trying every order: the definition itself, for histories of a few events.

    holds(events, step, state)      step(state, op) -> the state after it, or None if it is illegal

An op is (start, end, kind, f, argument, result, error). Indeterminate ones are optional. Shares nothing with the
checkers.
"""

from __future__ import annotations

from typing import Any

ENDLESS = 1 << 62


def operations(events):
    """Pair the events into tuples, in order of invocation, including failed operations."""
    running = {}
    ops = []
    for op in events:
        if op.type == "invoke":
            running[op.process] = op
        else:
            start = running.pop(op.process)
            end = ENDLESS if op.type == "info" else op.index
            ops.append((start.index, end, op.type, op.f, start.value, op.value, op.error))
    ops += [(op.index, ENDLESS, "info", op.f, op.value, None, None) for op in running.values()]
    return sorted(ops, key=lambda op: op[0])


def holds(events, step, state: Any) -> bool:
    """Whether there is an order."""
    ops = [op for op in operations(events) if op[2] != "fail" or op[6] in ("empty", "held", "not-holder")]
    required = sum(1 << place for place, op in enumerate(ops) if op[2] != "info")
    seen = set()
    todo = [(0, state)]
    while todo:
        done, state = todo.pop()
        if done & required == required:
            return True
        horizon = min(op[1] for place, op in enumerate(ops) if not done >> place & 1)
        for place, op in enumerate(ops):
            if op[0] > horizon:
                break
            if done >> place & 1:
                continue
            after = step(state, op)
            if after is not None and (item := (done | 1 << place, after)) not in seen:
                seen.add(item)
                todo.append(item)
    return False


def states_before(events, step, state: Any, moment: int) -> set[Any]:
    """Return the states that are possible just before the event `moment`.

    Operations that are open at that moment are optional, but must match the results that they returned later.
    """
    ops = [op for op in operations(events) if op[0] < moment]
    ops = [op for op in ops if op[2] != "fail" or op[6] in ("empty", "held", "not-holder")]
    required = sum(1 << place for place, op in enumerate(ops) if op[2] != "info" and op[1] < moment)
    seen = {(0, state)}
    todo = [(0, state)]
    while todo:
        done, state = todo.pop()
        horizon = min((op[1] for place, op in enumerate(ops) if not done >> place & 1), default=ENDLESS)
        for place, op in enumerate(ops):
            if op[0] < horizon and not done >> place & 1:
                item = (done | 1 << place, step(state, op))
                if item[1] is not None and item not in seen:
                    seen.add(item)
                    todo.append(item)
    return {state for done, state in seen if done & required == required}


def queue(state, op):
    """State: elements, oldest first."""
    _, _, kind, f, argument, result, _ = op
    if f == "enqueue":
        return (*state, argument)
    if kind == "info":
        return state[1:]
    if kind == "fail" or result is None:
        return None if state else state
    return state[1:] if state and state[0] == result else None


def stack(state, op):
    """State: elements, newest last."""
    _, _, kind, f, argument, result, _ = op
    if f == "push":
        return (*state, argument)
    if kind == "info":
        return state[:-1]
    if kind == "fail" or result is None:
        return None if state else state
    return state[:-1] if state and state[-1] == result else None


def members(state, op):
    """State: a frozen set. An add or remove that returns true changed it, one that returns false did not."""
    _, _, kind, f, argument, result, _ = op
    if f == "contains":
        return state if kind == "info" or result == (argument in state) else None
    after = state | {argument} if f == "add" else state - {argument}
    return None if kind == "ok" and isinstance(result, bool) and result != (after != state) else after


def mutex(state, op):
    """State: whether it is held."""
    _, _, kind, f, _, _, _ = op
    if kind == "fail":
        return state if state else None
    return None if state == (f == "acquire") else f == "acquire"


def counter(state, op):
    """State: the number; adds return nothing."""
    _, _, kind, f, argument, result, _ = op
    if f == "add":
        return state + argument
    return state if kind == "info" or result == state else None


def numbered(state, op):
    """A counter whose increments return the number."""
    _, _, kind, f, argument, result, _ = op
    if f == "increment":
        state += argument
    return state if kind == "info" or result == state else None


def grown(state, op):
    """State: what a log or a set shows, as a tuple; a set is sorted."""
    _, _, kind, f, argument, result, _ = op
    if f == "read":
        return state if kind == "info" or tuple(result) == state else None
    return (*state, argument) if f == "append" else tuple(sorted((*state, argument)))


def reporting_set(state, op):
    """State: the elements of a set whose adds may say whether they changed it."""
    _, _, kind, f, argument, result, _ = op
    if f == "read":
        return state if kind == "info" or set(result) == state else None
    reports_change = kind == "ok" and isinstance(result, bool)
    return None if reports_change and result is (argument in state) else state | {argument}


def fenced(state, op):
    """State: (held token or None, greatest token so far); an indeterminate acquire holds a placeholder."""
    start, _, kind, f, argument, result, error = op
    held, greatest = state
    if kind == "fail":
        return state if (held is not None if error == "held" else held != argument) else None
    if f == "release":
        return (None, greatest) if held == argument else None
    if held is not None:
        return None
    if kind == "info":
        return f"unknown {start}", greatest
    return (result, result) if result > greatest else None
