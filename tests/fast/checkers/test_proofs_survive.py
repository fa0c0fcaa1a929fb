"""A violation that a checker has found counts, even if its time runs out afterwards."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from splitbrain.base import deadline
from splitbrain.checkers.core import verdict_builders
from splitbrain.checkers.core.compose import check_in_process
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import verify
from splitbrain.checkers.datatypes.final_set import FinalSet
from splitbrain.checkers.datatypes.grow_only import AppendOnly, GrowOnlyObject
from splitbrain.checkers.sessions import Sessions
from splitbrain.checkers.sessions import checker as sessions
from splitbrain.checkers.transactions import dependency_graph
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.checkers.transactions.registers import RegisterCheck
from splitbrain.history import Header, History
from splitbrain.history.op import Op

Operation = tuple[str, Any]
LOST: list[Operation] = [("add", 1), ("add", 2), ("add", 3), ("read", [])]
STALE: list[Operation] = [("write", 1), ("write", 2), ("read", 1)]
REPEATED: list[Operation] = [("txn", [[f, "x", value]]) for f, value in (("w", 1), ("w", 1), ("w", 2), ("r", 1))]
FRACTURED: list[Operation] = [
    ("txn", [["append", "x", 1], ["append", "y", 1]]),
    ("txn", [["r", "x", [1]], ["r", "y", []]]),
]


def make_history(model: str, operations: Sequence[Operation]) -> History:
    events: list[Op] = []
    for f, value in operations:
        events.append(Op(index=len(events), time=len(events), process=0, type="invoke", f=f, value=value))
        events.append(Op(index=len(events), time=len(events), process=0, type="ok", f=f, value=value))
    return History(Header(model=model), events)


@pytest.mark.parametrize(
    ("checker", "model", "operations", "owner", "step"),
    [
        (Transactions(), "rw-register", REPEATED, RegisterCheck, "check"),
        (Transactions(), "list-append", FRACTURED, dependency_graph, "sort_components"),
        (Sessions(), "session", STALE, sessions._SessionCheck, "_decide"),
        (AppendOnly(), "list", [("append", 1), ("append", 2), ("read", [])], GrowOnlyObject, "_describe_missing"),
        (FinalSet(), "set-final", LOST, verdict_builders, "record_proven"),
    ],
)
def test_a_violation_stands_if_time_runs_out_right_after_it_was_found(
    monkeypatch: pytest.MonkeyPatch, checker: Any, model: str, operations: list[Operation], owner: Any, step: str
) -> None:
    now_ns = 0
    find = getattr(owner, step)

    def find_slowly(*arguments: Any, **keywords: Any) -> Any:
        nonlocal now_ns
        found = find(*arguments, **keywords)
        now_ns = 10**15  # far past the budget
        return found

    monkeypatch.setattr(owner, step, find_slowly)
    monkeypatch.setattr(deadline, "now_ns", lambda: now_ns)
    history = make_history(model, operations)
    verdict = check_in_process(history, checker, Budget(10.0))
    assert now_ns, "the step was never reached"
    assert verdict.answer == "invalid", verdict.reason
    assert verify(history, verdict, checker) == []
