"""Staleness against its definitions, on small random histories."""

import numpy as np
import pytest

from splitbrain.checkers.staleness.missed import CompletedWrites, ReadsToCheck, count_missed
from tests.support.comparisons.staleness import compare_staleness
from tests.support.torture import some_and_many

SEEDS = some_and_many(600)


@pytest.mark.extended
@SEEDS
def test_k_and_delta_of_every_read_match_brute_force(seeds):
    compare_staleness(seeds)


@pytest.mark.extended
def test_vectorized_counting_of_missed_writes_matches_a_plain_loop():
    generator = np.random.default_rng(7)
    for _ in range(20):
        n = 400
        moments = generator.permutation(4 * n)
        writes = CompletedWrites(
            row=np.arange(n), key=generator.integers(0, 3, n), rank=generator.permutation(n), ended=moments[:n]
        )
        reads = ReadsToCheck(
            row=np.arange(n),
            key=generator.integers(0, 3, n),
            rank=generator.integers(-1, n, n),
            began=moments[n : 2 * n],
        )
        missed = count_missed(reads, writes)
        for read in range(n):
            newer = []
            for write in range(n):
                is_newer = writes.key[write] == reads.key[read] and writes.rank[write] > reads.rank[read]
                if is_newer and writes.ended[write] < reads.began[read]:
                    newer.append(write)
            assert missed.k[read] == 1 + len(newer)
            assert missed.first[read] == min(newer, key=lambda write: writes.ended[write], default=-1)
