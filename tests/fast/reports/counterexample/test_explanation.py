"""A counterexample names the single deviation that explains its example. Each history has a known cause."""

import random

import pytest
from msgspec.structs import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.durability.checker import Durability
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.harness.analysis import deviations
from splitbrain.harness.analysis.analyze import analyze
from splitbrain.harness.analysis.deviations import find_deviations
from splitbrain.harness.publishing.counterexamples import build_counterexample_within
from splitbrain.history import Header, History
from splitbrain.history.op import FINAL_READS, NEMESIS, Op
from tests.support.oracle.faulty_register import register_events

NODES = ("n1", "n2", "n3")


class Store:
    """Records the history of a store that is correct, unless a test changes its `values`."""

    def __init__(self):
        self.values = {}
        self.events = []
        self.written = 0

    def record(self, f, key, argument, result, node):
        request = Op(index=0, process=0, type="invoke", f=f, key=key, value=argument, node=node)
        self.events += [request, replace(request, type="ok", value=result)]

    def write(self, key):
        self.written += 1
        self.values[key] = self.written
        self.record("write", key, self.written, self.written, "n1")
        return self.written

    def cas(self, key):
        self.written += 1
        change = [self.values[key], self.written]
        self.values[key] = self.written
        self.record("cas", key, change, change, "n1")

    def read(self, key, node="n1", copy=None):
        self.record("read", key, None, (self.values if copy is None else copy).get(key), node)

    def work(self, steps, seed=0):
        """Change x, write fresh keys, and read x."""
        draw = random.Random(seed)
        for _ in range(steps):
            self.write("x")
            self.write(f"w{self.written}")
            if draw.random() < 0.5:
                self.read("x", draw.choice(NODES))

    def fault(self, verb, kind, node):
        value = {"fault": f"{kind}-1", "kind": kind, "nodes": [node], "proven": True}
        for step in ("invoke", "ok"):
            self.events.append(Op(index=0, process=NEMESIS, type=step, f=f"{verb}-{kind}", value=value))

    def finish(self):
        self.events.append(Op(index=0, process=NEMESIS, type="info", f=FINAL_READS))
        for key in dict.fromkeys(op.key for op in list(self.events) if op.key):
            for node in NODES:
                self.read(key, node)
        events = [replace(op, index=index, time=index * 10**7) for index, op in enumerate(self.events)]
        return History(Header(model="register"), events)

    def tell(self):
        history = self.finish()
        result = analyze(history, [Linearizability("register"), Durability()], Budget(10))
        return build_counterexample_within(None, result, history)


def list_faults(counterexample):
    return [moment.fault for moment in counterexample.moments if moment.form == "fault"]


def test_a_write_that_is_applied_again_is_not_reported_as_52_lost_writes():
    store = Store()
    repeated = store.write("x")
    store.work(26)
    store.fault("start", "partition", "n1")
    store.work(26)
    store.fault("stop", "partition", "n1")
    store.fault("start", "kill", "n1")
    store.fault("stop", "kill", "n1")
    store.values["x"] = repeated
    counterexample = store.tell()
    assert counterexample.headline == "Duplicate write: a write was applied twice"
    assert "for x: the write of 1 was applied again over 52 later writes" in counterexample.explanation
    assert counterexample.moments[0].text.startswith("p0 writes 1 to x")
    assert list_faults(counterexample) == ["kill-1"]


def test_a_lost_suffix_is_not_reported_as_a_repeated_write_and_shows_the_fault_under_which_it_was_acknowledged():
    store = Store()
    store.work(3)
    saved = dict(store.values)
    store.fault("start", "disk-slow", "n3")
    store.work(5)
    store.fault("stop", "disk-slow", "n3")
    store.values = saved
    counterexample = store.tell()
    assert counterexample.headline == "Lost writes"
    assert "undone" in counterexample.explanation.split(", or else")[0]
    assert list_faults(counterexample) == ["disk-slow-1"]


def test_a_node_that_lags_is_named_and_the_counterexample_shows_the_cas_that_wrote_what_it_read():
    store = Store()
    store.write("x")
    store.cas("x")
    copy = dict(store.values)
    for _ in range(3):
        store.write("x")
        store.read("x", "n3", copy)
        store.read("x", "n2")
    counterexample = store.tell()
    assert counterexample.explanation == "Simplest explanation for x: only the reads of n3 are wrong."
    assert counterexample.moments[0].text.startswith("p0 CAS x 1→2")


def test_a_loss_is_reported_with_the_first_read_that_shows_it_and_with_no_later_fault():
    store = Store()
    store.write("x")
    store.write("y")
    store.fault("start", "kill", "n1")
    store.fault("stop", "kill", "n1")
    store.values = {}
    for _ in range(20):
        store.read("z")
    store.read("x")
    store.fault("start", "power", "n1")
    store.fault("stop", "power", "n1")
    assert list_faults(store.tell()) == ["kill-1"]


def test_a_loss_shows_the_power_failure_of_the_node_that_acknowledged_and_suspects_no_retry_for_many_keys():
    store = Store()
    store.work(3)
    saved = dict(store.values)
    store.work(9)
    for kind, node in (("power", "n1"), ("kill", "n2")):
        store.fault("start", kind, node)
        store.fault("stop", kind, node)
    store.values = saved
    store.read("x", "n2")
    counterexample = store.tell()
    assert "power-1" in list_faults(counterexample)
    assert "retries" not in counterexample.explanation


def test_a_loss_under_no_fault_shows_the_one_from_which_the_acknowledging_node_just_recovered():
    store = Store()
    store.work(3)
    store.fault("start", "partition", "n1")
    store.fault("stop", "partition", "n1")
    store.write("y")
    del store.values["y"]
    store.read("y", "n2")
    assert list_faults(store.tell()) == ["partition-1"]


def test_no_node_is_named_if_another_is_wrong_at_the_same_time():
    store = Store()
    store.write("x")
    store.write("y")
    store.read("x", "n2", {})
    store.read("y", "n3", {})
    answer_of_n2 = store.events.pop(-3)
    store.events.append(answer_of_n2)
    store.events[-3:-1] = [replace(op, process=1) for op in store.events[-3:-1]]
    store.read("x")
    store.read("y")
    assert "only the reads" not in store.tell().explanation


def test_two_different_anomalies_on_one_key_get_no_single_explanation():
    store = Store()
    for node in ("n2", "n3"):
        store.write("x")
        copy = dict(store.values)
        store.write("x")
        store.read("x", node, copy)
        store.read("x")
    assert store.tell().explanation == ""


@pytest.mark.parametrize("cause", ["repeated write", "lost writes", "stale node"])
@pytest.mark.parametrize("seed", range(10))
def test_the_first_deviation_is_the_cause(cause, seed):
    draw = random.Random(seed)
    store = Store()
    store.work(draw.randint(1, 9), seed)
    saved = dict(store.values)
    store.work(draw.randint(2, 9), seed + 1)
    if cause == "repeated write":
        store.values["x"] = saved["x"]
    elif cause == "lost writes":
        store.values = saved
    else:
        store.read("x", "n3", saved)
    for node in NODES:
        store.read("x", node)
    store.work(draw.randint(0, 9), seed + 2)
    assert find_deviations(store.finish(), "x")[0].form == cause


def test_trying_deviations_nearby_first_changes_no_explanation(monkeypatch):
    explained = 0
    for seed in range(400):
        history = History(Header(model="cas-register"), register_events(seed))
        verdict = Linearizability().check(history, Budget(60))
        for anomaly in verdict.anomalies:
            monkeypatch.setattr(deviations, "NEARBY", len(history.events))
            expected = find_deviations(history, anomaly.key)
            monkeypatch.setattr(deviations, "NEARBY", 2)
            assert find_deviations(history, anomaly.key, [verdict]) == expected, seed
            explained += bool(expected)
    assert explained >= 5


def test_a_long_key_is_not_checked_again_for_deviations_that_fail_nearby(monkeypatch):
    store = Store()
    for _ in range(300):
        store.write("x")
    store.read("x", copy={"x": 299})
    store.read("x")
    history = History(Header(model="register"), [replace(op, index=index) for index, op in enumerate(store.events)])
    result = analyze(history, [Linearizability()], Budget(60))
    lengths = []
    run_checker = deviations.run_checker

    def record_length(part, *arguments):
        lengths.append(len(part.operations))
        return run_checker(part, *arguments)

    monkeypatch.setattr(deviations, "run_checker", record_length)
    build_counterexample_within(None, result, history)
    assert max(lengths) < 100
