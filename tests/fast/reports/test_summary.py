"""The wording that all reports share."""

from __future__ import annotations

import msgspec
import pytest

from splitbrain.reports.counterexample import build_counterexample
from splitbrain.reports.counterexample.sources import CounterexampleSources
from splitbrain.reports.summary import (
    describe_outcomes,
    format_fault_name,
    list_facts,
    summarize_faults,
    summarize_verdict,
)
from splitbrain.verdicts.anomalies import count_anomalies, list_anomalies, sort_worst_first
from tests.support.synthetic_runs import FAULTS, Anomaly, Counts, Verdict, result_of, stale_history


def verdict(checker: str, answer: str, *anomalies: Anomaly, **more: object) -> Verdict:
    return msgspec.convert({"checker": checker, "answer": answer, **more, "anomalies": list(anomalies)}, Verdict)


def anomaly(sentence: str) -> Anomaly:
    return Anomaly("n", "g", sentence)


def test_failing_checkers_come_first_and_equal_results_keep_their_order() -> None:
    verdicts = (verdict("a", "valid"), verdict("b", "invalid"), verdict("c", "unknown"), verdict("d", "invalid"))
    assert [entry.checker for entry in sort_worst_first(verdicts)] == ["b", "d", "c", "a"]


def test_anomalies_are_numbered_over_the_whole_run_parts_included() -> None:
    inner = verdict("inner", "invalid", anomaly("second"))
    outer = msgspec.structs.replace(verdict("outer", "invalid"), parts=(verdict("fine", "valid"), inner))
    history = stale_history()
    result = result_of(history, verdicts=(verdict("first", "invalid", anomaly("first")), outer))
    numbered = [
        (finding.number, finding.verdict.checker, finding.anomaly.sentence) for finding in list_anomalies(result)
    ]
    assert numbered == [(1, "first", "first"), (2, "inner", "second")]


def test_the_true_number_of_anomalies_may_exceed_what_is_stored() -> None:
    assert count_anomalies(verdict("c", "invalid", anomaly("s"), counts={"anomalies": 5000})) == 5000
    assert count_anomalies(verdict("c", "invalid", anomaly("s"))) == 1


def test_unknown_facts_are_omitted() -> None:
    history = stale_history()
    assert list_facts(result_of(history)) == ["seed 8842", "41.3 s"]
    assert list_facts(result_of(history, plan={}, duration_ns=0)) == []


def test_operations_that_never_returned_are_counted_separately() -> None:
    some_pending = result_of(stale_history(), counts=Counts(operations=10, ok=5, fail=2, info=1, running=2))
    assert describe_outcomes(some_pending) == "5 ok, 2 failed, 1 indeterminate, 2 never returned"
    none_pending = result_of(stale_history(), counts=Counts(operations=8, ok=5, fail=2, info=1))
    assert describe_outcomes(none_pending) == "5 ok, 2 failed, 1 indeterminate"


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        ((), "no faults"),
        (FAULTS[:1], "1 fault, verified"),
        (FAULTS[:2], "2 faults, all verified"),
        (FAULTS, "3 faults, 1 unverified: pause-1 (pause)"),
        (FAULTS[2:] * 5, "5 faults, 5 unverified: pause-1 (pause), pause-1 (pause), pause-1 (pause) and 2 more"),
    ],
)
def test_unverified_faults_are_named(faults: tuple, expected: str) -> None:
    assert summarize_faults(result_of(stale_history(), faults=faults)) == expected


def test_a_fault_is_labelled_by_its_shape_or_else_by_its_nodes() -> None:
    assert format_fault_name(FAULTS[0]) == "partition n1 n2 | n3 n4 n5"
    assert format_fault_name(msgspec.structs.replace(FAULTS[0], detail="")) == "partition n1 n2"


def test_an_undecided_checker_says_why() -> None:
    undecided = verdict("c", "unknown", summary="Of 50 keys.", reason="the budget is spent")
    assert summarize_verdict(undecided) == "the budget is spent"
    assert summarize_verdict(verdict("c", "valid", summary="All well.", reason="ignored")) == "All well."


def test_a_run_without_operations_or_faults_has_no_duration() -> None:
    counts = Counts(operations=0, ok=0, fail=0, info=0)
    never_started = result_of(stale_history(), counts=counts, faults=(), duration_ns=52_000)
    assert list_facts(never_started) == ["seed 8842"]


def test_a_violation_says_that_its_run_was_interrupted() -> None:
    result = result_of(stale_history(), outcome="violation", interrupted=True)
    [warning] = build_counterexample(result, CounterexampleSources()).warnings
    assert "interrupted" in warning
