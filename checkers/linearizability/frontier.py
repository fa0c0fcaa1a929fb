"""Tracks all configurations, event by event. The first response that leaves none is the earliest violation.

Just-in-time linearization (Lowe, "Testing for Linearizability", CCPE 2017): no step is placed before a response needs
it. A configuration is a state and the set of pending steps that are placed. Indeterminate steps are counted by action.
A configuration that used fewer of them can do everything that one with more can, so only minimal counts are kept (R4;
R1 to R3 are as in `search`).

With a `beam`, each configuration keeps only that many counts. An order that it finds is still legal, but finding none
proves nothing.

A search can be restricted to a window: the states possible at its start, and the steps that must happen in it. Steps
that need not happen, but have a response, may be placed until then. This is how small proofs are found. At a quiescent
point, configurations are plain states, so a window can start there (R6).

`search_frontier` is a generator. After every YIELD_INTERVAL configurations, it yields the event up to which the history
is linearizable. It returns a legal order (empty for a window), `NoLinearization`, or None if it gave up.

Cost: with w pending steps and s states, up to s 2^w configurations at each response, times their minimal counts. That
is linear in the length of the history, whether or not there is an order.

Limitations: it gives up with more than CONFIGURATIONS_MAX configurations at one response.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Collection, Generator
from dataclasses import dataclass, field
from itertools import chain
from typing import Final

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.linearizability.depth_first import NoLinearization
from splitbrain.checkers.linearizability.steps import NO_STATE, StepPath, Steps, insert_read_only_steps
from splitbrain.history.operations import NEVER

YIELD_INTERVAL: Final = 2_000
CONFIGURATIONS_MAX: Final = 300_000
VISITED_MAX: Final = 200_000
"""The maximum number of configurations that `list_end_states` and `QuiescentPoints` visit."""
_WIDTH: Final = 24
"""Bits for one count; the highest of them stays clear, to compare all counts in one subtraction."""

_Configuration = tuple[int, int]
"""(state, mask of the pending steps that are placed)."""
_Route = tuple[int, StepPath]
"""One way to reach a configuration: (the indeterminate steps used, as counts of _WIDTH bits each; the path)."""
_Routes = dict[_Configuration, list[_Route]]
"""The routes to each configuration. None of them used at least as many steps of every action as another."""


@dataclass(frozen=True)
class StepWindow:
    """The part of an object's history to search.

    Attributes:
        states: The possible states at the start.
        required: The steps that certainly happened in the window.
        until: The last event to consider.
    """

    states: Collection[int]
    steps: Collection[int]
    required: Collection[int]
    until: int = NEVER


def make_whole_window(steps: Steps) -> StepWindow:
    """The window that covers the whole history."""
    definite = {step for step, end in enumerate(steps.response) if end != NEVER}
    return StepWindow(states=(steps.initial,), steps=range(len(steps)), required=definite)


def search_frontier(
    steps: Steps, window: StepWindow | None = None, beam: int = 0
) -> Generator[int, None, list[int] | NoLinearization | None]:
    """Search by tracking all configurations; see the module docstring.

    Args:
        window: The part to search; None: all of it.
        beam: How many counts each configuration keeps; 0: all minimal ones.
    """
    search = _Frontier(steps, window or make_whole_window(steps), beam)
    survived = yield from search.run()
    if not isinstance(survived, _Survived):
        return survived
    if window is not None:
        return []
    return build_order_from_path(steps, survived.path)


def list_end_states(steps: Steps, window: StepWindow) -> tuple[int, ...]:
    """The states that are possible at the end of a window; () if there are too many."""
    states, _ = search_end_states(steps, window, VISITED_MAX)
    return states or ()


def search_end_states(steps: Steps, window: StepWindow, visited_max: int) -> tuple[tuple[int, ...] | None, int]:
    """Find the states that are possible at the end of a window, visiting about `visited_max` configurations at most.

    Returns:
        The states, or None if that took too many configurations; and the number of configurations visited.
    """
    search = _Frontier(steps, window, beam=0)
    turns = search.run()
    try:
        while search.visited_count <= visited_max:
            next(turns)
    except StopIteration as stop:
        states: tuple[int, ...] | None = None
        if isinstance(stop.value, _Survived):
            states = search.states(visited_max)
        elif isinstance(stop.value, NoLinearization):
            states = ()
        return states, search.visited_count
    return None, search.visited_count


def list_end_paths(steps: Steps) -> Generator[int, None, list[tuple[int, StepPath]] | None]:
    """List every state in which a legal order can end, each with a path to it; None if the search gives up."""
    search = _Frontier(steps, make_whole_window(steps), beam=0)
    outcome = yield from search.run()
    if outcome is None:
        return None
    if isinstance(outcome, NoLinearization):
        return []
    ends = []
    for (state, _), routes in search.configurations.items():
        _, path = routes[0]
        ends.append((steps.transitions.end_interval(state), path))
    return ends


def build_order_from_path(steps: Steps, path: StepPath) -> list[int]:
    """Turn a path of the frontier into a complete order of steps."""
    placed: list[tuple[int, int]] = []
    while path is not None:
        path, step, event_index = path
        placed.append((step, event_index))
    return insert_read_only_steps(steps, placed[::-1])


@dataclass(frozen=True)
class _Survived:
    """The path of the surviving configuration that used the fewest indeterminate steps."""

    path: StepPath


@dataclass
class _ActionGroup:
    """The pending steps of one action. Indeterminate ones are only counted, at bit `shift` of `used`."""

    action: int
    pending: list[tuple[int, int, int]] = field(default_factory=list)  # (response, bit, step), by response
    indeterminate: list[int] = field(default_factory=list)
    shift: int = -1


class _Frontier:
    """One search: the configurations that are possible after the events so far."""

    def __init__(self, steps: Steps, window: StepWindow, beam: int) -> None:
        self.steps = steps
        self.window = window
        self.beam = beam
        self.required = window.required
        self.groups: dict[tuple[int, bool], _ActionGroup] = {}  # by (action, whether its steps must happen)
        self.bit: dict[int, int] = {}  # pending step → its bit in the masks
        self.free: list[int] = []  # bits of steps that have ended
        self.read_only: dict[int, int] = {}  # action → bits of its pending steps
        self.configurations: _Routes = {(state, 0): [(0, None)] for state in window.states}
        self.guards = 0  # the highest bit of every count in `used`
        self.counter_count = 0  # the number of counts in `used`
        self.visited_count = 0  # configurations visited
        self.quiescent_points: QuiescentPoints | None = None
        self.interval_ended = False  # whether the next invocation begins a new interval

    def run(self) -> Generator[int, None, _Survived | NoLinearization | None]:
        """Process the events of the window. Returns None if the search gives up."""
        # Invariant: every legal order of the events so far is one of `configurations`, or extends one by pending steps.
        # A beam weakens this to some of the legal orders.
        for event_index, step in self._events():
            if event_index == self.steps.invoke[step]:
                if self.interval_ended:
                    self._next_interval()
                self._invoke(step)
                continue
            fits_in_memory = yield from self._respond(step, event_index)
            if not fits_in_memory:
                return None
            if not self.configurations:
                if self.beam and self.counter_count:
                    return None  # the beam may have dropped the route that survives
                return NoLinearization(step)
            if self.quiescent_points is not None and not self.bit:
                self.quiescent_points.add(
                    event_index, {self.steps.transitions.end_interval(state) for state, _ in self.configurations}
                )
        _, path = min(chain.from_iterable(self.configurations.values()), key=_count_used)
        return _Survived(path)

    def _events(self) -> list[tuple[int, int]]:
        """The invocations and responses in the window, as (event, step), in order."""
        events = []
        for step in self.window.steps:
            for event in (self.steps.invoke[step], self.steps.response[step]):
                if event <= self.window.until and event != NEVER:
                    events.append((event, step))
        return sorted(events)

    # ── events ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _invoke(self, step: int) -> None:
        """Make a step available. One that does not end in the window is only counted, or ignored if it only reads."""
        action = self.steps.action[step]
        response = self.steps.response[step]
        ends = response <= self.window.until and response != NEVER
        if self.steps.is_read_only[action]:
            if ends:
                self.read_only[action] = self.read_only.get(action, 0) | self._take_bit(step)
            return
        group = self.groups.setdefault((action, step in self.required), _ActionGroup(action))
        if ends:
            insort(group.pending, (response, self._take_bit(step), step))
            return
        group.indeterminate.append(step)
        if group.shift < 0:
            group.shift = self.counter_count * _WIDTH
            self.guards |= 1 << (group.shift + _WIDTH - 1)
            self.counter_count += 1

    def _next_interval(self) -> None:
        """Close the current batch of every state, so that later puts come after it; see `batches`."""
        self.interval_ended = False
        end_interval = self.steps.transitions.end_interval
        configurations: _Routes = {}
        for (state, mask), entries in self.configurations.items():
            survivors = configurations.setdefault((end_interval(state), mask), [])
            for entry in entries:
                self._insert(survivors, entry)
        self.configurations = configurations

    def _take_bit(self, step: int) -> int:
        if self.free:
            self.bit[step] = self.free.pop()
        else:
            self.bit[step] = 1 << len(self.bit)
        return self.bit[step]

    def _complete(self, step: int) -> None:
        action = self.steps.action[step]
        bit = self.bit.pop(step)
        if self.steps.is_read_only[action]:
            self.read_only[action] &= ~bit
            if not self.read_only[action]:
                del self.read_only[action]
        else:
            group = self.groups[action, step in self.required]
            group.pending.remove((self.steps.response[step], bit, step))
            if not group.pending and not group.indeterminate:
                del self.groups[action, step in self.required]
        self.free.append(bit)

    def _satisfied_reads(self, state: int) -> int:
        """The bits of the pending read-only steps that fit a state."""
        row = self.steps.transitions[state]
        satisfied = 0
        for action, bits in self.read_only.items():
            if row[action] != NO_STATE:
                satisfied |= bits
        return satisfied

    def _respond(self, step: int, event_index: int) -> Generator[int, None, bool]:
        """Keep the configurations in which the step can have been placed by now; False if there are too many."""
        bit = self.bit[step]
        survivors: _Routes = {}  # the configurations after the response
        seen: _Routes = {}
        todo: list[tuple[int, int, int, StepPath]] = []  # (state, mask, used, path)
        satisfied: dict[int, int] = {}  # state → `_satisfied_reads`
        size = 0
        for (state, mask), entries in self.configurations.items():
            if state not in satisfied:
                satisfied[state] = self._satisfied_reads(state)
            for used, path in entries:
                if step not in self.required:  # then it may also never have happened
                    self._insert(survivors.setdefault((state, mask & ~bit), []), (used, path))
                size += self._add(seen, todo, (state, mask | satisfied[state], used, path), bit)
        # Invariant: a route in `seen` has placed the step, or waits in `todo`, or has had its successors added. No
        # route is extended once it has placed the step: any step that is still pending can be placed at a later
        # response.
        while todo:
            check_deadline()
            state, mask, used, path = todo.pop()
            if all(other != used for other, _ in seen[state, mask]):  # dominated since it was queued
                continue
            for placed, state_after, mask_after, used_after in self._successors(state, mask, used):
                if state_after not in satisfied:
                    satisfied[state_after] = self._satisfied_reads(state_after)
                mask_after |= satisfied[state_after]
                size += self._add(seen, todo, (state_after, mask_after, used_after, (path, placed, event_index)), bit)
            self.visited_count += 1
            if self.visited_count % YIELD_INTERVAL == 0:
                yield event_index
            if size > CONFIGURATIONS_MAX:
                return False
        for (state, mask), entries in seen.items():
            if mask & bit:
                target = survivors.setdefault((state, mask & ~bit), [])
                for entry in entries:
                    self._insert(target, entry)
        self._complete(step)
        self.configurations = survivors
        self.interval_ended = self.steps.transitions.defers_order
        return True

    def _successors(self, state: int, mask: int, used: int) -> list[tuple[int, int, int, int]]:
        """List (step, state, mask, used) after each step that may be placed next."""
        successors = []
        row = self.steps.transitions[state]
        for group in self.groups.values():
            after = row[group.action]
            if after == NO_STATE:
                continue
            for _, bit, step in group.pending:  # only the unplaced step that responds first (R2)
                if not mask & bit:
                    successors.append((step, after, mask | bit, used))
                    break
            if group.indeterminate and after != state:
                count = used >> group.shift & ((1 << _WIDTH) - 1)
                if count < len(group.indeterminate):
                    successors.append((group.indeterminate[count], after, mask, used + (1 << group.shift)))
        return successors

    def states(self, visited_max: int) -> tuple[int, ...] | None:
        """The current states and all that pending steps can lead to; None if that takes more than `visited_max`."""
        todo = []
        for (state, mask), routes in self.configurations.items():
            todo += [(state, mask, used) for used, _ in routes]
        seen = set(todo)
        while todo and len(seen) <= visited_max:
            check_deadline()
            self.visited_count += 1
            for _, state, mask, used in self._successors(*todo.pop()):
                if (state, mask, used) not in seen:
                    seen.add((state, mask, used))
                    todo.append((state, mask, used))
        if todo:
            return None
        return tuple(sorted({state for state, _, _ in seen}))

    # ── minimal counts ───────────────────────────────────────────────────────────────────────────────────────────────

    def _add(
        self,
        seen: _Routes,
        todo: list[tuple[int, int, int, StepPath]],
        configuration: tuple[int, int, int, StepPath],
        bit: int,
    ) -> int:
        """Record a configuration unless a known one dominates it. Returns 1 if it is new, else 0."""
        state, mask, used, path = configuration
        if not self._insert(seen.setdefault((state, mask), []), (used, path)):
            return 0
        if not mask & bit:
            todo.append(configuration)
        return 1

    def _insert(self, entries: list[_Route], entry: _Route) -> bool:
        """Add a route unless another dominates it, and drop those that it dominates (R4). True if it is kept."""
        # A guard bit survives the subtraction exactly if its count in `used` is at least that in `other`.
        guards = self.guards
        used = entry[0]
        for other, _ in entries:
            if ((used | guards) - other) & guards == guards:
                return False
        if entries:
            entries[:] = [other for other in entries if ((other[0] | guards) - used) & guards != guards]
        entries.append(entry)
        if self.beam and len(entries) > self.beam:
            entries.sort(key=_count_used)
            return entries.pop() is not entry
        return True


def _count_used(entry: _Route) -> int:
    """How many indeterminate steps a configuration used."""
    counts = entry[0]
    total = 0
    while counts:
        total += counts & ((1 << _WIDTH) - 1)
        counts >>= _WIDTH
    return total


class QuiescentPoints:
    """The quiescent points, at which no definite operation was pending, and the states that were possible then.

    Attributes:
        events: The events at which a window may start.
        states: The possible states at each of them.

    The list ends after VISITED_MAX configurations.
    """

    def __init__(self, steps: Steps, until: int, is_out_of_time: Callable[[], bool]) -> None:
        self.events: list[int] = [0]
        self.states: list[tuple[int, ...]] = [(steps.initial,)]
        certain = {step for step, end in enumerate(steps.response) if end <= until}
        window = StepWindow(states=(steps.initial,), steps=range(len(steps)), required=certain, until=until)
        search = _Frontier(steps, window, beam=0)
        search.quiescent_points = self
        for _ in search.run():
            if search.visited_count > VISITED_MAX or is_out_of_time():
                break

    def add(self, event_index: int, states: set[int]) -> None:
        """Record a quiescent point just after an event."""
        self.events.append(event_index + 1)
        self.states.append(tuple(sorted(states)))
