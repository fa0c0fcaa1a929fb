"""Counts, latencies and outages as the clients saw them."""

import pytest
from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.harness.health.statistics import Statistics
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.synthetic_histories import MS, Script


def measure(script):
    verdict = Statistics().check(script.history(), Budget(10))
    assert verdict.answer == "valid"
    return verdict


def timed_script(*operations):
    """Build a script from (invocation in ms, completion in ms or None, outcome), with one process for each."""
    events = []
    for process, (begin_ms, end_ms, outcome) in enumerate(operations):
        events.append(Op(time=begin_ms * MS, process=process, type="invoke", f="read"))
        if end_ms is not None:
            events.append(Op(time=end_ms * MS, process=process, type=outcome, f="read"))
    events.sort(key=lambda op: op.time)
    script = Script()
    script.events = [replace(op, index=index) for index, op in enumerate(events)]
    return script


def test_outcomes_are_counted_per_function():
    script = Script()
    script.write(1, 5)
    script.write(1, 6, end="fail")
    script.read(1, 5)
    script.read(2, None, end="info")
    script.event(3, "invoke", "read")
    counts = measure(script).counts
    assert counts == {
        "read-ok": 1,
        "read-fail": 0,
        "read-info": 2,
        "write-ok": 1,
        "write-fail": 1,
        "write-info": 0,
        "outages": 0,
    }


def test_quantiles_are_of_successful_operations_by_nearest_rank():
    operations = [(latency_ms * 10, latency_ms * 11, "ok") for latency_ms in range(1, 101)]
    measures = measure(timed_script(*operations, (5, 900, "fail"))).measures
    assert measures["read_ms_p50"] == 50.0
    assert measures["read_ms_p95"] == 95.0
    assert measures["read_ms_p99"] == 99.0
    assert measures["latency_ms_p99"] == 99.0
    assert measures["ok_share"] == 100 / 101


def test_operation_types_have_their_own_quantiles():
    script = Script()
    script.write(1, 5)
    measures = measure(script).measures
    assert measures["write_ms_p50"] == 1.0
    assert "read_ms_p50" not in measures


def test_the_longest_time_without_a_success_is_found():
    fails = [(1000 + i * 100, 1001 + i * 100, "fail") for i in range(40)]
    verdict = measure(timed_script((0, 1, "ok"), (900, 901, "ok"), *fails, (5000, 5001, "ok")))
    assert verdict.measures["unavailable_s_max"] == pytest.approx(4.1)
    assert verdict.measures["unavailable_s_total"] == pytest.approx(4.1)
    assert verdict.counts["outages"] == 1


def test_idle_time_is_not_an_outage():
    measures = measure(timed_script((0, 1, "ok"), (4000, 4002, "ok"))).measures
    assert measures["unavailable_s_max"] == pytest.approx(0.002)
    assert measures["unavailable_s_total"] == 0.0


def test_waiting_for_a_response_counts_as_unavailable_time():
    measures = measure(timed_script((0, 1, "ok"), (2, 4000, "info"), (4000, 4001, "ok"))).measures
    assert measures["unavailable_s_max"] == pytest.approx(4.0)


def test_a_history_without_a_success_is_one_long_outage():
    measures = measure(timed_script((0, 1500, "fail"), (100, None, ""))).measures
    assert measures["unavailable_s_max"] == pytest.approx(1.5)


def test_a_history_without_times_has_counts_only():
    events = [Op(index=0, process=1, type="invoke", f="read"), Op(index=1, process=1, type="ok", f="read")]
    verdict = Statistics().check(History(Header(), events), Budget(10))
    assert verdict.measures == {"ok_share": 1.0}
    assert verdict.counts["read-ok"] == 1
    assert verdict.summary == "100.0 % of 1 operations succeeded."


def test_a_history_without_operations_says_so():
    assert measure(Script()).summary == "There are no client operations."


def test_the_summary_gives_the_main_figures():
    assert measure(timed_script((0, 2, "ok"), (3, 4, "fail"))).summary == (
        "50.0 % of 2 operations succeeded. Median latency 2 ms, 99th percentile 2 ms,"
        " longest time without a success 0.00 s."
    )


def test_logical_timestamps_are_not_reported_as_latencies():
    events = [
        Op(index=0, time=1, process=1, type="invoke", f="read"),
        Op(index=1, time=2, process=1, type="ok", f="read"),
    ]
    verdict = Statistics().check(History(Header(), events), Budget(10))
    assert verdict.summary == "100.0 % of 1 operations succeeded."
    assert verdict.measures["latency_ms_p50"] == pytest.approx(1e-6)
