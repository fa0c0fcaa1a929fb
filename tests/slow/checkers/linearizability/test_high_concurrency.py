"""Highly concurrent histories are decided, match brute force, and have valid certificates."""

from __future__ import annotations

from dataclasses import replace

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.core.recheck import recheck
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.linearizability.depth_first import NoLinearization, search_depth_first
from splitbrain.checkers.linearizability.frontier import search_frontier
from splitbrain.checkers.linearizability.objects import build_objects
from splitbrain.checkers.models import model
from splitbrain.history import History
from splitbrain.randomness.streams import Random
from splitbrain.verdicts.verdict import Anomaly, Verdict
from tests.support.oracle.sequential import OBJECTS, crowded_history, is_linearizable
from tests.support.oracle.verification import verify
from tests.support.register_cases import run_to_end
from tests.support.torture import Seeds, some_and_many

# The minimum and maximum number of calls in a history.
FEW = (4, 9)
MANY = (10, 20)


def without_fast_rule(name: str) -> Linearizability:
    """Return a checker that searches every history."""
    return Linearizability(replace(model(name), fast_rule=None))


def make_crowd(name: str, seed: int, calls: tuple[int, int]) -> History:
    spec = OBJECTS[name]
    events = crowded_history(Random(seed), spec, *calls)
    return History(spec.header(name), [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)])


@pytest.mark.extended
@some_and_many(300)
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_a_small_highly_concurrent_history_matches_brute_force(name: str, seeds: Seeds) -> None:
    violations = 0
    for seed in seeds:
        history = make_crowd(name, seed, FEW)
        expected = is_linearizable(list(history.events), OBJECTS[name])
        verdict = without_fast_rule(name).check(history, Budget())
        assert verdict.answer == ("valid" if expected else "invalid"), seed
        assert verify(history, verdict, Linearizability(model(name))) == [], seed
        violations += not expected
    seeds.note(violations)
    assert violations


@pytest.mark.extended
@some_and_many(40)
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_twenty_concurrent_operations_are_decided(name: str, seeds: Seeds) -> None:
    for seed in seeds:
        history = make_crowd(name, seed, MANY)
        verdict = Linearizability(model(name)).check(history, Budget())
        assert verdict.answer != "unknown", (seed, verdict.reason)
        # A plain verifier gives up on many of them, but refutes none.
        assert recheck(history, verdict, Linearizability(model(name)), 0.1).problem == "", seed


@some_and_many(100)
@pytest.mark.parametrize("name", ["queue", "stack", "log", "grow-set", "kv", "multi-register"])
def test_the_reduced_search_fails_at_the_same_step_as_the_full_search(name: str, seeds: Seeds) -> None:
    dead = 0
    for seed in seeds:
        for model_object in build_objects(make_crowd(name, seed, (4, 8)), model(name)):
            full = run_to_end(search_frontier(model_object.steps))
            for engine in (search_frontier, search_depth_first):
                reduced = run_to_end(engine(model_object.reduced))
                assert isinstance(reduced, NoLinearization) == isinstance(full, NoLinearization), seed
                if isinstance(full, NoLinearization):
                    assert reduced == full, seed
            if isinstance(full, NoLinearization):
                dead += 1
    assert dead


@pytest.mark.extended
@some_and_many(200)
@pytest.mark.parametrize("name", ["queue", "stack", "log", "grow-set", "kv", "multi-register"])
def test_a_proof_against_a_valid_history_is_rejected(name: str, seeds: Seeds, monkeypatch: pytest.MonkeyPatch) -> None:
    if name in ("queue", "stack"):  # these grow forever in the verifier's first pass, so let it give up sooner
        monkeypatch.setattr("splitbrain.checkers.certificates.orders.RELAXED_CONFIGURATIONS_MAX", 300)
    refused = 0
    for seed in seeds:
        history = make_crowd(name, seed, FEW)
        random = Random(seed)
        ends = {op.process: op.index for op in history.events if op.type == "ok"}
        begun = [op.index for op in history.events if op.type == "invoke" and op.process in ends]
        if not begun or not is_linearizable(list(history.events), OBJECTS[name]):
            continue
        ops = sorted(random.sample(begun, random.randint(1, len(begun))))
        until = max(ends[history.events[index].process] for index in ops)
        certificate = {"model": name, "ops": ops, "since": 0, "until": until}
        proof = Anomaly(
            name="x",
            guarantee="linearizability",
            sentence="x",
            ops=tuple(ops),
            decisive_op=ops[-1],
            rule="no-order",
            certificate=certificate,
        )
        problems = verify(
            history,
            Verdict(checker="linearizability", answer="invalid", summary="x", anomalies=(proof,)),
            Linearizability(model(name)),
        )
        assert len(problems) == 1, (seed, problems)
        assert "the operations have an order." in problems[0], (seed, problems)
        refused += 1
    assert refused
