"""The rules for well-formed events, which all readers share."""

import json

import msgspec
import pytest

from splitbrain.base.errors import HistoryError
from splitbrain.formats.reader import read_history
from splitbrain.formats.responses import ResponseCheck
from splitbrain.formats.validate import MODELS, EventCheck, quote_value
from splitbrain.history.header import Header
from splitbrain.history.op import Op
from splitbrain.history.reasons import Reason


def read(tmp_path, *events, **header):
    path = tmp_path / "history.jsonl"
    lines = [{"splitbrain": 1, **header}, *events]
    path.write_text("".join(json.dumps(line) + "\n" for line in lines))
    return read_history(path)


def event(type_, f, value=msgspec.UNSET, **more):
    """An event of process 0. Without a `value`, it has no such field."""
    fields = {"process": 0, "type": type_, "f": f}
    if value is not msgspec.UNSET:
        fields["value"] = value
    return fields | more


MALFORMED_EVENTS = [
    ("register", [event("invoke", "cas", [1])], "the value of a cas must be [old, new], not [1]"),
    ("register", [event("invoke", "cas")], "a cas needs [old, new] as its value, and this one has none"),
    (
        "register",
        [event("invoke", "read"), event("ok", "read")],
        "a read that succeeded needs something, even null,",
    ),
    ("counter", [event("invoke", "add", "x")], 'the value of an add must be a number, not "x"'),
    ("queue", [event("invoke", "enqueue")], "an enqueue needs something"),
    ("set", [event("invoke", "contains", 1), event("ok", "contains", 1)], "must be true or false, not 1"),
    ("list", [event("invoke", "read"), event("ok", "read", 3)], "must be a list, not 3"),
    (
        "lock",
        [event("invoke", "acquire"), event("ok", "acquire", "t")],
        "must be a whole number, the token of the lock",
    ),
    ("transactions", [event("invoke", "txn", [["append", "x"]])], 'a list of steps such as ["r", key, null]'),
    ("transactions", [event("invoke", "txn", [[[1], "x", 1]])], 'a list of steps such as ["r", key, null]'),
    (
        "transactions",
        [event("invoke", "txn", [["rr", "a", None]])],
        'or ["rr", [first key, last key], null], not [["rr"',
    ),
    ("transactions", [event("invoke", "txn", [["rr", ["a", 4], None]])], 'or ["rr", [first key, last key], null], not'),
    ("transactions", [event("invoke", "txn", [["rp", ["like", 4], None]])], "must be a list of steps such as"),
    ("transactions", [event("invoke", "txn", [["rp", [">", "4"], None]])], "must be a list of steps such as"),
    (
        "transactions",
        [event("invoke", "txn", [["rr", ["a", "d"], None]]), event("ok", "txn", [["rr", ["a", "d"], None]])],
        'or ["rr", [first key, last key], {key: value}], not [["rr",["a","d"],null]]',
    ),
    (
        "transactions",
        [event("invoke", "txn", [["rr", ["a", "d"], None]]), event("ok", "txn", [["rr", ["a", "b"], {}]])],
        'of its invocation, [["rr",["a","d"]]], not [["rr",["a","b"]]]',
    ),
    ("multi-register", [event("invoke", "txn", [["r", "x", 1, 2]])], 'a list of steps such as ["read", name, null]'),
    ("session", [event("invoke", "raed")], "the operation is called raed, but a session has only read, write, cas."),
    ("queue", [event("invoke", "drain")], "but a queue has only enqueue, dequeue; --model total-queue has it."),
]


@pytest.mark.parametrize(("model", "events", "problem"), MALFORMED_EVENTS)
def test_an_event_without_a_required_field_is_rejected_with_its_line(tmp_path, model, events, problem):
    with pytest.raises(HistoryError) as caught:
        read(tmp_path, *events, model=model)
    assert f"history.jsonl, line {1 + len(events)}: " in str(caught.value)
    assert problem in str(caught.value)


@pytest.mark.parametrize(
    ("header", "problem"),
    [
        ({"model": "stack", "initial": 5}, "the initial state of a stack must be a list, not 5"),
        ({"model": "transactions", "level": "snapshot-isolatoin"}, "there is no isolation level"),
        ({"model": "transactions", "level": ["x", "y"]}, "there is no isolation level 'x'"),
    ],
)
def test_an_invalid_header_is_rejected(tmp_path, header, problem):
    with pytest.raises(HistoryError) as caught:
        read(tmp_path, event("invoke", "push", 1), **header)
    assert "history.jsonl, line 1: " in str(caught.value)
    assert problem in str(caught.value)


def test_one_known_level_of_several_is_enough(tmp_path):
    assert read(tmp_path, model="transactions", level=["PL-3", "serializable"]).header.level == ("PL-3", "serializable")


def test_an_event_with_a_model_field_is_not_mistaken_for_a_header(tmp_path):
    path = tmp_path / "history.jsonl"
    path.write_text(json.dumps(event("invoke", "write", 1, source="a client", model=7)) + "\n")
    assert [op.f for op in read_history(path).events] == ["write"]


def test_a_write_without_a_value_has_an_unknown_one_and_one_of_null_has_null(tmp_path):
    events = [event("invoke", "write", process=process) for process in range(4)]
    events += [
        event("ok", "write", process=0),
        event("info", "write", process=1),
        event("fail", "write", process=2),
        event("ok", "write", 7, process=3),
    ]
    history = read(tmp_path, *events, event("invoke", "write", None), event("ok", "write", None), model="register")
    assert history.unknown == (0, 1)
    assert [op.value for op in history.events] == [None, None, None, 7, None, None, None, 7, None, None]


def test_a_cas_that_returns_false_changed_nothing(tmp_path):
    events = read(tmp_path, event("invoke", "cas", [1, 2]), event("ok", "cas", False), model="register").events
    assert (events[1].type, events[1].error) == ("fail", "mismatch")
    events = read(tmp_path, event("invoke", "cas", [1, 2]), event("ok", "cas", True), model="register").events
    assert events[1].type == "ok"


def test_a_read_of_null_says_nothing_where_null_means_unknown(tmp_path):
    events = (event("invoke", "read"), event("ok", "read", None))
    assert [op.type for op in read(tmp_path, *events, model="register").events] == ["invoke", "ok"]
    history = read(tmp_path, *events, model="register", nil_reads="unknown")
    assert [op.type for op in history.events] == ["invoke", "fail"]


@pytest.mark.parametrize("model", MODELS)
def test_the_fast_check_accepts_only_well_formed_events(model):
    """The fast readers rely on `is_certain`. It may reject a good event, but must never accept a bad one."""
    check = EventCheck(Header(model=model), str)
    values = (msgspec.UNSET, None, 1, False, "x", [1, 2], [1, None], [["r", "x", 1]], {})
    cases = [(kind, f, value) for kind in ("invoke", "ok") for f in MODELS[model] for value in values]
    accepted = [case for case in cases if check.is_certain(*case)]
    assert accepted
    for case in accepted:
        assert not check.describe_problem(*case), case


def test_a_response_for_another_range_is_recorded_as_malformed():
    check = ResponseCheck(Header(model="transactions"))
    scan = Op(f="txn", value=[("rr", ("a", "d"), None)])
    assert check.sanitize(scan, scan.ok(value=[["rr", ["a", "d"], {}]])).type == "ok"
    assert check.sanitize(scan, scan.ok(value=[["rr", ["a", "b"], {}]])).error.startswith(Reason.MALFORMED)


def test_values_in_messages_are_shortened_and_escaped():
    assert quote_value(b"\x1b]0;PWNED\x07 a\n\tb") == "\\u001b]0;PWNED\\u0007 a b"
    assert quote_value("\x1b[2J\u202e") == '"\\u001b[2J\\u202e"'
    assert len(quote_value("x" * 99)) == 61
