"""Decides whether an object is linearizable if no faster rule does, by interleaving two searches.

1. Try the orders that many short valid histories have: by invocation, by the middle of each step, and by response. If
   counting shows a step that no order gets past (`Transitions.excess`), search only what comes before it.
2. Run a heuristic depth-first search: fast if there is an order.
3. After a while, interleave it with an exhaustive depth-first search and with the frontier. The frontier first keeps
few
   counts of indeterminate steps per configuration, which can only confirm, then all that matter. Without indeterminate
   steps, the first frontier is already exact.

The modules refer to the rules that keep searches short by these names:

    R1  eager reads: a read-only step that fits the state is placed immediately
    R2  earliest deadline first: of open steps that do the same, only the one with the earliest response is tried
    R3  indeterminate steps last: in one order, and only if they change the state
    R4  dominance: a configuration that used fewer indeterminate steps makes those that used more superfluous
    R5  parts: every object is checked independently, before any search (`checker`)
    R6 cuts: at a quiescent point, only the possible states matter. Objects are searched piece by piece between cuts
        (`segments`), and proofs of violations start at one (`frontier.Cuts`)

For queues and stacks, the order of concurrent puts stays open (`batches`). For other objects, states that no remaining
call can distinguish become one (`Model.canonicalize`).

Relaxing the real-time order to a few bounds (Bouajjani et al., POPL 2015) was tried and is not used. It can only
refute, and makes more steps concurrent: 30 operations of a priority queue by 8 clients take 5 ms as they are, and more
than a second with the last three bounds.

Both searches are exponential in the number of concurrent operations at worst, as the problem is NP-complete (Gibbons
and Korach, 1997). The time limit bounds them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from splitbrain.checkers.linearizability.depth_first import PAUSE, Dead, search_depth_first
from splitbrain.checkers.linearizability.frontier import search_frontier
from splitbrain.checkers.linearizability.segments import SearchResult, Segments, Turns, split_into_blocks
from splitbrain.checkers.linearizability.steps import (
    NOWHERE,
    Steps,
    TooManyStatesError,
    Undecided,
    compute_end_state,
    settle_order,
    truncate_steps,
)
from splitbrain.history.operations import NEVER

WHOLE: Final = 4
"""When both run, the search in pieces gets one turn out of this many, and the search of the whole gets the rest."""


def search(steps: Steps, spent: Callable[[], bool]) -> list[int] | Dead | Undecided:
    """Return a legal order, the step that no order gets past, or how far the search got before its limits."""
    try:
        order = try_simple_orders(steps)
    except TooManyStatesError:
        return Undecided(until=0)
    if order is not None:
        return settle_order(steps, order)
    excess = steps.rows.excess(steps)
    if excess is not None:
        # No order gets past this step, but an earlier response may already be impossible.
        prefix_result = search(truncate_steps(steps, steps.response[excess]), spent)
        if isinstance(prefix_result, list):
            return Dead(excess)
        return prefix_result
    turns = _search_in_pieces(steps)
    furthest = 0
    while not spent():
        try:
            furthest = max(furthest, next(turns))
        except StopIteration as stop:
            result: SearchResult = stop.value
            if isinstance(result, list):
                return settle_order(steps, result)
            if isinstance(result, Dead):
                return result
            break  # every search gave up
    return Undecided(furthest)


def _search_in_pieces(steps: Steps) -> Turns:
    """Search piece by piece if possible. If pieces can end in many states, also search the whole, in turns."""
    blocks = split_into_blocks(steps) if steps.moves is None else []  # registers are always searched as a whole
    if len(blocks) <= 1:
        pieces = None
        searches = [_search_whole(steps)]
    else:
        pieces = Segments(steps, blocks, _search_piece)
        searches = [pieces.run()]
    turn = 0
    # Invariant: `pieces` is None once the search of the whole has started, which is then the last of `searches`.
    while searches:
        if pieces is not None and pieces.wide:
            searches.append(_search_whole(steps))
            pieces = None
        current = searches[-1] if turn % WHOLE else searches[0]
        turn += 1
        progress = _take_turn(current, searches)
        if isinstance(progress, int):
            yield progress
        elif progress is not None:
            return progress
        if not searches and pieces is not None:  # the search in pieces gave up
            searches.append(_search_whole(steps))
            pieces = None
    return None


def _search_piece(steps: Steps) -> Turns:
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
        if compute_end_state(steps, order) != NOWHERE:
            return order
    return None


def _take_turn(current: Turns, searches: list[Turns]) -> int | SearchResult:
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


def _search_whole(steps: Steps) -> Turns:
    """Give the heuristic search a head start, then let the other searches share every second turn."""
    head_start = (100_000 + 60 * len(steps)) // PAUSE  # in turns, of PAUSE placements each
    searches: list[Turns] = [search_depth_first(steps, heuristic=True), _frontiers(steps)]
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


def _frontiers(steps: Steps) -> Turns:
    """Run the frontier with growing beams, and finally without one."""
    beams = (1, 2, 4, 0) if NEVER in steps.response else (0,)
    for beam in beams:
        result = yield from search_frontier(steps, beam=beam)
        if result is not None:
            return result
    return None
