"""Transformations that must keep a valid history valid, for sessions, objects, invariants and transactions.

The laws of linearizability are in `test_model_laws` and `test_structures`.

`exempt_from` lists the laws that do not apply to a checker, with the reason.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from random import Random
from typing import Any

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.sessions import (
    Causal,
    CausalConvergent,
    MonotonicReads,
    MonotonicWrites,
    Pram,
    ReadYourWrites,
    Sequential,
    WritesFollowReads,
)
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.oracle import random_structures as made
from tests.support.oracle.random_invariants import KINDS
from tests.support.oracle.random_objects import CASES, Maker
from tests.support.oracle.random_transactions import made as random_transactions
from tests.support.oracle.replicas import Sessions as Replicas
from tests.support.oracle.transactions import CHECKS

SEEDS = range(90_000, 90_060)
Law = Callable[[Random, list[Op]], Sequence[Op]]


def renumber(events: Sequence[Op]) -> list[Op]:
    return [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]


# ── laws ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def list_writes(op: Op) -> list[tuple[Any, Any]]:
    """Return (key, value) for everything that an operation writes."""
    if op.f in ("txn", "write") and isinstance(op.value, list):
        return [(key, value) for f, key, value in op.value if f != "r"]
    if op.f in ("write", "append", "add", "enqueue"):
        return [(op.key, op.value)]
    return []


def drop_unseen_write(random: Random, events: list[Op]) -> Sequence[Op]:
    """Drop an indeterminate write that was never observed."""
    observed = msgspec.json.encode([op.value for op in events if op.type == "ok"]).decode()

    def was_observed(op: Op) -> bool:
        return any(str(value) in observed for _, value in list_writes(op))

    unseen = [op for op in events if op.type == "info" and list_writes(op) and not was_observed(op)]
    if not unseen:
        return events
    process = random.choice(unseen).process
    last = max(op.index for op in events if op.process == process)
    begun = max(op.index for op in events if op.process == process and op.index < last)
    return [op for op in events if op.index not in (begun, last)]


def widen(random: Random, events: list[Op]) -> Sequence[Op]:
    """Swap a response with the invocation that follows it, a few times."""
    events = list(events)
    for _ in range(3):
        positions = []
        for position, (first, second) in enumerate(pairwise(events)):
            if first.type != "invoke" and second.type == "invoke" and first.process != second.process:
                positions.append(position)
        if positions:
            position = random.choice(positions)
            events[position], events[position + 1] = events[position + 1], events[position]
    return events


def truncate(random: Random, events: list[Op]) -> Sequence[Op]:
    """Truncate the history after a response."""
    ends = [op.index for op in events if op.type != "invoke"]
    if not ends:
        return events
    return events[: random.choice(ends) + 1]


def rename_value(value: Any) -> Any:
    """Map values to others in the same order. Function names, dicts, booleans and None stay."""
    if isinstance(value, list):
        if value and value[0] in ("r", "w", "append"):
            f, key, argument = value
            return [f, key, rename_value(argument)]
        return [rename_value(part) for part in value]
    if isinstance(value, dict) or value is None or isinstance(value, bool):
        return value
    if isinstance(value, int):
        return value * 7 + 3
    return f"another {value}"


def rename_values(_: Random, events: list[Op]) -> Sequence[Op]:
    return [msgspec.structs.replace(op, value=rename_value(op.value)) for op in events]


def permute_keys(random: Random, events: list[Op]) -> Sequence[Op]:
    keys = {op.key for op in events if op.key is not None}
    for op in events:
        if op.f == "txn":
            keys.update(key for _, key, _ in op.value)
    old_keys = sorted(keys)
    new_key_of = dict(zip(old_keys, random.sample(old_keys, len(old_keys)), strict=True))

    def permute(op: Op) -> Op:
        value = op.value
        if op.f == "txn":
            value = [[f, new_key_of[key], argument] for f, key, argument in op.value]
        return msgspec.structs.replace(op, key=new_key_of.get(op.key), value=value)

    return [permute(op) for op in events]


LAWS: tuple[Law, ...] = (drop_unseen_write, widen, truncate)
RENAMINGS: tuple[Law, ...] = (rename_values, permute_keys)
"""These must not change any verdict."""


# ── checkers ─────────────────────────────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True)
class CheckerCase:
    """A checker, its history generator, and the laws that do not apply to it."""

    checker: Any
    make: Callable[[int], list[Op]]
    exempt_from: dict[str, str] = field(default_factory=dict)
    model: str = "register"


def session_events(seed: int) -> list[Op]:
    versions = ("none", "global", "none", "key")[seed % 4]
    return Replicas(seed).history(8, 2, versions)


def object_events(fake: Any, length: int) -> Callable[[int], list[Op]]:
    def make(seed: int) -> list[Op]:
        maker = Maker(seed)
        for key in range(3):
            maker.key = key
            maker.part(fake(), 2 + maker.below(length - 1))
        return maker.events

    return make


def invariant_events(fake: Any) -> Callable[[int], list[Op]]:
    return lambda seed: made.made(seed, fake())


def transaction_events(seed: int) -> list[Op]:
    events, _ = random_transactions(seed)
    return events


# Exemptions, as {name of the law: reason}.
HAS_AMOUNTS = {"rename_values": "its numbers are amounts"}
OBJECTS = {
    "counter": HAS_AMOUNTS,
    "queue": {"truncate": "an element that is dequeued after the cut looks lost"},
    "lock": {},
    "list": {},
    "set": {},
}
INVARIANTS = {
    "set-final": {"truncate": "another read is the last one", "widen": "another read is the last one"},
    "counter-bounds": HAS_AMOUNTS | {"drop_unseen_write": "a sum may include it"},
    "bank": HAS_AMOUNTS,
    "long-fork": {"rename_values": "its values are all the same"},
}
SESSIONS = (
    ReadYourWrites(),
    MonotonicReads(),
    MonotonicWrites(),
    WritesFollowReads(),
    Pram(),
    Causal(),
    CausalConvergent(),
    Sequential(),
)


def build_cases() -> dict[str, CheckerCase]:
    cases = {checker.info.name: CheckerCase(checker, session_events) for checker in SESSIONS}
    for name, exemptions in OBJECTS.items():
        checker, fake, _, length, _ = CASES[name]
        cases[checker.info.name] = CheckerCase(checker, object_events(fake, length), exemptions)
    for name, kind in KINDS.items():
        cases[kind.checker.info.name] = CheckerCase(kind.checker, invariant_events(kind.fake), INVARIANTS.get(name, {}))
    for level in CHECKS:
        cases[level] = CheckerCase(Transactions(level), transaction_events, model="transactions")
    return cases


ALL_CASES = build_cases()


def check(case: CheckerCase, events: Sequence[Op]) -> str:
    history = History(Header(splitbrain=1, model=case.model), renumber(events))
    return str(case.checker.check(history, Budget(60)).answer)


@pytest.mark.extended
@pytest.mark.parametrize("name", ALL_CASES)
def test_a_transformation_never_makes_a_valid_history_invalid(name: str) -> None:
    case = ALL_CASES[name]
    changed = dict.fromkeys((law.__name__ for law in LAWS), 0)
    for seed in SEEDS:
        events = renumber(case.make(seed))
        if check(case, events) != "valid":
            continue
        for law in LAWS:
            if law.__name__ not in case.exempt_from:
                other = list(law(Random(seed), events))
                changed[law.__name__] += other != events
                assert check(case, other) != "invalid", (seed, law.__name__)
    assert all(changed[law] > 5 for law in ("widen", "truncate") if law not in case.exempt_from), changed


@pytest.mark.extended
@pytest.mark.parametrize("name", ALL_CASES)
def test_renaming_keys_or_values_keeps_the_verdict(name: str) -> None:
    case = ALL_CASES[name]
    changed = 0
    for seed in SEEDS:
        events = renumber(case.make(seed))
        expected = check(case, events)
        for law in RENAMINGS:
            if law.__name__ not in case.exempt_from:
                other = list(law(Random(seed), events))
                changed += other != events
                assert check(case, other) == expected, (seed, law.__name__)
    assert changed > 5 or case.exempt_from


def test_each_law_that_drops_something_finds_something_to_drop() -> None:
    dropped = {}
    for name, case in ALL_CASES.items():
        made_events = [renumber(case.make(seed)) for seed in SEEDS]
        dropped[name] = sum(len(drop_unseen_write(Random(1), events)) < len(events) for events in made_events)
    assert sum(count > 3 for count in dropped.values()) > len(ALL_CASES) // 2, dropped
