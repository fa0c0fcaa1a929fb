"""Models of collections and counters.

The elements of a `set` are independent, so it is judged element by element. A `grow-set` or `log` is read as a whole
and is one object.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Final

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.datatypes.model import IMPOSSIBLE, UNKNOWN, Model, Sentinel, keep_maximal, observation
from splitbrain.checkers.json_values import Decimal, changed
from splitbrain.checkers.wording import format_value
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.operations import FAIL


def _remove_at(call: Call, state: tuple[Any, ...], end: int) -> Any:
    """Remove an element at one end. A result of null always means that there was none, even if a null was put in."""
    if call.result is None:
        return IMPOSSIBLE if state else state
    if not state or (call.result is not UNKNOWN and call.result != state[end]):
        return IMPOSSIBLE
    return state[1:] if end == 0 else state[:-1]


def _declare_sequence(name: str, put: str, take: str, removes: str, summary: str) -> Model:
    """Declare a queue or a stack, depending on whether a take removes the oldest or the newest element."""
    end = 0 if removes == "oldest" else -1

    def interpret(call: Call, _: Header) -> Call | None:
        """Drop failed calls, except for a take that found the object empty."""
        if call.status != FAIL:
            return call
        return observation(call, None) if (call.f, call.error) == (take, "empty") else None

    return Model(
        name,
        (put, take),
        lambda state, call: (*state, call.argument) if call.f == put else _remove_at(call, state, end),
        initial=lambda value: value or (),
        is_read_only=lambda call: call.f == take and call.result is None,
        interpret=interpret,
        describe_state=lambda state: format_value(state) if state else "empty",
        removes=removes,
        summary=f"{summary}: {put}, {take} (null, or error empty: nothing there)",
    )


QUEUE: Final = replace(
    _declare_sequence("queue", "enqueue", "dequeue", "oldest", "first in, first out"),
    cost="O(n log n) for unambiguous elements; else search",
    source="Lee, Mathur, OOPSLA 2025; Abdulla et al., PLDI 2025",
)
STACK: Final = replace(
    _declare_sequence("stack", "push", "pop", "newest", "last in, first out"),
    cost="O(n log n) typical, O(n²) at worst; else search",
    source="Lee, Mathur, OOPSLA 2025",
)


def _step_set(state: bool, call: Call) -> Any:
    """State: whether the element is in. An add or remove that returns true or false says whether it changed that."""
    if call.f == "contains":
        return state if call.result == state else IMPOSSIBLE
    adds = call.f == "add"
    has_changed = changed(call.argument, call.result)
    return adds if has_changed is None or has_changed == (state != adds) else IMPOSSIBLE


SET: Final = Model(
    "set",
    ("add", "remove", "contains"),
    _step_set,
    initial=False,
    key=lambda call: (call.key, call.argument),
    is_read_only=lambda call: call.f == "contains" or changed(call.argument, call.result) is False,
    describe_state=lambda state: "in the set" if state else "not in the set",
    summary="elements one by one: add, remove, contains",
    cost="O(n) for elements added and removed once; else search",
    source="Abdulla et al., PLDI 2025",
)


def _step_grow_set(state: frozenset[Any], call: Call) -> Any:
    if call.f == "add":
        has_changed = changed(call.argument, call.result)
        return state | {call.argument} if has_changed in (None, call.argument not in state) else IMPOSSIBLE
    elements = call.result or ()
    return state if len(elements) == len(state) and state == frozenset(elements) else IMPOSSIBLE


_UNSEEN: Final = Sentinel("what no read has seen")
READS_MAX: Final = 16
"""With more mutually contradictory reads than this, canonicalizing costs too much and is skipped."""


def _canonicalize_sets(calls: Sequence[Call]) -> Callable[[Any], Any]:
    """Merge all sets that are not a subset of any read, keeping the elements whose presence an add reports."""
    reads = {frozenset(call.result or ()) for call in calls if call.f == "read"}
    greatest = keep_maximal(reads, frozenset.issubset)
    answered = {call.argument for call in calls if call.f == "add" and changed(call.argument, call.result) is not None}
    unseen = frozenset([_UNSEEN])
    if len(greatest) > READS_MAX:
        return lambda state: state
    return lambda state: state if any(state <= read for read in greatest) else unseen | (state & answered)


def _canonicalize_logs(calls: Sequence[Call]) -> Callable[[Any], Any]:
    """Merge all logs that are not a prefix of any read, since no read can match them after any append."""
    reads = {tuple(call.result or ()) for call in calls if call.f == "read"}
    longest = keep_maximal(reads, lambda read, other: read == other[: len(read)])
    if len(longest) > READS_MAX:
        return lambda state: state
    return lambda state: state if any(state == read[: len(state)] for read in longest) else (_UNSEEN,)


def _step_log(state: tuple[Any, ...], call: Call) -> Any:
    if call.f == "append":
        return (*state, call.argument)
    return state if state == (call.result or ()) else IMPOSSIBLE


GROW_SET: Final = Model(
    "grow-set",
    ("add", "read"),
    _step_grow_set,
    initial=lambda value: frozenset(value or ()),
    is_read_only=lambda call: call.f == "read" or changed(call.argument, call.result) is False,
    canonicalize=_canonicalize_sets,
    summary="elements are added, the whole is read: add, read",
    cost="O(size of reads + n log n)",
    source="nested reads and a sweep by rank",
)
LOG: Final = Model(
    "log",
    ("append", "read"),
    _step_log,
    initial=lambda value: value or (),
    is_read_only=lambda call: call.f == "read",
    canonicalize=_canonicalize_logs,
    summary="elements are appended, the whole is read: append, read",
    cost="O(size of reads + n log n)",
    source="nested reads and a sweep by rank",
)


def _step_counter(state: int, call: Call) -> Any:
    """An increment may return the new count. The result of an add is ignored."""
    if call.f == "read":
        return state if _number(call.result or 0) == state else IMPOSSIBLE
    state += call.argument or 0
    has_number = call.f == "increment" and call.result is not UNKNOWN and call.result is not None
    return IMPOSSIBLE if has_number and _number(call.result) != state else state


def _number(value: Any) -> Any:
    """Unfreeze a float, so that 1.0 equals a sum of 1."""
    return float(value) if isinstance(value, Decimal) else value


def _explain_fractions(initial: Any, calls: Sequence[Call]) -> str:
    """Sums of fractions depend on how a system rounds: 0.1 and 0.2 are 0.3 in decimals, and a little more in binary."""
    amounts = [initial, *(call.argument for call in calls if call.f != "read")]
    has_fractions = any(isinstance(amount, float) and not amount.is_integer() for amount in amounts)
    return "A counter has fractions, whose sum depends on how the system rounds" if has_fractions else ""


COUNTER: Final = Model(
    "counter",
    ("increment", "add", "read"),
    _step_counter,
    initial=lambda value: value or 0,
    is_read_only=lambda call: call.f == "read",
    explain_undecidable=_explain_fractions,
    summary="a number: increment (returns it), add any amount, read",
    cost="O(n log k) for adds of one amount; else search",
    source="credits; Lee, Mathur 2025",
)
