"""Guessing the model of a history from its functions and the shapes of their values."""

import pytest

from splitbrain.formats.infer_model import guess_model
from splitbrain.history.op import Op


def events_of(*calls, final=False):
    """Each call is (function, argument, result)."""
    events = []
    for f, argument, result in calls:
        events.append(Op(process=0, f=f, value=argument, final=final and f == "read"))
        events.append(Op(process=0, type="ok", f=f, value=result))
    return events


@pytest.mark.parametrize(
    ("functions", "model"),
    [
        ({"read", "write"}, "register"),
        ({"write"}, "register"),
        ({"read", "write", "cas"}, "cas-register"),
        ({"get", "put", "append"}, "kv"),
        ({"dequeue", "enqueue"}, "queue"),
        ({"push", "pop"}, "stack"),
        ({"acquire", "release"}, "mutex"),
        ({"add", "contains"}, "set"),
        ({"increment"}, "counter"),
        ({"increment", "read"}, ""),
        ({"txn"}, "transactions"),
        ({"send", "drain"}, "kafka"),
        ({"generate"}, "unique-ids"),
        ({"add", "read"}, ""),
        ({"read"}, ""),
        ({"write", "dance"}, ""),
        (set(), ""),
    ],
)
def test_the_model_is_inferred_only_if_the_operations_are_unambiguous(functions, model):
    assert guess_model(events_of(*((f, None, None) for f in functions))).model == model


@pytest.mark.parametrize(
    ("calls", "candidate"),
    [
        ([("write", 1, 1), ("read", None, [1])], "comments"),
        ([("write", ["k", 1], ["k", 1]), ("read", "k", 1)], "register"),
        ([("write", {"key": 1, "to": 2}, None), ("read", {"key": 1}, {"key": 1, "is": 2})], "register"),
        ([("write", [0, 1], [0, 1]), ("cas", [0, [1, 2]], [0, [1, 2]])], "cas-register"),
        ([("put", ["k", "a"], None), ("get", "k", "a")], "kv"),
        ([("enqueue", 1, 1), ("dequeue", None, [1])], "queue"),
        ([("acquire", None, 7), ("release", 7, 7)], "lock"),
        ([("transfer", {}, {}), ("read", None, {"a": -1, "b": 11})], "bank"),
        ([("add", 1, 1), ("read", None, [1])], "eventual-set"),
        ([("add", 1, 1), ("read", None, 1)], "counter"),
        ([("increment", 1, 1), ("read", None, 0)], "eventual-counter"),
    ],
)
def test_values_that_may_mean_something_else_leave_only_candidates(calls, candidate):
    guess = guess_model(events_of(*calls))
    assert guess.model == ""
    assert candidate in guess.candidates


@pytest.mark.parametrize(
    ("calls", "model"),
    [
        ([("write", 1, 1), ("read", None, "garbage")], "register"),
        ([("write", 1, 1), ("read", None, 1), ("read", None, [1])], "register"),
        ([("write", [1, 2], [1, 2]), ("read", None, [1, 2])], "register"),
        ([("txn", [["send", "a", 1]], None)], "kafka"),
        ([("txn", [["write", "a", 1]], None)], "multi-register"),
        ([("transfer", {}, {}), ("read", None, {"a": 4, "b": 6})], "bank"),
    ],
)
def test_values_that_fit_decide_the_model(calls, model):
    assert guess_model(events_of(*calls)).model == model


@pytest.mark.parametrize(("result", "model"), [([1], "eventual-set"), (1, "eventual-counter")])
def test_final_reads_mean_eventual_consistency(result, model):
    assert guess_model(events_of(("add", 1, 1), ("read", None, result), final=True)).model == model


def test_a_preferred_model_is_chosen_only_if_it_fits():
    events = events_of(("add", 1, 1), ("read", None, [1]))
    assert guess_model(events, ["eventual-counter", "set-final"]).model == "set-final"
    assert guess_model(events, ["eventual-counter"]).model == ""


@pytest.mark.parametrize(
    ("calls", "preferred", "models"),
    [
        ([("increment", 1, 1), ("read", None, 1)], "eventual-counter", ("", "eventual-counter")),
        ([("add", 1, 1), ("read", None, 1)], "counter-bounds", ("eventual-counter", "counter-bounds")),
        ([("add", "a", "a"), ("read", None, None)], "counter-bounds", ("eventual-set", "eventual-set")),
        ([("enqueue", 1, 1)], "total-queue", ("queue", "total-queue")),
        ([("transfer", {}, {}), ("read", None, {"a": 0})], "counter", ("bank", "bank")),
    ],
)
def test_a_preference_decides_only_what_final_reads_leave_open(calls, preferred, models):
    events = events_of(*calls, final=True)
    assert (guess_model(events).model, guess_model(events, [preferred]).model) == models
