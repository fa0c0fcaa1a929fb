"""Models of collections and counters.

The elements of a `set` are independent, so it is checked element by element, unless it has a `read`. Then it is one
object, like a `set-full` or a `list`. The other sets and counters allow reads to lag, so they have no sequential
specification.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Any, Final

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import JsonFloat, parse_reported_change
from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.models.declaration import IMPOSSIBLE, UNKNOWN, Model, Sentinel, as_successful, keep_maximal
from splitbrain.checkers.models.deferred import create_checker, create_linearizability, import_checkers, import_rule
from splitbrain.history.header import Header
from splitbrain.history.operations import FAIL


def _step_take(state: tuple[Any, ...], call: Call, end: int) -> Any:
    """Remove the element at `end`, which is 0 or -1. A result of null means "empty", even if a null was inserted."""
    if call.result is None:
        return IMPOSSIBLE if state else state
    if not state:
        return IMPOSSIBLE
    if call.result is not UNKNOWN and call.result != state[end]:
        return IMPOSSIBLE
    return state[1:] if end == 0 else state[:-1]


def _declare_sequence(name: str, *, put: str, take: str, removes: str, summary: str, **fields: Any) -> Model:
    """Declare a queue or a stack, depending on whether a take removes the oldest or the newest element.

    `fields` are further fields of `Model`.
    """
    end = 0 if removes == "oldest" else -1

    def step(state: tuple[Any, ...], call: Call) -> Any:
        if call.f == put:
            return (*state, call.argument)
        return _step_take(state, call, end)

    def interpret(call: Call, _: Header) -> Call | None:
        """Drop failed calls, except for a take that found the object empty."""
        if call.status != FAIL:
            return call
        if call.f == take and call.error == "empty":
            return as_successful(call, None)
        return None

    return Model(
        name=name,
        fs=(put, take),
        step=step,
        initial=lambda value: value or (),
        is_read_only=lambda call: call.f == take and call.result is None,
        interpret=interpret,
        describe_state=lambda state: format_value(state) if state else "empty",
        removes=removes,
        summary=f"{summary}: {put}, {take} (null, or the error empty, if it is empty)",
        has_stateless_processes=True,
        **fields,
    )


def _choose_queue_checkers(header: Header, _: Collection[str]) -> list[Checker]:
    """Built-in workloads drain their queues, which reveals losses. Other histories are only checked for order."""
    checkers = [create_linearizability(header)]
    if header.workload:
        checkers.append(create_checker("datatypes.total_queue:ExactlyOnce"))
    return checkers


QUEUE: Final = _declare_sequence(
    "queue",
    put="enqueue",
    take="dequeue",
    removes="oldest",
    fast_rule=import_rule("datatypes.queue:decide"),
    checkers=_choose_queue_checkers,
    summary="first in, first out",
    cost="O(n log n) for unambiguous elements; else search",
    source="Lee, Mathur, OOPSLA 2025; Abdulla et al., PLDI 2025",
)
STACK: Final = _declare_sequence(
    "stack",
    put="push",
    take="pop",
    removes="newest",
    summary="last in, first out",
)
TOTAL_QUEUE: Final = Model(
    name="total-queue",
    fs=("enqueue", "dequeue", "drain"),
    checkers=import_checkers("datatypes.total_queue:AtLeastOnce"),
    summary="at-least-once delivery, in any order: enqueue, dequeue, drain (a list)",
    begins_empty=True,
    has_stateless_processes=True,
)


def _step_set(present: bool, call: Call) -> Any:
    """The state is whether one element is in the set. An add or remove may report whether it changed that."""
    if call.f == "contains":
        return present if call.result == present else IMPOSSIBLE
    present_after = call.f == "add"
    reported_change = parse_reported_change(call.argument, call.result)
    if reported_change is not None and reported_change != (present != present_after):
        return IMPOSSIBLE
    return present_after


def _choose_set_checkers(header: Header, functions: Collection[str]) -> list[Checker]:
    """A grow-only set that is read as a whole is checked as a `set-full`."""
    if set(functions) <= {"add", "read"}:
        return [create_checker("datatypes.grow_only:SetFull")]
    return [create_linearizability(header)]


def _step_whole_set(state: frozenset[Any], call: Call) -> Any:
    if call.f != "read":
        is_present = _step_set(call.argument in state, call)
        if is_present is IMPOSSIBLE:
            return IMPOSSIBLE
        return state | {call.argument} if is_present else state - {call.argument}
    elements = call.result or ()
    if len(elements) != len(state):  # also rejects a read that shows an element twice
        return IMPOSSIBLE
    return state if state == frozenset(elements) else IMPOSSIBLE


_UNSEEN: Final = Sentinel("what no read has seen")
READS_MAX: Final = 16
"""With more mutually contradictory reads than this, canonicalizing costs too much and is skipped."""


def _canonicalize_sets(calls: Sequence[Call]) -> Callable[[Any], Any]:
    """Merge all sets that are not a subset of any read, keeping the elements whose presence an add reports."""
    reads = {frozenset(call.result or ()) for call in calls if call.f == "read"}
    largest_reads = keep_maximal(reads, frozenset.issubset)
    if len(largest_reads) > READS_MAX:
        return lambda state: state
    reported = {
        call.argument
        for call in calls
        if call.f == "add" and parse_reported_change(call.argument, call.result) is not None
    }
    unseen = frozenset([_UNSEEN])

    def canonicalize(state: frozenset[Any]) -> frozenset[Any]:
        if any(state <= read for read in largest_reads):
            return state
        return unseen | (state & reported)

    return canonicalize


def _canonicalize_logs(calls: Sequence[Call]) -> Callable[[Any], Any]:
    """Merge all logs that are not a prefix of any read, since no read can match them after any append."""
    reads = {tuple(call.result or ()) for call in calls if call.f == "read"}
    longest_reads = keep_maximal(reads, lambda read, other: read == other[: len(read)])
    if len(longest_reads) > READS_MAX:
        return lambda state: state

    def canonicalize(state: tuple[Any, ...]) -> tuple[Any, ...]:
        if any(state == read[: len(state)] for read in longest_reads):
            return state
        return (_UNSEEN,)

    return canonicalize


def _step_log(state: tuple[Any, ...], call: Call) -> Any:
    if call.f == "append":
        return (*state, call.argument)
    elements = call.result or ()
    return state if state == elements else IMPOSSIBLE


SET_FULL: Final = Model(
    name="set-full",
    fs=("add", "read"),
    step=_step_whole_set,
    initial=lambda value: frozenset(value or ()),
    is_read_only=lambda call: call.f == "read" or parse_reported_change(call.argument, call.result) is False,
    canonicalize=_canonicalize_sets,
    fast_rule=import_rule("datatypes.grow_only:decide_set"),
    checkers=import_checkers("datatypes.grow_only:SetFull"),
    summary="a grow-only set; every read must be complete: add, read",
    synonyms=("grow-set",),
    has_stateless_processes=True,
)
SET: Final = Model(
    name="set",
    fs=("add", "remove", "contains"),
    step=_step_set,
    initial=False,
    key=lambda call: (call.key, call.argument),
    is_read_only=lambda call: call.f == "contains" or parse_reported_change(call.argument, call.result) is False,
    describe_state=lambda state: "in the set" if state else "not in the set",
    fast_rule=import_rule("datatypes.set_members:decide"),
    checkers=_choose_set_checkers,
    summary="a linearizable set: add, remove, contains, read; with only add and read, as set-full",
    cost="O(n log n) for elements added and removed once; else search",
    source="Abdulla et al., PLDI 2025",
    has_stateless_processes=True,
    extensions=(
        SET_FULL,
        Model(
            name="set",
            fs=("add", "remove", "contains", "read"),
            step=_step_whole_set,
            initial=SET_FULL.initial,
            is_read_only=lambda call: call.f == "contains" or SET_FULL.is_read_only(call),
        ),
    ),
)
SET_FINAL: Final = Model(
    name="set-final",
    fs=SET_FULL.fs,
    checkers=import_checkers("datatypes.final_set:FinalSet"),
    summary="a grow-only set; only the final reads, or else the last read, are checked: add, read",
    begins_empty=True,
    has_stateless_processes=True,
)
EVENTUAL_SET: Final = Model(
    name="eventual-set",
    fs=SET_FULL.fs,
    checkers=import_checkers("eventual.checker:Eventual"),
    summary="an eventually consistent grow-only set; final reads must be complete on every node: add, read",
    has_stateless_processes=True,
)
LIST: Final = Model(
    name="list",
    fs=("append", "read"),
    step=_step_log,
    initial=lambda value: value or (),
    is_read_only=lambda call: call.f == "read",
    canonicalize=_canonicalize_logs,
    fast_rule=import_rule("datatypes.grow_only:decide_list"),
    checkers=import_checkers("datatypes.grow_only:AppendOnly"),
    summary="an append-only list, read as a whole: append, read",
    synonyms=("log",),
    has_stateless_processes=True,
)


def _step_counter(state: int, call: Call) -> Any:
    """An increment may return the new count. The result of an add is ignored."""
    if call.f == "read":
        return state if _to_number(call.result or 0) == state else IMPOSSIBLE
    state += call.argument or 0
    has_number = call.f == "increment" and call.result is not UNKNOWN and call.result is not None
    if has_number and _to_number(call.result) != state:
        return IMPOSSIBLE
    return state


def _to_number(value: Any) -> Any:
    """Unfreeze a float, so that 1.0 equals a sum of 1."""
    return float(value) if isinstance(value, JsonFloat) else value


def _explain_fractions(initial: Any, calls: Sequence[Call]) -> str:
    """Sums of fractions depend on how a system rounds: 0.1 and 0.2 are 0.3 in decimals, and a little more in binary."""
    amounts = [initial, *(call.argument for call in calls if call.f != "read")]
    if any(isinstance(amount, float) and not amount.is_integer() for amount in amounts):
        return "A counter has fractions, whose sum depends on how the system rounds"
    return ""


def _choose_counter_checkers(header: Header, functions: Collection[str]) -> list[Checker]:
    """The checker `counter` is specific to increments."""
    if "add" in functions:
        return [create_linearizability(header)]
    return [create_checker("datatypes.counter:LinearizableCounter")]


COUNTER: Final = Model(
    name="counter",
    fs=("increment", "add", "read"),
    untouched=0,
    step=_step_counter,
    initial=lambda value: value or 0,
    is_read_only=lambda call: call.f == "read",
    explain_undecidable=_explain_fractions,
    fast_rule=import_rule("datatypes.counter:decide"),
    checkers=_choose_counter_checkers,
    summary="a counter: increment (returns the new value), add (any amount), read",
    cost="O(n log k) for adds of one amount; else search",
    source="credits; Lee, Mathur 2025",
    has_stateless_processes=True,
)
COUNTER_BOUNDS: Final = Model(
    name="counter-bounds",
    fs=COUNTER.fs,
    untouched=0,
    checkers=import_checkers("datatypes.counter:CounterBounds"),
    summary="a counter; reads must lie within its lower and upper bounds: add, read",
    has_stateless_processes=True,
)
EVENTUAL_COUNTER: Final = Model(
    name="eventual-counter",
    fs=COUNTER.fs,
    untouched=0,
    checkers=import_checkers("eventual.checker:Eventual"),
    summary="an eventually consistent counter; final reads must return the sum: add, read",
    has_stateless_processes=True,
)
UNIQUE_IDS: Final = Model(
    name="unique-ids",
    fs=("generate",),
    checkers=import_checkers("datatypes.unique_ids:UniqueIds"),
    summary="a generator of unique IDs: generate",
    begins_empty=True,
    has_stateless_processes=True,
)
