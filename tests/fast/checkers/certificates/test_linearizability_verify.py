"""The verifier rejects certificates that are wrong in any one way."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.oracle.registers import interleaved, random_events, random_shape
from tests.support.oracle.verification import verify


def history_of(lines: list[tuple[int, str, str, Any]]) -> History:
    events = [
        Op(index=index, process=process, type=kind, f=f, value=value)
        for index, (process, kind, f, value) in enumerate(lines)
    ]
    return History(Header(splitbrain=1, model="cas-register", fail_cas="mismatch"), events)


VALID = history_of(
    [
        (0, "invoke", "write", 1),
        (1, "invoke", "read", None),
        (0, "ok", "write", 1),
        (1, "ok", "read", None),
        (2, "invoke", "write", 2),
        (2, "info", "write", 2),
        (0, "invoke", "write", 3),
        (0, "fail", "write", 3),
        (0, "invoke", "read", None),
        (0, "ok", "read", 1),
    ]
)


def verify_order(order: Any, answer: Any = "valid") -> list[str]:
    certificate = {}
    if order is not None:
        certificate = {"keys": [{"key": None, "order": order}]}
    return verify(VALID, Verdict("linearizability", answer, certificate=certificate))


@pytest.mark.parametrize("order", [[1, 0, 8], [1, 0, 8, 4]])
def test_a_legal_order_is_confirmed_with_or_without_indeterminate_operations(order: list[int]) -> None:
    assert verify_order(order) == []


@pytest.mark.parametrize(
    ("order", "problem"),
    [
        ([0, 1, 8], "is impossible in state 1"),
        ([1, 0], "leaves out operation 8"),
        (None, "leaves out operation 0"),
        ([1, 0, 4, 8], "is impossible in state 2"),
        ([1, 0, 8, 8], "twice"),
        ([1, 0, 6, 8], "cannot have happened"),
        ([1, 0, 2, 8], "cannot have happened"),
        ([1, 4, 0, 8, 99], "cannot have happened"),
    ],
)
def test_a_wrong_order_is_rejected(order: list[int] | None, problem: str) -> None:
    [message] = verify_order(order)
    assert problem in message


def test_an_order_against_real_time_is_rejected() -> None:
    history = history_of(
        [(0, "invoke", "write", 1), (0, "ok", "write", 1), (1, "invoke", "write", 2), (1, "ok", "write", 2)]
    )
    entry = {"key": None, "order": [2, 0]}
    [message] = verify(history, Verdict("linearizability", "valid", certificate={"keys": [entry]}))
    assert message.endswith("puts operation 2 before one that had ended at event 1.")


def test_an_order_of_a_missing_key_is_rejected() -> None:
    entries = [{"key": None, "order": [1, 0, 8]}, {"key": "x", "order": []}]
    [message] = verify(VALID, Verdict("linearizability", "valid", certificate={"keys": entries}))
    assert "the history has no key" in message


def test_an_unknown_verdict_needs_no_certificate() -> None:
    assert verify_order(None, "unknown") == []


def test_an_invalid_verdict_without_an_anomaly_is_rejected() -> None:
    assert verify_order(None, "invalid") == ["it shows no anomaly."]


@pytest.mark.parametrize(
    ("rule", "ops"),
    [
        ("unwritten-value", [8]),
        ("double-cas", [8, 1]),
        ("cas-cycle", [8]),
        ("chain-order", [0, 8]),
        ("chain-order", [1, 8]),
        ("blocks", [None, 0, 0, 8]),
        ("blocks", [0, 8, 0, 8]),
        ("no-such-rule", [8]),
        ("unwritten-value", [4]),
        ("unwritten-value", [6]),
    ],
)
def test_an_anomaly_in_a_valid_history_is_rejected(rule: str, ops: list[int | None]) -> None:
    witness = tuple(index for index in ops if index is not None)
    anomaly = Anomaly(
        name="x",
        guarantee="linearizability",
        sentence="x",
        ops=witness,
        decisive_op=witness[-1],
        rule=rule,
        certificate={"ops": ops},
    )
    assert len(verify(VALID, Verdict("linearizability", "invalid", anomalies=(anomaly,)))) == 1


@pytest.mark.parametrize(("since", "until"), [(0, 9), (1, 9), (8, 9), (0, 3)])
def test_a_search_witness_in_a_valid_history_is_rejected(since: int, until: int) -> None:
    certificate = {"ops": [8], "since": since, "until": until}
    anomaly = Anomaly(
        name="x",
        guarantee="linearizability",
        sentence="x",
        ops=(8,),
        decisive_op=8,
        rule="search",
        certificate=certificate,
    )
    assert len(verify(VALID, Verdict("linearizability", "invalid", anomalies=(anomaly,)))) == 1


def test_a_verdict_without_claims_is_not_verified() -> None:
    assert verify(VALID, Verdict("statistics", "valid")) == []


def check_random_history(seed: int) -> tuple[History, Verdict]:
    random = Random(seed)
    parts = [random_events(random, random_shape(random, True, "mismatch"), None) for _ in range(40)]
    history = History(Header(splitbrain=1, model="cas-register", fail_cas="mismatch"), interleaved(random, parts))
    return history, Linearizability().check(history, Budget())


def test_no_proof_holds_once_its_operations_are_indeterminate() -> None:
    """Without responses there is no evidence, so the verifier must reject the proof."""
    weakened = 0
    for seed in range(20):
        history, verdict = check_random_history(seed)
        for anomaly in verdict.anomalies:
            alone = msgspec.structs.replace(verdict, anomalies=(anomaly,))
            assert verify(history, alone) == []
            assert len(verify(without_answers(history, anomaly), alone)) == 1
            weakened += 1
    assert weakened > 100


def without_answers(history: History, anomaly: Anomaly) -> History:
    """Make every operation on the anomaly's key indeterminate."""
    processes = {op.process for op in history.events if op.key == anomaly.key}
    events = []
    for op in history.events:
        if op.process in processes and op.type != "invoke":
            events.append(msgspec.structs.replace(op, type="info"))
        else:
            events.append(op)
    return History(history.header, events)
