"""Small registers for the engines of the linearizability checker, with their brute-force results."""

from __future__ import annotations

from collections.abc import Generator
from functools import cache
from typing import Any

from splitbrain.checkers.linearizability.register import RegisterSteps, build_columns
from splitbrain.history import Header, History
from splitbrain.randomness.streams import Random
from tests.support.oracle.linearizability import linearizable
from tests.support.oracle.registers import interleaved, random_events, random_shape

KEYS = 60
SEEDS = range(5_000, 5_025)
Case = tuple[RegisterSteps, bool]


def registers(history, model):
    columns = build_columns(history, model)
    return (columns.register(columns.rows(number)) for number in range(columns.register_count))


@cache
def cases(rejections: Any) -> list[Case]:
    """Registers, and whether brute force finds a linearization. The tests of all engines share them."""
    header = Header(splitbrain=1, model="cas-register", fail_cas=rejections)
    decided = []
    for seed in SEEDS:
        random = Random(seed)
        parts = [random_events(random, random_shape(random, True, rejections), None) for _ in range(KEYS)]
        history = History(header, interleaved(random, parts))
        for register in registers(history, "cas-register"):
            decided.append((register, linearizable(parts[register.key], None, rejections)))
    return decided


def run_to_end(turns: Generator[None, None, Any]) -> Any:
    while True:
        try:
            next(turns)
        except StopIteration as stop:
            return stop.value
