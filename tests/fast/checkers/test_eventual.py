"""Eventual consistency: final reads are complete, other reads may lag, and the lag is measured."""

import msgspec
import pytest

from splitbrain.checkers.core.calls import iterate_calls
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.datatypes.final_set import FinalSet
from splitbrain.checkers.eventual import counters
from splitbrain.checkers.eventual.checker import Eventual
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.comparisons.eventual import MODELS, compare_eventual
from tests.support.oracle.verification import verify
from tests.support.torture import sample

SECOND_NS = 10**9


def history_of(model, *calls):
    """Build a history from (f, value) or (f, value, outcome). The f "final" stands for a final read.

    Each operation has a separate process and takes a second. The next one begins a second later.
    """
    events = []
    for process, (name, value, *outcomes) in enumerate(calls):
        f = "add" if name == "add" else "read"
        outcome = outcomes[0] if outcomes else "ok"
        op = Op(process=process, f=f, value=value, final=name == "final")
        for kind in ("invoke", outcome):
            events.append(msgspec.structs.replace(op, type=kind, index=len(events), time=len(events) * SECOND_NS))
    return History(Header(model=model), events)


def check(history):
    verdict = Eventual().check(history, Budget(60))
    assert verify(history, verdict, Eventual()) == []
    return verdict


@pytest.mark.parametrize("model", MODELS)
@sample(600)
def test_the_checker_agrees_with_the_definition(model, seeds):
    compare_eventual(model, seeds)


@pytest.mark.torture
@pytest.mark.parametrize("model", MODELS)
def test_the_checker_agrees_with_the_definition_on_100_000_histories(model):
    compare_eventual(model, range(100_000))


@pytest.mark.parametrize(
    ("calls", "name"),
    [
        ([("add", 1), ("final", [1]), ("final", [])], "missing-element"),
        ([("add", 1), ("final", []), ("final", None)], "lost-element"),
        ([("add", 1, "info"), ("read", [1]), ("final", [])], "lost-element"),
        ([("add", 1, "fail"), ("final", [1])], "invented-element"),
    ],
)
def test_each_set_violation_has_its_own_anomaly_type(calls, name):
    verdict = check(history_of("eventual-set", *calls))
    assert [anomaly.name for anomaly in verdict.anomalies] == [name]


@pytest.mark.parametrize(("value", "answer"), [(3, "valid"), (8, "valid"), (4, "invalid"), ("3", "invalid")])
def test_an_indeterminate_addition_counts_in_full_or_not_at_all(value, answer):
    assert check(history_of("eventual-counter", ("add", 3), ("add", 5, "info"), ("final", value))).answer == answer


@pytest.mark.parametrize(
    ("model", "calls"),
    [
        ("eventual-set", [("add", 1), ("read", []), ("add", 2), ("read", [2]), ("read", [1, 2]), ("final", [2, 1])]),
        ("eventual-counter", [("add", 1), ("read", 0), ("add", 2), ("read", 0), ("read", 3), ("final", 3)]),
        ("eventual-counter", [("add", -1), ("read", 0), ("add", -2), ("read", 0), ("read", -3), ("final", -3)]),
    ],
)
def test_the_time_to_converge_ends_with_the_last_read_that_lags(model, calls):
    # The first add is acknowledged at 1 s, and the second read begins at 6 s.
    verdict = check(history_of(model, *calls))
    assert verdict.measures == {"convergence_s": 5.0}
    assert "Convergence time: at least 5.000 s" in verdict.summary


@pytest.mark.parametrize(
    "calls",
    [
        [("add", 1), ("read", [1])],
        [("add", 1), ("final", [1]), ("final", None, "info")],
        [("add", 1), ("final", [1]), ("add", 2)],
    ],
)
def test_without_a_final_read_on_every_node_convergence_is_not_shown(calls):
    assert check(history_of("eventual-set", *calls)).answer == "unknown"


def test_too_many_possible_sums_leave_a_counter_undecided(monkeypatch):
    monkeypatch.setattr(counters, "SUMS_MAX", 3)
    history = history_of("eventual-counter", ("add", 1, "info"), ("add", 2, "info"), ("final", 9))
    assert check(history).answer == "unknown"


@pytest.mark.parametrize(("model", "right", "wrong"), [("eventual-set", [1], []), ("eventual-counter", 1, 0)])
def test_the_verifier_refutes_the_verdict_of_another_history(model, right, wrong):
    valid = history_of(model, ("add", 1), ("final", right))
    invalid = history_of(model, ("add", 1), ("final", wrong))
    assert verify(invalid, check(valid), Eventual())
    assert verify(valid, check(invalid), Eventual())


def test_set_final_checks_every_read_that_is_marked():
    history = history_of("set-final", ("add", 1), ("final", []), ("final", []), ("final", [1]))
    verdict = FinalSet().check(history, Budget(60))
    assert verdict.answer == "invalid"
    assert verdict.counts["lost"] == 1
    assert verify(history, verdict) == []


@pytest.mark.parametrize("initial", [0, 10, -10])
def test_the_lag_of_a_counter_counts_from_its_initial_value(initial):
    first, second, read = iterate_calls(history_of("eventual-counter", ("add", 1), ("add", 2), ("read", initial + 1)))
    assert list(counters.pair_lagging(initial, [first, second], [read])) == [(second, read)]
