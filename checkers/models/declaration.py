"""Defines a model: a data type with its functions, sequential specification, fast rule and checkers.

Most models are a sequential specification. They define how the object behaves if operations take effect one at a time;
the checker `linearizability` then decides whether a concurrent history can be explained that way.

    def step(state: int, call: Call) -> Any:
        if call.f == "increment":
            return state + 1
        return state if call.result == state else IMPOSSIBLE

    COUNTER = Model("counter", ("increment", "read"), step, initial=0, is_read_only=lambda call: call.f == "read")

Other models, such as a bank, have no `step` and specify their own `checkers`. docs/how-to/writing-a-model.md is the
tutorial, and the other modules of this package have examples.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any, Final

import msgspec

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import frozen
from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.models.decision import Decision
from splitbrain.history.header import Header
from splitbrain.history.operations import FAIL, INFO, OK
from splitbrain.verdicts.verdict import AnomalyKind


class Sentinel:
    """A value that equals only itself."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __repr__(self) -> str:
        return self.name

    def __reduce__(self) -> str:
        return self.name  # pickled as a reference to the global of that name, so that it stays the same object


IMPOSSIBLE: Final = Sentinel("IMPOSSIBLE")
"""Returned by `Model.step` if a call cannot have had its result in the given state."""
UNKNOWN: Final = Sentinel("UNKNOWN")
"""The `result` of an indeterminate call, such as one that timed out."""


def describe_call(call: Call) -> str:
    """Describe a call as "write 5" or "pop → 3"; a result that repeats the argument is left out."""
    text = call.f
    if call.argument is not None:
        text += f" {format_value(call.argument)}"
    repeats_argument = call.result is not None and call.result == call.argument
    if call.result is not UNKNOWN and not repeats_argument:
        text += f" → {format_value(call.result)}"
    return text


def _drop_if_failed(call: Call, _: Header) -> Call | None:
    return None if call.status == FAIL else call


def get_key(call: Call) -> Any:
    """Return the key of a call's operation. By default, each key is one object."""
    return call.key


def _reject_step(_: Any, call: Call) -> Any:
    raise NotImplementedError(f"the model does not define {call.f}")


FastRule = Callable[[Sequence[Call], Any], Decision]
CheckerChoice = Callable[[Header, Collection[str]], Sequence[Checker]]


@dataclass(frozen=True)
class Model:
    """A data type: the semantics of its operations, and the checkers for its histories.

    `name`, `fs` and `step` define the object, together with `initial`. `key`, `is_read_only`, `removes`, `canonicalize`
    and `fast_rule` only make checks faster, and must be correct: a wrong one can hide a violation or report a false
    one. A model needs a `step`, or `checkers`, or both.

    Values of a history arrive in hashable form: lists as tuples, maps as tuples of (key, value). 1, 1.0 and true are
    three different values, as in JSON. Numbers that `step` computes itself compare as usual in Python.

    Attributes:
        name: The name for `--model` and in the header of a history.
        fs: The functions that the object has, such as ("enqueue", "dequeue").
        step: Given a state and a call, returns the state after the call, or IMPOSSIBLE if the call cannot have had its
            result in that state. States must be hashable, and `step` must return a new one instead of changing the old.
            There can be only one next state. If `call.result` is UNKNOWN, accept any result.
        initial: The state before the first call, or a function that computes it from the header's `initial`.
        key: The part of the object that a call accesses; by default the key of the operation. Each part is checked
            independently, so calls on one part must never affect another. A set, for example, can be checked element by
            element, but not if it has a function that reads the whole set. It gets the call as it was recorded.
        is_read_only: Whether a call, given its result, leaves every possible state as it is. A write of the value that
            happens to be there already is not read-only.
        interpret: Given a call and the header, returns the call as `step` should see it, or None if it reveals nothing
            about the state. By default, failed calls are dropped. A dequeue that failed with "empty" does reveal the
            state: return `as_successful(call, None)` for it.
        describe_call: Describes a call, as in "write 5".
        describe_state: Describes a state, as in "[1, 2]".
        removes: For unbounded queues and stacks whose `fs` are (put, take): which element a take removes, "oldest" or
            "newest". Allows a much faster search.
        canonicalize: Given all calls on an object, returns a function that maps each state to a representative which
            none of these calls can distinguish from it. For a log, all states that are not a prefix of any read can be
            merged, as no read can ever match them. This shrinks the search.
        explain_undecidable: Given the initial state and all calls on an object, returns why no checker can check it, or
            "". The sum of 0.1 and 0.2, for example, depends on how the system rounds.
        fast_rule: Given all calls on an object as they were recorded, failed ones too, and the header's `initial`,
            returns a `Decision`. The checker `linearizability` searches only where this does not apply.
        kinds: The anomaly types that `fast_rule` reports, unless they are in `checkers.core.kinds`.
        checkers: Given the header of a history and the functions that occur in it, creates its checkers. By default
            that is `linearizability`.
        summary: One line for `splitbrain list models`.
        cost, source: The running time of a check, and the source of its algorithm; "" uses those of its first checker.
        synonyms: Other names for the same model, as used by other tools. Register it under each of them.
        is_transactional: Whether its operations are transactions, which `--check` may check at any isolation level.
        levels: The isolation levels of a model that has only a few, the strongest first. Its checkers accept only these
            names.
        begins_empty: Whether its checkers assume an empty initial state, so that `--initial` is rejected.
        untouched: The result of reading a never-written object if the header has no `initial`, such as a counter's 0. A
            history whose reads return nothing else does not show that any write took effect.
        begins_full: Whether its objects hold data from the beginning, as a bank does.
        initial_map: If `--initial` must be a map, what it holds, for the error message.
        has_stateless_processes: Whether no process holds anything between its operations, such as a stream or a lock.
            Then a history with many equal timestamps can be proven invalid without trying every order of them.
        from_unknown: The same model with an `initial` that stands for any state, if it has such a form. It checks a
            history whose header says `initial_unknown`.
        extensions: Other forms of the model, for histories with a function that is not in `fs`. The first that has
            all functions of the history is used.
    """

    name: str
    fs: tuple[str, ...]
    step: Callable[[Any, Call], Any] = _reject_step
    _: KW_ONLY
    initial: Any = None
    key: Callable[[Call], Hashable] = get_key
    is_read_only: Callable[[Call], bool] = lambda _: False
    interpret: Callable[[Call, Header], Call | None] = _drop_if_failed
    describe_call: Callable[[Call], str] = describe_call
    describe_state: Callable[[Any], str] = format_value
    removes: str = ""
    canonicalize: Callable[[Sequence[Call]], Callable[[Any], Any]] | None = None
    explain_undecidable: Callable[[Any, Sequence[Call]], str] = lambda _, __: ""
    fast_rule: FastRule | None = None
    kinds: tuple[AnomalyKind, ...] = ()
    checkers: CheckerChoice | None = None
    summary: str = ""
    cost: str = ""
    source: str = ""
    synonyms: tuple[str, ...] = ()
    is_transactional: bool = False
    levels: tuple[str, ...] = ()
    begins_empty: bool = False
    untouched: Any = None
    begins_full: bool = False
    initial_map: str = ""
    has_stateless_processes: bool = False
    from_unknown: Model | None = None
    extensions: tuple[Model, ...] = ()

    def __post_init__(self) -> None:
        if not self.is_sequential and self.checkers is None:
            raise ValueError(f"the model {self.name} cannot be checked: give it a step or checkers")

    @property
    def is_sequential(self) -> bool:
        """Whether it has a `step`, so that its histories can be checked for linearizability."""
        return self.step is not _reject_step

    def choose_form(self, header: Header, functions: Collection[str]) -> Model:
        """Return the form of this model for the initial state and the functions of a history."""
        forms = [self, *self.extensions]
        if header.initial and isinstance(header.initial, list):
            forms = [form for form in forms if callable(form.initial)]  # the others would ignore these elements
        form = next((form for form in forms if set(functions) <= set(form.fs)), self)
        return form.from_unknown if header.initial_unknown and form.from_unknown else form

    def initial_state(self, header: Header) -> Any:
        """Compute the state before the first call of a history with this header."""
        if callable(self.initial):
            return self.initial(frozen(header.initial))
        return self.initial

    def prepare_call(self, call: Call, header: Header) -> Call | None:
        """Convert a recorded call to the form that `step` expects.

        Returns:
            The call, or None if it reveals nothing about the state: `interpret` dropped it, or it only reads and its
            result is unknown.
        """
        indeterminate = call.status == INFO
        result = UNKNOWN if indeterminate else frozen(call.result)
        hashable_call = msgspec.structs.replace(call, argument=frozen(call.argument), result=result)
        prepared = self.interpret(hashable_call, header)
        if prepared is None or (indeterminate and self.is_read_only(prepared)):
            return None
        return prepared


def keep_maximal(values: Iterable[Any], is_part: Callable[[Any, Any], bool]) -> list[Any]:
    """Drop all values that are a part of another one, such as [1] of [1, 2]. Longest first."""
    maximal: list[Any] = []
    for value in sorted(values, key=len, reverse=True):
        if not any(is_part(value, other) for other in maximal):
            maximal.append(value)
    return maximal


def as_successful(call: Call, result: Any) -> Call:
    """Turn a failed call that reveals something about the state into one that succeeded with this result."""
    return msgspec.structs.replace(call, status=OK, result=result)
