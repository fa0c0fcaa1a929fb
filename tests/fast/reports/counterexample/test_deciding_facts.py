"""A counterexample contains the fact that decides the verdict, and says truthfully whether it needs a fault."""

import json

import pytest

from splitbrain.checkers.core.examples import EXAMPLES_MAX
from splitbrain.harness.cli import main
from splitbrain.harness.publishing.counterexamples import build_run_counterexample
from splitbrain.reports.counterexample.deciding_facts import NEEDS_NO_FAULT
from tests.support.recorded_runs import analyze, copy_recording


def call(process, f, value, key=None, **completion):
    fields = {"process": process, "f": f, "key": key}
    argument = None if f in ("read", "get", "dequeue") else value
    return [{**fields, "type": "invoke", "value": argument}, {**fields, "type": "ok", "value": value, **completion}]


def timeout(f, value):
    return call(9, f, value, type="fail", error="timed-out")


def nemesis(f):
    return [{"process": "nemesis", "type": "info", "f": f}] * 2


def stale_read(key):
    return call(0, "write", 1, key) + call(0, "write", 2, key) + call(0, "read", 1, key)


@pytest.fixture
def report(tmp_path, capsys):
    def check(events, options=""):
        path = tmp_path / "history.json"
        path.write_text(json.dumps([{**event, "time": 10**6 * index} for index, event in enumerate(events)]))
        assert main(["check", str(path), *options.split()]) == 1
        return " ".join(capsys.readouterr().out.split())

    return check


@pytest.mark.parametrize(
    ("events", "options"),
    [
        (timeout("write", 2) + call(0, "read", 2), ""),
        (call(0, "write", 1) + timeout("write", 2) + call(0, "read", 2), "--check read-your-writes"),
        (call(0, "write", 2) + call(0, "write", 1) + timeout("write", 2) + call(0, "read", 2), ""),
        (call(0, "add", 1) + timeout("add", 2) + call(0, "read", 3), "--model counter"),
        (call(0, "put", "a") + timeout("append", "b") + call(0, "get", "ab"), ""),
        (timeout("enqueue", 2) + call(0, "dequeue", 2), ""),
        (timeout("txn", [["append", "x", 1]]) + call(0, "txn", [["r", "x", [1]]]), ""),
    ],
)
def test_a_timeout_that_is_recorded_as_a_failure_is_shown(events, options, report):
    text = report(events, options)
    assert ": timed-out." in text
    assert "record it as info" in text


def test_a_definite_error_is_shown_without_advice(report):
    text = report(call(1, "write", 2, type="fail", error="not leader") + call(0, "read", 2))
    assert "fails: not leader." in text
    assert "record it as info" not in text


@pytest.mark.parametrize(
    ("events", "options", "sentence"),
    [
        (call(1, "read", 1) + stale_read(None), "", "with other anomalies, if they start at 1"),
        (call(0, "write", 1) + call(0, "read", 0), "--initial 0", "The initial value is 0."),
        (call(0, "add", 1) + call(0, "read", 101), "--model counter", "assumed to start at 0"),
        (call(0, "add", 1) + call(0, "read", [1, 7]), "", "assumed to start empty"),
        (call(0, "dequeue", 4) + call(0, "enqueue", 1), "", "assumed to start empty"),
        (call(0, "txn", [["r", "x", 0], ["w", "x", 1]]), "", "assumed to start empty"),
    ],
)
def test_the_initial_value_is_named_if_the_example_depends_on_it(events, options, sentence, report):
    assert sentence in report(events, options)


@pytest.mark.parametrize("options", ["", "--initial 7"])
def test_an_irrelevant_initial_value_is_not_named(options, report):
    assert "initial" not in report(stale_read("x"), options)


def test_an_overlapping_cas_is_explained(report):
    request, response = call(1, "cas", [7, 8])
    events = [*call(0, "write", 7) * 2, request, *call(2, "write", 9), response, *call(1, "read", 8)]
    assert "Step 1 overlaps step 2, but cannot directly follow it: it expects 7." in report(events)


def test_both_of_two_overlapping_writes_are_steps(report):
    request, response = call(1, "write", 2)
    events = [*call(0, "write", 1) * 2, request, *call(0, "write", 3), response]
    text = report(events + call(2, "read", 2) + call(3, "read", 3))
    assert "p1 writes 2" in text
    assert "p0 writes 3" in text


FAULT = nemesis("start-partition")
APPENDS = [call(value, "txn", [["append", "x", value], ["append", "y", value]]) for value in (1, 2)]
OVERLAPPING_APPENDS = [event for events in zip(*APPENDS, strict=True) for event in events]
READ_OF_CYCLE = call(3, "txn", [["r", "x", [1, 2]], ["r", "y", [2, 1]]])


@pytest.mark.parametrize("options", ["", "--check read-your-writes"])
def test_an_instance_before_the_first_fault_is_preferred_to_many_simpler_ones(options, report):
    late = [event for key in range(EXAMPLES_MAX + 1) for event in call(0, "write", 1, key) + call(0, "read", None, key)]
    text = report(stale_read("early") + FAULT + late, options)
    assert "reads early" in text
    assert NEEDS_NO_FAULT in text


def test_a_cycle_before_the_first_fault_needs_none(report):
    assert NEEDS_NO_FAULT in report(OVERLAPPING_APPENDS + READ_OF_CYCLE + FAULT)


@pytest.mark.parametrize(
    "events",
    [
        pytest.param(stale_read("x"), id="no fault is recorded"),
        pytest.param(stale_read("x")[:-1] + FAULT + stale_read("x")[-1:], id="the read ends in the fault"),
        pytest.param(nemesis("wipe") + stale_read("x") + FAULT, id="an unknown fault comes first"),
        pytest.param(OVERLAPPING_APPENDS + FAULT + READ_OF_CYCLE, id="a later read shows the cycle"),
        pytest.param(call(0, "enqueue", 1) + FAULT + call(0, "drain", []), id="a later drain shows the loss"),
    ],
)
def test_without_proof_no_report_says_that_no_fault_is_needed(events, report):
    assert NEEDS_NO_FAULT not in report(events)


@pytest.mark.parametrize(
    ("name", "is_early"),
    [
        ("stale-read-before-slow-stop", True),
        ("stale-read-after-slow-stop", False),
        ("exit-before-corruption", True),
        ("exit-long-after-memory-fault", False),
    ],
)
def test_a_run_says_whether_its_anomaly_needs_no_fault(name, is_early, tmp_path):
    run = copy_recording(name, tmp_path)
    counterexample = build_run_counterexample(run, analyze(run))
    assert (NEEDS_NO_FAULT in counterexample.summary + counterexample.explanation) == is_early


def test_the_order_of_writes_is_left_to_the_details(report):
    assert "definition" not in report(stale_read("x"), "--check read-your-writes")
    assert "respects real time" in report(stale_read("x"), "--check read-your-writes --format details")


def test_a_session_is_named_after_the_process_in_the_steps(report):
    events = call(4, "write", 1) + call(20, "write", 2) + call(20, "read", 1)
    text = report([{**event, "session": event["process"] % 10} for event in events], "--check read-your-writes")
    assert "p20 writes 2" in text
    assert "p20's session 0" in text


@pytest.mark.parametrize("check", ["linearizability", "read-your-writes", "serializable"])
def test_an_abridged_list_shows_its_duplicate(check, report):
    elements = range(100, 120)
    operations = [*(("append", element) for element in elements), ("read", [100, *elements])]
    events = []
    for f, value in operations:
        if check == "serializable":
            events += call(0, "txn", [["r" if f == "read" else f, "x", value]])
        else:
            events += call(0, f, value, "x")
    assert "reads x: [… 100 … 100 …]" in report(events, f"--check {check}")
