"""Splits a history at quiescent points, where no operation is open, and searches the pieces in order (R6).

A piece depends on those before it only through the state in which it begins. So each piece is searched from a state in
which some order of the previous piece ended. If that fails, the frontier lists the other states in which the previous
piece can end. Usually there are none, and the search moves back another piece. Failed pairs (piece, state) are
remembered.

    |  p0 push 1  p1 push 2  |  p0 pop → 2  p1 pop → 1  |       begins with [], then with [1, 2] or [2, 1]

A search of the whole history would go back through every configuration of all pieces, and keep them in memory.

    blocks = split_into_blocks(steps)
    search = Segments(steps, blocks, solve)
    search.run()                                 a generator like those in `search`; `solve` searches one piece

Cost: one search for each piece if the first end state of each is right; at worst, one for each piece and start state.

Limitations: a piece has at least BLOCK steps. Everything after the first indeterminate step is one piece.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Final

from splitbrain.checkers.linearizability.depth_first import Dead
from splitbrain.checkers.linearizability.frontier import build_order_from_path, list_exits
from splitbrain.checkers.linearizability.steps import StepPath, Steps, compute_end_state
from splitbrain.history.operations import NEVER

BLOCK: Final = 100
WAYS: Final = 4
"""A piece that can end in more states than this makes the search `wide`."""

SearchResult = list[int] | Dead | None
"""A legal order, the step that no order gets past, or None if the search gave up."""
Turns = Generator[int, None, SearchResult]
"""A search that pauses after each turn, and yields the event up to which it has found an order."""
StepRange = tuple[int, int]
"""The half-open range of a piece's steps."""


def split_into_blocks(steps: Steps) -> list[StepRange]:
    """Split the steps into pieces where no operation is open."""
    begins = [0]
    latest = -1  # the latest response of the steps so far
    for step, (invoke, response) in enumerate(zip(steps.invoke, steps.response, strict=True)):
        if latest < invoke and step - begins[-1] >= BLOCK:
            begins.append(step)
        if response == NEVER:
            break
        latest = max(latest, response)
    return list(pairwise([*begins, len(steps)]))


@dataclass
class _Piece:
    """A solved piece: its start state, its current order and end state, and its untried end states."""

    state: int
    order: list[int]
    end: int
    others: Iterator[tuple[int, StepPath]] | None = None


class Segments:
    """One search, piece after piece.

    Attributes:
        wide: Whether some piece can end in more than WAYS states. A search of the whole may then be faster, because it
            does not repeat the work for each state.
    """

    def __init__(self, steps: Steps, blocks: list[StepRange], solve: Callable[[Steps], Turns]) -> None:
        self.steps = steps
        self.blocks = blocks
        self.solve = solve
        self.wide = False
        self._done: list[_Piece] = []
        self._dead: set[tuple[int, int]] = set()  # (piece, state) from which no order reaches the end

    def run(self) -> Turns:
        """Solve the pieces in order. Returns None if the search of a piece gives up."""
        steps = self.steps
        done = self._done
        dead = self._dead
        furthest: int | None = None  # of the steps at which a piece failed, the one that responds last
        state = steps.initial
        # Invariant: the orders in `done` form a legal order of the first pieces. It ends in `state`, from which the
        # next piece is not known to fail.
        while len(done) < len(self.blocks):
            begin, _ = self.blocks[len(done)]
            part = self._part(len(done), state)
            result = yield from self.solve(part)
            yield steps.invoke[begin]
            if result is None:
                return None
            if isinstance(result, Dead):
                failed = begin + result.step
                if furthest is None or steps.response[failed] > steps.response[furthest]:
                    furthest = failed
                dead.add((len(done), state))
            else:
                done.append(_Piece(state=state, order=result, end=compute_end_state(part, result)))
            if not (yield from self._backtrack()):
                return None
            if not done and (0, steps.initial) in dead:
                assert furthest is not None
                return Dead(furthest)
            state = done[-1].end if done else steps.initial
        order = []
        for (begin, _), piece in zip(self.blocks, done, strict=True):
            order += [begin + step for step in piece.order]
        return order

    def _backtrack(self) -> Generator[int, None, bool]:
        """Choose other end states until the last piece ends in one that has not failed. False if that gives up."""
        done = self._done
        dead = self._dead
        while done and (len(done), done[-1].end) in dead:
            last = done.pop()
            part = self._part(len(done), last.state)
            if last.others is None:
                ways = yield from list_exits(part)
                if ways is None:
                    return False
                if len(ways) > WAYS:
                    self.wide = True
                last.others = iter(ways)
            for end, path in last.others:  # continues behind the end states that were tried before
                if (len(done) + 1, end) not in dead:
                    last.end = end
                    last.order = build_order_from_path(part, path)
                    done.append(last)
                    break
            else:
                dead.add((len(done), last.state))
        return True

    def _part(self, number: int, state: int) -> Steps:
        """The steps of one piece, starting from a given state."""
        begin, end = self.blocks[number]
        return replace(
            self.steps,
            action=self.steps.action[begin:end],
            invoke=self.steps.invoke[begin:end],
            response=self.steps.response[begin:end],
            initial=state,
        )
