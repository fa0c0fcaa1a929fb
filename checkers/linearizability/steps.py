"""The input of the searches: an object's numbered steps, and the effect of each action on each state.

The searches are independent of the model. An object gives them `Steps`: when each step was invoked and completed,
and which action it is; and `rows`, which say where an action leads. Steps with the same action are interchangeable.

    after = steps.rows[state][action]      the next state; NOWHERE if the action is impossible in this state

States and actions are small numbers. The rows are filled in when the search gets there, so there may be infinitely many
states.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from splitbrain.history.operations import NEVER

NOWHERE: Final = -1
"""The next state for an action that is impossible."""
ALTERED: Final = object()
"""Returned instead of a state that represents several real ones."""
ENTRIES_KEPT: Final = 1_000_000
"""The size of the transition cache. Further transitions are recomputed each time."""


@dataclass(frozen=True)
class Undecided:
    """Neither an order nor a refutation was found; what happened before event `until` has an order."""

    until: int


class TooManyStatesError(Exception):
    """A search exceeded its memory limit for states."""


StepPath = Any
"""(path before, step, event at which it was placed), or None."""


class Transitions(dict[int, "TransitionRow"], ABC):
    """The transition table, filled on demand: state → action → next state."""

    kept = 0
    """The number of rows and entries in the cache, see ENTRIES_KEPT."""
    lazy = False
    """Whether states leave the order within a stretch open, see `batches`."""

    @abstractmethod
    def leads(self, state: int, action: int) -> int:
        """The state after an action, or NOWHERE."""

    def state(self, number: int) -> Any:
        """The state with a number, in the model's representation, or ALTERED."""
        return number

    def closed(self, state: int) -> int:
        """The same state in the next stretch."""
        return state

    def needed(self, actions: Sequence[int], given: Sequence[int], must: Iterable[int]) -> list[int]:
        """Select the optional steps that can matter to the steps that must happen.

        Args:
            actions: The action of every step.
            given: The steps that need not have happened.
            must: The steps that certainly happened.
        """
        return list(given)

    def excess(self, steps: Steps) -> int | None:
        """Find a step that no order gets past, if simple counting reveals one."""
        return None

    def arranged(self, order: Sequence[int], action: Sequence[int], stretches: Sequence[int]) -> list[int]:
        """Turn an order that is correct except within stretches into a legal one.

        Args:
            order: The steps in that order.
            action: The action of every step.
            stretches: The stretch of each position in the order.
        """
        return list(order)

    def __missing__(self, state: int) -> TransitionRow:
        row = TransitionRow(self, state)
        if self.kept < ENTRIES_KEPT:
            self[state] = row
            self.kept += 1
        return row


class TransitionRow(dict[int, int]):
    """Action → the state after it, from one state."""

    __slots__ = ("rows", "state")

    def __init__(self, rows: Transitions, state: int) -> None:
        super().__init__()
        self.rows = rows
        self.state = state

    def __missing__(self, action: int) -> int:
        after = self.rows.leads(self.state, action)
        if self.rows.kept < ENTRIES_KEPT:
            self[action] = after
            self.rows.kept += 1
        return after


@dataclass(frozen=True)
class Steps:
    """Steps on one object, ordered by invocation.

    Attributes:
        action: The action of each step.
        invoke, response: Event indices; the response of an indeterminate step is NEVER.
        observes: For each action, whether it is read-only. Such steps are called observers, and the others movers.
        initial: The state before the first step.
        rows: The transitions.
        moves: For each action of a register, (the state that it needs, the state that it writes), with -1 for none.
            None for other models.
    """

    action: Sequence[int]
    invoke: Sequence[int]
    response: Sequence[int]
    observes: Sequence[bool]
    initial: int
    rows: Transitions
    moves: Sequence[tuple[int, int]] | None = None

    def __len__(self) -> int:
        return len(self.action)

    def stretch(self, moment: int) -> int:
        """The number of the stretch that a limit belongs to: nothing was invoked between two limits of one stretch."""
        return bisect_left(self.invoke, moment)

    def alike(self) -> Sequence[int]:
        """For each action, a representative action that is possible in the same states."""
        if self.moves is None:
            return range(len(self.observes))
        first: dict[int, int] = {}  # state → the first action that needs it
        representatives = []
        for action, (needed, _) in enumerate(self.moves):
            if needed < 0:
                representatives.append(action)
            else:
                representatives.append(first.setdefault(needed, action))
        return representatives


def insert_observers(steps: Steps, placed: Sequence[tuple[int, int]]) -> list[int]:
    """Complete an order of movers, given as (step, limit at which it was placed), by inserting the observers.

    Each observer goes into the first state that fits it while it was open.
    """
    action = steps.action
    invoke = steps.invoke
    rows = steps.rows
    # Replay the movers. State i results from mover i - 1, and lasts from `begins[i]` to `ends[i]`.
    states = [steps.initial]
    begins = [-1]
    for step, moment in placed:
        state = states[-1]
        if rows.lazy and steps.stretch(moment) != steps.stretch(begins[-1]):
            state = rows.closed(state)
        states.append(rows[state][action[step]])
        begins.append(moment)
    ends = [*begins[1:], NEVER]
    beside: list[list[int]] = [[] for _ in states]  # the observers of each state, by invocation
    observes = steps.observes
    response = steps.response
    for step, kind in enumerate(action):
        if observes[kind] and response[step] != NEVER:
            # Start at the first state that ends after the invocation. The search has seen that a later one fits.
            number = bisect_right(ends, invoke[step])
            while rows[states[number]][kind] == NOWHERE:
                number += 1
            beside[number].append(step)
    order: list[int] = []
    for number, observers in enumerate(beside):
        if number:
            order.append(placed[number - 1][0])
        order += observers
    return order


def truncate_steps(steps: Steps, moment: int) -> Steps:
    """The steps as known before an event: those without a response by then become indeterminate."""
    end = bisect_left(steps.invoke, moment)
    response = [event if event < moment else NEVER for event in steps.response[:end]]
    return replace(steps, action=steps.action[:end], invoke=steps.invoke[:end], response=response)


def find_stretches(steps: Steps, order: Sequence[int]) -> list[int]:
    """For each position in an order, the stretch of the earliest response among the steps from there on."""
    stretches = []
    limit = NEVER
    for step in reversed(order):
        limit = min(limit, steps.response[step])
        stretches.append(steps.stretch(limit))
    return stretches[::-1]


def compute_end_state(steps: Steps, order: Sequence[int]) -> int:
    """The state after an order of steps; NOWHERE if they are not legal in it."""
    state = steps.initial
    rows = steps.rows
    action = steps.action
    if not rows.lazy:
        for step in order:
            state = rows[state][action[step]]
            if state == NOWHERE:
                break
        return state
    last = -1
    for step, stretch in zip(order, find_stretches(steps, order), strict=True):
        if stretch != last:
            state = rows.closed(state)
            last = stretch
        state = rows[state][action[step]]
        if state == NOWHERE:
            return state
    return rows.closed(state)


def settle_order(steps: Steps, order: Sequence[int]) -> list[int]:
    """Turn the result of a search into a legal order, by fixing the order within stretches."""
    if not steps.rows.lazy:
        return list(order)
    return steps.rows.arranged(order, steps.action, find_stretches(steps, order))
