"""Fast paths agree with brute force on small random histories, and transformations keep valid histories valid."""

from functools import cache
from random import Random

import msgspec
import pytest

from splitbrain.harness.history import Header, History
from tests.support.comparisons.structures import KINDS, compare_fast_path, judge
from tests.support.oracle import made_structures as made
from tests.support.oracle import structures as oracle
from tests.support.oracle.rechecked import verify
from tests.support.torture import some_and_many

SEEDS = some_and_many(800)


@pytest.mark.parametrize("model", KINDS)
@SEEDS
def test_a_fast_path_agrees_with_brute_force(model, seeds):
    compare_fast_path(model, seeds)


def numbered(events):
    """The same events, in their new order."""
    return [msgspec.structs.replace(op, index=index) for index, op in enumerate(events)]


def without_the_unseen(events, random):
    """Drop an indeterminate insertion whose element was never observed."""
    seen = {op.value for op in events if op.type == "ok" and op.f in ("dequeue", "pop")}
    for op in events:
        if op.type == "info" and op.f in ("enqueue", "push") and op.value not in seen:
            return numbered([other for other in events if other.process != op.process or other.value != op.value])
    return events


def widened(events, random):
    """Delay a response by one event."""
    events = list(events)
    places = [
        place
        for place in range(len(events) - 1)
        if events[place].type != "invoke" and events[place].process != events[place + 1].process
    ]
    if places:
        place = random.choice(places)
        events[place : place + 2] = events[place + 1], events[place]
    return numbered(events)


def renamed(events, random):
    """Rename all elements. Counter values and tokens stay."""

    def rename(value):
        return value if value is None or isinstance(value, bool) else f"element {value}"

    if not any(op.f in ("enqueue", "push", "contains") for op in events):
        return events
    return [msgspec.structs.replace(op, value=rename(op.value)) for op in events]


def cut(events, random):
    """Truncate the history."""
    return events[: random.randrange(len(events)) + 1]


@cache
def is_valid(model, seed):
    """Judge a generated history once for all laws."""
    kind = KINDS[model]
    return judge(model, made.made(seed, kind.fake(seed)), kind.initial).answer == "valid"


@pytest.mark.parametrize("law", [without_the_unseen, widened, renamed, cut])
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
            assert after is events or judge(model, after, kind.initial).answer != "invalid", seed
    assert changed or law in (renamed, without_the_unseen)
    assert changed or model not in ("queue", "stack")


@pytest.mark.parametrize("model", ["queue", "stack"])
def test_a_wrong_order_and_a_wrong_witness_are_not_confirmed(model):
    refused = {"valid": 0, "invalid": 0}
    for seed in range(400):
        events = made.made(seed, KINDS[model].fake(seed))
        history = History(Header(), events)
        verdict = judge(model, events)
        if verdict.answer == "valid" and len(order := verdict.certificate["keys"][0]["order"]) > 3:
            forged = msgspec.structs.replace(
                verdict, certificate={"model": model, "keys": [{"key": None, "order": order[::-1]}]}
            )
            refused["valid"] += bool(verify(history, forged))
            assert verify(history, forged) or oracle.holds(events, KINDS[model].step, ())
        if verdict.answer == "invalid":
            [anomaly] = verdict.anomalies
            for value in range(1, 4):
                certificate = {"values": [value], "observers": [], "observer": anomaly.culprit}
                forged = msgspec.structs.replace(
                    verdict, anomalies=(msgspec.structs.replace(anomaly, certificate=certificate),)
                )
                refused["invalid"] += bool(verify(history, forged))
    assert min(refused.values()) > 20
