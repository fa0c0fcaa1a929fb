"""Registers against brute force, on small random histories."""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random
from tests.support.oracle.linearizability import linearizable
from tests.support.oracle.registers import interleaved, random_events, random_shape
from tests.support.oracle.verification import verify
from tests.support.torture import Seeds

KEYS = 80
"""Histories per batch. They are checked as the keys of one history, which spreads the fixed cost of a check."""
KINDS = [
    ("register", "drop", None),
    ("register", "drop", 0),
    ("cas-register", "drop", None),
    ("cas-register", "returned", None),
    ("cas-register", "mismatch", 1),
    ("cas-register", "mismatch", None),
]
"""Each row has the model, the header's `fail_cas`, and the initial value."""


def make_batch(seed: int, model: str, rejections: str, initial: Any) -> list[list[Op]]:
    random = Random(seed)
    shapes = [random_shape(random, model == "cas-register", rejections) for _ in range(KEYS)]
    return [random_events(random, shape, initial) for shape in shapes]


def check(seed: int, header: Header, parts: list[list[Op]]) -> tuple[str, set[int]]:
    """Return the result and the invalid keys, and verify all certificates."""
    history = History(header, interleaved(Random(seed), parts))
    verdict = Linearizability().check(history, Budget())
    assert verify(history, verdict) == []
    assert verdict.counts["anomalies"] == len(verdict.anomalies)
    return verdict.answer, {anomaly.key for anomaly in verdict.anomalies}


def compare(seed: int, header: Header) -> int:
    """Compare one batch with brute force. Return how many of its histories are invalid."""
    parts = make_batch(seed, header.model, header.fail_cas, header.initial)
    broken = {key for key, part in enumerate(parts) if not linearizable(part, header.initial, header.fail_cas)}
    expected = "invalid" if broken else "valid"
    assert check(seed, header, parts) == (expected, broken), f"seed {seed}"
    valid_parts = [part for key, part in enumerate(parts) if key not in broken]
    assert check(seed, header, valid_parts) == ("valid", set()), f"seed {seed}"
    return len(broken)


def compare_registers(model: str, rejections: Any, initial: Any, seeds: Seeds) -> None:
    header = Header(splitbrain=1, model=model, initial=initial, fail_cas=rejections)
    broken = sum(compare(seed, header) for seed in seeds)
    seeds.note(broken)
    assert 0.05 < broken / (len(seeds) * KEYS) < 0.6, "too one-sided to show anything"
