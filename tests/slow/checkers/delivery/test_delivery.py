"""Logs and watch streams against a search for an execution, and their verifiers against wrong certificates."""

from contextlib import suppress

import pytest
from msgspec.structs import replace

from splitbrain.checkers.certificates import GaveUpError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.history import Header, History
from tests.support.comparisons.delivery import MODELS, compare_with_search
from tests.support.oracle.verification import verify
from tests.support.torture import some_and_many


@pytest.mark.extended
@pytest.mark.parametrize("model", MODELS)
@some_and_many(800, least=800)
def test_the_checker_flags_exactly_the_histories_that_have_no_execution(model, seeds):
    compare_with_search(model, seeds)


@pytest.mark.parametrize("model", MODELS)
def test_the_verifier_accepts_neither_verdict_for_the_other_history(model):
    system, checker = MODELS[model]
    for seed in range(300):
        flawed = History(Header(model=model), system(seed, 0.03).events())
        correct = History(Header(model=model), system(seed, 0).events())
        on_flawed = checker.check(flawed, Budget(60))
        on_correct = checker.check(correct, Budget(60))
        for anomaly in on_flawed.anomalies:
            with suppress(GaveUpError):
                assert verify(correct, replace(on_flawed, anomalies=(anomaly,)), checker), (seed, anomaly)
        if on_flawed.anomalies and on_correct.answer == "valid":
            assert verify(flawed, on_correct, checker), seed


def test_the_verifier_knows_that_a_transaction_deleted_a_key_that_no_stream_watches():
    system, checker = MODELS["watch"]
    history = History(Header(model="watch"), system(711107393, 0.02).events())
    verdict = checker.check(history, Budget(60))
    assert [anomaly.name for anomaly in verdict.anomalies] == ["resurrected-key"]
    assert verify(history, verdict, checker) == []
