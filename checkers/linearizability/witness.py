"""Finds a small proof that an object is not linearizable, once it is known at which response it fails.

A proof is a window and a few steps that certainly happened in it. Everything else is relaxed: read-only
steps are ignored, other steps may have happened or not, and the window may start in any state that was possible. If
even so there is no legal order, there is none at all. Relaxing more can only make an order possible, so

- the start of the window moves back from the failing response until the proof holds;
- then steps are removed as long as it holds. One pass leaves a set from which no step can be removed.

Some proofs are inherently long: whether a mutex is held can only be counted from the start. Then the proof shows the
steps that were concurrent with the failing one, and the states that were possible before them.

Cost: each attempt is one frontier search on the window. Removing steps in halves, quarters and so on is the idea of
delta debugging (Zeller and Hildebrandt, IEEE TSE 2002), and takes O(n) attempts for a window of n steps.

Limitations: TURNS_PER_ATTEMPT turns of the frontier per attempt, ATTEMPTS_MAX attempts, windows of WINDOW_STEPS_MAX
steps, and MINIMIZATION_TIMEOUT_S in total. The result is then still a valid proof, but perhaps not the smallest. A
single attempt can still take long, so callers end the search at a deadline and show `build_whole_proof`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from splitbrain.base import clock
from splitbrain.checkers.linearizability.depth_first import NoLinearization
from splitbrain.checkers.linearizability.frontier import StepWindow, list_end_states, search_frontier
from splitbrain.checkers.linearizability.steps import Steps
from splitbrain.history.operations import NEVER

TURNS_PER_ATTEMPT: Final = 10
ATTEMPTS_MAX: Final = 2_000
WINDOW_STEPS_MAX: Final = 4_000
MINIMIZATION_TIMEOUT_S: Final = 5.0
"""Seconds of CPU time."""
SHOWN_MAX: Final = 12
"""Longer proofs are shown from where the failing step begins."""

WindowStartFinder = Callable[[int], tuple[int, tuple[int, ...]]]
"""Given an event, returns a valid window start at or before it, and a superset of the states possible there."""


@dataclass(frozen=True)
class WindowProof:
    """These steps have no legal order between two events, regardless of other operations.

    Attributes:
        steps: The steps that certainly happened.
        decisive_op: The step that reveals the violation.
        since, until: The first and the last event of the window.
        states: The possible states before the shown steps.
        shown: The steps to show if the proof is long; () shows all.
    """

    steps: tuple[int, ...]
    decisive_op: int
    since: int
    until: int
    states: tuple[int, ...]
    shown: tuple[int, ...] = ()


def find_small_proof(
    steps: Steps, step: int, is_out_of_time: Callable[[], bool], find_window_start: WindowStartFinder
) -> WindowProof:
    """Find a small proof that no linearization extends past the response of `step`, within the time limit."""
    search = _ProofSearch(steps, step, is_out_of_time, find_window_start)
    since = search.latest_start()
    required = search.minimize(since, fixed=[], required=search.list_required(since))
    # With fewer steps, the window may be able to start later.
    later = min(steps.invoke[number] for number in required)
    if later > since and search.holds(later, required):
        since = later
    if len(required) > SHOWN_MAX:
        return search.long_proof()
    since, states = find_window_start(since)
    return WindowProof(steps=tuple(required), decisive_op=required[-1], since=since, until=search.until, states=states)


def build_whole_proof(steps: Steps, step: int) -> WindowProof:
    """Build the trivial proof: all steps that completed by the response of the failing one."""
    until = steps.response[step]
    happened = [number for number, end in enumerate(steps.response) if end <= until]
    return WindowProof(steps=tuple(happened), decisive_op=step, since=0, until=until, states=(), shown=(step,))


class _ProofSearch:
    """The search for a small proof.

    Attributes:
        until: The response of the failing step, at which every window ends.
        end: The number of steps that were invoked before it. Later steps do not matter.
        latest_end: For each step, the latest definite response of the steps up to it.
        scope, states: The results of `_set_scope` for the event `scope_since`.
    """

    def __init__(
        self, steps: Steps, step: int, is_out_of_time: Callable[[], bool], find_window_start: WindowStartFinder
    ) -> None:
        self.steps = steps
        self.step = step
        self.is_out_of_time = is_out_of_time
        self.find_window_start = find_window_start
        self.until = steps.response[step]
        self.attempts = 0
        self.deadline_s = clock.cpu_ns() / 1e9 + MINIMIZATION_TIMEOUT_S
        self.end = bisect_left(steps.invoke, self.until)
        self.indeterminate = [number for number in range(self.end) if steps.response[number] == NEVER]
        definite_ends = (end if end != NEVER else -1 for end in steps.response[: self.end])
        self.latest_end = list(accumulate(definite_ends, max))
        self.scope_since = -1
        self.scope: list[int] = []
        self.states: tuple[int, ...] = ()

    def list_required(self, since: int) -> list[int]:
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
        start, self.states = self.find_window_start(since)
        response = self.steps.response
        first = bisect_left(self.steps.invoke, start)
        pending_before = []
        number = first - 1
        # Go back for as long as this step or an earlier one was still pending at the start.
        while number >= 0 and self.latest_end[number] >= start:
            if start <= response[number] < NEVER:
                pending_before.append(number)
            number -= 1
        indeterminate = self.indeterminate[: bisect_left(self.indeterminate, first)]
        self.scope = [*indeterminate, *reversed(pending_before), *range(first, self.end)]

    def holds(self, since: int, required: Sequence[int]) -> bool:
        """Whether these steps alone have no legal order, whatever the others did. False if the search gives up."""
        self._set_scope(since)
        if len(self.scope) > WINDOW_STEPS_MAX:
            return False
        self.attempts += 1
        action = self.steps.action
        is_read_only = self.steps.is_read_only
        certain = frozenset(required)
        optional = [number for number in self.scope if number not in certain and not is_read_only[action[number]]]
        steps = sorted([*required, *self.steps.transitions.select_relevant(action, optional, required)])
        attempt = search_frontier(
            self.steps, StepWindow(states=self.states, steps=steps, required=certain, until=self.until)
        )
        try:
            for _ in range(TURNS_PER_ATTEMPT):
                next(attempt)
        except StopIteration as stop:
            return isinstance(stop.value, NoLinearization)
        return False

    def latest_start(self) -> int:
        """Return the start of a short window in which the proof holds, or 0 if none was found."""
        distance = self.until - self.steps.invoke[self.step]
        fails = self.until
        # Invariant: the proof does not hold from `fails`. The window doubles in each iteration.
        while distance < self.until and not self._is_exhausted():
            since = self.until - distance
            if self.holds(since, self.list_required(since)):
                return self._bisect_start(since, fails)
            fails = since
            distance = distance * 2
        return 0

    def _bisect_start(self, holds: int, fails: int) -> int:
        """Bisect between a start at which the proof holds and a later one at which it fails."""
        tolerance = max(1, (fails - holds) // 16)
        while fails - holds > tolerance and not self._is_exhausted():
            middle = (holds + fails) // 2
            if self.holds(middle, self.list_required(middle)):
                holds = middle
            else:
                fails = middle
        return holds

    def minimize(self, since: int, fixed: list[int], required: list[int]) -> list[int]:
        """Remove steps from `required` in halves, quarters and so on, while the proof holds. `fixed` steps stay."""
        size = len(required) // 2
        # Invariant: `required` only ever shrinks to steps for which the proof holds, so the search can stop at any
        # time.
        while size and not self._is_exhausted():
            index = 0
            while index < len(required) and not self._is_exhausted():
                fewer = required[:index] + required[index + size :]
                if fewer and self.holds(since, fixed + fewer):
                    required = fewer
                else:
                    index += size
            size //= 2
        return required

    def long_proof(self) -> WindowProof:
        """Build a proof from the start of the history that shows only steps concurrent with the failing one."""
        steps = self.steps
        step = self.step
        began = steps.invoke[step]
        everything = self.list_required(0)
        before = [number for number in everything if steps.response[number] < began]
        overlapping = [number for number in everything if steps.response[number] > began]
        concurrent = self.minimize(since=0, fixed=before, required=overlapping)
        shown = tuple(sorted({*concurrent, step}))
        return WindowProof(
            steps=tuple(sorted({*before, *shown})),
            decisive_op=step,
            since=0,
            until=self.until,
            states=self._states_before(steps.invoke[shown[0]]),
            shown=shown,
        )

    def _states_before(self, event: int) -> tuple[int, ...]:
        """The exact set of possible states just before an event."""
        certain = frozenset(number for number in range(self.end) if self.steps.response[number] < event)
        window = StepWindow(states=(self.steps.initial,), steps=range(self.end), required=certain, until=event - 1)
        return list_end_states(self.steps, window)

    def _is_exhausted(self) -> bool:
        return self.attempts >= ATTEMPTS_MAX or clock.cpu_ns() / 1e9 > self.deadline_s or self.is_out_of_time()
