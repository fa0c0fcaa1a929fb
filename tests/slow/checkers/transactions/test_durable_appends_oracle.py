"""The durability of appends against its definition, on small random histories."""

from collections import Counter

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import verify
from splitbrain.checkers.transactions.durability import DurableAppends
from splitbrain.history import Header, History
from tests.support.oracle.durable_appends import Cluster, check_appends
from tests.support.torture import some_and_many

SEEDS = some_and_many(1_500)


def check(events):
    history = History(Header(splitbrain=1, model="transactions"), events)
    verdict = DurableAppends().check(history, Budget(60))
    assert verify(history, verdict, DurableAppends()) == []
    return verdict


@SEEDS
def test_appends_are_lost_exactly_where_no_serving_node_can_have_them(seeds):
    answers = Counter()
    for seed in seeds:
        events = Cluster(seed, loss=0.3).run()
        verdict = check(events)
        lost, are_all_shown = check_appends(events)
        assert {(anomaly.ops[0], anomaly.key) for anomaly in verdict.anomalies} == lost, seed
        if lost:
            expected = "invalid"
        elif are_all_shown:
            expected = "valid"
        else:
            expected = "unknown"
        assert verdict.answer == expected, seed
        answers[verdict.answer] += 1
    seeds.note(answers["invalid"])
    assert min(answers[answer] for answer in ("valid", "invalid", "unknown")) > len(seeds) // 10


@SEEDS
def test_a_durable_cluster_has_no_false_positive_at_any_level_even_with_stale_followers(seeds):
    valid = 0
    for seed in seeds:
        answer = check(Cluster(seed, loss=0.0).run()).answer
        assert answer != "invalid", seed
        valid += answer == "valid"
    seeds.note(0)
    assert valid > len(seeds) // 2
