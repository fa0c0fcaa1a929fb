"""Eventual consistency against its definition, on small random histories."""

from collections import Counter

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.eventual.checker import Eventual
from splitbrain.history import Header, History
from tests.support.oracle.eventual import is_eventually_consistent, list_calls, make_history
from tests.support.oracle.verification import verify

MODELS = ("eventual-set", "eventual-counter")


def compare_eventual(model, seeds):
    is_counter = model == "eventual-counter"
    answers = Counter()
    for seed in seeds:
        events = make_history(seed, is_counter=is_counter)
        history = History(Header(model=model), events)
        verdict = Eventual().check(history, Budget(60))
        answers[verdict.answer] += 1
        assert (verdict.answer != "invalid") is is_eventually_consistent(events, is_counter=is_counter), seed
        assert verify(history, verdict, Eventual()) == [], seed
        if verdict.answer == "unknown":
            assert _lacks_a_final_read(list_calls(events)), seed
    assert answers["invalid"] > len(seeds) * 0.05
    assert answers["valid"] > len(seeds) * 0.25
    return answers


def _lacks_a_final_read(calls):
    final_reads = [call for call in calls if call.f == "read" and call.is_final]
    if not final_reads or any(read.outcome != "ok" for read in final_reads):
        return True
    acknowledged = [call for call in calls if call.f == "add" and call.outcome == "ok"]
    return any(read.start < add.end for read in final_reads for add in acknowledged)
