"""Compressed histories: every reader accepts them, and compressing loses nothing."""

import gzip
import json
import os
from pathlib import Path

import pytest

from splitbrain.archive.store import Run
from splitbrain.base.errors import HistoryError
from splitbrain.checkers.transactions.column_reader import read_transactions
from splitbrain.formats import files, reader
from splitbrain.formats.columnar import read_columns
from splitbrain.formats.reader import read_history
from splitbrain.history.events import Events
from splitbrain.history.header import Header
from tests.support.column_readers import read_with

HEADER = '{"splitbrain":1,"model":"register"}\n'


def format_history(count: int) -> str:
    """A history of `count` alternating writes and reads by one client."""
    ops = []
    for number in range(count):
        f = "read" if number % 2 else "write"
        fields = {"process": 0, "f": f, "value": number // 2}
        invocation = fields if f == "write" else {**fields, "value": None}
        ops.append({"index": 2 * number, "time": 20 * number, "type": "invoke", **invocation})
        ops.append({"index": 2 * number + 1, "time": 20 * number + 10, "type": "ok", **fields})
    return HEADER + "".join(json.dumps(op, separators=(",", ":")) + "\n" for op in ops)


@pytest.fixture
def run(tmp_path: Path) -> Run:
    run = Run(tmp_path / "run")
    run.write("history.jsonl", format_history(300).encode())
    return run


def test_a_compressed_history_replaces_the_recorded_one_with_the_same_events(run: Run) -> None:
    recorded = run.history_path.read_bytes()
    events = read_history(run.path).events
    digest = files.digest_of(run.history_path)
    run.pack_history()
    assert [path.name for path in run.path.iterdir()] == ["history.jsonl.gz"]
    assert gzip.decompress(run.history_path.read_bytes()) == recorded == files.read_content(run.history_path)
    assert files.digest_of(run.history_path) == digest
    assert files.size_of(run.history_path) == len(recorded)
    assert len(recorded) > 5 * run.history_path.stat().st_size
    assert list(read_history(run.path).events) == list(events)
    run.pack_history()
    assert run.history_path.is_file(), "packing twice loses nothing"


def test_every_reader_accepts_a_compressed_history(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    events = list(read_history(run.path).events)
    run.pack_history()
    monkeypatch.setattr(reader, "LONG", 1)
    long_history = read_history(run.path)
    assert isinstance(long_history.events, Events)
    assert list(long_history.events) == events
    assert long_history.events[301] == events[301]


def test_long_transactions_are_read_compressed(tmp_path: Path) -> None:
    step = {"process": 0, "f": "txn", "value": [["append", "x", 1]]}
    ops = [{"time": 1, "type": "invoke", **step}, {"time": 2, "type": "ok", **step}]
    text = "".join(json.dumps(op) + "\n" for op in ops)
    path = tmp_path / "transactions.gz"
    path.write_bytes(gzip.compress(text.encode()))
    history = read_with(read_transactions, path)
    assert history is not None
    assert [op.type for op in history.events] == ["invoke", "ok"]


def test_events_stay_readable_after_their_file_was_compressed(run: Run) -> None:
    history = read_with(read_columns, run.history_path, Header(1, "register"))
    assert history is not None
    run.pack_history()
    assert history.events[-1].value == 149


def test_a_harness_killed_while_it_compresses_loses_nothing(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(_path: Path) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(Path, "unlink", interrupt)
    with pytest.raises(KeyboardInterrupt):
        run.pack_history()
    assert {path.name for path in run.path.iterdir()} == {"history.jsonl", "history.jsonl.gz"}
    assert len(read_history(run.path).events) == 600


def test_a_full_disk_leaves_the_recorded_history(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_with_full_disk(_descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", fail_with_full_disk)
    run.pack_history()
    assert [path.name for path in run.path.iterdir()] == ["history.jsonl"]


@pytest.mark.parametrize("name", ["history.edn.gz", "anything"])
def test_foreign_files_may_be_compressed(name: str, tmp_path: Path) -> None:
    path = tmp_path / name
    text = b"{:type :invoke, :process 0, :f :read}\n{:type :ok, :process 0, :f :read, :value 1}\n"
    path.write_bytes(gzip.compress(text))
    assert [op.value for op in read_history(path).events] == [None, 1]
    if name == "history.edn.gz":  # this name is also found in a directory
        assert len(read_history(tmp_path).events) == 2


def test_damaged_data_is_rejected_in_one_line(run: Run) -> None:
    run.pack_history()
    content = run.history_path.read_bytes()
    run.history_path.write_bytes(content[: len(content) // 2])
    with pytest.raises(HistoryError, match="cannot be read: its compressed data is corrupt or truncated"):
        read_history(run.history_path)
