"""The input of the searches: an object's numbered steps, and the effect of each action on each state.

The searches are independent of the model. An object gives them `Steps`: when each step was invoked and completed,
and which action it is; and `transitions`, which give the next state for each action. Steps with the same action are
interchangeable.

    after = steps.transitions[state][action]      the next state; NO_STATE if the action is impossible in this state

States and actions are small numbers. Transitions are computed on demand, so there may be infinitely many
states.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from splitbrain.history.operations import NEVER

NO_STATE: Final = -1
"""The next state for an action that is impossible."""
MERGED: Final = object()
"""Returned instead of a state that represents several real ones."""
CACHE_ENTRIES_MAX: Final = 1_000_000
"""The size of the transition cache. Further transitions are recomputed each time."""


@dataclass(frozen=True)
class Undecided:
    """Neither a linearization nor a refutation was found. The prefix before event `until` is linearizable."""

    until: int


class TooManyStatesError(Exception):
    """A search exceeded its memory bound for states."""


StepPath = Any
"""(path before, step, event at which it was placed), or None."""


class Transitions(dict[int, "TransitionRow"], ABC):
    """The transition table, filled on demand: state → action → next state."""

    cached_count = 0
    """The number of rows and entries in the cache, see CACHE_ENTRIES_MAX."""
    defers_order = False
    """Whether states defer the order of puts within an interval, see `batches`."""

    @abstractmethod
    def next_state(self, state: int, action: int) -> int:
        """The state after an action, or NO_STATE."""

    def state(self, number: int) -> Any:
        """The state that has this number, in the model's representation, or MERGED."""
        return number

    def end_interval(self, state: int) -> int:
        """The same state in the next interval."""
        return state

    def select_relevant(self, actions: Sequence[int], optional: Sequence[int], required: Iterable[int]) -> list[int]:
        """Select the optional steps that can matter to the steps that must happen.

        Args:
            actions: The action of every step.
            optional: The steps that need not have happened.
            required: The steps that certainly happened.
        """
        return list(optional)

    def find_impossible_step(self, steps: Steps) -> int | None:
        """Find a step that cannot be linearized, if simple counting reveals one."""
        return None

    def resolve_order(self, order: Sequence[int], action: Sequence[int], intervals: Sequence[int]) -> list[int]:
        """Turn an order that is correct except within intervals into a legal one.

        Args:
            order: The steps in that order.
            action: The action of every step.
            intervals: The interval of each position in the order.
        """
        return list(order)

    def __missing__(self, state: int) -> TransitionRow:
        row = TransitionRow(self, state)
        if self.cached_count < CACHE_ENTRIES_MAX:
            self[state] = row
            self.cached_count += 1
        return row


class TransitionRow(dict[int, int]):
    """Action → the state after it, from one state."""

    __slots__ = ("state", "transitions")

    def __init__(self, transitions: Transitions, state: int) -> None:
        super().__init__()
        self.transitions = transitions
        self.state = state

    def __missing__(self, action: int) -> int:
        after = self.transitions.next_state(self.state, action)
        if self.transitions.cached_count < CACHE_ENTRIES_MAX:
            self[action] = after
            self.transitions.cached_count += 1
        return after


@dataclass(frozen=True)
class Steps:
    """Steps on one object, ordered by invocation.

    Attributes:
        action: The action of each step.
        invoke, response: Event indices; the response of an indeterminate step is NEVER.
        is_read_only: For each action, whether it is read-only. The other steps are called mutators.
        initial: The state before the first step.
        register_effects: For each action of a register, (the state that it needs, the state that it writes), with -1
            for none. None for other models.
    """

    action: Sequence[int]
    invoke: Sequence[int]
    response: Sequence[int]
    is_read_only: Sequence[bool]
    initial: int
    transitions: Transitions
    register_effects: Sequence[tuple[int, int]] | None = None

    def __len__(self) -> int:
        return len(self.action)

    def interval(self, event_index: int) -> int:
        """Return the number of the interval that contains a response. Each invocation starts a new interval."""
        return bisect_left(self.invoke, event_index)

    def list_equivalent_actions(self) -> Sequence[int]:
        """For each action, a representative action that is possible in the same states."""
        if self.register_effects is None:
            return range(len(self.is_read_only))
        first: dict[int, int] = {}  # state → the first action that needs it
        representatives = []
        for action, (needed, _) in enumerate(self.register_effects):
            if needed < 0:
                representatives.append(action)
            else:
                representatives.append(first.setdefault(needed, action))
        return representatives


def insert_read_only_steps(steps: Steps, placed: Sequence[tuple[int, int]]) -> list[int]:
    """Complete an order of mutators, given as (step, deadline at which it was placed), with the read-only steps.

    Each read-only step is placed at the first state that matches it while it was pending.
    """
    action = steps.action
    invoke = steps.invoke
    transitions = steps.transitions
    # Replay the mutators. State i results from mutator i - 1, and lasts from `begins[i]` to `ends[i]`.
    states = [steps.initial]
    begins = [-1]
    for step, event_index in placed:
        state = states[-1]
        if transitions.defers_order and steps.interval(event_index) != steps.interval(begins[-1]):
            state = transitions.end_interval(state)
        states.append(transitions[state][action[step]])
        begins.append(event_index)
    ends = [*begins[1:], NEVER]
    reads_by_state: list[list[int]] = [[] for _ in states]  # the read-only steps of each state, by invocation
    is_read_only = steps.is_read_only
    response = steps.response
    for step, kind in enumerate(action):
        if is_read_only[kind] and response[step] != NEVER:
            # Start at the first state that ends after the invocation. The search has shown that one matches.
            number = bisect_right(ends, invoke[step])
            while transitions[states[number]][kind] == NO_STATE:
                number += 1
            reads_by_state[number].append(step)
    order: list[int] = []
    for number, read_only in enumerate(reads_by_state):
        if number:
            order.append(placed[number - 1][0])
        order += read_only
    return order


def truncate_steps(steps: Steps, event_index: int) -> Steps:
    """The steps as known before an event: those without a response by then become indeterminate."""
    end = bisect_left(steps.invoke, event_index)
    response = [event if event < event_index else NEVER for event in steps.response[:end]]
    return replace(steps, action=steps.action[:end], invoke=steps.invoke[:end], response=response)


def find_intervals(steps: Steps, order: Sequence[int]) -> list[int]:
    """For each position in an order, the interval of the earliest response among the steps from there on."""
    intervals = []
    deadline = NEVER
    for step in reversed(order):
        deadline = min(deadline, steps.response[step])
        intervals.append(steps.interval(deadline))
    return intervals[::-1]


def compute_end_state(steps: Steps, order: Sequence[int]) -> int:
    """The state after an order of steps; NO_STATE if they are not legal in it."""
    state = steps.initial
    transitions = steps.transitions
    action = steps.action
    if not transitions.defers_order:
        for step in order:
            state = transitions[state][action[step]]
            if state == NO_STATE:
                break
        return state
    last = -1
    for step, interval in zip(order, find_intervals(steps, order), strict=True):
        if interval != last:
            state = transitions.end_interval(state)
            last = interval
        state = transitions[state][action[step]]
        if state == NO_STATE:
            return state
    return transitions.end_interval(state)


def finalize_order(steps: Steps, order: Sequence[int]) -> list[int]:
    """Turn the result of a search into a legal order, by fixing the order within intervals."""
    if not steps.transitions.defers_order:
        return list(order)
    return steps.transitions.resolve_order(order, steps.action, find_intervals(steps, order))
