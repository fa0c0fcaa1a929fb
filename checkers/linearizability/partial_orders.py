"""Computes a linearization of an object for reports, and marks the responses that fit no linearization.

    step 812 of k8    p5 write 1543    1541 → 1543
    step 813 of k8    p5 read nothing  impossible: k8 could only be 1543

This is just-in-time linearization (Lowe, "Testing for Linearizability", CCPE 2017): an operation takes effect only when
a response needs it, and all configurations are kept. A response that no configuration allows is impossible. `frontier`
stops there. This search continues, both without the response and from an earlier state that allows it, so one lost
write does not make all later responses impossible. No verdict depends on it.

At an impossible response, a longest partial linearization is kept for each operation up to there that has one, as
Porcupine does. The next ones begin after that response.

Cost: linear in the number of calls, times the configurations at each response, which are at most CONFIGURATIONS_MAX.

Limitations: the search for partial linearizations visits `Linearizer.visits_left` configurations, and goes back at most
RESPONSES_MAX responses.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Final, NamedTuple

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.linearizability.objects import ModelObject
from splitbrain.checkers.linearizability.steps import NO_STATE, TooManyStatesError
from splitbrain.history.operations import NEVER

CONFIGURATIONS_MAX: Final = 400
PARTIAL_CONFIGURATIONS_MAX: Final = 10 * CONFIGURATIONS_MAX
"""The maximum configurations at one response, when searching for the order and for partial linearizations."""
RESPONSES_MAX: Final = 64
NAMED_MAX: Final = 4
"""How many of the possible states are listed."""
_EARLIER: Final = -1
"""Represents all steps that completed before the stored responses."""


class PlacedCall(NamedTuple):
    """One operation in the order of its object.

    Attributes:
        invoke: The index of its invocation.
        state: The object's state after it, as text.
        possible: For an impossible response, the states that the object could have had; else "".
    """

    invoke: int
    state: str
    possible: str = ""


class PartialOrder(NamedTuple):
    """A longest partial linearization of an object that contains some operation.

    Attributes:
        first, fork: It begins with this part of the object's order, `fork` excluded. Where `first` is an impossible
            response, it continues from there.
        rest: The operations after those.
        next: The position in the object's order of the response that does not fit after it.
    """

    first: int
    fork: int
    rest: list[PlacedCall]
    next: int

    def starts_at_impossible(self, placed: Sequence[PlacedCall], begin: int = 0) -> bool:
        """Whether its first step is an impossible response. The object's order begins at `begin` of `placed`."""
        steps = placed[begin + self.first : begin + self.fork] or self.rest
        return bool(steps and steps[0].possible)


class ObjectOrder(NamedTuple):
    """The operations on an object in their order, and its longest partial linearizations."""

    placed: list[PlacedCall]
    partials: list[PartialOrder]


@dataclass(slots=True, eq=False)
class _PathNode:
    """The last step of a path, with the state after it. Paths share prefixes, so nodes compare by identity."""

    previous: _PathNode | None
    step: int
    state: int
    possible: str = ""


_Configuration = tuple[int, frozenset[int]]
"""A state, and which of the pending steps have taken effect."""
_Route = tuple[_Configuration, _PathNode | None]
"""A configuration, and a path that leads to it."""
_Routes = dict[_Configuration, _PathNode | None]


class _CompletedStep(NamedTuple):
    """A step, with the configurations and the pending steps just before its response."""

    step: int
    routes: _Routes
    pending: frozenset[int]


class _PartialPath(NamedTuple):
    """A partial linearization, with the steps that it contains and the step whose response does not fit after it."""

    path: _PathNode | None
    length: int
    contained: frozenset[int]
    impossible_step: int


class Linearizer:
    """Tracks every configuration in which the operations of an object so far can have taken effect.

    Attributes:
        visits_left: How many configurations the search for partial linearizations may still visit.
        shorten: Turns the model's description of a state into the text to show.
    """

    def __init__(self, target: ModelObject, visits_left: int, shorten: Callable[[str], str]) -> None:
        self.target = target
        self.visits_left = visits_left
        self.shorten = shorten
        self._pending: set[int] = set()
        self._routes: _Routes = {}
        self._seen: dict[int, None] = {}  # the states that the object had, in order
        self._responses: deque[_CompletedStep] = deque(maxlen=RESPONSES_MAX)  # those since the last impossible one
        self._longest: list[_PartialPath] = []

    def order(self) -> ObjectOrder:
        """Return the path of the first surviving configuration. Steps that never took effect on it are omitted.

        Raises:
            TooManyStatesError: There were more than CONFIGURATIONS_MAX configurations at one response.
        """
        steps = self.target.steps
        self._routes = {(steps.initial, frozenset()): None}
        self._seen = {steps.initial: None}
        # Invariant: there is at least one configuration, and the path of each holds every step completed so far.
        for _, step, is_response in sorted(self._events()):
            check_deadline()
            if is_response:
                self._respond(step)
            else:
                self._invoke(step)
        first_path = next(iter(self._routes.values()))
        nodes = list(_walk_back(first_path))[::-1]
        position_of_node = {node: position for position, node in enumerate(nodes)}
        position_of_step = {node.step: position for position, node in enumerate(nodes)}
        partials = []
        for longest in self._longest:
            impossible_step = position_of_step[longest.impossible_step]
            partials.append(self._split_partial(longest.path, impossible_step, nodes, position_of_node))
        return ObjectOrder(placed=self._describe_path(nodes), partials=partials)

    def _events(self) -> Iterator[tuple[int, int, bool]]:
        """Yield (event, step, whether the event is its response)."""
        steps = self.target.steps
        for step, (invoke, response) in enumerate(zip(steps.invoke, steps.response, strict=True)):
            yield invoke, step, False
            if response != NEVER:
                yield response, step, True

    def _invoke(self, step: int) -> None:
        steps = self.target.steps
        self._pending.add(step)
        if steps.is_read_only[steps.action[step]]:
            self._routes = dict(self._apply_pending_reads(route, self._pending) for route in self._routes.items())

    def _respond(self, step: int) -> None:
        """Keep the configurations in which this step has taken effect, after any pending steps that it needs."""
        self._responses.append(_CompletedStep(step=step, routes=self._routes, pending=frozenset(self._pending)))
        survivors: _Routes = {}
        for (state, done), path in self._explore(self._routes, self._pending, CONFIGURATIONS_MAX, last=step):
            if step in done:
                survivors.setdefault((state, done - {step}), path)
        if not survivors:
            self._keep_longest()
            self._responses.clear()
            survivors = self._recover_from(step)
        self._routes = survivors
        self._pending.discard(step)
        for state, _ in survivors:
            self._seen.setdefault(state)

    def _apply_pending_reads(self, route: _Route, pending: AbstractSet[int]) -> _Route:
        """Linearize every pending read that matches the state. Reads change nothing, so delaying them gains nothing."""
        (state, done), path = route
        steps = self.target.steps
        row = steps.transitions[state]
        for step in sorted(pending - done):
            action = steps.action[step]
            if steps.is_read_only[action] and row[action] != NO_STATE:
                done = done | {step}
                path = _PathNode(path, step, state)
        return (state, done), path

    def _explore(
        self, routes: _Routes, pending: AbstractSet[int], limit: int, last: int | None = None
    ) -> Iterator[_Route]:
        """Yield all configurations that pending steps lead to, stopping each path after the step `last`."""
        steps = self.target.steps
        stack = list(routes.items())
        visited = set(routes)
        while stack:
            (state, done), path = stack.pop()
            yield (state, done), path
            if last in done:
                continue
            row = steps.transitions[state]
            for step in pending - done:
                after = row[steps.action[step]]
                if after == NO_STATE:
                    continue
                moved = ((after, done | {step}), _PathNode(path, step, after))
                configuration, longer = self._apply_pending_reads(moved, pending)
                if configuration not in visited:
                    visited.add(configuration)
                    stack.append((configuration, longer))
            if len(visited) > limit:
                raise TooManyStatesError

    def _keep_longest(self) -> None:
        """Keep a longest partial linearization for each operation up to an impossible response that has one."""
        try:
            candidates = self._partial_paths()
        except TooManyStatesError:
            self.visits_left = max(0, self.visits_left - PARTIAL_CONFIGURATIONS_MAX)
            return
        covered: set[int] = set()
        for candidate in sorted(candidates, key=lambda candidate: -candidate.length):
            if not candidate.contained <= covered:
                covered |= candidate.contained
                self._longest.append(candidate)

    def _partial_paths(self) -> list[_PartialPath]:
        """Find the partial linearizations that were the longest for some step when they were found.

        A linearization that omits a completed operation contains nothing invoked after that response. So we find all of
        them by going back one response at a time, and extending the configurations before each with pending operations.
        Lengths are relative: two responses back with three pending steps linearized gives 3 - 2 = 1.
        """
        candidates = []
        best_length: dict[int, int] = {}
        completed = frozenset({_EARLIER, *(response.step for response in self._responses)})
        # Invariant: `best_length` has, for each step, the length of the longest candidate that contains it.
        for back, response in enumerate(reversed(self._responses)):
            completed -= {response.step}
            at_most = len(response.pending) - back
            if all(best_length.get(step, -RESPONSES_MAX) >= at_most for step in completed | response.pending):
                continue  # even all pending steps would not make it longer
            reached = list(
                self._explore(response.routes, response.pending, min(self.visits_left, PARTIAL_CONFIGURATIONS_MAX))
            )
            self.visits_left -= len(reached)
            for (_, done), path in sorted(reached, key=_count_done, reverse=True):
                length = len(done) - back
                contained = completed | done
                better = [step for step in contained if step not in best_length or length > best_length[step]]
                if better:
                    best_length.update(dict.fromkeys(better, length))
                    candidates.append(
                        _PartialPath(path=path, length=length, contained=contained, impossible_step=response.step)
                    )
        return candidates

    def _recover_from(self, step: int) -> _Routes:
        """Continue after an impossible response, both from the latest state that allows it and without it."""
        steps = self.target.steps
        texts = list(dict.fromkeys(self._describe_state(state) for state, _ in self._routes))
        possible = " or ".join(texts[:NAMED_MAX])
        if len(texts) > NAMED_MAX:
            possible += f" or {len(texts) - NAMED_MAX} more"
        recovered: _Routes = {}
        (_, first_done), first_path = next(iter(self._routes.items()))
        for earlier in reversed(self._seen):
            after = steps.transitions[earlier][steps.action[step]]
            if after != NO_STATE:
                recovered[after, first_done] = _PathNode(first_path, step, after, possible)
                break
        for (state, done), path in self._routes.items():
            recovered[state, done] = _PathNode(path, step, state, possible)
        return recovered

    def _split_partial(
        self,
        path: _PathNode | None,
        impossible_step: int,
        nodes: Sequence[_PathNode],
        positions: Mapping[_PathNode, int],
    ) -> PartialOrder:
        """Split a partial linearization into the part that it shares with the object's order, and the rest."""
        first = 0
        fork = 0
        rest = []
        for node in _walk_back(path):
            if node in positions:
                fork = positions[node] + 1
                # The shared part goes back to the last impossible response.
                first = fork - 1
                while first > 0 and not nodes[first].possible:
                    first -= 1
                break
            rest.append(node)
            if node.possible:
                break
        return PartialOrder(first=first, fork=fork, rest=self._describe_path(rest[::-1]), next=impossible_step)

    def _describe_path(self, nodes: Sequence[_PathNode]) -> list[PlacedCall]:
        placed = []
        for node in nodes:
            invoke = self.target.calls[node.step].invoke
            placed.append(PlacedCall(invoke=invoke, state=self._describe_state(node.state), possible=node.possible))
        return placed

    def _describe_state(self, state: int) -> str:
        return self.shorten(self.target.model.describe_state(self.target.state(state)))


def _count_done(route: _Route) -> int:
    """How many of the pending steps have taken effect."""
    (_, done), _ = route
    return len(done)


def _walk_back(node: _PathNode | None) -> Iterator[_PathNode]:
    """Yield the steps of a path in reverse."""
    while node is not None:
        yield node
        node = node.previous
