"""The states that the engines keep, against brute force."""

from __future__ import annotations

import pytest

from splitbrain.checkers.linearizability.depth_first import search_depth_first
from splitbrain.checkers.linearizability.frontier import list_end_states, make_whole_window
from splitbrain.checkers.linearizability.register import NEVER, NO_VALUE, READ, RegisterSteps
from splitbrain.checkers.linearizability.stale import find_possible_states
from tests.support.register_cases import cases, run_to_end

pytestmark = pytest.mark.extended


def test_no_possible_state_is_omitted() -> None:
    """A read after the last event is linearizable exactly if it returns a state that was reached."""
    for register, expected in cases("drop"):
        if not expected:
            continue
        responses = [response for response in register.response if response != NEVER]
        end = max([*register.invoke, *responses], default=0) + 1
        reached = set(list_end_states(register.steps, make_whole_window(register.steps)))
        readable = {value for value in range(len(register.values)) if has_order_with_read(register, value, end)}
        assert reached == readable
        assert readable <= set(find_possible_states(register, end))


def has_order_with_read(register: RegisterSteps, value: int, end: int) -> bool:
    read = RegisterSteps(
        key=register.key,
        initial=register.initial,
        kind=[*register.kind, READ],
        expected=[*register.expected, value],
        produced=[*register.produced, NO_VALUE],
        invoke=[*register.invoke, end],
        response=[*register.response, end + 1],
        values=register.values,
        aborted=register.aborted,
    )
    return isinstance(run_to_end(search_depth_first(read.steps)), list)
