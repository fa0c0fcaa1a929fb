"""Histories round-trip through JSON Lines and EDN."""

import io

import pytest

from splitbrain.formats.reader import read_history
from splitbrain.formats.writer import format_edn, write_edn, write_jsonl
from splitbrain.history.header import Header
from splitbrain.history.history import History
from splitbrain.history.op import NEMESIS, Op

EVENTS = (
    Op(index=0, time=5, process=0, type="invoke", f="read", key="k"),
    Op(index=1, time=9, process=0, type="ok", f="read", key="k", value=3, node="n1", version=(1, 7)),
    Op(index=2, process=1, type="invoke", f="cas", key='a "quoted"\nkey', value=[1, None]),
    Op(index=3, time=12, process=NEMESIS, type="info", f="start-partition", value={"nodes": ["n1"], "proven": True}),
    Op(index=4, time=13, process=1, type="info", f="cas", key='a "quoted"\nkey', value=[1, None], error="timeout"),
)
HISTORY = History(Header(1, "cas-register", initial=0), EVENTS)


def round_trip(tmp_path, write, name, history=HISTORY):
    path = tmp_path / name
    with path.open("wb") as stream:
        write(history, stream)
    return read_history(path)


def test_json_lines_round_trip(tmp_path):
    loaded = round_trip(tmp_path, write_jsonl, "history.jsonl")
    assert loaded.header == HISTORY.header
    assert tuple(loaded.events) == EVENTS


def test_edn_round_trips_except_for_the_header(tmp_path):
    assert tuple(round_trip(tmp_path, write_edn, "history.edn").events) == EVENTS


def test_keys_of_a_history_of_writes_round_trip(tmp_path):
    events = (
        Op(index=0, process=0, type="invoke", f="write", key="a", value=1),
        Op(index=1, process=0, type="ok", f="write", key="a", value=1),
        Op(index=2, process=0, type="invoke", f="write", key="b", value=[1, 2]),
        Op(index=3, process=0, type="ok", f="write", key="b", value=[1, 2]),
    )
    assert tuple(round_trip(tmp_path, write_edn, "history.edn", History(Header(1), events)).events) == events


def test_keyed_reads_are_written_as_jepsen_tuples():
    stream = io.BytesIO()
    write_edn(HISTORY, stream)
    assert b':value ["k" nil]' in stream.getvalue()


def test_micro_ops_begin_with_keywords():
    steps = [["append", "x", 1], ["r", "y", [1, 2]], ["r", "append", None]]
    assert format_edn(steps, micro_ops=True) == '[[:append "x" 1] [:r "y" [1 2]] [:r "append" nil]]'


def test_transactions_round_trip(tmp_path):
    steps = [["append", 4, 1], ["r", 5, [1.5, True]]]
    invocation = Op(index=0, process=0, type="invoke", f="txn", value=steps)
    completion = Op(index=1, process=0, type="ok", f="txn", value=steps)
    history = History(Header(1), (invocation, completion))
    assert tuple(round_trip(tmp_path, write_edn, "history.edn", history).events) == history.events


@pytest.mark.parametrize(
    ("value", "text"),
    [(None, "nil"), (True, "true"), (float("inf"), "##Inf"), ("\\\u2028", '"\\\\\u2028"'), ({"a": [1]}, '{"a" [1]}')],
)
def test_every_json_value_has_its_edn(value, text):
    assert format_edn(value) == text


def test_the_stream_stays_open_for_its_owner():
    stream = io.BytesIO()
    write_edn(HISTORY, stream)
    assert not stream.closed
