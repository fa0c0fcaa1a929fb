"""Measure the checkers of Kafka's logs and of watch streams.

    python benchmarks/checkers/delivery.py
    python benchmarks/checkers/delivery.py 100000     with that many records

A record is a message in a send, poll or drain, or an event in a stream. Each message is sent, polled by two consumers
and drained. Each change is a put that five streams deliver. An invalid history is missing one record in the middle.
Times are seconds of CPU time.
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec

from splitbrain.checkers.core.protocol import Budget
from splitbrain.formats.reader import read_history
from splitbrain.harness.analysis.suites import suite_of
from splitbrain.history.op import Op

KEYS = [f"k{number}" for number in range(10)]
WATCHERS = range(5)
WRITER = 5
PRODUCERS = range(5)
CONSUMERS = (5, 6)
DRAINER = 7


def list_messages(first: int, count: int) -> list[list[int]]:
    """Return consecutive messages of a log as [offset, value]. As in Kafka, the offsets have gaps."""
    return [[2 * value, value] for value in range(first, first + count)]


def generate_kafka(records: int, is_wrong: bool) -> Iterator[Op]:
    """Yield a history of ten logs. In each round, every producer sends to every log, and then the consumers poll."""
    records_per_message = 1 + len(CONSUMERS) + 1  # a send, the polls and the drain
    rounds = records // (len(KEYS) * len(PRODUCERS) * records_per_message)
    for turn in range(rounds):
        batch = list_messages(first=turn * len(PRODUCERS), count=len(PRODUCERS))
        for producer, (offset, value) in zip(PRODUCERS, batch, strict=True):
            for key in KEYS:
                send = Op(process=producer, f="send", value=[["send", key, value]])
                yield send
                yield send.ok([["send", key, [offset, value]]])
        for consumer in CONSUMERS:
            polled = dict.fromkeys(KEYS, batch)
            if is_wrong and turn == rounds // 2 and consumer == CONSUMERS[0]:
                polled["k0"] = batch[1:]
            poll = Op(process=consumer, f="poll", value=[["poll"]])
            yield poll
            yield poll.ok([["poll", polled]])
    for key in KEYS:
        drain = Op(process=DRAINER, f="drain", value=[key])
        yield drain
        yield drain.ok({key: list_messages(first=0, count=rounds * len(PRODUCERS))})


def generate_watch(records: int, is_wrong: bool) -> Iterator[Op]:
    """Yield a history of ten keys. In each round, every key changes, and every stream delivers those changes."""
    rounds = records // (len(KEYS) * len(WATCHERS))
    for watcher in WATCHERS:
        watch = Op(process=watcher, f="watch", value={"prefix": "", "from": 1})
        yield watch
        yield watch.ok()
    for turn in range(rounds):
        previous_value = turn - 1 if turn else None
        changes = []
        for revision, key in enumerate(KEYS, start=turn * len(KEYS) + 1):
            put = Op(process=WRITER, f="put", key=key, value=turn)
            yield put
            yield put.ok(version=(0, revision))
            changes.append(["put", key, turn, revision, previous_value])
        for watcher in WATCHERS:
            delivered = changes
            if is_wrong and turn == rounds // 2 and watcher == WATCHERS[0]:
                delivered = changes[1:]
            receive = Op(process=watcher, f="events")
            yield receive
            yield receive.ok([delivered])


def measure(model: str, events: Iterator[Op]) -> str:
    """Write a history, read and check it, and return its row of the table."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "history.jsonl"
        path.write_bytes(msgspec.json.Encoder().encode_lines(events))
        began_s = time.process_time()
        history = read_history(path, {"model": model})
        read_s = time.process_time() - began_s
        checker = suite_of(history.header)[0]
        verdict = checker.check(history, Budget())
        check_s = time.process_time() - began_s - read_s
        return f"| {model} | {len(history.operations):,} | {verdict.answer} | {read_s:.1f} | {check_s:.1f} |"


def main() -> None:
    """Print the table."""
    records = int(sys.argv[1]) if len(sys.argv) > 1 else 1_000_000
    print("| model | operations | answer | read s | check s |\n|---|---|---|---|---|")
    for model, generate in (("kafka", generate_kafka), ("watch", generate_watch)):
        for is_wrong in (False, True):
            print(measure(model, generate(records, is_wrong)), flush=True)


if __name__ == "__main__":
    main()
