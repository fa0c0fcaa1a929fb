"""Values that are equal in Python but differ in JSON, such as 1, 1.0 and true, are distinct to the checkers."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from splitbrain.checkers.core.json_values import frozen, thawed, to_token
from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.history import Header, History
from splitbrain.history.op import Op, encode_canonical
from splitbrain.randomness.streams import Random
from tests.support.oracle.sequential import OBJECTS, is_linearizable, random_history
from tests.support.oracle.verification import verify
from tests.support.torture import Seeds, some_and_many

LOOKALIKES: tuple[Any, ...] = (
    1,
    1.0,
    True,
    0,
    0.0,
    False,
    {"a": 1},
    {"a": True},
    {"a": 1.0},
    [["a", 1]],
    [1],
    [True],
    "1",
)
MODELS = ("register", "cas-register", "multi-register", "set", "grow-set", "log", "queue", "stack")


def replace_integers(value: Any, names: dict[Any, Any]) -> Any:
    """Replace every integer in a value according to `names`."""
    if isinstance(value, list | tuple):
        return [replace_integers(item, names) for item in value]
    return names[value] if type(value) is int else value


def draw_replacements(random: Random, name: str) -> dict[int, Any]:
    """Map the integers of a random history to values that look alike. Those from 20 on stay as they are."""
    lookalikes = list(LOOKALIKES)
    if name == "set":
        # An add of true that returns true is ambiguous: it may echo the element, or report that it was new.
        lookalikes = [value for value in LOOKALIKES if not isinstance(value, bool)]
    shuffled = random.sample(lookalikes, len(lookalikes))
    numbers = [*range(3), *range(10, 10 + len(lookalikes) - 3)]
    return dict(zip(numbers, shuffled, strict=True)) | {number: number for number in range(20, 40)}


def kv_history(*calls: tuple[str, Any, Any, Any]) -> History:
    """Build a sequential history from (f, key, argument, result)."""
    events: list[Op] = []
    for f, key, argument, result in calls:
        events.append(Op(index=len(events), process=0, type="invoke", f=f, key=key, value=argument))
        events.append(Op(index=len(events), process=0, type="ok", f=f, key=key, value=result))
    return History(Header(splitbrain=1, model="kv"), events)


def check_kv(history: History) -> str:
    verdict = Linearizability("kv").check(history, Budget())
    assert verify(history, verdict) == []
    return verdict.answer


@pytest.mark.extended
@some_and_many(600, least=60)
@pytest.mark.parametrize("name", MODELS)
def test_values_that_look_alike_are_distinguished(name: str, seeds: Seeds, monkeypatch: pytest.MonkeyPatch) -> None:
    if name in ("queue", "stack"):  # these grow forever in the verifier's first pass, so let it give up sooner
        monkeypatch.setattr("splitbrain.checkers.certificates.orders.RELAXED_CONFIGURATIONS_MAX", 300)
    broken = 0
    for seed in seeds:
        random = Random(seed)
        spec = OBJECTS[name]
        events = random_history(random, spec)
        is_valid = is_linearizable(events, spec)
        broken += not is_valid

        names = draw_replacements(random, name)
        events = [
            msgspec.structs.replace(op, index=index, value=replace_integers(op.value, names))
            for index, op in enumerate(events)
        ]
        initial = spec.header(name).initial
        if isinstance(initial, dict):
            initial = {register: names[value] for register, value in initial.items()}
        elif type(initial) is int:
            initial = names[initial]
        history = History(Header(splitbrain=1, model=name, initial=initial), events)

        verdict = Linearizability(name).check(history, Budget())
        assert verdict.answer == ("valid" if is_valid else "invalid"), seed
        decoded = msgspec.json.decode(msgspec.json.encode(verdict), type=type(verdict))
        assert verify(history, decoded) == [], seed
    assert 0 < broken < len(seeds)


def test_kv_distinguishes_values_and_keys_that_look_alike() -> None:
    for first in LOOKALIKES:
        for second in LOOKALIKES:
            expected = "valid" if encode_canonical(first) == encode_canonical(second) else "invalid"
            as_values = kv_history(("put", "k", first, first), ("get", "k", None, second))
            assert check_kv(as_values) == expected, ("values", first, second)
            as_keys = kv_history(("put", first, "x", "x"), ("get", second, None, "x"))
            assert check_kv(as_keys) == expected, ("keys", first, second)


def test_appending_to_a_number_is_invalid() -> None:
    for value, answer in (("1", "valid"), (1, "invalid")):
        history = kv_history(("put", "k", value, value), ("append", "k", "x", "x"), ("get", "k", None, "1x"))
        assert check_kv(history) == answer


def test_frozen_values_are_equal_exactly_where_their_json_is() -> None:
    for value in LOOKALIKES:
        assert encode_canonical(thawed(frozen(value))) == encode_canonical(value)
        assert to_token(frozen(value)) == to_token(value)
        for other in LOOKALIKES:
            same = encode_canonical(value) == encode_canonical(other)
            assert (frozen(value) == frozen(other)) is same
            assert (frozen(value) != frozen(other)) is not same
            assert (len({frozen(value), frozen(other)}) == 1) is same
    assert frozen(frozen([{"a": True}])) == frozen([{"a": True}])
