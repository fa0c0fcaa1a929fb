"""The sampler covers values and then pairs, and shares the cost by weight."""

from collections import Counter

import pytest

from splitbrain.harness.campaigns.hunt.sampler import OVERDUE_RUNS, Sampler
from splitbrain.randomness.streams import Streams


@pytest.fixture(params=range(3))
def random(request):
    return Streams(request.param).stream("test")


def test_nearly_all_equal_values_are_tried_before_one_is_repeated(random):
    sampler = Sampler()
    tried = {sampler.draw(dict.fromkeys(range(20), 1.0), [], random) for _ in range(20)}
    assert len(tried) >= 19  # independent sampling would try 13


def test_the_seed_decides_which_value_comes_first_even_if_the_weights_differ():
    weights = {"a": 3.0, "b": 2.0, "c": 1.0}
    assert {Sampler().draw(weights, [], Streams(seed).stream("test")) for seed in range(30)} == set(weights)


def test_pairs_are_covered_in_little_more_than_the_minimum_of_runs(random):
    sampler = Sampler()
    pairs = set()
    for _ in range(45):  # independent sampling would miss about ten
        draws = []
        pairs.add(tuple(sampler.draw(dict.fromkeys(values, 1.0), draws, random) for values in ("abcdef", "uvwxyz")))
    assert len(pairs) == 36


def test_the_cost_is_shared_by_weight(random):
    sampler = Sampler()
    spent = Counter()
    for _ in range(400):
        draws = []
        value = sampler.draw({"heavy": 2.0, "light": 1.0, "slow": 1.0}, draws, random)
        cost = 5 if value == "slow" else 1
        sampler.charge(draws[0], cost - 1)
        spent[value] += cost
    assert spent == pytest.approx({"heavy": 250, "light": 125, "slow": 125}, abs=6)


def test_a_value_that_was_excluded_does_not_crowd_out_the_others_afterwards(random):
    sampler = Sampler()
    for _ in range(50):
        sampler.draw({"a": 1.0, "b": 1.0}, [], random)
    assert Counter(sampler.draw(dict.fromkeys("abc", 1.0), [], random) for _ in range(9))["c"] == 3


def test_even_a_tiny_weight_gets_its_turn_when_it_is_overdue(random):
    sampler = Sampler()
    values = [sampler.draw({"usual": 1.0, "rare": 1e-9}, [], random) for _ in range(2 * OVERDUE_RUNS)]
    assert (values.count("rare"), values.index("rare")) == (1, OVERDUE_RUNS)
