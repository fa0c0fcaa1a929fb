"""The fast reader of transactions gives the same table as the general reader, or declines the file."""

import json

import numpy as np
import pytest

from splitbrain.checkers.core.protocol import Budget
from splitbrain.checkers.transactions.checker import Transactions
from splitbrain.checkers.transactions.column_reader import read_transactions
from splitbrain.checkers.transactions.table import tabulate_history
from splitbrain.formats.reader import read_history
from splitbrain.history import Header, History
from splitbrain.history.op import Op
from tests.support.column_readers import read_with

HEADER_LINE = '{"splitbrain":1,"model":"list-append"}\n'


def format_event(process, kind, value, f="txn", **more):
    return json.dumps({"process": process, "type": kind, "f": f, "value": value, **more}) + "\n"


EVENTS = (
    format_event(0, "invoke", [["append", "x", 1], ["r", "y", None]], time=5)
    + format_event(1, "invoke", [["append", "x", 2], ["r", "x", None]])
    + format_event("nemesis", "info", {"kind": "partition"}, "start-partition")
    + format_event(1, "ok", [["append", "x", 2], ["r", "x", [2]]])
    + format_event(0, "info", [["append", "x", 1], ["r", "y", None]], error="timeout")
    + format_event(2, "invoke", [["w", 7, 3], ["r", "x", None]])
    + format_event(2, "fail", [["w", 7, 3], ["r", "x", None]])
    + format_event(3, "invoke", [["r", 7, None], ["r", "x", None], ["r", "y", None]])
    + format_event(3, "ok", [["r", 7, None], ["r", "x", [2, 1]], ["r", "y", []]])
    + format_event(3, "invoke", [["append", "y", 4]])
)


def write_history(tmp_path, text):
    path = tmp_path / "history.jsonl"
    path.write_text(text, encoding="utf-8")
    return path


def list_micro_ops(table):
    """Return (transaction, f, key, value) for every micro-operation."""
    steps = []
    for step in range(len(table.micro_op_f)):
        if table.micro_op_len[step] > 0:
            value = table.list_at(step)
        else:
            value = table.decode(int(table.micro_op_value[step]))
        key = table.keys[table.micro_op_key[step]]
        steps.append((int(table.micro_op_txn[step]), int(table.micro_op_f[step]), key, value))
    return steps


def test_a_plain_file_gives_the_same_table_as_the_general_reader(tmp_path):
    path = write_history(tmp_path, HEADER_LINE + EVENTS)
    history = read_with(read_transactions, path)
    assert history is not None
    table = history.table
    general = tabulate_history(read_history(path))
    assert history.header.model == "list-append"
    for name in ("invoke", "response", "status"):
        assert np.array_equal(getattr(table, name), getattr(general, name)), name
    assert list_micro_ops(table) == list_micro_ops(general)
    verdict = Transactions().check(history, Budget(10))
    assert verdict == Transactions().check(read_history(path), Budget(10))
    assert verdict.answer == "valid"


def test_a_missing_line_feed_does_not_shift_the_later_invocations(tmp_path):
    text = "".join(line for line in EVENTS.splitlines(keepends=True) if "nemesis" not in line)
    expected = list_micro_ops(tabulate_history(read_history(write_history(tmp_path, HEADER_LINE + text))))
    path = write_history(tmp_path, HEADER_LINE + text.replace("\n", "", 1))
    assert list_micro_ops(read_with(read_transactions, path).table) == expected


def test_a_truncated_file_is_read_up_to_its_last_complete_line(tmp_path):
    for head, last_line in ((HEADER_LINE, 12), ("", 11)):
        path = write_history(tmp_path, head + EVENTS + '{"process":9,"ty')
        history = read_with(read_transactions, path)
        assert history.truncated == read_history(path).truncated != ""
        assert f"in line {last_line};" in history.truncated
        assert len(history.events) == 10


UNSUPPORTED = {
    "a string as a value": HEADER_LINE
    + format_event(0, "invoke", [["append", "x", "a"]])
    + format_event(0, "ok", [["append", "x", "a"]]),
    "a fraction": HEADER_LINE
    + format_event(0, "invoke", [["append", "x", 1.0]])
    + format_event(0, "ok", [["append", "x", 1.0]]),
    "a boolean": HEADER_LINE
    + format_event(0, "invoke", [["append", "x", True]])
    + format_event(0, "ok", [["append", "x", True]]),
    "another operation": HEADER_LINE
    + format_event(0, "invoke", 1, "write", key="x")
    + format_event(0, "ok", 1, "write", key="x"),
    "a completion without invocation": HEADER_LINE + format_event(0, "ok", [["append", "x", 1]]),
    "two invocations": HEADER_LINE + format_event(0, "invoke", [["append", "x", 1]]) * 2,
    "a broken line": HEADER_LINE + EVENTS + '{"process":9,"ty\n' + EVENTS,
    "a session": HEADER_LINE + format_event(0, "invoke", [["r", "x", None]], session="s"),
    "a negative process": HEADER_LINE + format_event(-1, "invoke", []),
    "a list that is written": HEADER_LINE
    + format_event(0, "invoke", [["w", "x", [1]]])
    + format_event(0, "ok", [["w", "x", [1]]]),
    "an append of null": HEADER_LINE + format_event(0, "invoke", [["append", "x", None]]),
    "a list that a register shows": HEADER_LINE
    + format_event(0, "invoke", [["w", "x", 1], ["r", "x", None]])
    + format_event(0, "ok", [["w", "x", 1], ["r", "x", [1]]]),
    "an empty list that a register shows": HEADER_LINE
    + format_event(0, "invoke", [["r", "x", None], ["w", "x", 1]])
    + format_event(0, "ok", [["r", "x", []], ["w", "x", 1]]),
    "a large number": HEADER_LINE + format_event(0, "invoke", []) + format_event(0, "ok", [["append", "x", 1 << 62]]),
    "an array": "[" + format_event(0, "invoke", []) + "]",
    "nothing": HEADER_LINE,
    "a huge number": HEADER_LINE + format_event(0, "invoke", []) + format_event(0, "ok", [["append", "x", 1 << 70]]),
}


@pytest.mark.parametrize("name", UNSUPPORTED)
def test_an_unsupported_file_is_left_to_the_general_reader(tmp_path, name):
    assert read_with(read_transactions, write_history(tmp_path, UNSUPPORTED[name])) is None


def test_a_missing_file_is_left_to_the_general_reader(tmp_path):
    assert read_with(read_transactions, tmp_path / "none.jsonl") is None


def test_values_of_any_type_are_checked():
    def history(*transactions):
        events = []
        for process, steps in enumerate(transactions):
            events.append(Op(index=len(events), process=process, type="invoke", f="txn", value=steps))
            events.append(Op(index=len(events), process=process, type="ok", f="txn", value=steps))
        return History(Header(splitbrain=1, model="transactions"), events)

    mixed = [["append", "x", "a"], ["append", "x", 1.0], ["append", "x", True], ["w", [1, 2], {"b": None}]]
    correct = [["r", "x", ["a", 1.0, True]], ["r", [1, 2], {"b": None}]]
    assert Transactions().check(history(mixed, correct), Budget(10)).answer == "valid"
    wrong = [["r", "x", ["a", 1, True]]]
    assert Transactions().check(history(mixed, wrong), Budget(10)).answer == "invalid"
