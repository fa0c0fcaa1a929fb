"""Compares the search for outages with brute force from the definition."""

import math
import random
from itertools import takewhile

import pytest

from splitbrain.harness.health import outages
from splitbrain.observations.servers import Sample


def draw(dice, count, rate):
    return [Sample(index, index, dice.random() < rate) for index in range(count)]


def likelihood_ratio(samples, expected):
    def likelihood(rate):
        return math.prod(rate if sample.is_served else 1 - rate for sample in samples)

    return likelihood(expected / 2) / likelihood(expected)


def until_recovery(parts, expected):
    return list(takewhile(lambda part: likelihood_ratio(part, expected) > 1 / 100, parts))


def test_the_worst_requests_are_those_that_brute_force_finds():
    dice = random.Random(1)
    for _ in range(500):
        samples = draw(dice, dice.randrange(16), dice.random())
        expected = dice.uniform(0.01, 0.9)
        ends = range(len(samples) + 1)
        candidates = {
            outages.find_worst: [samples[start:stop] for stop in ends for start in range(stop + 1)],
            outages.find_worst_prefix: until_recovery([samples[:stop] for stop in ends], expected),
            outages.find_worst_suffix: until_recovery([samples[start:] for start in reversed(ends)], expected),
        }
        for find, parts in candidates.items():
            found = find(samples, expected)
            assert found in parts
            highest = max(likelihood_ratio(part, expected) for part in parts)
            assert math.exp(outages.score(found, expected)) == pytest.approx(highest)


@pytest.mark.parametrize("rate", [0.3, 0.7, 0.95])
def test_a_steady_error_rate_is_no_outage_however_short_the_baseline(rate):
    dice = random.Random(1)
    for count in range(100):
        expected = outages.estimate_rate(draw(dice, count, rate))
        assert outages.score(outages.find_worst(draw(dice, 300, rate), expected), expected) < outages.PROVEN
