"""Finds a small proof that an object is not linearizable, once it is known at which response it fails.

A proof is a window and a few steps that certainly happened in it. Everything else is relaxed: read-only
steps are ignored, other steps may have happened or not, and the window may start in any state that was possible. If
even so there is no legal order, there is none at all. Relaxing more can only make an order possible, so

- the start of the window moves back from the failing response until the proof holds;
- then steps are removed as long as it holds. One pass leaves a set from which no step can be removed.

Some proofs are long by nature: whether a mutex is held can only be counted from the start. Then the proof shows the
steps that were open together with the failing one, and the states that were possible before them.

Cost: each attempt is one frontier search on the window. Removing steps in halves, quarters and so on is the idea of
delta debugging (Zeller and Hildebrandt, IEEE TSE 2002), and takes O(n) attempts for a window of n steps.

Limitations: EFFORT pauses of the frontier per attempt, ATTEMPTS attempts, windows of WIDEST steps, and SHORTENING_S in
total. What is left by then is a valid proof, but perhaps not the smallest. A single attempt can still take long, so
callers end the search at a deadline and show `build_whole_proof`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from splitbrain.base import clock
from splitbrain.checkers.linearizability.depth_first import Dead
from splitbrain.checkers.linearizability.frontier import StepWindow, list_end_states, search_frontier
from splitbrain.checkers.linearizability.steps import Steps
from splitbrain.history.operations import NEVER

EFFORT: Final = 10
ATTEMPTS: Final = 2_000
WIDEST: Final = 4_000
SHORTENING_S: Final = 5.0
"""Seconds of CPU time."""
SHOWN: Final = 12
"""Longer proofs are shown from where the failing step begins."""

Beginning = Callable[[int], tuple[int, tuple[int, ...]]]
"""Given an event, returns a valid window start at or before it, and a superset of the states possible there."""


@dataclass(frozen=True)
class WindowProof:
    """These steps have no legal order between two events, regardless of other operations.

    Attributes:
        steps: The steps that certainly happened.
        culprit: The step that reveals the violation.
        since, until: The first and the last event of the window.
        states: The possible states before the shown steps.
        shown: The steps to show if the proof is long; () shows all.
    """

    steps: tuple[int, ...]
    culprit: int
    since: int
    until: int
    states: tuple[int, ...]
    shown: tuple[int, ...] = ()


def find_small_proof(steps: Steps, step: int, spent: Callable[[], bool], beginning: Beginning) -> WindowProof:
    """Find a small proof that no legal order gets past the response of `step`, until the budget is `spent`."""
    search = _ProofSearch(steps, step, spent, beginning)
    since = search.latest_start()
    must = search.minimize(since, fixed=[], must=search.must(since))
    # With fewer steps, the window may be able to start later.
    later = min(steps.invoke[kept] for kept in must)
    if later > since and search.holds(later, must):
        since = later
    if len(must) > SHOWN:
        return search.long_proof()
    since, states = beginning(since)
    return WindowProof(steps=tuple(must), culprit=must[-1], since=since, until=search.until, states=states)


def build_whole_proof(steps: Steps, step: int) -> WindowProof:
    """Build the trivial proof: all steps that completed by the response of the failing one."""
    until = steps.response[step]
    happened = [number for number, end in enumerate(steps.response) if end <= until]
    return WindowProof(steps=tuple(happened), culprit=step, since=0, until=until, states=(), shown=(step,))


class _ProofSearch:
    """The search for a small proof.

    Attributes:
        until: The response of the failing step, at which every window ends.
        end: The number of steps that were invoked before it. Later steps do not matter.
        latest_end: For each step, the latest definite response of the steps up to it.
        scope, states: What `_set_scope` found for the event `scope_since`.
    """

    def __init__(self, steps: Steps, step: int, spent: Callable[[], bool], beginning: Beginning) -> None:
        self.steps = steps
        self.step = step
        self.spent = spent
        self.beginning = beginning
        self.until = steps.response[step]
        self.attempts = 0
        self.deadline_s = clock.cpu_ns() / 1e9 + SHORTENING_S
        self.end = bisect_left(steps.invoke, self.until)
        self.indeterminate = [number for number in range(self.end) if steps.response[number] == NEVER]
        definite_ends = (end if end != NEVER else -1 for end in steps.response[: self.end])
        self.latest_end = list(accumulate(definite_ends, max))
        self.scope_since = -1
        self.scope: list[int] = []
        self.states: tuple[int, ...] = ()

    def must(self, since: int) -> list[int]:
        """The steps that certainly happened between two events, by response."""
        response = self.steps.response
        first = bisect_left(self.steps.invoke, since)
        certain = [number for number in range(first, self.end) if response[number] <= self.until]
        return sorted(certain, key=response.__getitem__)

    def _set_scope(self, since: int) -> None:
        """Find the steps that may matter from an event on, and the states possible before it."""
        if since == self.scope_since:
            return
        self.scope_since = since
        start, self.states = self.beginning(since)
        response = self.steps.response
        first = bisect_left(self.steps.invoke, start)
        open_before = []
        number = first - 1
        # Go back for as long as this step or an earlier one was still open at the start.
        while number >= 0 and self.latest_end[number] >= start:
            if start <= response[number] < NEVER:
                open_before.append(number)
            number -= 1
        indeterminate = self.indeterminate[: bisect_left(self.indeterminate, first)]
        self.scope = [*indeterminate, *reversed(open_before), *range(first, self.end)]

    def holds(self, since: int, must: Sequence[int]) -> bool:
        """Whether these steps alone have no legal order, whatever the others did. False if the search gives up."""
        self._set_scope(since)
        if len(self.scope) > WIDEST:
            return False
        self.attempts += 1
        action = self.steps.action
        observes = self.steps.observes
        certain = frozenset(must)
        optional = [number for number in self.scope if number not in certain and not observes[action[number]]]
        steps = sorted([*must, *self.steps.rows.needed(action, optional, must)])
        attempt = search_frontier(
            self.steps, StepWindow(states=self.states, steps=steps, must=certain, until=self.until)
        )
        try:
            for _ in range(EFFORT):
                next(attempt)
        except StopIteration as stop:
            return isinstance(stop.value, Dead)
        return False

    def latest_start(self) -> int:
        """Where a short window starts in which the proof holds; 0 if none was found."""
        distance = self.until - self.steps.invoke[self.step]
        fails = self.until
        # Invariant: the proof does not hold from `fails`. The window doubles in each round.
        while distance < self.until and not self._is_exhausted():
            since = self.until - distance
            if self.holds(since, self.must(since)):
                return self._bisect_start(since, fails)
            fails = since
            distance = distance * 2
        return 0

    def _bisect_start(self, holds: int, fails: int) -> int:
        """Bisect between a start at which the proof holds and a later one at which it fails."""
        tolerance = max(1, (fails - holds) // 16)
        while fails - holds > tolerance and not self._is_exhausted():
            middle = (holds + fails) // 2
            if self.holds(middle, self.must(middle)):
                holds = middle
            else:
                fails = middle
        return holds

    def minimize(self, since: int, fixed: list[int], must: list[int]) -> list[int]:
        """Remove steps from `must` in halves, quarters and so on, as long as the proof holds. `fixed` steps stay."""
        size = len(must) // 2
        # Invariant: `must` only ever shrinks to steps for which the proof holds, so the search can stop at any time.
        while size and not self._is_exhausted():
            index = 0
            while index < len(must) and not self._is_exhausted():
                fewer = must[:index] + must[index + size :]
                if fewer and self.holds(since, fixed + fewer):
                    must = fewer
                else:
                    index += size
            size //= 2
        return must

    def long_proof(self) -> WindowProof:
        """Build a proof from the start of the history that shows only steps concurrent with the failing one."""
        steps = self.steps
        step = self.step
        began = steps.invoke[step]
        everything = self.must(0)
        before = [number for number in everything if steps.response[number] < began]
        beside = [number for number in everything if steps.response[number] > began]
        concurrent = self.minimize(since=0, fixed=before, must=beside)
        shown = tuple(sorted({*concurrent, step}))
        return WindowProof(
            steps=tuple(sorted({*before, *shown})),
            culprit=step,
            since=0,
            until=self.until,
            states=self._states_before(steps.invoke[shown[0]]),
            shown=shown,
        )

    def _states_before(self, moment: int) -> tuple[int, ...]:
        """The exact set of possible states just before an event."""
        certain = frozenset(number for number in range(self.end) if self.steps.response[number] < moment)
        window = StepWindow(states=(self.steps.initial,), steps=range(self.end), must=certain, until=moment - 1)
        return list_end_states(self.steps, window)

    def _is_exhausted(self) -> bool:
        return self.attempts >= ATTEMPTS or clock.cpu_ns() / 1e9 > self.deadline_s or self.spent()
