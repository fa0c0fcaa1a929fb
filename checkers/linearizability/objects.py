"""Encodes an object of any model for the searches, as numbered states and actions.

Calls with the same function, argument and result are one action. States are numbered as they are discovered. So the
searches work with small numbers, and call the model's `step` once for each pair of state and action.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence, Sized
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Final

from splitbrain.base.deadline import check_deadline
from splitbrain.base.errors import HistoryError
from splitbrain.checkers.core.calls import group_by_key, iterate_calls, reject_unknown_functions
from splitbrain.checkers.core.json_values import frozen, thawed
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.linearizability.batches import BatchTransitions
from splitbrain.checkers.linearizability.steps import MERGED, NO_STATE, Steps, TooManyStatesError, Transitions
from splitbrain.checkers.models import IMPOSSIBLE, Call, Model
from splitbrain.checkers.models.declaration import get_key
from splitbrain.history import Header, History

STATES_NAMED: Final = 4
"""The maximum number of states that a message lists."""
STATES_MAX: Final = 2_000_000
ELEMENTS_MAX: Final = 40_000_000
"""A search gives up after this many states of one object, or this many elements in all its states."""
STATE_LENGTH_MAX: Final = 60
_BAD_VALUE: Final = (TypeError, ValueError, LookupError, RecursionError)


@dataclass(slots=True)
class RecordedObject:
    """One object of a history, with all its calls as they were recorded, in order of invocation."""

    key: Any
    calls: Sequence[Call]

    def __len__(self) -> int:
        return len(self.calls)

    @property
    def indeterminate(self) -> int:
        """The number of indeterminate calls."""
        return sum(call.indeterminate for call in self.calls)


@dataclass(frozen=True)
class ModelObject:
    """One object of a history, with its prepared calls in order of invocation."""

    model: Model
    key: Any
    initial: Any
    calls: list[Call] = field(default_factory=list)

    def __len__(self) -> int:
        return len(self.calls)

    @cached_property
    def steps(self) -> Steps:
        """The calls as numbered steps for the searches."""
        action, examples = self._actions
        return Steps(
            action=action,
            invoke=[call.invoke for call in self.calls],
            response=[call.response for call in self.calls],
            is_read_only=[self.model.is_read_only(call) for call in examples],
            initial=0,
            transitions=_ModelTransitions(self.model, self.initial, examples),
        )

    @cached_property
    def reduced(self) -> Steps:
        """Like `steps`, but with equivalent states merged. Faster, but the states cannot always be shown."""
        model = self.model
        steps = self.steps
        _, examples = self._actions
        if model.removes:
            batches = BatchTransitions(examples, put=model.fs[0], is_lifo=model.removes == "newest")
            return replace(steps, initial=batches.initialize(self.initial, steps.action), transitions=batches)
        if model.canonicalize is not None:
            return replace(
                steps, transitions=_ModelTransitions(model, self.initial, examples, model.canonicalize(examples))
            )
        return steps

    @cached_property
    def _actions(self) -> tuple[list[int], list[Call]]:
        """The action of each call, and a call of each action."""
        actions: dict[Hashable, int] = {}
        examples: list[Call] = []
        numbers = []
        for call in self.calls:
            number = actions.setdefault((call.f, call.argument, call.result, call.status), len(actions))
            if number == len(examples):
                examples.append(call)
            numbers.append(number)
        return numbers, examples

    def state(self, number: int) -> Any:
        """Return the state that has this number."""
        return self._transitions.states[number]

    def number(self, state: Any) -> int:
        """The number of a state."""
        return self._transitions.number(state)

    @property
    def _transitions(self) -> _ModelTransitions:
        transitions = self.steps.transitions
        assert isinstance(transitions, _ModelTransitions)
        return transitions


class _ModelTransitions(Transitions):
    """The transitions of a model, with states numbered as they appear.

    Attributes:
        calls: A call of each action.
        states, numbers: The state with each number, and the number of each state.
        merged: The states that `canonicalize` had changed when they were discovered.
        size: The size of all states together, see ELEMENTS_MAX.
    """

    def __init__(
        self, model: Model, initial: Any, calls: Sequence[Call], canonicalize: Callable[[Any], Any] | None = None
    ) -> None:
        super().__init__()
        self.model = model
        self.calls = calls
        self.canonicalize = canonicalize
        self.merged: set[int] = set()
        first = initial if canonicalize is None else canonicalize(initial)
        self.states = [first]
        self.numbers = {first: 0}
        if first != initial:
            self.merged.add(0)
        self.size = 0

    def state(self, number: int) -> Any:
        return MERGED if number in self.merged else self.states[number]

    def next_state(self, state: int, action: int) -> int:
        after = self.model.step(self.states[state], self.calls[action])
        return NO_STATE if after is IMPOSSIBLE else self.number(after)

    def number(self, after: Any) -> int:
        """The number of a state, which may be a new one."""
        reached = after
        if self.canonicalize is not None:
            after = self.canonicalize(after)
        number = self.numbers.setdefault(after, len(self.states))
        if number == len(self.states):
            if after != reached:
                self.merged.add(number)
            self.states.append(after)
            self.size += _size_of(after)
            if number > STATES_MAX or self.size > ELEMENTS_MAX:
                raise TooManyStatesError
        return number


def _size_of(state: Any) -> int:
    """Estimate the memory of a state in elements. Eight characters take as much as one element."""
    if isinstance(state, str):
        return len(state) // 8
    if isinstance(state, Sized):
        return len(state)
    return 1


def split_into_objects(history: History, model: Model) -> list[RecordedObject]:
    """Divide the calls of a history among its objects, in order of the first call on each.

    Raises:
        HistoryError: A call of a function that the model does not have, or one that it cannot interpret.
    """
    reject_unknown_functions(history.operations, model.name, model.fs)
    if model.key is get_key:
        return [RecordedObject(calls[0].key, calls) for calls in group_by_key(history).values()]
    calls_by_key: dict[Hashable, list[Call]] = {}
    for call in iterate_calls(history):
        try:
            key = frozen(model.key(call))
            calls_by_key.setdefault(key, []).append(call)
        except _BAD_VALUE as error:
            raise _describe_bad_value(call, model, error) from error
    return [RecordedObject(thawed(key), calls) for key, calls in calls_by_key.items()]


def prepare_object(recorded: RecordedObject, model: Model, header: Header) -> ModelObject:
    """Convert the calls on an object to the form that the model's `step` expects.

    Raises:
        HistoryError: The model cannot interpret a call.
    """
    target = ModelObject(model=model, key=recorded.key, initial=model.initial_state(header))
    for call in recorded.calls:
        check_deadline()
        try:
            prepared = model.prepare_call(call, header)
        except _BAD_VALUE as error:
            raise _describe_bad_value(call, model, error) from error
        if prepared is not None:
            target.calls.append(prepared)
    return target


def build_objects(history: History, model: Model) -> list[ModelObject]:
    """Split a history into objects, and prepare them all. Raises `HistoryError` as `split_into_objects` does."""
    return [prepare_object(recorded, model, history.header) for recorded in split_into_objects(history, model)]


def _describe_bad_value(call: Call, model: Model, error: Exception) -> HistoryError:
    if isinstance(error, RecursionError):
        return HistoryError(f"Event {call.invoke}: the value of {call.f} is nested too deeply.")
    values = f"{format_value(call.argument)} → {format_value(call.result)}"
    return HistoryError(f"Event {call.invoke}: the model {model.name} cannot interpret {call.f} {values}: {error}.")


def join_states(descriptions: Sequence[str]) -> str:
    """Join descriptions of states: "1 or 2 or 3 or 4 or 7 more"."""
    texts = list(dict.fromkeys(map(_truncate, descriptions)))
    named = texts[:STATES_NAMED]
    if len(texts) > STATES_NAMED:
        named.append(f"{len(texts) - STATES_NAMED} more")
    return " or ".join(named)


def _truncate(text: str) -> str:
    return text if len(text) <= STATE_LENGTH_MAX else text[:STATE_LENGTH_MAX] + "…"
