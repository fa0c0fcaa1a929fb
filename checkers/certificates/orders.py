"""Checks that an order of operations is a linearization, and searches for one.

Definition (Herlihy and Wing, "Linearizability: a correctness condition for concurrent objects", 1990). An order of the
operations on an object is a linearization if

1. the object, running them one at a time in this order, returns the recorded results;
2. it has every completed operation once, and each indeterminate operation at most once;
3. an operation that ended before another began comes first.

The caller specifies the object with a `Transition`.
"""

from bisect import insort
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, TypeAlias

import msgspec

from splitbrain.base.deadline import check_deadline, with_deadline_checks
from splitbrain.checkers.certificates import GaveUpError
from splitbrain.checkers.certificates.events import NEVER, timeline
from splitbrain.checkers.models import IMPOSSIBLE

EXACT_CONFIGURATIONS_MAX: Final = 200_000
RELAXED_CONFIGURATIONS_MAX: Final = 3_000
"""Limits for the two passes of `has_linearization`."""


class TimedAction(msgspec.Struct, frozen=True, gc=False):
    """An operation that takes effect between the events `invoke` and `response`. Equal actions are equivalent."""

    invoke: int
    response: int
    action: Any


Transition: TypeAlias = Callable[[Any, Any], Any]
"""(state, action) → the state after it, or IMPOSSIBLE if the action cannot have found that state."""

_Configuration: TypeAlias = tuple[Any, frozenset[int]]
"""The object's state, and the invocations of the pending operations that have already taken effect."""


def reachable(starts: Iterable[Any], successors: Callable[[Any], Iterable[Any]], limit: int = NEVER) -> Iterator[Any]:
    """Yield each node of a graph that can be reached from `starts`, these included, once, depth first.

    Raises:
        GaveUpError: There are more than `limit` such nodes.
    """
    visited = set(starts)
    stack = list(visited)
    while stack:
        check_deadline()
        node = stack.pop()
        yield node
        for successor in successors(node):
            if successor not in visited:
                visited.add(successor)
                stack.append(successor)
        if len(visited) > limit:
            raise GaveUpError(f"more than {limit:,} configurations are possible")


def check_linearization(order: Sequence[int], ops: Mapping[int, TimedAction], state: Any, step: Transition) -> str:
    """Describe why an order is not a linearization, or return "".

    Args:
        order: Invocations, in the order in which they are claimed to take effect.
        ops: All operations that may have taken effect, by invocation.
        state: The initial state.
        step: The transition function.
    """
    # 1. The object returns the recorded results.
    unplaced = dict(ops)
    for index in with_deadline_checks(order):
        op = unplaced.pop(index, None)
        if op is None:
            return f"the order names operation {index} twice, or it cannot have happened on this object."
        after = step(state, op.action)
        if after is IMPOSSIBLE:
            text = state.decode() if isinstance(state, bytes) else repr(state)
            return f"in the order, operation {index} is impossible in state {text}."
        state = after

    # 2. Only indeterminate operations are left out.
    for op in unplaced.values():
        if op.response != NEVER:
            return f"the order leaves out operation {op.invoke}, which happened."

    # 3. No operation began after one that comes later in the order had ended.
    earliest_end = NEVER  # of the operations that come later
    for index in reversed(order):
        if index > earliest_end:
            return f"the order puts operation {index} before one that had ended at event {earliest_end}."
        earliest_end = min(earliest_end, ops[index].response)
    return ""


def has_linearization(
    ops: Iterable[TimedAction], states: Iterable[Any], step: Transition, required: Collection[int], until: int = NEVER
) -> bool:
    """Whether some linearization has the required operations that end by `until`, and any of the other operations.

    A cheap, relaxed pass comes first. It lets the other operations take effect any number of times, so it need not
    remember which did. If even that finds no order, none exists.

    Args:
        ops: All operations that may have taken effect.
        states: The possible initial states.
        step: The transition function.
        required: Invocations of the operations that must take effect if they end by `until`; at least one.
        until: The last event to consider.

    Raises:
        GaveUpError: There are too many possibilities.
    """
    ops = list(ops)
    start = {(state, frozenset[int]()) for state in states}
    last_response = max(op.response for op in ops if op.invoke in required)
    until = min(until, last_response)
    events = [(index, op) for index, op in timeline(ops) if index <= until]
    with suppress(GaveUpError):
        if not _search(events, start, step, required, relaxed=True):
            return False
    return _search(events, start, step, required, relaxed=False)


def _search(
    events: Sequence[tuple[int, TimedAction]],
    configurations: set[_Configuration],
    step: Transition,
    required: Collection[int],
    *,
    relaxed: bool,
) -> bool:
    """Follow the events with every possible configuration, and return whether one is left at the end.

    This is just-in-time linearization (Lowe, "Testing for linearizability", 2017): operations take effect only when
    some operation is about to end.
    """
    limit = RELAXED_CONFIGURATIONS_MAX if relaxed else EXACT_CONFIGURATIONS_MAX
    # The pending operations, in groups that are interchangeable. Each group is sorted by response.
    pending_groups: dict[Hashable, list[TimedAction]] = {}

    def successors(configuration: _Configuration) -> Iterator[_Configuration]:
        state, done = configuration
        for alike in pending_groups.values():
            # Of interchangeable operations it is enough to try the one that ends first.
            candidate = next((op for op in alike if op.invoke not in done), None)
            if candidate is None:
                continue
            after = step(state, candidate.action)
            if after is IMPOSSIBLE:
                continue
            if relaxed and candidate.invoke not in required:
                yield after, done
            else:
                yield after, done | {candidate.invoke}

    # Invariant: every linearization of the events so far has a prefix that leads to one of `configurations`.
    for index, op in events:
        is_required = op.invoke in required
        label = (is_required, op.action)
        alike = pending_groups.setdefault(label, [])
        if index == op.invoke:
            insort(alike, op, key=lambda other: other.response)
            continue
        survivors = set()
        for state, done in reachable(configurations, successors, limit):
            if op.invoke in done or not is_required:
                survivors.add((state, done - {op.invoke}))
        configurations = survivors
        alike.remove(op)
        if not alike:
            del pending_groups[label]
    return bool(configurations)
