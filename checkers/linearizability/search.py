"""Decides whether an object is linearizable if no faster rule does, by interleaving two searches.

1. Try the orders that many short valid histories have: by invocation, by midpoint, and by response. If counting reveals
   an impossible step (`Transitions.find_impossible_step`), search only the prefix before it.
2. Run a heuristic depth-first search, which is fast if there is a linearization.
3. After a while, interleave it with an exhaustive depth-first search and with the frontier. At first the frontier is a
   beam search, which can confirm but not refute. Without indeterminate steps, it is exact from the start.

The modules refer to the rules that keep searches short by these names:

    R1  eager reads: a read-only step that fits the state is placed immediately
    R2  earliest deadline first: of pending steps with one action, only the first to respond is tried
    R3  indeterminate steps last: in one order, and only if they change the state
    R4  dominance: a configuration that used fewer indeterminate steps makes those that used more redundant
    R5  locality: every object is checked independently, before any search (`checker`)
    R6  quiescent points: only the possible states matter there. Objects are searched in segments between such points
        (`segments`), and proofs of violations start at one (`frontier.QuiescentPoints`)

For queues and stacks, the order of concurrent puts is deferred (`batches`). For other objects, states that no remaining
call can distinguish are merged (`Model.canonicalize`).

Both searches are exponential in the number of concurrent operations at worst, as the problem is NP-complete (Gibbons
and Korach, 1997). The time limit bounds them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from splitbrain.checkers.linearizability.depth_first import YIELD_INTERVAL, NoLinearization, search_depth_first
from splitbrain.checkers.linearizability.frontier import search_frontier
from splitbrain.checkers.linearizability.segments import SearchGenerator, SearchResult, Segments, split_into_segments
from splitbrain.checkers.linearizability.steps import (
    NO_STATE,
    Steps,
    TooManyStatesError,
    Undecided,
    compute_end_state,
    finalize_order,
    truncate_steps,
)
from splitbrain.history.operations import NEVER

SEGMENT_TURN_PERIOD: Final = 4
"""When both run, the segmented search gets one turn out of this many, and the search of the whole history the rest."""


def search(steps: Steps, is_out_of_time: Callable[[], bool]) -> list[int] | NoLinearization | Undecided:
    """Return a legal order, the first step that cannot be linearized, or how far the search got."""
    try:
        order = try_simple_orders(steps)
    except TooManyStatesError:
        return Undecided(until=0)
    if order is not None:
        return finalize_order(steps, order)
    impossible = steps.transitions.find_impossible_step(steps)
    if impossible is not None:
        # This step cannot be linearized, but an earlier response may already be impossible.
        prefix_result = search(truncate_steps(steps, steps.response[impossible]), is_out_of_time)
        if isinstance(prefix_result, list):
            return NoLinearization(impossible)
        return prefix_result
    turns = _search_in_segments(steps)
    furthest = 0
    while not is_out_of_time():
        try:
            furthest = max(furthest, next(turns))
        except StopIteration as stop:
            result: SearchResult = stop.value
            if isinstance(result, list):
                return finalize_order(steps, result)
            if isinstance(result, NoLinearization):
                return result
            break  # every search gave up
    return Undecided(furthest)


def _search_in_segments(steps: Steps) -> SearchGenerator:
    """Search segment by segment. If segments can end in many states, interleave a search of the whole history."""
    # Registers are always searched as a whole.
    ranges = split_into_segments(steps) if steps.register_effects is None else []
    if len(ranges) <= 1:
        segmented = None
        searches = [_search_whole(steps)]
    else:
        segmented = Segments(steps, ranges, _search_segment)
        searches = [segmented.run()]
    turn = 0
    # Invariant: `segmented` is None once the search of the whole has started, which is then the last of `searches`.
    while searches:
        if segmented is not None and segmented.has_many_end_states:
            searches.append(_search_whole(steps))
            segmented = None
        current = searches[-1] if turn % SEGMENT_TURN_PERIOD else searches[0]
        turn += 1
        progress = _take_turn(current, searches)
        if isinstance(progress, int):
            yield progress
        elif progress is not None:
            return progress
        if not searches and segmented is not None:  # the segmented search gave up
            searches.append(_search_whole(steps))
            segmented = None
    return None


def _search_segment(steps: Steps) -> SearchGenerator:
    order = try_simple_orders(steps)
    if order is not None:
        return order
    return (yield from _search_whole(steps))


def try_simple_orders(steps: Steps) -> list[int] | None:
    """Try the definite steps in order of invocation, midpoint and response. Each of these respects real time."""
    invoke = steps.invoke
    response = steps.response
    definite = [step for step, end in enumerate(response) if end != NEVER]

    def twice_the_midpoint(step: int) -> int:
        return invoke[step] + response[step]

    keys: list[Callable[[int], int]] = [invoke.__getitem__, twice_the_midpoint, response.__getitem__]
    for key in keys:
        order = sorted(definite, key=key)
        if compute_end_state(steps, order) != NO_STATE:
            return order
    return None


def _take_turn(current: SearchGenerator, searches: list[SearchGenerator]) -> int | SearchResult:
    """Run a search for one turn, and return its progress or result. If it gives up, remove it and return None."""
    try:
        return next(current)
    except StopIteration as stop:
        result: SearchResult = stop.value
    except TooManyStatesError:
        result = None
    if result is None:
        searches.remove(current)
    return result


def _search_whole(steps: Steps) -> SearchGenerator:
    """Give the heuristic search a head start, then let the other searches share every second turn."""
    head_start = (100_000 + 60 * len(steps)) // YIELD_INTERVAL  # in turns, of YIELD_INTERVAL placements each
    searches: list[SearchGenerator] = [search_depth_first(steps, heuristic=True), _frontiers(steps)]
    if NEVER in steps.response:  # otherwise the heuristic search is exhaustive already
        searches.insert(1, search_depth_first(steps))
    turn = 0
    while searches:
        current = searches[0]
        others = searches[1:]
        if others and turn >= head_start and turn % 2:
            current = others[turn // 2 % len(others)]
        turn += 1
        progress = _take_turn(current, searches)
        if isinstance(progress, int):
            yield progress
        elif progress is not None:
            return progress
    return None


def _frontiers(steps: Steps) -> SearchGenerator:
    """Run the frontier with growing beams, and finally without one."""
    beams = (1, 2, 4, 0) if NEVER in steps.response else (0,)
    for beam in beams:
        result = yield from search_frontier(steps, beam=beam)
        if result is not None:
            return result
    return None
