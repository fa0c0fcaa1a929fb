"""Models of registers, strings by key, and locks.

The linearizability checker decides `register`, `cas-register` and `mutex` by faster rules of its own. These models say
the same, and tests compare the two.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from math import inf
from typing import Any, Final

import msgspec

from splitbrain.checkers.datatypes.calls import Call
from splitbrain.checkers.datatypes.model import IMPOSSIBLE, UNKNOWN, Model, Sentinel, keep_maximal
from splitbrain.checkers.wording import format_value
from splitbrain.harness.history.header import Header
from splitbrain.harness.history.operations import FAIL

_READS: Final = ("read", "r")
ANSWERS_MAX: Final = 16
"""With more mutually contradictory answers than this, canonicalizing costs too much and is skipped."""


def _step_register(state: Any, call: Call) -> Any:
    if call.f == "read":
        return state if call.result == state else IMPOSSIBLE
    if call.f == "write":
        return call.argument
    old, new = call.argument[:2]
    if call.status == FAIL:
        refused = old != state and (len(call.result) < 3 or call.result[2] == state)
        return state if refused else IMPOSSIBLE
    return new if old == state else IMPOSSIBLE


def _interpret_failure(call: Call, header: Header) -> Call | None:
    """Interpret a failed compare-and-set as the header says."""
    if call.status != FAIL:
        return call
    if call.f != "cas" or not header.is_mismatch(call.error):
        return None
    has_value = isinstance(call.result, tuple) and len(call.result) == 3 and header.fail_cas == "returned"
    return msgspec.structs.replace(call, result=call.result if has_value else ())


def _is_read_only(call: Call) -> bool:
    return call.f == "read" or call.status == FAIL


def _describe_register_call(call: Call) -> str:
    if call.f == "read":
        return f"read {format_value(call.result)}"
    if call.f == "write":
        return f"wrote {format_value(call.argument)}"
    refused = "was refused a change from" if call.status == FAIL else "changed"
    return f"{refused} {format_value(call.argument[0])} into {format_value(call.argument[1])}"


REGISTER: Final = Model(
    "register",
    ("read", "write", "cas"),
    _step_register,
    initial=lambda value: value,
    is_read_only=_is_read_only,
    interpret=_interpret_failure,
    describe_call=_describe_register_call,
    summary="one value by key: read, write, cas",
    cost="O(n log n) for unambiguous values; else search",
    source="Gibbons, Korach, SIAM J. Comput. 1997",
)
CAS_REGISTER: Final = replace(
    REGISTER,
    name="cas-register",
    summary="one value by key: read, write, cas; a failed cas can be an observation (--fail-cas)",
    cost="O(n log n) for unambiguous values; else search",
    source="Gibbons, Korach 1997; Lowe, CCPE 2017",
)


# ── several registers at a time ──────────────────────────────────────────────────────────────────────────────────────


def _step_transaction(state: Any, call: Call) -> Any:
    """State: ((name, value), ...) by name; a name that is not there has never been written, and reads as null."""
    held = dict(state)
    for f, name, value in call.argument if call.result is UNKNOWN else call.result:
        if f not in _READS:
            held[name] = value
        elif call.result is not UNKNOWN and held.get(name) != value:
            return IMPOSSIBLE
    return tuple(sorted(held.items(), key=lambda item: str(item[0])))


_UNSEEN: Final = Sentinel("a value that no read has seen")


def _canonicalize_registers(calls: Sequence[Call]) -> Callable[[Any], Any]:
    """Merge all values of a register that no read returned."""
    parts = [part for call in calls if call.result is not UNKNOWN for part in call.result]
    seen = {(name, value) for f, name, value in parts if f in _READS}
    return lambda state: tuple((name, value if (name, value) in seen else _UNSEEN) for name, value in state)


def _only_reads(call: Call) -> bool:
    return all(f in _READS for f, _, _ in call.argument)


def _describe_transaction(call: Call) -> str:
    parts = call.argument if call.result is UNKNOWN else call.result
    return " and ".join(
        f"{'read' if f in _READS else 'wrote'} {name} = {format_value(value)}" for f, name, value in parts
    )


MULTI_REGISTER: Final = Model(
    "multi-register",
    ("txn",),
    _step_transaction,
    initial=lambda value: tuple(value or ()),
    key=lambda _: None,
    is_read_only=_only_reads,
    canonicalize=_canonicalize_registers,
    describe_call=_describe_transaction,
    describe_state=lambda state: ", ".join(f"{name} = {format_value(value)}" for name, value in state),
    summary="several registers, read and written together in a txn",
    cost="search",
    source="Lowe, CCPE 2017",
)


# ── strings by key ───────────────────────────────────────────────────────────────────────────────────────────────────


def _step_kv(state: Any, call: Call) -> Any:
    if call.f == "get":
        return state if _string(call.result) == state else IMPOSSIBLE
    if call.f == "delete":
        return ""
    if call.f == "put":
        return _string(call.argument)
    return state + call.argument if isinstance(state, str) else IMPOSSIBLE  # nothing can be added to a number


def _interpret_kv(call: Call, _: Header) -> Call | None:
    if call.f == "append" and not isinstance(call.argument, str):
        raise ValueError("wanted a string to add at the end")
    return None if call.status == FAIL else call


def _string(value: Any) -> Any:
    """Treat null as the empty string."""
    return "" if value is None else value


def _canonicalize_strings(calls: Sequence[Call]) -> Callable[[Any], Any]:
    """Merge all strings that are not a prefix of any answer, since no get can match them after any append."""
    answers = {_string(call.result) for call in calls if call.f == "get"}
    strings = (answer for answer in answers if isinstance(answer, str))
    longest = keep_maximal(strings, lambda answer, other: other.startswith(answer))
    if len(longest) > ANSWERS_MAX:
        return lambda state: state
    unseen = "?" * (1 + max(map(len, longest), default=0))
    return lambda state: (
        state if not isinstance(state, str) or any(other.startswith(state) for other in longest) else unseen
    )


KV: Final = Model(
    "kv",
    ("put", "append", "delete", "get"),
    _step_kv,
    initial=_string,
    interpret=_interpret_kv,
    is_read_only=lambda call: call.f == "get",
    canonicalize=_canonicalize_strings,
    summary="strings by key: put, append, delete, get",
    cost="key by key; search",
    source="Horn, Kroening, FORTE 2015; Lowe, CCPE 2017",
)


# ── locks ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def _step_mutex(state: Any, call: Call) -> Any:
    if call.f == "acquire":
        return IMPOSSIBLE if state else True
    return False if state else IMPOSSIBLE


MUTEX: Final = Model(
    "mutex",
    ("acquire", "release"),
    _step_mutex,
    initial=False,
    describe_state=lambda state: "held" if state else "free",
    summary="a lock: acquire, release",
    cost="O(n log n)",
    source="sections as zones: Gibbons, Korach 1997",
)


_UNKNOWN: Final = "a token that no client received"
_REFUSALS: Final = (("acquire", "held"), ("release", "not-holder"))
"""Failures that reveal the state of a lock."""


def _step_fenced_lock(state: Any, call: Call) -> Any:
    """State: (token of the holder or None, greatest token so far); an unknown token cannot be released."""
    held, greatest = state
    if call.status == FAIL:
        fits = held is not None if call.f == "acquire" else held != call.argument
        return state if fits else IMPOSSIBLE
    if call.f == "release":
        return (None, greatest) if held == call.argument and held is not None else IMPOSSIBLE
    if held is not None:
        return IMPOSSIBLE
    if call.result is UNKNOWN:
        return (_UNKNOWN, greatest)
    return (call.result, call.result) if call.result > greatest else IMPOSSIBLE


def _describe_lock(state: Any) -> str:
    held, _ = state
    if held is None:
        return "free"
    return "held with an unknown token" if held == _UNKNOWN else f"held with token {format_value(held)}"


FENCED_LOCK: Final = Model(
    "fenced-lock",
    ("acquire", "release"),
    _step_fenced_lock,
    initial=(None, -inf),
    is_read_only=lambda call: call.status == FAIL,
    interpret=lambda call, _: call if call.status != FAIL or (call.f, call.error) in _REFUSALS else None,
    describe_state=_describe_lock,
    summary="a lock whose acquire returns a growing token, which its release gives back",
    cost="search; O(n log n) with the checker fenced-lock",
    source="Lowe, CCPE 2017",
)
