"""Both sides of each rule by which the events of another tool are rewritten."""

from itertools import product

import pytest

from splitbrain.formats.drains import expand_drains
from splitbrain.formats.foreign import final_reads, jepsen_kafka
from splitbrain.formats.foreign.client_notes import remove_notes
from splitbrain.formats.outcomes import OutcomeReader
from splitbrain.formats.validate import WrittenEvent
from splitbrain.history import Header
from splitbrain.history.op import NEMESIS

POLL = ["poll", {"3": [[0, 7]]}]
REBALANCE = ["rebalance", ["3"]]


def call(f, value=None, end="ok", process=0, at_s=0, **fields):
    fields |= {"process": process, "f": f, "value": value, "time": round(at_s * 1e9)}
    return [WrittenEvent(type=type_, **fields) for type_ in ("invoke", end)]


@pytest.mark.parametrize(
    ("events", "results"),
    [
        (call("assign", [3]), [{"3": None}]),
        (call("assign", [3], seeks_to_beginning=True), [{"3": 0}]),
        (call("assign", [3], seeks_to_beginning=jepsen_kafka.NOT_RECORDED), [{}, {"3": None}]),
        (call("subscribe", [3], seeks_to_beginning=True), [{"3": None}]),
        (call("crash"), [{}]),
        (call("crash", end="info") + call("debug-topic-partitions"), []),
        (call("poll", [["poll"], ["poll", {"3": None}]]), [[["poll", {}], ["poll", {"3": []}]]]),
        (call("poll", [POLL, POLL], rebalance_log=[{"keys": [3]}]), [[REBALANCE, POLL, REBALANCE, POLL, REBALANCE]]),
        (call("txn", [POLL, ["send", 4, 1]], "fail"), [[POLL, ["send", "4", 1], REBALANCE]]),
        (call("txn", [POLL, ["send", 4, 1]], "info"), [[POLL, ["send", "4", 1]]]),
    ],
)
def test_a_kafka_consumer_has_a_position_only_if_jepsen_recorded_it(events, results):
    assert jepsen_kafka.is_kafka(events, {event.f for event in events}, "kafka")
    assert [event.value for event in jepsen_kafka.translate(events) if event.type != "invoke"] == results


@pytest.mark.parametrize(
    ("before", "after", "is_final"),
    [
        (call("add", at_s=5.5), [], True),
        (call("add", at_s=5.501), [], False),
        (call("add", process=1)[:1], [], False),
        (call("add", end="info"), [], True),
        (call("read", final=True), [], False),
        *[(call(f, process=NEMESIS), [], False) for f in ("kill", "pause", "partition", "start-partition")],
        *[(call("start", value, process=NEMESIS), [], False) for value in (["isolated"], "Cut off n1")],
        (call("kill", process=NEMESIS) + call("start", process=NEMESIS, at_s=5), [], True),
        (call("kill", process=NEMESIS) + call("start", process=NEMESIS, at_s=6), [], False),
        ([], call("add", at_s=11), False),
        ([], call("read", at_s=11), False),
        ([], call("read", at_s=11, end="fail"), True),
        *[([], call("read", at_s=11, **other), True) for other in ({"key": 1}, {"node": "n2"}, {"process": 1})],
    ],
)
def test_a_final_read_follows_a_silence_without_faults_and_is_the_last_of_its_node(before, after, is_final):
    events = final_reads.mark_after_silence(call("add") + before + call("read", at_s=10) + after)
    assert [bool(event.final) for event in events if event.time == 10**10] == [is_final, is_final]


@pytest.mark.parametrize("data", [{}, {"key": 0}, {"error": "timeout"}, {"value": 0}, {"value": {"to": ["a"]}}])
def test_an_unknown_event_is_skipped_only_if_it_has_no_data(data):
    event = WrittenEvent(process=1, type="info", f="capture", **{"value": "eth0"} | data)
    assert (event in remove_notes([*call("write", "a"), event], "", ())[0]) == bool(data)


@pytest.mark.parametrize("f", ["acquire", "release", "enqueue", "push"])
def test_only_the_refusal_of_a_lock_is_a_definite_failure(f):
    for outcome, values in [
        ("fail" if f in ("acquire", "release") else "info", [False, "Busy", "not-held", "locked by another", "full"]),
        ("info", ["timeout", "Timed out", "unknown", "error"]),
        ("ok", [True, None, "done"]),
    ]:
        for value in values:
            assert OutcomeReader(Header(model="mutex")).complete(call(f)[0], call(f, value)[1]).type == outcome, value


def test_an_indeterminate_drain_may_take_every_element_that_may_be_left():
    for first, second, take, f in product(*[("ok", "fail", "info")] * 3, ("dequeue", "drain")):
        events = call("enqueue", 1, first) + call("enqueue", 1, second) + call(f, [1] if f == "drain" else 1, take)
        left = max(0, (first != "fail") + (second != "fail") - (take == "ok"))
        for drain in (call("drain", end="info", at_s=1), call("drain", at_s=1)[:1]):
            assert len({op.process for op in expand_drains(events + drain) if op.time}) == left, events
