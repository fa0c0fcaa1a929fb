"""The speed of reading a history."""

import time

import msgspec

from splitbrain.formats.reader import read_history
from splitbrain.history.op import Op

HEADER = b'{"splitbrain":1,"model":"register","workload":"session"}\n'


def encode_line(op):
    return msgspec.json.encode(op) + b"\n"


def write_file(tmp_path, content, name="history.jsonl"):
    path = tmp_path / name
    path.write_bytes(content)
    return path


def test_a_hundred_thousand_events_are_read_in_a_second(tmp_path):
    ops = []
    for number in range(50_000):
        fields = {"time": number, "process": number % 10, "f": "read", "key": f"k{number % 5}"}
        ops.append(Op(index=2 * number, type="invoke", **fields))
        ops.append(Op(index=2 * number + 1, type="ok", value=number, node="n1", version=(1, number), **fields))
    path = write_file(tmp_path, HEADER + b"".join(map(encode_line, ops)))
    started = time.process_time()
    assert len(read_history(path).events) == 100_000
    assert time.process_time() - started < 1.0
