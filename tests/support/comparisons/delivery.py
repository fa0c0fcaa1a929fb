"""Logs and watch streams against brute force, on small random histories."""

from splitbrain.checkers.delivery.kafka import LogConsistency
from splitbrain.checkers.delivery.watch import WatchConsistency
from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history import Header, History
from tests.support.oracle import delivery as oracle
from tests.support.oracle.made_delivery import Log, Store
from tests.support.oracle.rechecked import verify

MODELS = {"kafka": (Log, LogConsistency(), 14), "watch": (Store, WatchConsistency(), 10)}
"""The system, its checker, and how many kinds of anomaly there are."""


def compare_anomalies(model, seeds):
    system, checker, kinds = MODELS[model]
    seen, answers = set(), []
    for seed in seeds:
        flaws, level = (0, 0.02, 0.05, 0.2)[seed % 4], "" if seed % 7 else "read-uncommitted"
        history = History(Header(model=model, level=level), system(seed, flaws).events())
        verdict = checker.check(history, Budget(60))
        names = {"unknown"} if verdict.answer == "unknown" else {anomaly.name for anomaly in verdict.anomalies}
        expected = oracle.kafka(history.events, level) if model == "kafka" else oracle.watch(history.events)
        undefined = {"wrong-previous"} if "divergent-event" in expected else set()  # which change came before?
        assert names - undefined == expected - undefined, seed
        if verdict.answer == "invalid":
            assert flaws, seed
            assert verify(history, verdict, checker) == [], seed
        seen |= names
        answers.append(verdict.answer)
    seeds.note(answers.count("invalid"))
    assert len(seen - {"unknown"}) == kinds or seeds.first
    assert min(answers.count("valid"), answers.count("invalid")) > len(seeds) / 5
