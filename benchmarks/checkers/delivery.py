"""How quickly logs and watch streams are judged.

    python benchmarks/checkers/delivery.py            the table of docs/explanation/performance.md
    python benchmarks/checkers/delivery.py 100000     with that many records

A record is a message in a send, poll or drain, or an event in a stream. Each message is sent, polled by two consumers
and drained. Each change is a put that five streams deliver. A wrong history lacks one record in the middle. Times are
seconds of processor time.
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec

from splitbrain.checkers.protocol import Budget
from splitbrain.harness.history.op import Op
from splitbrain.harness.history.reader import read_history
from splitbrain.harness.runs.suites import suite_of

KEYS = [f"k{number}" for number in range(10)]


def kafka(records: int, is_wrong: bool) -> Iterator[Op]:
    """Ten logs. In each round, five producers send one message to each log, and two consumers poll."""
    rounds = records // 200
    for turn in range(rounds):
        batch = [[2 * value, value] for value in range(5 * turn, 5 * turn + 5)]
        for producer, message in enumerate(batch):
            for key in KEYS:
                yield (op := Op(process=producer, f="send", value=[["send", key, message[1]]]))
                yield op.ok([["send", key, message]])
        for consumer in (5, 6):
            skipped = {"k0": batch[1:]} if is_wrong and (turn, consumer) == (rounds // 2, 5) else {}
            yield (op := Op(process=consumer, f="poll", value=[["poll"]]))
            yield op.ok([["poll", dict.fromkeys(KEYS, batch) | skipped]])
    for key in KEYS:
        yield (op := Op(process=7, f="drain", value=[key]))
        yield op.ok({key: [[2 * value, value] for value in range(5 * rounds)]})


def watch(records: int, is_wrong: bool) -> Iterator[Op]:
    """Ten keys. In each round, every key changes, and five streams deliver that with the previous values."""
    rounds = records // 50
    for watcher in range(5):
        yield (op := Op(process=watcher, f="watch", value={"prefix": "", "from": 1}))
        yield op.ok()
    for turn in range(rounds):
        events = []
        for revision, key in enumerate(KEYS, 10 * turn + 1):
            yield (op := Op(process=5, f="put", key=key, value=turn))
            yield op.ok(version=(0, revision))
            events.append(["put", key, turn, revision, turn - 1 if turn else None])
        for watcher in range(5):
            yield (op := Op(process=watcher, f="events"))
            yield op.ok([events[1:] if is_wrong and (turn, watcher) == (rounds // 2, 0) else events])


def measure(model: str, events: Iterator[Op]) -> str:
    """Write a history, and time how it is read and judged."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "history.jsonl"
        path.write_bytes(msgspec.json.Encoder().encode_lines(events))
        began_s = time.process_time()
        history = read_history(path, {"model": model})
        read_s = time.process_time()
        verdict = suite_of(history.header)[0].check(history, Budget())
        check_s = time.process_time() - read_s
        return f"| {model} | {len(history.operations):,} | {verdict.answer} | {read_s - began_s:.1f} | {check_s:.1f} |"


if __name__ == "__main__":
    size = int(sys.argv[1]) if sys.argv[1:] else 1_000_000
    print("| model | operations | answer | read s | check s |\n|---|---|---|---|---|")
    for make in (kafka, watch):
        for wrong in (False, True):
            print(measure(make.__name__, make(size, wrong)), flush=True)
