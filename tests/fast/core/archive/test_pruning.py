"""`--keep`: the oldest runs are removed, and nothing else."""

from __future__ import annotations

import argparse
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.archive import index
from splitbrain.archive.known_findings import KnownFinding
from splitbrain.archive.pruning import Retention, parse_limit, prune
from tests.support.archived_runs import STORE, make_run


@pytest.fixture
def store(tmp_path: Path) -> Path:
    (tmp_path / "precious").mkdir()
    (tmp_path / "precious/file").write_text("mine")
    return tmp_path / "store"


def days_kept(store: Path) -> list[int]:
    """The days whose runs still have their plans. The directory of a run begins with its date, YYYYMMDD."""
    return sorted(int(path.parent.name[6:8]) for path in store.glob("*/2*/plan.json"))


@pytest.mark.parametrize(
    ("limit", "left"), [("2", [3, 4]), ("1d", []), ("36500d", [1, 2, 3, 4]), ("1MB", [1, 2, 3, 4])]
)
def test_the_oldest_runs_beyond_the_limit_are_removed(limit: str, left: list[int], store: Path) -> None:
    records = [make_run(store, day) for day in (1, 2, 3, 4)]
    sentences = list(prune(store, parse_limit(limit), ()))
    assert days_kept(store) == left
    reported_days = [int(sentence.split("/")[-1][6:8]) for sentence in sentences]
    assert reported_days == [day for day in (1, 2, 3, 4) if day not in left]
    assert (store.parent / "precious/file").read_text() == "mine"
    after = index.read(store)
    assert [(record.run, record.findings) for record in after] == [(record.run, record.findings) for record in records]
    assert [bool(record.page) for record in after] == [day in left for day in (1, 2, 3, 4)]
    (store / index.INDEX).unlink()
    assert index.read(store) == after, "the directories remember the same"
    assert list(prune(store, parse_limit(limit), ())) == []


def test_a_size_limit_keeps_the_newest_runs_that_fit(store: Path) -> None:
    for day in (1, 2, 3):
        make_run(store, day, size=40_000)
    assert len(list(prune(store, Retention(100_000, "bytes"), ()))) == 1
    assert days_kept(store) == [2, 3]


def test_protected_runs_and_foreign_directories_are_kept(store: Path) -> None:
    """A run in progress, the newest evidence of a known finding, a spared run, and directories of others."""
    make_run(store, 1, "stale-read")
    make_run(store, 2, "stale-read")
    spared = make_run(store, 3)
    make_run(store, 4)
    running = store / "store-register/20201005T020000-abcdef"
    running.mkdir()
    (running / "plan.json").write_text("{}")
    notes = store / "store-register/notes"
    notes.mkdir()
    (notes / "plan.json").write_text("{}")
    marks = [KnownFinding(configuration=STORE.key, fault="none", anomaly="stale-read", reason="Until 2.0.")]
    list(prune(store, Retention(1, "days"), marks, {spared.run}))
    assert days_kept(store) == [2, 3, 5]
    assert (notes / "plan.json").exists()


def test_an_index_from_elsewhere_cannot_name_other_directories(store: Path) -> None:
    make_run(store, 1)
    victim = store.parent / "20201001T020000-000001"
    victim.mkdir()
    (victim / index.RECORD).write_text("{}")
    (victim / "file").write_text("mine")
    line = (store / index.INDEX).read_bytes()
    for name in (b"../20201001T020000-000001", b"store-register/../../20201001T020000-000001", b"../precious"):
        (store / index.INDEX).write_bytes(line.replace(b"store-register/20201001T020000-000001", name))
        assert list(prune(store, Retention(1, "days"), ())) == []
    assert (victim / "file").exists()
    assert (store.parent / "precious/file").exists()


@pytest.mark.parametrize("text", ["", "0", "-1", "30 days", "1.5GB", "GB", "5kb"])
def test_an_invalid_limit_is_rejected(text: str) -> None:
    with pytest.raises(argparse.ArgumentTypeError):
        parse_limit(text)


def test_a_batch_stays_if_any_of_its_rows_shows_a_known_finding(store: Path) -> None:
    row = make_run(store, 1)
    index.add(store, [row, replace(row, faults=("pause",), findings=())])
    make_run(store, 2, "stale-read")
    mark = KnownFinding(configuration=STORE.key, fault="none", anomaly="lost-write", reason="until 2.0")
    assert list(prune(store, parse_limit("1"), [mark])) == []
