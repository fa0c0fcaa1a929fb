"""Causal and sequential consistency against the definitions, on small random histories; certificates are verified."""

from collections import Counter

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import Causal, CausalConvergent, Sequential
from splitbrain.checkers.sessions.accesses import NOTHING, RegisterAccesses
from splitbrain.checkers.sessions.guesses import guess_by_known_edges, guess_by_time
from splitbrain.checkers.sessions.saturation import Saturation
from splitbrain.checkers.sessions.sequential import OrderSearch
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random
from tests.support.comparisons.causal_and_sequential import check, compare_causal, compare_sequential
from tests.support.oracle import guarantees as oracle
from tests.support.oracle.registers import random_events, random_shape
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.torture import some_and_many

SEEDS = some_and_many(700)


@pytest.mark.extended
@SEEDS
@pytest.mark.parametrize("checker", [Causal(), CausalConvergent()], ids=lambda checker: checker.info.name)
def test_causal_consistency_matches_the_bad_patterns(checker, seeds):
    compare_causal(checker, seeds)


@SEEDS
def test_sequential_consistency_matches_brute_force(seeds):
    compare_sequential(seeds)


@SEEDS
def test_each_strategy_for_finding_an_order_is_correct_on_its_own(seeds):
    counts = Counter()
    tried = 0
    for seed in seeds[::2]:
        events = Replicas(seed).history(9, 2)
        accesses = RegisterAccesses(History(Header(splitbrain=1, model="register"), events))
        if not accesses.total_count or reads_an_unwritten_value(accesses):
            continue
        holds = oracle.sequential(events)
        known = Saturation(accesses)
        found_by_time = guess_by_time(accesses, known) is not None
        found_by_what_follows = guess_by_known_edges(accesses, known) is not None
        if not holds:
            assert not found_by_time, seed
            assert not found_by_what_follows, seed
        expected = "order" if holds else "none"
        assert OrderSearch(accesses, known).run(Budget(60)) == expected, seed
        counts.update({"time": found_by_time, "follows": found_by_what_follows, "none": not holds})
        tried += 1
    seeds.note(counts["none"], tried)
    assert min(counts["time"], counts["follows"], counts["none"]) > len(seeds) // 20, counts


def reads_an_unwritten_value(accesses):
    for access in accesses.ops:
        needs_writer = access.read_value not in (NOTHING, accesses.initial)
        if needs_writer and not accesses.writers.get((access.key, access.read_value)):
            return True
    return False


@SEEDS
def test_compare_and_sets_and_repeated_values_match_brute_force(seeds):
    answers = Counter()
    for seed in seeds[::2]:
        random = Random(seed)
        rejections = ("drop", "returned")[seed // 2 % 2]
        generated = random_events(random, random_shape(random, True, rejections), None)
        events = [msgspec.structs.replace(op, index=index) for index, op in enumerate(generated)]
        verdict = check(Sequential(), History(Header(splitbrain=1, model="cas-register", fail_cas=rejections), events))
        if verdict.answer == "unknown":
            assert "no operation" in verdict.reason or "failed compare-and-sets" in verdict.reason
            continue
        holds = oracle.sequential(oracle.with_rejections_as_reads(events, rejections))
        assert verdict.answer == ("valid" if holds else "invalid"), seed
        answers.update([holds, *(anomaly.rule for anomaly in verdict.anomalies)])
    seeds.note(answers[False], answers[True] + answers[False])
    assert min(answers[False], answers["no-order"], answers["order-cycle"]) > len(seeds) / 500


def test_a_long_history_of_replicas_that_lag_needs_no_search():
    # 40 sessions on replicas that are up to 30 writes behind: a search from left to right gets lost in it.
    random = Random(7)
    log = []
    seen = [0] * 40
    events = []
    for number in range(4000):
        session = random.randrange(40)
        key = random.randrange(60)
        index = 2 * number
        if random.random() < 0.3:
            log.append((key, number))
            seen[session] = len(log)
            call = Op(index=index, time=index, process=session, type="invoke", f="write", key=key, value=number)
        else:
            seen[session] = max(seen[session], len(log) - random.randrange(30))
            call = Op(index=index, time=index, process=session, type="invoke", f="read", key=key)
        visible = log[: seen[session]]
        value = next((value for written_key, value in reversed(visible) if written_key == key), None)
        events += [call, msgspec.structs.replace(call, index=index + 1, type="ok", value=value)]
    verdict = check(Sequential(), History(Header(splitbrain=1, model="register"), events))
    assert verdict.answer == "valid"
    assert "states_searched" not in verdict.counts


@pytest.mark.extended
def test_a_sequentially_consistent_history_is_causal():
    checked = 0
    for seed in range(500):
        history = History(Header(splitbrain=1, model="register"), Replicas(seed).history(9, 2))
        sequential = check(Sequential(), history).answer
        convergent = check(CausalConvergent(), history).answer
        causal = check(Causal(), history).answer
        if sequential != "invalid":
            assert sequential == convergent == causal, seed
        if convergent == "valid":
            assert causal == "valid", seed
        checked += sequential == "valid"
    assert checked > 100
