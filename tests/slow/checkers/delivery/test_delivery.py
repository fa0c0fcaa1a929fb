"""Logs and watch streams against brute force: the same anomalies by name, and each confirmed by the verifier."""

import pytest
from msgspec.structs import replace

from splitbrain.checkers.delivery.watch import WatchConsistency
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from tests.support.comparisons.delivery import MODELS, compare_anomalies
from tests.support.oracle.made_delivery import Store
from tests.support.oracle.rechecked import verify
from tests.support.torture import some_and_many


@pytest.mark.parametrize("model", MODELS)
@some_and_many(800, least=800)
def test_the_checker_finds_the_anomalies_that_brute_force_finds(model, seeds):
    compare_anomalies(model, seeds)


@pytest.mark.parametrize("model", MODELS)
def test_the_verifier_refutes_every_anomaly_in_a_correct_history(model):
    system, checker, _ = MODELS[model]
    for seed in range(300):
        flawed, correct = (History(Header(model=model), system(seed, flaws).events()) for flaws in (0.1, 0))
        verdict = checker.check(flawed, Budget(60))
        for anomaly in verdict.anomalies:
            assert verify(correct, replace(verdict, anomalies=(anomaly,)), checker), (seed, anomaly)


def test_the_verifier_does_not_blame_a_write_for_what_a_stream_delivered():
    checker, blamed = WatchConsistency(), 0
    for seed in range(200):
        history = History(Header(model="watch"), Store(seed, 0.15).events())
        verdict = checker.check(history, Budget(60))
        for anomaly in verdict.anomalies:
            if history.events[anomaly.culprit].f != "events":
                blamed += 1
                assert verify(history, replace(verdict, anomalies=(replace(anomaly, name="wrong-filter"),)), checker)
    assert blamed


def test_an_indeterminate_write_does_not_explain_the_revision_of_an_acknowledged_one():
    checker, history = WatchConsistency(), History(Header(model="watch"), Store(701752855, 0.2).events())
    verdict = checker.check(history, Budget(60))
    assert "divergent-event" in {anomaly.name for anomaly in verdict.anomalies}
    assert verify(history, verdict, checker) == []
