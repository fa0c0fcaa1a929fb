"""JUnit XML: how a CI server shows each outcome, and that no value breaks the file."""

from __future__ import annotations

from xml.etree import ElementTree
from xml.etree.ElementTree import Element

import pytest

from splitbrain.reports.ci.junit import render_junit
from splitbrain.reports.counterexample import CounterexampleSources, build_counterexample
from splitbrain.verdicts.verdict import Outcome
from tests.support.synthetic_runs import Anomaly, History, Result, Verdict, result_of, stale_anomaly, stale_history


def render_suite(result: Result, history: History | None = None) -> Element:
    counterexample = None
    if history is not None:
        counterexample = build_counterexample(result, CounterexampleSources(history))
    suites = ElementTree.fromstring(render_junit(result, counterexample))
    assert suites.tag == "testsuites"
    (suite,) = suites
    for name in ("tests", "failures", "errors", "skipped"):
        assert suites.get(name) == suite.get(name)
    return suite


def statuses(suite: Element) -> dict[str, str]:
    """Return the status of each test case by its name."""
    by_name = {}
    for case in suite.iter("testcase"):
        ends = [child.tag for child in case if child.tag in ("failure", "error", "skipped")]
        assert len(ends) <= 1
        by_name[case.get("name", "")] = ends[0] if ends else "passed"
    return by_name


def test_a_valid_run_passes_everywhere() -> None:
    suite = render_suite(result_of(stale_history()))
    assert statuses(suite) == dict.fromkeys(["run", "linearizability", "read-your-writes", "statistics"], "passed")
    assert [suite.get(name) for name in ("tests", "failures", "errors", "skipped")] == ["4", "0", "0", "0"]


def test_a_violated_guarantee_is_a_failure_with_its_explanation() -> None:
    history = stale_history()
    suite = render_suite(result_of(history, [stale_anomaly(history)]))
    assert statuses(suite) == {
        "run": "passed", "linearizability": "failure", "read-your-writes": "passed", "statistics": "passed",
    }  # fmt: skip
    failure = suite.find(".//failure")
    assert failure is not None
    assert failure.get("type") == "non-linearizable"
    assert failure.get("message", "").startswith("p2 read 3 after p7 had read 5")
    assert (failure.text or "").startswith("key k17: p2 read 3")


def test_with_the_history_the_failure_includes_the_counterexample() -> None:
    history = stale_history()
    failure = render_suite(result_of(history, [stale_anomaly(history)]), history).find(".//failure")
    assert failure is not None
    assert failure.text
    assert (failure.get("message") or "").startswith("Linearizability violated. p2 read 3 after p7 had read 5")
    assert "p4 writes 5 to k17" in failure.text or "p7 reads k17" in failure.text
    assert "├──" in failure.text
    assert "key k17: p2 read 3" in failure.text


@pytest.mark.parametrize("outcome", ["inconclusive", "untested", "infrastructure", "harness"])
def test_an_undecided_run_never_passes(outcome: Outcome) -> None:
    verdicts = ()
    if outcome == "inconclusive":
        verdicts = (Verdict("linearizability", "unknown", reason="time is up"),)
    suite = render_suite(result_of(stale_history(), outcome=outcome, verdicts=verdicts, reason="Of the weather."))
    assert "error" in statuses(suite).values()
    assert int(suite.get("errors", "0")) >= 1


def test_an_undecided_checker_is_an_error_with_its_reason() -> None:
    verdicts = (Verdict("c", "unknown", "of 50 keys", reason="the budget of 120 s is spent"),)
    suite = render_suite(result_of(stale_history(), outcome="inconclusive", verdicts=verdicts))
    error = suite.find(".//testcase[@name='c']/error")
    assert error is not None
    assert error.get("message") == "the budget of 120 s is spent"
    assert statuses(suite)["run"] == "passed", "the run itself finished"


def test_an_undecided_extra_checker_is_skipped() -> None:
    verdicts = (Verdict("a", "valid"), Verdict("b", "unknown", reason="it takes a search", role="advisory"))
    suite = render_suite(result_of(stale_history(), outcome="valid", verdicts=verdicts))
    assert statuses(suite) == {"run": "passed", "a": "passed", "b": "skipped"}


def test_a_composed_checker_reports_the_anomalies_that_no_part_has() -> None:
    outer = Verdict("outer", "invalid", anomalies=(Anomaly("n", "g", "s"),), parts=(Verdict("inner", "valid"),))
    suite = render_suite(result_of(stale_history(), outcome="violation", verdicts=(outer,)))
    assert statuses(suite) == {"run": "passed", "inner": "passed", "outer": "failure"}


def test_checkers_that_found_nothing_in_a_failed_run_are_skipped() -> None:
    history = stale_history()
    suite = render_suite(
        result_of(history, outcome="infrastructure", headline="The run failed.", reason="A node is gone.")
    )
    assert statuses(suite) == {
        "run": "error", "linearizability": "skipped", "read-your-writes": "skipped", "statistics": "skipped",
    }  # fmt: skip
    error = suite.find(".//error")
    assert error is not None
    assert error.text == "A node is gone."


def test_a_composed_checker_is_reported_by_its_parts() -> None:
    parts = (Verdict("inner-a", "valid"), Verdict("inner-b", "invalid", anomalies=(Anomaly("n", "g", "s"),)))
    outer = Verdict("outer", "invalid", parts=parts)
    suite = render_suite(result_of(stale_history(), outcome="violation", verdicts=(outer,)))
    assert statuses(suite) == {"run": "passed", "outer": "failure", "inner-a": "passed", "inner-b": "failure"}


def test_properties_say_how_to_reproduce_it() -> None:
    result = result_of(stale_history())
    properties = {element.get("name"): element.get("value") for element in render_suite(result).iter("property")}
    assert properties["repeat"] == result.repeat
    assert properties["plan.seed"] == "8842"
    assert properties["exit_code"] == "0"


def test_the_list_of_anomalies_is_limited() -> None:
    many = tuple(Anomaly("n", "g", f"sentence {number}") for number in range(100))
    verdict = Verdict("c", "invalid", anomalies=many, counts={"anomalies": 5000})
    failure = render_suite(result_of(stale_history(), outcome="violation", verdicts=(verdict,))).find(".//failure")
    assert failure is not None
    assert failure.text
    assert failure.text.splitlines()[-1] == "and 4,990 more"
    assert len(failure.text.splitlines()) == 11


def test_no_value_breaks_the_file() -> None:
    hostile = "]]> <b> & \" ' \x00 \x1b[31m \ufffe \ud800 \u202e"
    history = stale_history(value_of=lambda value: f"{hostile}{value}", key=hostile)
    fields = {
        "title": hostile,
        "headline": hostile,
        "reason": hostile,
        "repeat": hostile,
        "plan": {hostile: hostile},
        "truncated": hostile,
    }
    anomaly = Anomaly(
        name=hostile,
        guarantee=hostile,
        sentence=hostile * 50,
        key=hostile,
        ops=stale_anomaly(history).ops,
        decisive_op=stale_anomaly(history).decisive_op,
        before=hostile,
    )
    verdicts = (Verdict(hostile, "invalid", hostile, (anomaly,)), Verdict(hostile, "unknown", hostile, reason=hostile))
    suite = render_suite(result_of(history, outcome="violation", verdicts=verdicts, **fields), history)
    assert "\\u0000" in (suite.get("name") or "")
    assert "]]> <b> & \" '" in (suite.get("name") or "")
