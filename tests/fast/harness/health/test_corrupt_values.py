"""A corrupt value is a violation, whichever operation reads it, and however that ends."""

import msgspec
import pytest

import splitbrain
from splitbrain.checkers.core.protocol import Budget
from splitbrain.formats.responses import ResponseCheck
from splitbrain.harness.analysis import by_key
from splitbrain.harness.analysis.long_history import check_long_file
from splitbrain.harness.analysis.options import CheckOptions
from splitbrain.history import Header
from splitbrain.history.op import Op
from tests.support.key_value_product import Table, invoke_all

NOT_JSON = ["", "NaN", "[1, 2", "\0\0"]
CASES = [
    ("register", Op(f="write", value=1), Op(f="read"), NOT_JSON),
    ("register", Op(f="write", value=1), Op(f="cas", value=[1, 2]), NOT_JSON),
    ("set", Op(f="add", value=1), Op(f="read"), NOT_JSON),
    ("set", Op(f="add", value=1), Op(f="add", value=2), [*NOT_JSON, "7", '"ab"']),
    ("counter", Op(f="increment", value=1), Op(f="read"), NOT_JSON),
    ("counter", Op(f="increment", value=1), Op(f="increment", value=1), [*NOT_JSON, "[1]", "true", '"1"']),
    ("list-append", Op(f="txn", value=[["append", "a", 1]]), Op(f="txn", value=[["r", "a", None]]), NOT_JSON),
    ("list-append", Op(f="txn", value=[["append", "a", 1]]), Op(f="txn", value=[["append", "a", 2]]), ["{}"]),
]


@pytest.mark.parametrize(("model", "write", "last", "texts"), CASES)
def test_a_corrupt_value_is_a_garbage_read(model, write, last, texts, tmp_path):
    header = Header(1, model)

    def list_anomalies(text):
        table = Table()
        lines = [header]
        for op in (write, last):
            invocation = msgspec.structs.replace(op, process=0, key=None if op.f == "txn" else "a")
            [completion] = invoke_all(table, invocation)
            lines += [invocation, ResponseCheck(header).sanitize(invocation, completion)]
            if text is not None:
                table.texts["a"] = (text, 1)
        path = tmp_path / "history.jsonl"
        path.write_bytes(msgspec.json.Encoder().encode_lines(lines))
        result = splitbrain.check(path)
        assert (result.outcome == "violation") == (text is not None), result.headline
        return {anomaly.name for verdict in result.verdicts for anomaly in verdict.anomalies}

    assert list_anomalies(None) == set()
    for text in texts:
        assert list_anomalies(text) == {"garbage-read"}


def test_a_history_that_is_divided_by_key_keeps_the_violation(tmp_path, monkeypatch):
    monkeypatch.setattr(by_key, "call_isolated", lambda function, budget, _: function(budget))
    write = Op(process=0, f="write", key="a", value=1)
    cas = Op(process=0, f="cas", key="b", value=[1, 2])
    lines = [Header(1, "cas-register"), write, write.ok(), cas, cas.fail("corrupt-value: b holds '1x'")]
    path = tmp_path / "history.jsonl"
    path.write_bytes(msgspec.json.Encoder().encode_lines(lines))
    excerpt, result = check_long_file(CheckOptions(path, memory=100), Budget(60))
    assert (result.outcome, excerpt.events[3].reason) == ("violation", "corrupt-value")
