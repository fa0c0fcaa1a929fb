"""Every recorded history is read, with as many events as its collector counted, and what is missing is added."""

import collections
import csv
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.formats.reader import read_history

pytestmark = [pytest.mark.corpus, pytest.mark.extended]


def manifest(corpus: Path) -> Iterator[tuple[Path, dict[str, str]]]:
    with (corpus / "manifest.csv").open(encoding="utf-8") as lines:
        for row in csv.DictReader(lines):
            yield corpus / row["file"], row


def count_missing_invocations(path: Path) -> int:
    """Count completions without an invocation, independently of the reader."""
    running: collections.Counter[int] = collections.Counter()
    missing = 0
    for text in path.read_text(encoding="utf-8").splitlines()[1:]:
        op = json.loads(text)
        process = op["process"]
        if process == "nemesis":
            continue
        if op["type"] == "invoke":
            running[process] += 1
        elif running[process]:
            running[process] -= 1
        else:
            missing += 1
    return missing


def test_every_recorded_history_is_read_completely(corpus: Path) -> None:
    read = 0
    repaired = 0
    for path, row in manifest(corpus):
        history = read_history(path)
        missing = count_missing_invocations(path)
        read += 1
        repaired += missing > 0
        assert len(history.events) == int(row["events"]) + missing, path
        assert (history.header.model, history.header.source) == (row["model"], row["source"]), path
        assert history.truncated == "", path
        assert [op.index for op in history.events] == list(range(len(history.events))), path
    assert read == 308
    assert repaired > 0
