"""Splits a history at quiescent points, where no operation is pending, and searches the segments in order (R6).

A segment depends on those before it only through the state in which it begins. So each segment is searched from a state
in which some order of the previous segment ended. If that fails, the frontier lists the other states in which the
previous segment can end. Usually there are none, and the search moves back another segment. Failed pairs (segment,
state) are remembered.

    |  p0 push 1  p1 push 2  |  p0 pop → 2  p1 pop → 1  |       begins with [], then with [1, 2] or [2, 1]

A search of the whole history would go back through every configuration of all segments, and keep them in memory.

    ranges = split_into_segments(steps)
    search = Segments(steps, ranges, solve)
    search.run()                                 a generator like those in `search`; `solve` searches one segment

Cost: one search for each segment if the first end state of each is right; at worst, one for each segment and start
state.

Limitations: a segment has at least SEGMENT_STEPS_MIN steps. Everything after the first indeterminate step is one
segment.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Final

from splitbrain.checkers.linearizability.depth_first import NoLinearization
from splitbrain.checkers.linearizability.frontier import build_order_from_path, list_end_paths
from splitbrain.checkers.linearizability.steps import StepPath, Steps, compute_end_state
from splitbrain.history.operations import NEVER

SEGMENT_STEPS_MIN: Final = 100
END_STATES_MAX: Final = 4
"""A segment that can end in more states than this sets `has_many_end_states`."""

SearchResult = list[int] | NoLinearization | None
"""A legal order, the first step that cannot be linearized, or None if the search gave up."""
SearchGenerator = Generator[int, None, SearchResult]
"""A search that pauses after each turn, and yields the event up to which it has found an order."""
StepRange = tuple[int, int]
"""The (start, stop) range of a segment's steps."""


def split_into_segments(steps: Steps) -> list[StepRange]:
    """Split the steps into segments at quiescent points."""
    begins = [0]
    latest = -1  # the latest response of the steps so far
    for step, (invoke, response) in enumerate(zip(steps.invoke, steps.response, strict=True)):
        if latest < invoke and step - begins[-1] >= SEGMENT_STEPS_MIN:
            begins.append(step)
        if response == NEVER:
            break
        latest = max(latest, response)
    return list(pairwise([*begins, len(steps)]))


@dataclass
class _Segment:
    """A solved segment: its start state, its current order and end state, and its untried end states."""

    state: int
    order: list[int]
    end: int
    others: Iterator[tuple[int, StepPath]] | None = None


class Segments:
    """A search that solves one segment after another.

    Attributes:
        has_many_end_states: Whether some segment can end in more than END_STATES_MAX states. A search of the whole may
            then be faster, because it does not repeat the work for each state.
    """

    def __init__(self, steps: Steps, ranges: list[StepRange], solve: Callable[[Steps], SearchGenerator]) -> None:
        self.steps = steps
        self.ranges = ranges
        self.solve = solve
        self.has_many_end_states = False
        self._done: list[_Segment] = []
        self._failures: set[tuple[int, int]] = set()  # (segment, state) from which no order reaches the end

    def run(self) -> SearchGenerator:
        """Solve the segments in order. Returns None if the search of a segment gives up."""
        steps = self.steps
        done = self._done
        failures = self._failures
        furthest: int | None = None  # of the steps at which a segment failed, the one that responds last
        state = steps.initial
        # Invariant: the orders in `done` form a legal order of the first segments. It ends in `state`, from which the
        # next segment is not known to fail.
        while len(done) < len(self.ranges):
            begin, _ = self.ranges[len(done)]
            part = self._part(len(done), state)
            result = yield from self.solve(part)
            yield steps.invoke[begin]
            if result is None:
                return None
            if isinstance(result, NoLinearization):
                failed = begin + result.step
                if furthest is None or steps.response[failed] > steps.response[furthest]:
                    furthest = failed
                failures.add((len(done), state))
            else:
                done.append(_Segment(state=state, order=result, end=compute_end_state(part, result)))
            if not (yield from self._backtrack()):
                return None
            if not done and (0, steps.initial) in failures:
                assert furthest is not None
                return NoLinearization(furthest)
            state = done[-1].end if done else steps.initial
        order = []
        for (begin, _), segment in zip(self.ranges, done, strict=True):
            order += [begin + step for step in segment.order]
        return order

    def _backtrack(self) -> Generator[int, None, bool]:
        """Choose other end states until the last segment ends in one that has not failed. False if that gives up."""
        done = self._done
        failures = self._failures
        while done and (len(done), done[-1].end) in failures:
            last = done.pop()
            part = self._part(len(done), last.state)
            if last.others is None:
                end_paths = yield from list_end_paths(part)
                if end_paths is None:
                    return False
                if len(end_paths) > END_STATES_MAX:
                    self.has_many_end_states = True
                last.others = iter(end_paths)
            for end, path in last.others:  # continues after the end states that were tried before
                if (len(done) + 1, end) not in failures:
                    last.end = end
                    last.order = build_order_from_path(part, path)
                    done.append(last)
                    break
            else:
                failures.add((len(done), last.state))
        return True

    def _part(self, number: int, state: int) -> Steps:
        """The steps of one segment, starting from a given state."""
        begin, end = self.ranges[number]
        return replace(
            self.steps,
            action=self.steps.action[begin:end],
            invoke=self.steps.invoke[begin:end],
            response=self.steps.response[begin:end],
            initial=state,
        )
