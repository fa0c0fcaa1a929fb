"""Transformations that must keep a linearizable history linearizable, for every model."""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from typing import Any

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.checkers.models import model
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from splitbrain.randomness.streams import Random
from splitbrain.verdicts.verdict import Verdict
from tests.support.oracle.sequential import OBJECTS, as_keys, random_history

SEEDS = range(70_000, 70_150)
Change = Callable[[Random, list[Op], Verdict], list[Op]]


def renumber(events: list[Op]) -> list[Op]:
    return [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]


def make_checker(name: str, general: bool) -> Linearizability:
    """Return the checker for a model. A model object, unlike its name, selects the general engine."""
    if general:
        return Linearizability(model(name))
    return Linearizability(name)


def check(name: str, events: list[Op], general: bool = True) -> Verdict:
    initial = OBJECTS[name].initial
    if name == "multi-register":
        initial = dict(initial)
    elif initial not in (0, ""):
        initial = None
    history = History(Header(splitbrain=1, model=name, initial=initial), renumber(events))
    return make_checker(name, general).check(history, Budget())


def drop_unneeded_operation(random: Random, events: list[Op], verdict: Verdict) -> list[Op]:
    """Drop an indeterminate operation that the order does not need."""
    needed = {index for entry in verdict.certificate["keys"] for index in entry["order"]}
    running: dict[Any, int] = {}
    unseen: list[tuple[int, int]] = []
    for position, op in enumerate(events):
        if op.type == "invoke":
            running[op.process] = position
        elif op.type == "info" and running[op.process] not in needed:
            unseen.append((running[op.process], position))
    dropped = random.choice(unseen) if unseen else ()
    return [op for position, op in enumerate(events) if position not in dropped]


def widen(random: Random, events: list[Op], _: Verdict) -> list[Op]:
    """Swap a response with the invocation that follows it."""
    positions = []
    for position, (first, second) in enumerate(pairwise(events)):
        if first.type != "invoke" and second.type == "invoke" and first.process != second.process:
            positions.append(position)
    if not positions:
        return events
    position = random.choice(positions)
    return [*events[:position], events[position + 1], events[position], *events[position + 2 :]]


def truncate(random: Random, events: list[Op], _: Verdict) -> list[Op]:
    return events[: random.randint(0, len(events))]


def renumber_processes(random: Random, events: list[Op], _: Verdict) -> list[Op]:
    shift = random.randint(1, 1000)
    return [msgspec.structs.replace(op, process=int(op.process) + shift) for op in events]


@pytest.mark.extended
@pytest.mark.parametrize("change", [drop_unneeded_operation, widen, truncate, renumber_processes])
@pytest.mark.parametrize("name", sorted(OBJECTS))
def test_a_transformed_history_stays_linearizable(name: str, change: Change) -> None:
    changed = 0
    for seed in SEEDS:
        random = Random(seed)
        events = random_history(random, OBJECTS[name])
        verdict = check(name, events)
        if verdict.answer == "valid":
            other = change(random, events, verdict)
            changed += other != events
            assert other == events or check(name, other).answer == "valid", f"seed {seed}"
    assert changed > 3


@pytest.mark.parametrize("general", [True, False])
def test_renaming_values_keeps_the_verdict(general: bool) -> None:
    def rename(value: Any) -> Any:
        if value is None:
            return None
        if isinstance(value, list):
            return [rename(item) for item in value]
        return value * 7 + 3

    for seed in SEEDS:
        events = random_history(Random(seed), OBJECTS["register"])
        renamed_values = [msgspec.structs.replace(op, value=rename(op.value)) for op in events]
        history = History(Header(splitbrain=1, model="register", initial=rename(0)), renumber(renamed_values))
        after = make_checker("register", general).check(history, Budget())
        assert after.answer == check("register", events, general).answer, f"seed {seed}"


def test_keys_in_another_order_get_the_same_verdicts() -> None:
    def permute(key: Any) -> int:
        return (int(key) * 5 + 2) % 12  # a permutation, because 5 and 12 have no common factor

    for seed in SEEDS[:20]:
        random = Random(seed)
        parts = [random_history(random, OBJECTS["cas-register"]) for _ in range(12)]
        events = as_keys(random, parts)
        swapped = [msgspec.structs.replace(op, key=permute(op.key)) for op in events]
        for general in (True, False):
            before = check("cas-register", events, general)
            after = check("cas-register", swapped, general)
            broken = {permute(anomaly.key) for anomaly in before.anomalies}
            assert broken == {anomaly.key for anomaly in after.anomalies}
