"""Checks that an order of operations is legal, and searches for a legal order.

Both work on steps and a transition function. The caller defines what a step does and what a state is.
"""

from bisect import insort
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from splitbrain.checkers.certificates import GaveUpError
from splitbrain.checkers.certificates.events import NEVER, timeline
from splitbrain.checkers.datatypes.models import IMPOSSIBLE
from splitbrain.harness.base.deadline import checkpoint, with_checkpoints

CONFIGURATIONS: Final = 200_000
REPEATED: Final = 3_000
"""Limits on the configurations in `has_order`: in the exact pass, and in the pass where steps may repeat."""


class Step(msgspec.Struct, frozen=True, gc=False):
    """One operation: open from event `invoke` to event `response`. Steps with an equal `does` do the same."""

    invoke: int
    response: int
    does: Any


Transition = Callable[[Any, Any], Any]
"""(state, what a step does) → the state after it, or IMPOSSIBLE where the object cannot have been in that state."""


def reachable(starts: Iterable[Any], successors: Callable[[Any], Iterable[Any]], limit: int = NEVER) -> Iterator[Any]:
    """Yield every node of a graph that can be reached, once, depth first.

    Args:
        starts: Hashable nodes to start from; they are yielded too.
        successors: Returns the nodes that follow a node.
        limit: How many nodes to visit at most.

    Raises:
        GaveUpError: There are more nodes than that.
    """
    visited = set(starts)
    todo = list(visited)
    while todo:
        checkpoint()
        yield todo[-1]
        new = [node for node in dict.fromkeys(successors(todo.pop())) if node not in visited]
        visited.update(new)
        todo += new
        if len(visited) > limit:
            raise GaveUpError(f"more than {limit:,} configurations are possible")


def wrong_order(order: Sequence[int], steps: Mapping[int, Step], state: Any, step: Transition) -> str:
    """Describe why an order is not a linearization, or return "".

    Args:
        order: Invocations.
        steps: Everything that may have taken effect, by invocation.
        state: The initial state.
        step: See `Transition`.
    """
    unplaced = dict(steps)
    for index in with_checkpoints(order):
        if unplaced.pop(index, None) is None:
            return f"the order names event {index} twice, or it is no operation of this object that may have happened."
        before, state = state, step(state, steps[index].does)
        if state is IMPOSSIBLE:
            text = before.decode() if isinstance(before, bytes) else repr(before)
            return f"in the order, event {index} cannot have found the state {text}."
    if missing := [op.invoke for op in unplaced.values() if op.response != NEVER]:
        return f"the order leaves out event {missing[0]}, which happened."
    soonest = NEVER
    for index in reversed(order):
        if index > soonest:
            return f"the order puts event {index} before an operation that had ended at event {soonest}."
        soonest = min(soonest, steps[index].response)
    return ""


def has_order(
    steps: Iterable[Step], states: Iterable[Any], step: Transition, must: Collection[int], until: int = NEVER
) -> bool:
    """Whether some order lets all steps in `must` take effect while they were open.

    All other steps are optional. A cheap first pass lets them take effect any number of times, so it need not remember
    which did. If even that finds no order, none exists.

    Args:
        steps: everything that may have taken effect.
        states: the states that are possible at first.
        step: see `Transition`.
        must: invocations of steps.
        until: the event at which to stop.

    Raises:
        GaveUpError: there are too many possibilities.
    """
    steps, start = list(steps), {(state, frozenset[int]()) for state in states}
    until = min(until, max(op.response for op in steps if op.invoke in must))
    events = [(moment, op) for moment, op in timeline(steps) if moment <= until]
    with suppress(GaveUpError):
        if not _survives(events, start, step, must, repeat=True):
            return False
    return _survives(events, start, step, must, repeat=False)


def _survives(events: list[Any], reached: set[Any], step: Transition, must: Collection[int], *, repeat: bool) -> bool:
    """Follow the events with every possible configuration: (state, open steps that have taken effect)."""
    open_now: dict[Hashable, list[Step]] = {}

    def successors(configuration: Any) -> Iterator[Any]:
        state, done = configuration
        for alike in open_now.values():
            # Among steps that do the same, the one that ends first goes first.
            chosen = next((other for other in alike if other.invoke not in done), None)
            if chosen is not None and (after := step(state, chosen.does)) is not IMPOSSIBLE:
                yield after, done if repeat and chosen.invoke not in must else done | {chosen.invoke}

    for moment, op in events:
        alike = open_now.setdefault((op.invoke in must, op.does), [])
        if moment == op.invoke:
            insort(alike, op, key=lambda other: other.response)
            continue
        # Steps take effect only when an operation is about to be acknowledged.
        possible = reachable(reached, successors, REPEATED if repeat else CONFIGURATIONS)
        reached = {
            (state, done - {op.invoke}) for state, done in possible if op.invoke in done or op.invoke not in must
        }
        alike.remove(op)
        if not alike:
            del open_now[op.invoke in must, op.does]
    return bool(reached)
