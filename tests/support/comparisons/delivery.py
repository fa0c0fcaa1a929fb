"""Logs and watch streams against a search for an execution, on small random histories."""

from contextlib import suppress

from splitbrain.checkers.certificates import GaveUpError
from splitbrain.checkers.delivery.kafka import LogConsistency
from splitbrain.checkers.delivery.watch import WatchConsistency
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from tests.support.oracle import broker, store
from tests.support.oracle.made_delivery import Log, Store
from tests.support.oracle.rechecked import verify

MODELS = {"kafka": (Log, LogConsistency()), "watch": (Store, WatchConsistency())}
"""The system that makes histories, and its checker."""


def compare_with_search(model, seeds):
    system, checker = MODELS[model]
    answers = []
    for seed in seeds:
        flaws = (0, 0.02, 0.05, 0.1)[seed % 4]
        level = "" if seed % 7 or model == "watch" else "read-uncommitted"
        history = History(Header(model=model, level=level), system(seed, flaws).events())
        verdict = checker.check(history, Budget(60))
        is_possible = (
            store.has_execution(history.events) if model == "watch" else broker.has_execution(history.events, level)
        )
        assert is_possible or flaws, seed
        assert is_possible == (verdict.answer != "invalid"), seed
        with suppress(GaveUpError):
            assert verify(history, verdict, checker) == [], seed
        answers.append(verdict.answer)
    seeds.note(answers.count("invalid"))
    assert min(answers.count("valid"), answers.count("invalid")) > len(seeds) / 8
