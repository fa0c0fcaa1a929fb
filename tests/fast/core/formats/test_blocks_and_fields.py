"""A reader takes a shortcut, or ignores a field, only if that cannot change the history."""

import json

import pytest

from splitbrain.formats import blocks
from splitbrain.formats.fields import NO_NAMES, HarmlessFields, choose_roles, find_ambiguous_fields
from splitbrain.formats.reader import read_history

EVENTS = {"process": [0] * 4, "type": ["invoke", "ok"] * 2, "f": ["write"] * 4, "value": [1, 1, 2, 2]}
TIMED = EVENTS | {"time": [0, 10, 20, 30]}
KEYED = TIMED | {"key": "kkkk"}
WHOLE = {"process": [0, 0, 1, 1], "f": ["put"] * 4, "start": [1, 3, 5, 7], "end": [2, 4, 6, 8]}


def to_records(columns):
    """Turn columns into records. `...` stands for a missing field."""
    return [{name: column[row] for name, column in columns.items() if column[row] is not ...} for row in range(4)]


def to_lines(columns):
    return "".join(json.dumps(record) + "\n" for record in to_records(columns)).encode()


FILES = [
    (EVENTS, True),
    (TIMED | {"index": [0, 5, 5, 9]}, True),
    (EVENTS | {"time": [0, 0, 1, 1]}, True),
    (EVENTS | {"f": ["write", "write", "read", "read"], "value": [1, 1, ..., 1]}, True),
    (EVENTS | {"index": [2, 3, 0, 1]}, False),
    (EVENTS | {"index": [0, ..., ..., ...]}, False),
    (EVENTS | {"time": [0, 1, 1, 2]}, False),
    (EVENTS | {"time": [0, 1, 2.5, 3]}, False),
    (EVENTS | {"time": [2, 3, 0, 1], "index": range(4)}, False),
    (EVENTS | {"value": [..., 1, 2, 2]}, False),
    (EVENTS | {"f": ["read"] * 4, "value": [[1, None], [1, 2]] * 2}, False),
    (EVENTS | {"process": [...] * 4}, False),
    (EVENTS | {"type": ["ok"] * 4}, False),
    (EVENTS | {"type": ["invoke", "invoke", "ok", "ok"]}, False),
    (EVENTS | {"k": "aabb"}, False),
]


@pytest.mark.parametrize(("columns", "is_plain"), FILES)
def test_blocks_give_the_same_history_or_need_the_whole_file(tmp_path, monkeypatch, columns, is_plain):
    path = tmp_path / "history.jsonl"
    path.write_bytes(to_lines(columns) + b'{"proc')
    for size in (1, 1000):
        monkeypatch.setattr(blocks, "BLOCK_BYTES", size)
        if not is_plain:
            with pytest.raises(blocks.NeedsWholeFileError):
                list(blocks.BlockReader(path, {"model": "register"}).read_events())
            continue
        reader, whole = blocks.BlockReader(path, {"initial": 3}), read_history(path, {"initial": 3})
        events = [(op.index, op.type, op.value) for block in reader.read_events() for op in block]
        assert events == [(op.index, op.type, op.value) for op in whole.events]
        assert (reader.header, reader.truncated) == (whole.header, whole.truncated)


FIELDS = [
    (EVENTS, "x", [1, 5, 5, 9], "times"),
    (TIMED, "x", [1, 5, 5, 9], None),
    (EVENTS, "x", [1, 2, 3, 4], None),
    (EVENTS, "x", [1, 1, 5, 5], None),
    (EVENTS, "x", [1, 5, 3, 9], None),
    (EVENTS, "x", [1, ..., 5, ...], None),
    (EVENTS, "x", ["10:00:00"] * 4, "times"),
    (EVENTS, "sentAt", ["7.5"] * 4, "times"),
    (EVENTS, "sentAt", [7, "home", 7, 7], None),
    (EVENTS, "latency", [1, 5, 7, 9], None),
    (TIMED | {"type": ["ok"] * 4}, "latency", [3] * 4, "times"),
    (TIMED, "register", "aabb", "keys"),
    (KEYED, "register", "aabb", None),
    (KEYED, "table_name", "aabb", "keys"),
    (KEYED, "table_name", "aaaa", None),
    (WHOLE, "x", "abca", "keys"),
    (WHOLE, "x", "abcd", None),
    (WHOLE, "x", "aabb", None),
    (WHOLE | {"f": ["get", "get", "get", "put"], "type": ["ok"] * 4}, "x", ["a", "b", "a", ...], None),
    (WHOLE, "host", "abab", None),
    (WHOLE | {"f": ["put", "get"] * 2}, "x", "abab", None),
    (WHOLE, "rc", [0] * 4, "answers"),
    (WHOLE | {"type": ["ok"] * 4}, "rc", [0] * 4, None),
    (WHOLE, "x", ["done", "done", "Timed_Out", "Timed_Out"], "answers"),
    (WHOLE, "x", ["done"] * 4, None),
    (WHOLE, "x", [True, ..., ..., ...], "answers"),
    (WHOLE | {"ok": [False, True, True, True]}, "x", [True, ..., ..., ...], None),
    (WHOLE, "retries", [1, 0, 0, 0], None),
    (WHOLE, "timeout", [5] * 4, None),
    (WHOLE, "timeout", [True] * 4, "answers"),
    (KEYED | {"f": ["read"] * 4, "value": [None] * 4}, "result", [..., 1, ..., 2], "answers"),
    (KEYED | {"f": ["read"] * 4, "value": [None, None, None, 2]}, "result", [..., 1, ..., 2], None),
]


@pytest.mark.parametrize(("columns", "name", "values", "doubt"), FIELDS)
def test_a_field_is_ambiguous_only_if_it_may_be_a_missing_time_key_or_outcome(columns, name, values, doubt):
    records = to_records(columns | {name: values})
    found = find_ambiguous_fields(records, choose_roles(records, NO_NAMES))._asdict()
    assert found == {kind: [name] if kind == doubt else [] for kind in found}
    assert not (doubt and HarmlessFields().accept(to_lines(columns | {name: values})))


@pytest.mark.parametrize(
    "change", [{}, {"table": "aabb"}, {"sid": "aabb"}, {"x": [{"table": 1}] * 4}, {"time": [...] * 4}]
)
def test_a_later_block_is_reviewed_if_its_fields_differ(change):
    review, columns = HarmlessFields(), KEYED | {"x": [1, 5, 7, 9]}
    assert review.accept(to_lines(columns))
    assert review.accept(to_lines(columns | change)) == (not change)
