"""Causal and sequential consistency against the definitions, on small random histories; certificates are re-checked."""

from collections import Counter

import msgspec
import pytest

from splitbrain.checkers.protocol import Budget
from splitbrain.checkers.sessions import Causal, CausalConvergent, Sequential
from splitbrain.checkers.sessions.guesses import by_time, by_what_follows
from splitbrain.checkers.sessions.moves import NOTHING, Moves
from splitbrain.checkers.sessions.saturation import Saturation
from splitbrain.checkers.sessions.sequential import OrderSearch
from splitbrain.harness.history import Header, History
from splitbrain.harness.history.op import Op
from splitbrain.harness.randomness.streams import Random
from tests.support.comparisons.causal_and_sequential import compare_causal, compare_sequential, judge
from tests.support.oracle import guarantees as oracle
from tests.support.oracle.registers import random_events, random_shape
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.torture import some_and_many

SEEDS = some_and_many(700)


@SEEDS
@pytest.mark.parametrize("checker", [Causal(), CausalConvergent()], ids=lambda checker: checker.info.name)
def test_causal_consistency_matches_the_bad_patterns(checker, seeds):
    compare_causal(checker, seeds)


@SEEDS
def test_sequential_consistency_matches_brute_force(seeds):
    compare_sequential(seeds)


@SEEDS
def test_each_strategy_for_finding_an_order_is_correct_on_its_own(seeds):
    ways = Counter()
    tried = 0
    for seed in seeds[::2]:
        events = Replicas(seed).history(9, 2)
        moves = Moves(History(Header(1, "register"), events))
        if not moves.informative or not all(
            move.finds in (NOTHING, moves.initial) or source for move, source in with_writers(moves)
        ):
            continue
        holds = oracle.sequential(events)
        known = Saturation(moves)
        guessed = [guess(moves, known) is not None for guess in (by_time, by_what_follows)]
        assert holds or not any(guessed), seed
        assert OrderSearch(moves, known).run(Budget(60)) == ("order" if holds else "none"), seed
        ways.update({"time": guessed[0], "follows": guessed[1], "none": not holds})
        tried += 1
    seeds.note(ways["none"], tried)
    assert min(ways["time"], ways["follows"], ways["none"]) > len(seeds) // 20, ways


def with_writers(moves):
    """Pair each move with the possible writers of the value that it read."""
    return [(move, moves.writers.get((move.key, move.finds))) for move in moves.moves]


@SEEDS
def test_compare_and_sets_and_repeated_values_match_brute_force(seeds):
    answers = Counter()
    for seed in seeds[::2]:
        random = Random(seed)
        refusals = ("drop", "returned")[seed // 2 % 2]
        generated = random_events(random, random_shape(random, True, refusals), None)
        events = [msgspec.structs.replace(op, index=index) for index, op in enumerate(generated)]
        verdict = judge(Sequential(), History(Header(1, "cas-register", None, refusals), events))
        if verdict.answer == "unknown":
            assert "no operation" in verdict.reason or "refused" in verdict.reason
            continue
        holds = oracle.sequential(oracle.with_refusals_as_reads(events, refusals))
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
            call = Op(index, index, session, "invoke", "write", key, number)
        else:
            seen[session] = max(seen[session], len(log) - random.randrange(30))
            call = Op(index, index, session, "invoke", "read", key)
        value = next((value for at, value in reversed(log[: seen[session]]) if at == key), None)
        events += [call, msgspec.structs.replace(call, index=index + 1, type="ok", value=value)]
    verdict = judge(Sequential(), History(Header(1, "register"), events))
    assert verdict.answer == "valid"
    assert "states_searched" not in verdict.counts


def test_a_sequentially_consistent_history_is_causal():
    checked = 0
    for seed in range(500):
        history = History(Header(1, "register"), Replicas(seed).history(9, 2))
        answers = [judge(checker, history).answer for checker in (Sequential(), CausalConvergent(), Causal())]
        assert answers in (["valid"] * 3, ["unknown"] * 3) or answers[0] == "invalid", seed
        assert answers[1] != "valid" or answers[2] == "valid", seed
        checked += answers[0] == "valid"
    assert checked > 100
