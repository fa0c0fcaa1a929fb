"""Fast paths agree with brute force on small random histories, and transformations keep valid histories valid."""

from functools import cache
from itertools import pairwise
from random import Random

import msgspec
import pytest

from splitbrain.history import Header, History
from tests.support.comparisons.structures import KINDS, check, compare_fast_path
from tests.support.oracle import random_structures as made
from tests.support.oracle import structures as oracle
from tests.support.oracle.verification import verify
from tests.support.torture import some_and_many

SEEDS = some_and_many(800)


@pytest.mark.extended
@pytest.mark.parametrize("model", KINDS)
@SEEDS
def test_a_fast_path_agrees_with_brute_force(model, seeds):
    compare_fast_path(model, seeds)


def renumber(events):
    return [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]


def drop_unseen_insertion(events, random):
    """Drop an indeterminate insertion whose element was never observed."""
    seen = {op.value for op in events if op.type == "ok" and op.f in ("dequeue", "pop")}
    for op in events:
        if op.type == "info" and op.f in ("enqueue", "push") and op.value not in seen:
            return renumber([other for other in events if other.process != op.process or other.value != op.value])
    return events


def widen(events, random):
    """Delay a response by one event."""
    events = list(events)
    positions = []
    for position, (op, following) in enumerate(pairwise(events)):
        if op.type != "invoke" and op.process != following.process:
            positions.append(position)
    if positions:
        position = random.choice(positions)
        events[position], events[position + 1] = events[position + 1], events[position]
    return renumber(events)


def rename_elements(events, random):
    """Rename all elements. Counter values and tokens stay."""

    def rename(value):
        if value is None or isinstance(value, bool):
            return value
        return f"element {value}"

    if not any(op.f in ("enqueue", "push", "contains") for op in events):
        return events
    return [msgspec.structs.replace(op, value=rename(op.value)) for op in events]


def truncate(events, random):
    return events[: random.randrange(len(events)) + 1]


@cache
def is_valid(model, seed):
    """Check a generated history once for all laws."""
    kind = KINDS[model]
    return check(model, made.made(seed, kind.fake(seed)), kind.initial).answer == "valid"


@pytest.mark.extended
@pytest.mark.parametrize("law", [drop_unseen_insertion, widen, rename_elements, truncate])
@pytest.mark.parametrize("model", KINDS)
def test_a_transformation_never_makes_a_valid_history_invalid(model, law):
    kind = KINDS[model]
    random = Random(7)
    changed = 0
    for seed in range(300):
        events = made.made(seed, kind.fake(seed))
        if is_valid(model, seed):
            after = law(events, random)
            changed += after != events
            assert after is events or check(model, after, kind.initial).answer != "invalid", seed
    # Two of the laws apply only to some models, but all apply to queues and stacks.
    if model in ("queue", "stack") or law in (widen, truncate):
        assert changed


@pytest.mark.parametrize("model", ["queue", "stack"])
def test_a_wrong_order_and_a_wrong_witness_are_not_confirmed(model):
    refused = {"valid": 0, "invalid": 0}
    for seed in range(400):
        events = made.made(seed, KINDS[model].fake(seed))
        history = History(Header(), events)
        verdict = check(model, events)
        if verdict.answer == "valid":
            order = verdict.certificate["keys"][0]["order"]
            if len(order) <= 3:
                continue
            certificate = {"model": model, "keys": [{"key": None, "order": order[::-1]}]}
            if verify(history, msgspec.structs.replace(verdict, certificate=certificate)):
                refused["valid"] += 1
            else:
                assert oracle.holds(events, KINDS[model].step, ())
        if verdict.answer == "invalid":
            [anomaly] = verdict.anomalies
            for value in range(1, 4):
                certificate = {"values": [value], "observers": [], "observer": anomaly.decisive_op}
                forged_anomaly = msgspec.structs.replace(anomaly, certificate=certificate)
                forged = msgspec.structs.replace(verdict, anomalies=(forged_anomaly,))
                refused["invalid"] += bool(verify(history, forged))
    assert min(refused.values()) > 20
