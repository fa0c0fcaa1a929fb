"""Models of locks: a `mutex` is held or free, and a `lock` also gives each holder a fencing token."""

from __future__ import annotations

from math import inf
from typing import Any, Final

from splitbrain.checkers.core.calls import Call
from splitbrain.checkers.core.json_values import JsonBool
from splitbrain.checkers.core.wording import format_value
from splitbrain.checkers.models.declaration import IMPOSSIBLE, UNKNOWN, Model
from splitbrain.checkers.models.deferred import import_checkers, import_rule
from splitbrain.history.header import Header
from splitbrain.history.operations import FAIL


def _step_mutex(held: bool, call: Call) -> Any:
    if call.status == FAIL:
        # An acquire is rejected only while the mutex is held, and the rejection leaves it so.
        return held if held else IMPOSSIBLE
    if call.f == "acquire":
        return IMPOSSIBLE if held else True
    return False if held else IMPOSSIBLE


def _interpret_mutex_failure(call: Call, _: Header) -> Call | None:
    """Leave out failed calls, except an acquire that was rejected because the mutex was held."""
    if call.status != FAIL:
        return call
    if call.f == "acquire" and call.error == "held":
        return call
    return None


MUTEX: Final = Model(
    name="mutex",
    fs=("acquire", "release"),
    step=_step_mutex,
    initial=lambda value: value in (JsonBool(True), "held"),
    is_read_only=lambda call: call.status == FAIL,
    interpret=_interpret_mutex_failure,
    describe_state=lambda state: "held" if state else "free",
    fast_rule=import_rule("datatypes.mutex:decide"),
    summary="a lock without tokens: acquire (error held: another client has it), release",
    cost="O(n log n)",
    source="greedy: acquires and releases alternate, each as late as possible",
    has_stateless_processes=True,
)


_UNKNOWN_HOLDER: Final = "a token that no client received"
_REJECTIONS: Final = (("acquire", "held"), ("release", "not-holder"))
"""Failures that reveal the state of a lock."""


def _step_fenced_lock(state: Any, call: Call) -> Any:
    """The state is (the holder's token or None, the greatest token so far)."""
    token, greatest = state
    is_held = token is not None
    if call.status == FAIL:
        if call.f == "acquire":
            return state if is_held else IMPOSSIBLE
        return state if token != call.argument else IMPOSSIBLE  # the holder's own release is never rejected
    if call.f == "release":
        if is_held and token == call.argument:
            return (None, greatest)
        return IMPOSSIBLE

    if is_held:
        return IMPOSSIBLE
    if call.result is UNKNOWN:
        return (_UNKNOWN_HOLDER, greatest)  # no client knows this token, so the lock is never released
    if call.result > greatest:
        return (call.result, call.result)
    return IMPOSSIBLE


def _interpret_lock_failure(call: Call, _: Header) -> Call | None:
    if call.status == FAIL and (call.f, call.error) not in _REJECTIONS:
        return None
    return call


def _describe_lock(state: Any) -> str:
    token, _ = state
    if token is None:
        return "free"
    if token == _UNKNOWN_HOLDER:
        return "held with an unknown token"
    return f"held with token {format_value(token)}"


LOCK: Final = Model(
    name="lock",
    fs=("acquire", "release"),
    step=_step_fenced_lock,
    initial=(None, -inf),
    is_read_only=lambda call: call.status == FAIL,
    interpret=_interpret_lock_failure,
    describe_state=_describe_lock,
    checkers=import_checkers("datatypes.fenced_lock:FencedLock"),
    summary="a lock whose fencing tokens must increase: acquire (returns the token), release (takes the token)",
    synonyms=("fenced-lock",),
)
