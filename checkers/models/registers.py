"""Models of registers and of key-value strings.

The linearizability checker checks a `register` in columns, with specialized rules. The model defines the same
behaviour, and tests compare the two.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

import msgspec

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.protocol import Checker
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.models.declaration import IMPOSSIBLE, UNKNOWN, Model, Sentinel, describe_call, keep_maximal
from splitbrain.checkers.models.deferred import create_checker, create_linearizability, import_checkers
from splitbrain.history.header import Header
from splitbrain.history.operations import FAIL

_READS: Final = ("read", "r")
RESPONSES_MAX: Final = 16
"""With more mutually contradictory responses than this, canonicalizing costs too much and is skipped."""


def _step_register(state: Any, call: Call) -> Any:
    if call.f == "read":
        return state if call.result == state else IMPOSSIBLE
    if call.f == "write":
        return call.argument
    expected, new = call.argument[:2]
    if call.status != FAIL:
        return new if expected == state else IMPOSSIBLE

    # A failed compare-and-set saw a value other than the expected one. Its result is () or (expected, new, value seen).
    if expected == state:
        return IMPOSSIBLE
    if len(call.result) >= 3 and call.result[2] != state:
        return IMPOSSIBLE
    return state


def _interpret_failure(call: Call, header: Header) -> Call | None:
    """Drop failed calls, except for a compare-and-set whose error, according to the header, means a mismatch."""
    if call.status != FAIL:
        return call
    if call.f != "cas" or not header.is_mismatch(call.error):
        return None
    reports_value_seen = header.fail_cas == "returned" and isinstance(call.result, tuple) and len(call.result) == 3
    result = call.result if reports_value_seen else ()
    return msgspec.structs.replace(call, result=result)


def _is_read_only(call: Call) -> bool:
    return call.f == "read" or call.status == FAIL


def _describe_register_call(call: Call) -> str:
    if call.f == "read":
        return f"read {format_value(call.result)}"
    if call.f == "write":
        return f"wrote {format_value(call.argument)}"
    verb = "failed to change" if call.status == FAIL else "changed"
    return f"{verb} {format_value(call.argument[0])} into {format_value(call.argument[1])}"


@dataclass(frozen=True)
class _UnknownInitial:
    """An initial value that no call has observed yet: any that ends with `suffix` and is not `excluded`."""

    suffix: str = ""
    excluded: frozenset[Any] = frozenset()

    def may_be(self, value: Any) -> bool:
        has_suffix = not self.suffix or (isinstance(value, str) and value.endswith(self.suffix))
        return has_suffix and value not in self.excluded

    def append(self, text: str) -> _UnknownInitial:
        excluded = frozenset(value + text for value in self.excluded if isinstance(value, str))
        return _UnknownInitial(self.suffix + text, excluded)


def _allow_unknown_start(known: Model) -> Model:
    """Add `from_unknown` to a single-value model: the first call that reads the initial value determines it."""

    def step(state: Any, call: Call) -> Any:
        if not isinstance(state, _UnknownInitial):
            return known.step(state, call)
        if call.f == "append":
            return state.append(call.argument)
        if call.status == FAIL and not call.result:  # a failed compare-and-set that does not return the current value
            return replace(state, excluded=state.excluded | {call.argument[0]})
        if call.f == "cas":
            seen = call.result[2] if call.status == FAIL else call.argument[0]
        elif known.is_read_only(call):
            seen = known.initial(call.result)  # the state that has this value
        else:
            return known.step(None, call)  # it overwrites whatever is there
        return known.step(seen, call) if state.may_be(seen) else IMPOSSIBLE

    def describe_state(state: Any) -> str:
        return "its unknown first value" if isinstance(state, _UnknownInitial) else known.describe_state(state)

    def interpret(call: Call, header: Header) -> Call | None:
        is_indeterminate_read = call.result is UNKNOWN and known.is_read_only(call)
        return None if is_indeterminate_read else known.interpret(call, header)

    unknown = replace(
        known,
        step=step,
        initial=_UnknownInitial(),
        is_read_only=lambda _: False,  # the first read changes what is known
        interpret=interpret,
        describe_state=describe_state,
    )
    return replace(known, from_unknown=unknown)


def _choose_register_checkers(header: Header, _: Collection[str]) -> list[Checker]:
    """Without real time, sequential consistency is the strongest guarantee that can be checked."""
    if header.order == "session":
        return [create_checker("sessions:Sequential")]
    return [create_linearizability(header)]


REGISTER: Final = _allow_unknown_start(
    Model(
        name="register",
        fs=("read", "write", "cas"),
        step=_step_register,
        initial=lambda value: value,
        is_read_only=_is_read_only,
        interpret=_interpret_failure,
        describe_call=_describe_register_call,
        checkers=_choose_register_checkers,
        summary="one value per key: read, write, cas; a failed cas can be an observation (--fail-cas)",
        cost="O(n log n) for unambiguous values; else search",
        source="Gibbons, Korach, SIAM J. Comput. 1997; Lowe, CCPE 2017",
        synonyms=("cas-register",),
        has_stateless_processes=True,
    )
)
SESSION: Final = Model(
    name="session",
    fs=REGISTER.fs,
    checkers=import_checkers("sessions:Sessions"),
    summary="one value per key, checked for the four session guarantees (--sessions): read, write, cas",
    has_stateless_processes=True,
)


# ── several registers at a time ──────────────────────────────────────────────────────────────────────────────────────


def _list_micro_ops(call: Call) -> Any:
    """Return a transaction's micro-operations (f, name, value), with the values read, if it has a result."""
    return call.argument if call.result is UNKNOWN else call.result


def _step_transaction(state: Any, call: Call) -> Any:
    """The state is ((name, value), ...), sorted by name. A register that was never written reads as null."""
    registers = dict(state)
    for f, name, value in _list_micro_ops(call):
        if f not in _READS:
            registers[name] = value
        elif call.result is not UNKNOWN and registers.get(name) != value:
            return IMPOSSIBLE
    return tuple(sorted(registers.items(), key=lambda item: str(item[0])))


_UNSEEN: Final = Sentinel("a value that no read has seen")


def _canonicalize_registers(calls: Sequence[Call]) -> Callable[[Any], Any]:
    """Merge all values of a register that no read returned."""
    micro_ops = [micro_op for call in calls if call.result is not UNKNOWN for micro_op in call.result]
    seen = {(name, value) for f, name, value in micro_ops if f in _READS}

    def canonicalize(state: Any) -> Any:
        return tuple((name, value if (name, value) in seen else _UNSEEN) for name, value in state)

    return canonicalize


def _has_only_reads(call: Call) -> bool:
    return all(f in _READS for f, _, _ in call.argument)


def _describe_transaction(call: Call) -> str:
    phrases = []
    for f, name, value in _list_micro_ops(call):
        verb = "read" if f in _READS else "wrote"
        phrases.append(f"{verb} {name} = {format_value(value)}")
    return " and ".join(phrases)


MULTI_REGISTER: Final = Model(
    name="multi-register",
    fs=("txn",),
    step=_step_transaction,
    initial=lambda value: tuple(value or ()),
    key=lambda _: None,
    is_read_only=_has_only_reads,
    canonicalize=_canonicalize_registers,
    describe_call=_describe_transaction,
    describe_state=lambda state: ", ".join(f"{name} = {format_value(value)}" for name, value in state),
    summary="several registers, read and written together in a txn",
    cost="search",
    source="Lowe, CCPE 2017",
    has_stateless_processes=True,
)


# ── values by key ────────────────────────────────────────────────────────────────────────────────────────────────────


def _step_kv(state: Any, call: Call) -> Any:
    if call.f == "get":
        return state if _null_to_empty(call.result) == state else IMPOSSIBLE
    if call.f == "delete":
        return ""
    if call.f == "put":
        return _null_to_empty(call.argument)
    if call.f == "cas":
        return _step_register(state, call)
    if not isinstance(state, str):
        return IMPOSSIBLE  # only a string can be appended to
    return state + call.argument


def _interpret_kv(call: Call, header: Header) -> Call | None:
    if call.f == "append" and not isinstance(call.argument, str):
        raise ValueError("expected a string to append")
    interpreted = _interpret_failure(call, header)
    if interpreted is None or interpreted.f != "cas":
        return interpreted
    expected, new = map(_null_to_empty, interpreted.argument)
    result = tuple(map(_null_to_empty, interpreted.result)) if interpreted.status == FAIL else interpreted.result
    return msgspec.structs.replace(interpreted, argument=(expected, new), result=result)


def _describe_kv_call(call: Call) -> str:
    if call.status == FAIL:
        return f"failed cas {format_value(call.argument)}"
    return describe_call(call)


def _null_to_empty(value: Any) -> Any:
    return "" if value is None else value


def _canonicalize_strings(calls: Sequence[Call]) -> Callable[[Any], Any]:
    """Merge all strings that are not a prefix of any response, since no call can match them after any append."""
    responses = {_null_to_empty(call.result) for call in calls if call.f == "get"}
    responses.update(call.argument[0] for call in calls if call.f == "cas")
    responses.update(call.result[2] for call in calls if call.status == FAIL and call.result)
    strings = (response for response in responses if isinstance(response, str))
    longest = keep_maximal(strings, lambda response, other: other.startswith(response))
    if len(longest) > RESPONSES_MAX:
        return lambda state: state
    unseen = "?" * (1 + max(map(len, longest), default=0))  # longer than every response, so a prefix of none

    def canonicalize(state: Any) -> Any:
        if not isinstance(state, str) or any(response.startswith(state) for response in longest):
            return state
        return unseen

    return canonicalize


KV: Final = _allow_unknown_start(
    Model(
        name="kv",
        fs=("put", "append", "delete", "get", "cas"),
        step=_step_kv,
        initial=_null_to_empty,
        interpret=_interpret_kv,
        is_read_only=lambda call: call.f == "get" or call.status == FAIL,
        describe_call=_describe_kv_call,
        canonicalize=_canonicalize_strings,
        summary="a key-value store: get, put, delete, cas, and append for strings",
        cost="per key; search",
        source="Horn, Kroening, FORTE 2015; Lowe, CCPE 2017",
        has_stateless_processes=True,
    )
)
