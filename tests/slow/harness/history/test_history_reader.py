"""The speed of reading a history."""

import time

import msgspec

from splitbrain.harness.history.op import Op
from splitbrain.harness.history.reader import read_history

HEADER = b'{"splitbrain":1,"model":"register","workload":"session"}\n'


def line(op):
    return msgspec.json.encode(op) + b"\n"


def write_file(tmp_path, content, name="history.jsonl"):
    path = tmp_path / name
    path.write_bytes(content)
    return path


def test_a_hundred_thousand_events_are_read_in_a_second(tmp_path):
    ops = [
        op
        for i in range(50_000)
        for op in (
            Op(2 * i, i, i % 10, "invoke", "read", f"k{i % 5}"),
            Op(2 * i + 1, i, i % 10, "ok", "read", f"k{i % 5}", i, "n1", None, (1, i)),
        )
    ]
    path = write_file(tmp_path, HEADER + b"".join(map(line, ops)))
    started = time.process_time()
    assert len(read_history(path).events) == 100_000
    assert time.process_time() - started < 1.0
