"""Staleness against its definitions, on small random histories; certificates are verified."""

from collections import Counter
from random import Random

import msgspec
import numpy as np
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.staleness import Staleness
from splitbrain.checkers.staleness.missed import CompletedWrites, ReadsToCheck, count_missed
from splitbrain.checkers.staleness.samples import collect_samples
from splitbrain.checkers.staleness.zones import KeyOperations, KeyZones
from splitbrain.history import Header, History
from tests.support.comparisons.staleness import compare_staleness
from tests.support.oracle import staleness as oracle
from tests.support.oracle.guarantees import Case
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.verification import verify
from tests.support.torture import some_and_many

SEEDS = some_and_many(600)


@pytest.mark.extended
@SEEDS
def test_k_and_delta_of_every_read_match_brute_force(seeds):
    compare_staleness(seeds)


@SEEDS
def test_k_gamma_and_delta_of_a_key_match_brute_force(seeds):
    counts = Counter()
    for seed in seeds[::5]:
        events = Replicas(seed).history(6, 1)
        history = History(Header(splitbrain=1, model="register"), events)
        samples = collect_samples(history)
        case = Case(events)
        if not samples.unversioned or case.impossible():
            continue
        ((by_index, _, _),) = samples.unversioned.values()
        # The oracle counts time in events. The checker gets a thousand units per event, so that it can split one.
        has_ended = by_index.end < 1 << 50
        end = np.where(has_ended, by_index.end * 1000, 1 << 60)
        zones = KeyZones(by_index._replace(begin=by_index.begin * 1000, end=end))

        least_k = KeyZones(by_index).find_least_k()
        assert least_k == oracle.least_k(case), seed

        # Widening every operation by half of gamma on each side is enough, and a little less is not.
        gamma = zones.find_gamma()
        half_gamma = gamma / 2000
        assert oracle.atomic(case, half_gamma, half_gamma), seed
        assert gamma == 0 or not oracle.atomic(case, half_gamma - 0.01, half_gamma - 0.01), seed
        assert gamma >= max(zones.find_read_gammas(), default=0), seed
        assert gamma == max([zones.find_future_read_gap(), *zones.find_read_gammas().tolist()]), seed

        # Letting every read begin delta earlier is enough, and one event less is not.
        delta = zones.find_delta()
        is_finite = delta < 1 << 59
        if is_finite:
            assert oracle.atomic(case, delta / 1000, 0, reads_only=True), seed
            assert delta == 0 or not oracle.atomic(case, delta / 1000 - 1.01, 0, reads_only=True), seed

        counts[f"k{least_k}"] += 1
        counts["gamma" if gamma else "none"] += 1
    seeds.note(counts["gamma"], counts["gamma"] + counts["none"])
    assert min(counts["k2"], counts["k3"], counts["gamma"], counts["none"]) > 3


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
            assert missed.newest[read] == max(newer, key=lambda write: writes.rank[write], default=-1)


@some_and_many(250)
def test_figures_are_verified_where_some_versions_are_wrong_or_missing(seeds):
    counts = Counter()
    for seed in seeds:
        random = Random(seed)
        operations_max = random.choice((8, 20, 40))
        keys_max = random.choice((1, 2, 3))
        versions = ("none", "key")[seed % 2]
        events = Replicas(seed).history(operations_max, keys_max, versions)
        for place, op in enumerate(events):
            if op.type == "ok" and random.random() < 0.03:
                version = random.choice((None, random.choice(events).version))
                events[place] = msgspec.structs.replace(op, version=version)
        history = History(Header(splitbrain=1, model="register"), events)
        verdict = Staleness(k_max=random.choice((1, 2, 9))).check(history, Budget(60))
        assert verify(history, verdict) == [], seed
        samples = collect_samples(history)
        counts["some" if 0 < samples.versioned_key_count < samples.key_count else "all or none"] += 1
        counts["stale"] += verdict.answer == "invalid"
    seeds.note(counts["stale"], len(seeds))
    assert min(counts["some"], counts["all or none"], counts["stale"]) > len(seeds) / 20, counts


def test_conflicts_of_many_values_are_those_of_all_pairs():
    for seed in range(200):
        generator = np.random.default_rng(seed)
        count = generator.integers(1, 60)
        value_count = generator.integers(1, 12)
        is_read = generator.random(count) < 0.6
        begin = generator.integers(0, 50, count)
        value = generator.integers(0, value_count, count)
        end = begin + generator.integers(1, 30, count)
        zones = KeyZones(KeyOperations(is_read=is_read, value=value, begin=begin, end=end))
        expected = []
        for read_begin, read_value in zip(begin[is_read], value[is_read], strict=True):
            sizes = [
                min(read_begin - zones.first_end[other], zones.last_begin[other] - zones.first_end[read_value])
                for other in range(len(zones.first_end))
                if other != read_value
            ]
            expected.append(max([0, *sizes]))
        assert zones.find_read_gammas().tolist() == expected, seed
