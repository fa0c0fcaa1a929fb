"""The general engine, for every model, against brute force, on small random histories."""

from __future__ import annotations

from dataclasses import replace

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.models import Model, model
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random
from tests.support.oracle.sequential import OBJECTS, as_keys, is_linearizable, random_history
from tests.support.oracle.verification import verify
from tests.support.torture import Seeds

KEYS = 50
"""Histories per batch. They are checked as the keys of one history, which spreads the fixed cost of a check."""


def separate_by_key(declared: Model) -> Model:
    """Return a copy of the model that keeps the histories of a batch apart by key."""
    original_key = declared.key
    extensions = tuple(map(separate_by_key, declared.extensions))
    return replace(declared, key=lambda call: (call.key, original_key(call)), extensions=extensions)


def check(header: Header, declared: Model, events: list[Op]) -> set[int]:
    """Return the invalid keys, and verify all certificates."""
    history = History(header, events)
    verdict = Linearizability(declared).check(history, Budget())
    assert verify(history, verdict, Linearizability(declared)) == []
    broken = {anomaly.key[0] for anomaly in verdict.anomalies}
    expected = "invalid" if broken else "valid"
    assert verdict.answer == expected, verdict.reason
    return broken


def compare(name: str, seed: int) -> int:
    """Compare one batch with brute force. Return how many of its histories are invalid."""
    random = Random(seed)
    spec = OBJECTS[name]
    declared = separate_by_key(model(name))
    parts = [random_history(random, spec) for _ in range(KEYS)]
    header = spec.header(name)
    broken = {key for key, part in enumerate(parts) if not is_linearizable(part, spec)}
    assert check(header, declared, as_keys(Random(seed), parts)) == broken, f"seed {seed}"
    if seed % 5 == 0:  # check the valid histories by themselves, so that they get a certificate
        valid_parts = [part for key, part in enumerate(parts) if key not in broken]
        assert check(header, declared, as_keys(Random(seed), valid_parts)) == set(), f"seed {seed}"
    return len(broken)


def compare_model(name: str, seeds: Seeds) -> None:
    broken = sum(compare(name, seed) for seed in seeds)
    seeds.note(broken)
    assert 0.1 < broken / (len(seeds) * KEYS) < 0.7, "too one-sided to show anything"
