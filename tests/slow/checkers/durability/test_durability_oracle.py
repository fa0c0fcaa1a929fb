"""Durability against its definition, on small random histories; every certificate verified.

Small histories are checked in bundles: each has its own key and processes within one larger history.
"""

import pytest

from splitbrain.checkers.durability.checker import Durability
from tests.support.comparisons.durability import (
    BUNDLE,
    bundles_with_final_reads,
    check,
    compare_lost_writes,
    compare_missed_writes,
)
from tests.support.oracle import durability as oracle
from tests.support.torture import some_and_many

BUNDLES = 300
SEEDS = some_and_many(BUNDLES, BUNDLE, least=50)


@pytest.mark.extended
@SEEDS
def test_writes_are_lost_exactly_where_no_order_explains_the_final_reads(seeds):
    compare_lost_writes(seeds)


@SEEDS
def test_a_write_of_a_repeated_value_is_called_lost_only_if_it_is(seeds):
    lost = 0
    broken = 0
    # Every write has the value 1 or 2.
    repeated = bundles_with_final_reads(seeds[::5], lambda _maker: None, lambda maker, _number: 1 + maker.below(2))
    for seed, parts, final_from, history in repeated:
        reported = {anomaly.ops[0] for anomaly in check(Durability(), history).anomalies}
        expected = [oracle.lost_writes(part, final_from) for part in parts]
        assert reported <= set().union(*expected), seed
        lost += len(reported)
        broken += sum(map(bool, expected))
    seeds.note(broken, len(seeds) // 5 * BUNDLE)
    assert lost > len(seeds) // 5


@pytest.mark.extended
@SEEDS
def test_writes_are_missed_exactly_where_the_definition_says(seeds):
    compare_missed_writes(seeds)
