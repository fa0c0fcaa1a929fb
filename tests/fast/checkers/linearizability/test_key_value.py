"""The model kv with compare-and-set, and unknown first values, against brute force."""

import json
from collections import Counter
from dataclasses import replace

import msgspec
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.linearizability import Linearizability
from splitbrain.harness.cli import main
from splitbrain.history import Header, History
from splitbrain.randomness.streams import Random
from tests.support.oracle.sequential import OBJECTS, Object, do_kv, is_linearizable, random_history
from tests.support.oracle.verification import verify

VALUES = ("", "a", "b", "ab")
REFUSED = "refused"


def ask(random, _):
    f = random.choice(("put", "append", "get", "get", "cas", "cas", "delete"))
    arguments = {"put": random.choice("ab"), "append": "b", "cas": [random.choice(VALUES), random.choice("ab")]}
    return f, arguments.get(f)


def do(state, f, argument):
    if f != "cas":
        return do_kv(state, f, argument)
    expected, new = argument
    return (new, argument) if state == expected else (state, REFUSED)


def lie(random, f, argument):
    return random.choice({"get": VALUES, "cas": (argument, REFUSED)}.get(f, (argument,)))


STORE = Object(initial="", ask=ask, do=do, lies=lie, reads=("get",))


def check(events, header):
    """Return the verified result. For the oracle a rejection is a result, and in a history it is a failure."""
    ops = [op.fail("mismatch", value=None) if op.value == REFUSED else op for op in events]
    history = History(header, [msgspec.structs.replace(op, index=index) for index, op in enumerate(ops)])
    verdict = Linearizability().check(history, Budget(600))
    assert verify(history, verdict) == []
    return verdict.answer


def test_a_store_with_compare_and_set_agrees_with_brute_force():
    answers = Counter()
    for seed in range(400):
        events = random_history(Random(seed), STORE)
        answer = check(events, Header(1, "kv", fail_cas="mismatch"))
        assert answer == ("valid" if is_linearizable(events, STORE) else "invalid"), seed
        answers[answer] += 1
    assert answers["invalid"] > 30


@pytest.mark.parametrize(
    ("model", "spec", "starts"),
    [("kv", STORE, (*VALUES, "z", "zb", "bb", "abb")), ("register", OBJECTS["register"], (*range(20), 99))],
)
def test_a_history_with_an_unknown_start_is_valid_if_some_first_value_explains_it(model, spec, starts):
    answers = Counter()
    for seed in range(300):
        random = Random(seed)
        events = random_history(random, replace(spec, initial=random.choice(starts)))
        # A first value that matters is one that is named, or the beginning of one; the others are all alike.
        seen = [op.value for op in events if op.type == "ok" and op.f in spec.reads]
        beginnings = [value[:length] for value in seen if isinstance(value, str) for length in range(len(value))]
        holds = any(is_linearizable(events, replace(spec, initial=start)) for start in {*starts, *seen, *beginnings})
        answer = check(events, Header(1, model, fail_cas="mismatch", initial_unknown=True))
        assert answer == ("valid" if holds else "invalid"), seed
        answers[answer] += 1
    assert answers["invalid"] > 10


@pytest.mark.parametrize(("last", "code"), [("y", 0), ("x", 1)])
@pytest.mark.parametrize(
    ("put", "cas", "get", "change"),
    [
        ("put", "cas", "get", ["k", ["x", "y"]]),
        ("write", "cas", "read", ["k", "x", "y"]),
        ("Set", "compare-and-set", "Get", ["k", {"from": "x", "to": "y"}]),
    ],
)
def test_common_names_and_shapes_are_equivalent(put, cas, get, change, last, code, tmp_path):
    operations = [("delete", ["k", None]), (put, ["k", "x"]), (cas, change), (get, ["k", None])]
    events = [
        {"process": 0, "type": kind, "f": f, "value": value} for f, value in operations for kind in ("invoke", "ok")
    ]
    events[-1]["value"] = ["k", last]
    path = tmp_path / "history.json"
    path.write_text(json.dumps(events))
    assert main(["check", str(path)]) == code
