"""The verdict, anomaly, explanation and certificate for small hand-written register histories."""

from __future__ import annotations

from typing import Any

import pytest

from splitbrain.base.errors import HistoryError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.oracle.verification import verify

Line = tuple[Any, ...]


def history_of(lines: list[Line], **header: Any) -> History:
    """Build a history from lines ([key,] process, type, f, value[, error])."""
    events = []
    for index, line in enumerate(lines):
        key = None
        fields = list(line)
        if isinstance(fields[0], str):
            key = fields.pop(0)
        process, kind, f, value, *errors = fields
        error = errors[0] if errors else None
        events.append(Op(index=index, process=process, type=kind, f=f, key=key, value=value, error=error))
    defaults = {"splitbrain": 1, "model": "cas-register", "fail_cas": "returned"}
    return History(Header(**(defaults | header)), events)


def check(lines: list[Line], **header: Any) -> Verdict:
    history = history_of(lines, **header)
    verdict = Linearizability().check(history, Budget())
    assert verify(history, verdict) == []
    return verdict


def only_anomaly(lines: list[Line], **header: Any) -> Anomaly:
    verdict = check(lines, **header)
    assert verdict.answer == "invalid"
    [anomaly] = verdict.anomalies
    assert anomaly.guarantee == "linearizability"
    assert anomaly.decisive_op in anomaly.ops
    return anomaly


def operation(process: int, f: str, value: Any, kind: str = "ok") -> list[Line]:
    """Both events of an operation that overlaps no other."""
    argument = None if f == "read" else value
    return [(process, "invoke", f, argument), (process, kind, f, value)]


def on_key(key: str, lines: list[Line]) -> list[Line]:
    return [(key, *line) for line in lines]


# ── valid histories ──────────────────────────────────────────────────────────────────────────────────────────────────


def test_an_empty_history_is_valid() -> None:
    assert check([]).answer == "valid"


def test_a_read_of_the_initial_value_is_valid() -> None:
    assert check(operation(0, "read", None)).answer == "valid"
    assert check(operation(0, "read", 7), initial=7).answer == "valid"
    assert check(operation(0, "read", None), initial=7).answer == "invalid"


def test_operations_that_overlap_may_take_effect_in_any_order() -> None:
    lines = [(0, "invoke", "write", 1), (1, "invoke", "write", 2), (0, "ok", "write", 1), (1, "ok", "write", 2)]
    assert check(lines + operation(2, "read", 1)).answer == "valid"
    assert check(lines + operation(2, "read", 2)).answer == "valid"


def test_an_indeterminate_write_may_take_effect_much_later() -> None:
    lines = operation(0, "write", 1) + operation(1, "write", 2, "info") + operation(2, "read", 1)
    assert check(lines + operation(2, "read", 2)).answer == "valid"
    assert check(lines).answer == "valid"


def test_an_unfinished_operation_counts_as_indeterminate() -> None:
    lines = [(0, "invoke", "write", 1), *operation(1, "read", None), *operation(1, "read", 1)]
    assert check(lines).answer == "valid"


def test_a_read_without_a_response_is_ignored() -> None:
    lines = operation(0, "write", 1) + operation(1, "read", 5, "info") + operation(2, "read", 6, "fail")
    assert check(lines).answer == "valid"


def test_the_certificate_orders_every_key_by_invocations() -> None:
    lines = on_key("x", operation(0, "write", 1) + operation(0, "read", 1))
    lines += on_key("y", [(1, "invoke", "write", 1)])
    verdict = check(lines)
    assert verdict.certificate == {"keys": [{"key": "x", "order": [0, 2]}, {"key": "y", "order": []}]}
    assert verdict.summary == "All 2 keys are linearizable."
    assert verdict.counts["keys"] == 2
    assert verdict.counts["keys_decided"] == 2
    assert verdict.counts["operations"] == 3


def test_values_are_compared_as_json_values() -> None:
    assert check(operation(0, "write", 1) + operation(1, "read", 1.0)).answer == "invalid"
    assert check(operation(0, "write", True) + operation(1, "read", 1)).answer == "invalid"
    assert check(operation(0, "write", [1, {"a": 2}]) + operation(1, "read", [1, {"a": 2}])).answer == "valid"


# ── violations and their explanations ────────────────────────────────────────────────────────────────────────────────


def test_a_stale_read_is_reported_with_the_write_that_it_missed() -> None:
    anomaly = only_anomaly(operation(0, "write", 1) + operation(1, "write", 2) + operation(2, "read", 1))
    assert anomaly.name == "stale-read"
    assert anomaly.ops == (0, 2, 4)
    assert anomaly.decisive_op == 4
    assert anomaly.before == "null"
    sentence = "p2 read 1 after p1 had written 2, but p0 had written 1 before that, and each value was written once."
    assert anomaly.sentence.startswith(sentence)


def test_a_stale_read_of_the_initial_value() -> None:
    anomaly = only_anomaly(operation(0, "write", 1) + operation(1, "read", 1) + operation(2, "read", None))
    assert anomaly.name == "stale-read"
    assert anomaly.rule == "blocks"
    assert anomaly.decisive_op == 4
    assert "p2 read null after p0 had written 1" in anomaly.sentence


def test_two_readers_that_see_two_writes_in_different_orders() -> None:
    lines = [(0, "invoke", "write", 1), (1, "invoke", "write", 2)]
    lines += operation(2, "read", 1) + operation(2, "read", 2) + operation(3, "read", 1)
    assert only_anomaly(lines).ops == (0, 1, 2, 4, 6)


def test_a_read_from_the_future() -> None:
    anomaly = only_anomaly(operation(0, "read", 1) + operation(1, "write", 1))
    assert anomaly.name == "future-read"
    assert anomaly.decisive_op == 0
    assert anomaly.sentence == "p0 read 1 before p1 began to write 1."


def test_a_read_of_an_unwritten_value_or_of_a_failed_write_is_explained() -> None:
    assert only_anomaly(operation(0, "read", 9)).sentence == "p0 read 9, but 9 was never written."
    aborted = only_anomaly(operation(0, "write", 9, "fail") + operation(1, "read", 9))
    assert aborted.name == "aborted-read"
    assert aborted.sentence == "p1 read 9, although p0's write of 9 had failed."
    changed = only_anomaly(operation(0, "cas", [3, 9], "fail") + operation(1, "read", 9))
    assert changed.name == "aborted-read"
    assert changed.rule == "unwritten-value"
    assert changed.ops == (0, 2)
    assert changed.sentence == "p1 read 9, although p0's change to 9 had failed."


def test_a_lost_update_is_two_updates_of_the_same_value() -> None:
    anomaly = only_anomaly(operation(0, "write", 1) + operation(1, "cas", [1, 2]) + operation(2, "cas", [1, 3]))
    assert anomaly.name == "lost-update"
    assert anomaly.rule == "double-cas"
    assert anomaly.ops == (0, 2, 4)
    assert anomaly.sentence.startswith("p1 changed 1 to 2 and p2 changed 1 to 3. The value was 1 only once")


def test_mutually_dependent_updates() -> None:
    lines = [(0, "invoke", "cas", [1, 2]), (1, "invoke", "cas", [2, 1]), (0, "ok", "cas", [1, 2])]
    assert only_anomaly([*lines, (1, "ok", "cas", [2, 1])]).rule == "cas-cycle"


def test_a_read_of_a_value_that_was_changed_before() -> None:
    anomaly = only_anomaly(operation(0, "write", 1) + operation(1, "cas", [1, 2]) + operation(2, "read", 1))
    assert anomaly.name == "stale-read"
    assert anomaly.rule == "chain-order"
    assert anomaly.decisive_op == 4
    assert anomaly.sentence == "p2 still read 1 after p1 had changed 1 to 2."


def test_an_indeterminate_write_that_was_seen_cannot_vanish() -> None:
    lines = operation(0, "write", 1, "info") + operation(1, "read", 1) + operation(2, "read", None)
    assert only_anomaly(lines).name == "stale-read"


def test_repeated_values_are_checked_by_search() -> None:
    lines = (
        operation(0, "write", 1)
        + operation(0, "write", 2)
        + operation(0, "write", 1)
        + operation(0, "write", 2)
        + operation(1, "read", 1)
    )
    anomaly = only_anomaly(lines)
    assert anomaly.rule == "search"
    assert anomaly.ops == (6, 8)
    assert anomaly.before == "1"
    assert anomaly.sentence == "p1 read 1 after p0 had written 2, and nothing wrote 1 in between."


def test_a_proof_by_search_is_minimal() -> None:
    lines: list[Line] = []
    for value in (3, 4, 3, 4):  # irrelevant to the violation
        lines += operation(0, "write", value) + operation(0, "read", value)
    lines += [(0, "invoke", "write", 1), (1, "invoke", "write", 2)]
    lines += operation(2, "read", 1) + operation(2, "read", 2) + operation(2, "read", 1)
    anomaly = only_anomaly(lines)
    assert anomaly.ops == (18, 20, 22)
    assert anomaly.before == "4 or 1 or 2"


# ── refused changes ──────────────────────────────────────────────────────────────────────────────────────────────────


def refused(value: list[Any], error: str = "mismatch") -> list[Line]:
    """Both events of a failed compare-and-set. `value` is [old, new], or [old, new, the state that it found]."""
    return [(5, "invoke", "cas", value[:2]), (5, "fail", "cas", value, error)]


def test_the_header_defines_the_meaning_of_a_rejection() -> None:
    lines = operation(0, "write", 1) + refused([1, 2])
    assert check(lines, fail_cas="drop").answer == "valid"
    assert check(lines, fail_cas="mismatch").answer == "invalid"
    assert check(lines, fail_cas="returned").answer == "invalid"


def test_a_rejection_for_another_reason_is_ignored() -> None:
    assert check(operation(0, "write", 1) + refused([1, 2], "not-leader: n2"), fail_cas="mismatch").answer == "valid"


def test_a_rejection_that_returns_the_state_is_a_read() -> None:
    assert check(operation(0, "write", 1) + refused([7, 2, 1])).answer == "valid"
    anomaly = only_anomaly(operation(0, "write", 1) + operation(0, "write", 3) + refused([7, 2, 1]))
    assert anomaly.name == "stale-read"
    assert anomaly.sentence.startswith("p5 found 1 after p0 had written 3")


def test_a_rejection_that_returns_the_expected_state_is_a_violation() -> None:
    anomaly = only_anomaly(operation(0, "write", 1) + refused([1, 2, 1]))
    assert anomaly.sentence == "p5 failed a CAS from 1, but the response reported 1."


# ── other models, and what is not a register ─────────────────────────────────────────────────────────────────────────


def test_a_mutex_is_held_by_one_process_at_a_time() -> None:
    right = operation(0, "acquire", None) + operation(0, "release", None) + operation(1, "acquire", None)
    assert check(right, model="mutex").answer == "valid"
    anomaly = only_anomaly(operation(0, "acquire", None) + operation(1, "acquire", None), model="mutex")
    assert anomaly.sentence.startswith("p0 and p1 both acquired the lock")


def test_an_operation_unknown_to_the_model_is_rejected() -> None:
    with pytest.raises(HistoryError, match="Event 0 calls 'append'; the model register has read, write, cas"):
        check(operation(0, "append", 1), model="register")
    with pytest.raises(HistoryError, match=r"Event 0: a cas needs \[old, new\], found 3"):
        check(operation(0, "cas", 3))


def test_the_verdict_is_unknown_for_an_unknown_model() -> None:
    verdict = Linearizability().check(history_of(operation(0, "fly", 1), model="bird"), Budget())
    assert verdict.answer == "unknown"
    assert verdict.reason.startswith(
        "This checker supports the models cas-register, counter, fenced-lock, grow-set, kv,"
    )
    assert verdict.reason.endswith("; the history's model is bird.")


def test_an_explicit_model_overrides_the_header() -> None:
    history = history_of(operation(0, "acquire", None), model="")
    assert Linearizability("mutex").check(history, Budget()).answer == "valid"


# ── budget ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_after_a_timeout_the_checker_reports_what_it_did_not_decide() -> None:
    ticks = iter(range(0, 10**15, 10**9))  # a second passes between two readings of the clock
    lines: list[Line] = []
    for key in "abcdef":
        lines += on_key(key, operation(0, "write", 1) + operation(0, "write", 1))
    verdict = Linearizability().check(history_of(lines), Budget(seconds=8.5, now_ns=lambda: next(ticks)))
    assert verdict.answer == "unknown"
    assert verdict.certificate == {}
    assert verdict.counts["keys_decided"] < 6
    assert verdict.reason.startswith("The time limit of 8.5 s was reached: ")
    assert "(2 operations, 0 of them indeterminate)" in verdict.reason


def test_a_violation_counts_even_if_another_key_times_out() -> None:
    ticks = iter([0, *[1] * 4, *[10**15] * 100])  # the time limit expires after five readings of the clock
    lines = on_key("bad", operation(0, "read", 9))
    for key in "abc":
        lines += on_key(key, operation(0, "write", 1) + operation(0, "write", 1))
    verdict = Linearizability().check(history_of(lines), Budget(seconds=1, now_ns=lambda: next(ticks)))
    assert verdict.answer == "invalid"
    assert verdict.counts["keys_decided"] == 1
    assert "1 of 4 keys were decided" in verdict.reason
