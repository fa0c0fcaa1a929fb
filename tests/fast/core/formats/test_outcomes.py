"""A value that states an outcome is understood or rejected, and never taken for data."""

import json

import pytest

from splitbrain.formats import reader
from splitbrain.harness.cli import main


def call(f, argument=None, result=None, **fields):
    invocation = {"process": 0, "type": "invoke", "f": f, "value": argument}
    return [invocation, invocation | {"type": "ok", "value": result} | fields]


def check(tmp_path, model, records):
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(record) + "\n" for record in records))
    return main(["check", str(path), "--model", model])


LOCKED = call("acquire", result=True)
ENQUEUED = call("enqueue", 1)
DELIVERED = ENQUEUED + call("dequeue", result=1)


@pytest.mark.parametrize("long", [0, reader.LONG], ids=["columns", "plain"])
@pytest.mark.parametrize(
    ("model", "events", "code"),
    [
        ("mutex", LOCKED + call("acquire", result=False), 0),
        ("mutex", LOCKED + call("acquire", result="BUSY"), 0),
        ("mutex", LOCKED + call("acquire", result=None), 254),
        ("mutex", LOCKED + call("release", result=False) + LOCKED, 1),
        ("queue", call("enqueue", 2, False) + DELIVERED, 0),
        ("queue", call("enqueue", False, False) + DELIVERED, 1),
        ("queue", DELIVERED + call("dequeue", result="no-message"), 0),
        ("queue", DELIVERED + call("dequeue", result="vide"), 254),
        ("queue", DELIVERED + call("dequeue", result=9), 1),
        ("queue", ENQUEUED + call("dequeue", result=[1]), 254),
        ("queue", call("enqueue", [1]) + call("dequeue", result=[1]), 0),
        ("stack", call("push", "empty") + call("pop", result="empty") + call("pop", result=[]), 0),
        ("total-queue", ENQUEUED + call("dequeue", type="fail", result="exhausted"), 1),
        ("total-queue", ENQUEUED + call("dequeue", type="fail", error="QueueEmpty"), 1),
        ("total-queue", ENQUEUED + call("dequeue", type="fail", result="timeout"), 2),
        ("total-queue", DELIVERED + call("drain", result="exhausted"), 0),
        ("register", call("write", 1) + call("write", 2, False) + call("read", result=1), 0),
    ],
)
def test_outcomes_in_values(tmp_path, monkeypatch, long, model, events, code):
    monkeypatch.setattr(reader, "LONG", long)
    assert check(tmp_path, model, events) == code


def test_a_record_with_the_error_empty_shows_a_loss(tmp_path):
    enqueue = {"client": 0, "op": "enqueue", "value": 1, "start": 1, "end": 2}
    dequeue = {"client": 0, "op": "dequeue", "error": "queue is empty", "start": 3, "end": 4}
    assert check(tmp_path, "total-queue", [enqueue, dequeue]) == 1
