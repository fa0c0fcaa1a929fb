"""The columnar reader of long files agrees with the plain reader."""

from __future__ import annotations

import json
from dataclasses import fields
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pytest

from splitbrain.base.errors import HistoryError
from splitbrain.formats import columnar, reader
from splitbrain.formats.reader import read_history
from splitbrain.history import Header, History, Operations
from splitbrain.history.op import Op
from splitbrain.history.operations import pair
from splitbrain.randomness.streams import Random
from tests.support.column_readers import read_with

ODD_VALUES: list[Any] = [
    None,
    7,
    -7,
    0,
    [1, 2],
    [1, -2],
    "word",
    "w0rd",
    1.5,
    True,
    [],
    [1, 2, 3],
    {"a": 1},
    1 << 60,
    [1, 1.0],
]


ERRORS = ["held", None, "empty", "held: by 7", "refused"]


# The nodes to choose from, by the number of keys: each list of keys is tested with other node names.
NODES: dict[int, list[str | None]] = {1: [None, "n1"], 2: ["n1", "n22", "n"], 3: ["a"], 9: ["n1", "k1", "2", None]}


def random_events(
    random: Random, values: list[Any], keys: list[Any], count: int, with_faults: bool = False
) -> list[Op]:
    """Random invocations and completions. The last operations may still be pending."""
    ops: list[Op] = []
    running: dict[int, Op] = {}
    for _ in range(count):
        process = random.randrange(8)
        if process in running:
            invocation = running.pop(process)
            kind = random.choice(("ok", "ok", "fail"))
            version = (1, random.randrange(9)) if random.random() < 0.3 and with_faults else None
            op = msgspec.structs.replace(invocation, type=kind, value=random.choice(values), version=version)
            op = msgspec.structs.replace(op, node=random.choice(NODES[len(keys)]))
            if kind == "fail":
                op = msgspec.structs.replace(op, error=ERRORS[len(ops) % len(ERRORS)])
            if random.random() < 0.3:
                op = msgspec.structs.replace(op, version=(1, random.randrange(99)), token=(0, 7), applied=(1, len(ops)))
        else:
            f = random.choice(("look", "place", "swap"))  # of no model, so that any value will do
            session = random.choice((None, "s", 3)) if with_faults else None
            op = Op(process=process, f=f, key=random.choice(keys), value=random.choice(values), session=session)
            running[process] = op
        ops.append(msgspec.structs.replace(op, index=len(ops), time=random.choice((None, 5, 10**12))))
        if with_faults and random.random() < 0.05:
            ops.append(Op(index=len(ops), time=3, process="nemesis", type="invoke", f="start-kill"))
    return ops


def write_history(path: Path, ops: list[Op], header: str = '{"splitbrain":1}') -> Path:
    lines = [header, *(msgspec.json.encode(op).decode() for op in ops)]
    path.write_text("\n".join(lines) + "\n")
    return path


# For each column of codes, the table that has their meanings.
TABLE_OF_COLUMN = {
    "argument": "values",
    "result": "values",
    "process": "names",
    "session": "names",
    "node": "names",
    "error": "errors",
    "f": "fs",
    "key": "keys",
}


def decode_column(operations: Operations, name: str) -> list[Any]:
    column = getattr(operations, name).tolist()
    if name not in TABLE_OF_COLUMN:
        return column
    table = getattr(operations, TABLE_OF_COLUMN[name])
    return [repr(table[code]) for code in column]


def assert_same(history: History, ops: list[Op]) -> None:
    expected = pair(ops)
    for column in fields(Operations):
        if isinstance(getattr(expected, column.name), np.ndarray):
            assert decode_column(history.operations, column.name) == decode_column(expected, column.name), column.name
            assert getattr(history.operations, column.name).dtype == getattr(expected, column.name).dtype, column.name
    assert list(history.events) == ops
    for place in (0, -1, len(ops) // 2):
        assert history.events[place] == ops[place]
    assert list(history.events[2:5]) == ops[2:5]
    assert history.fault_events == [op for op in ops if op.process == "nemesis"]


@pytest.fixture(autouse=True)
def every_file_is_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reader, "LONG", 0)
    monkeypatch.setattr(columnar, "BLOCK", 3_000)


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("values", [[None, 1, 2], [3, [1, 2], [2, 1], None], ["a", None, 5], ODD_VALUES])
@pytest.mark.parametrize(
    "keys", [[None], [1, 2, 10], ["x", "y"], ["k1", "k22", "k", "1", 1, "k07", "k1x", "j1", "k 1"]]
)
def test_the_columns_match_the_events(tmp_path: Path, seed: int, values: list[Any], keys: list[Any]) -> None:
    ops = random_events(Random(seed), values, keys, 150, with_faults=seed > 2)
    path = write_history(tmp_path / "history.jsonl", ops)
    history = read_with(columnar.read_columns, path, Header(1))
    assert history is not None
    assert_same(history, ops)
    assert_same(read_history(path), ops)


def test_a_long_run_of_blank_lines_is_skipped(tmp_path: Path) -> None:
    invocation = '{"process":0,"type":"invoke","f":"write","value":1}\n'
    completion = '{"process":0,"type":"ok","f":"write","value":1}\n'
    path = tmp_path / "history.jsonl"
    path.write_text('{"splitbrain":1}\n' + "\n" * 600_000)
    assert len(read_history(path).events) == 0
    path.write_text('{"splitbrain":1}\n' + invocation + "\n" * 600_000 + completion)
    assert [op.type for op in read_history(path).events] == ["invoke", "ok"]


def test_strings_that_end_in_digits_stay_distinct(tmp_path: Path) -> None:
    pairs = [("k1", "n"), ("k", "n1"), ("1", "n1"), ("k1", "n1"), ("k", "n"), ("k11", "n1"), ("k1", "n11")]
    ops = []
    for key, node in pairs * 20:
        ops.append(Op(index=len(ops), time=1, process=0, type="invoke", f="read", key=key))
        ops.append(Op(index=len(ops), time=1, process=0, type="ok", f="read", key=key, value=5, node=node))
    path = write_history(tmp_path / "history.jsonl", ops)
    assert_same(read_history(path), ops)


BROKEN = [
    ('{"index":1,"process":1,"type":"ok","f":"read","value":}', "this is not JSON"),
    ('{"index":1,"process":1,"type":"okay","f":"read","value":3}', "the type must be invoke, ok, fail or info"),
    ('{"index":1,"process":1,"type":"ok","f":"read","value":007}', "this is not JSON"),
    ('{"index":1,"process":1,"type":"ok","f":"read","value":[1,]}', "this is not JSON"),
    ('{"index":1,"process":1,"type":"ok","f":5,"value":1}', "the f must be a name, not 5"),
    ('{"index":1,"process":2,"type":"ok","f":"read","value":1}', "process 2 completes read that it never invoked"),
]


@pytest.mark.parametrize(("line", "problem"), BROKEN)
def test_a_broken_line_of_a_long_file_is_rejected_with_the_same_message(
    tmp_path: Path, line: str, problem: str
) -> None:
    good = '{"index":0,"process":1,"type":"invoke","f":"read","value":null}'
    path = tmp_path / "history.jsonl"
    path.write_text("\n".join(['{"splitbrain":1,"model":"register"}', good, line, ""]))
    with pytest.raises(HistoryError, match="line 3") as caught:
        read_history(path)
    assert problem in str(caught.value)


def test_numbers_that_are_written_in_other_ways_are_still_read(tmp_path: Path) -> None:
    lines = [
        '{"splitbrain":1}',
        '{"index":0, "process": 1, "type":"invoke","f":"write","value":-0}',
        '{"index":9,"process":1,"type":"ok","f":"write","value":1e2}',
        "",
        '{"process":1,"type":"invoke","f":"r2d2","value":123456789012345678901234567890}',
        '{"process":1,"type":"ok","f":"r2d2","value":" 5, 6"}',
    ]
    path = tmp_path / "history.jsonl"
    path.write_text("\n".join(lines) + "\n")
    history = read_history(path)
    assert [op.value for op in history.events] == [0, 100.0, 123456789012345678901234567890, " 5, 6"]
    assert [op.index for op in history.events] == [0, 1, 2, 3]
    assert history.operations.invoke.tolist() == [0, 2]


def format_line(**fields: Any) -> str:
    return json.dumps(fields)


INVOCATION = format_line(process=0, type="invoke", f="read")
LEFT_TO_THE_PLAIN_READER = {
    "an index that contradicts the lines": (
        format_line(index=5, **json.loads(INVOCATION)),
        format_line(index=4, process=0, type="ok", f="read", value=1),
    ),
    "a time that contradicts the lines": (
        format_line(time=5, **json.loads(INVOCATION)),
        format_line(time=4, process=1, type="invoke", f="read"),
    ),
    "a read that found no value": (INVOCATION, format_line(process=0, type="ok", f="read")),
    "a function that the model does not have": (INVOCATION.replace("read", "raed"),),
    "a completion of something else": (INVOCATION, format_line(process=0, type="ok", f="write", value=1)),
    "a cas of one value": (format_line(process=0, type="invoke", f="cas", value=[1]),),
    "a write without a value": (format_line(process=0, type="invoke", f="write"),),
    "a cas that answers false": (
        format_line(process=0, type="invoke", f="cas", value=[1, 2]),
        format_line(process=0, type="ok", f="cas", value=False),
    ),
    "a read that asks for a key": (format_line(process=0, type="invoke", f="read", value=[1, None]),),
    "a negative process": (format_line(process=-1, type="invoke", f="read"),),
}


@pytest.mark.parametrize("lines", LEFT_TO_THE_PLAIN_READER.values(), ids=LEFT_TO_THE_PLAIN_READER)
@pytest.mark.parametrize("numbered", [True, False])
def test_doubtful_input_is_left_to_the_plain_reader(tmp_path: Path, lines: Any, numbered: bool) -> None:
    """Lines that are numbered as ours are read by their shapes, others one by one."""
    before = [format_line(time=1, process=9, type=kind, f="read", value=1) for kind in ("invoke", "ok")]
    events = [json.loads(text) for text in (*before, *lines)]
    if numbered and not {"index", "time"} & events[2].keys():
        events = [{"index": place, **fields} for place, fields in enumerate(events)]
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(fields, separators=(",", ":")) + "\n" for fields in events))
    assert read_with(columnar.read_columns, path, Header(1, "cas-register")) is None
    path.write_text("".join(text + "\n" for text in before))
    assert read_with(columnar.read_columns, path, Header(1, "cas-register")) is not None


def test_events_of_a_file_that_has_changed_are_rejected(tmp_path: Path) -> None:
    path = write_history(tmp_path / "history.jsonl", random_events(Random(1), [1, 2], [None], 100))
    history = read_history(path)
    path.write_text(path.read_text() + "\n")
    with pytest.raises(HistoryError, match="was changed while it was checked"):
        history.events[3]


def test_a_file_that_was_truncated_is_read_plainly(tmp_path: Path) -> None:
    path = write_history(tmp_path / "history.jsonl", random_events(Random(1), [1, 2], [None], 100))
    path.write_text(path.read_text()[:-20])
    assert read_history(path).truncated


def test_the_smallest_64_bit_number_has_one_code_in_all_blocks(tmp_path: Path) -> None:
    """The first block has only numbers, and the last one also has a string."""
    ops: list[Op] = []
    for value in [-(2**63), *[1] * 100, -(2**63), "a"]:
        for kind in ("invoke", "ok"):
            ops.append(Op(index=len(ops), time=1, process=0, type=kind, f="write", value=value))
    codes = read_history(write_history(tmp_path / "history.jsonl", ops)).operations.argument
    assert codes[0] == codes[-2]


@pytest.mark.parametrize("value", [None, -100, [10, -3], "word", True])
@pytest.mark.parametrize(("process", "key", "node"), [(0, 7, "n12"), ("alice", "k7", "east"), (3, "x", None)])
def test_the_shortcut_for_regular_lines_fills_every_column(tmp_path: Path, monkeypatch, value, process, key, node):
    monkeypatch.delattr(columnar._BlockParser, "_parse_by_lines")
    ops: list[Op] = []
    for index in range(0, 60, 2):
        kind, error = ("ok", None) if index % 3 else ("fail", "held")
        ops.append(Op(index, 10 * index, process, "invoke", "swap", key, index))
        ops.append(Op(index + 1, 10 * index + 5, process, kind, "swap", key, value, node, None, (2, 9), error, (4, 5)))
    assert_same(read_with(columnar.read_columns, write_history(tmp_path / "history.jsonl", ops)), ops)
