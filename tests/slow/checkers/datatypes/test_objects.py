"""Checkers of counters, queues and locks against every order, on small random histories; every certificate verified.

Small histories are checked in bundles: each has its own key and processes within one larger history.
The fake objects sometimes misbehave, so that both results are frequent.
"""

import pytest

from splitbrain.checkers.datatypes.grow_only import SetFull
from splitbrain.history import Header
from tests.support.comparisons.objects import BUNDLE, bundle, check, compare, compare_objects
from tests.support.oracle.objects import idempotent_holds
from tests.support.oracle.random_objects import CASES, SEARCHED, FakeSetWithRetries
from tests.support.torture import some_and_many

BUNDLES = 80
SEEDS = some_and_many(BUNDLES, BUNDLE, least=50)


@pytest.mark.extended
@SEEDS
@pytest.mark.parametrize("case", CASES)
def test_objects_match_brute_force(case, seeds):
    compare_objects(case, seeds)


@pytest.mark.extended
@some_and_many(25, BUNDLE, least=20)
@pytest.mark.parametrize("case", SEARCHED)
def test_objects_that_no_rule_decides_match_brute_force(case, seeds):
    compare(case, seeds, *SEARCHED[case])


@some_and_many(25, BUNDLE, least=20)
def test_sets_with_elements_added_again_match_brute_force(seeds):
    with_retries = 0
    for seed in seeds:
        events, parts = bundle(seed, FakeSetWithRetries, 8)
        broken = {anomaly.key for anomaly in check(SetFull(), Header(splitbrain=1, model="set"), events).anomalies}
        assert broken == {key for key, part in enumerate(parts) if not idempotent_holds(part)}, seed
        for key in broken:
            added = [op.value for op in parts[key] if op.f == "add" and op.type == "ok"]
            if len(added) > len(set(added)):
                with_retries += 1
    seeds.note(with_retries)
    assert with_retries > len(seeds) // 4
