"""Logs and watch streams against a search for an execution, on small random histories."""

from contextlib import suppress

from splitbrain.checkers.certificates import GaveUpError
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.delivery.kafka import LogConsistency
from splitbrain.checkers.delivery.watch import WatchConsistency
from splitbrain.history import Header, History
from tests.support.oracle import broker, store
from tests.support.oracle.random_delivery import Log, Store
from tests.support.oracle.verification import verify

MODELS = {"kafka": (Log, LogConsistency()), "watch": (Store, WatchConsistency())}
"""For each model, the fake system that generates histories, and its checker."""
FLAW_RATES = (0, 0.02, 0.05, 0.1)


def compare_with_search(model, seeds):
    system, checker = MODELS[model]
    answers = []
    for seed in seeds:
        flaw_rate = FLAW_RATES[seed % len(FLAW_RATES)]
        level = "read-uncommitted" if model == "kafka" and seed % 7 == 0 else ""
        features = {"reads_old_revisions": seed % 3 == 0} if model == "watch" else {}
        history = History(Header(model=model, level=level), system(seed, flaw_rate, **features).events())
        verdict = checker.check(history, Budget(60))
        if model == "watch":
            is_possible = store.has_execution(history.events)
        else:
            is_possible = broker.has_execution(history.events, level)
        if flaw_rate == 0:
            assert is_possible, seed
        assert is_possible == (verdict.answer != "invalid"), seed
        with suppress(GaveUpError):
            assert verify(history, verdict, checker) == [], seed
        answers.append(verdict.answer)
    seeds.note(answers.count("invalid"))
    assert answers.count("valid") > len(seeds) / 8
    assert answers.count("invalid") > len(seeds) / 8
