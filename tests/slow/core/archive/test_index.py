"""The speed of the index."""

from __future__ import annotations

import time
from pathlib import Path

from splitbrain.archive import index
from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration
from splitbrain.base.memory import gc_paused

STORE = RunConfiguration("store", "register", "sim", {"read": "follower", "share": 0.5, "cas": True})


def record(number: int, outcome: str = "valid") -> Record:
    return Record(
        run=f"store-register/run-{number:05}",
        at=f"2026-12-{number % 28 + 1:02}T02:00:00+00:00",
        configuration=STORE,
        outcome=outcome,  # type: ignore[arg-type]  # any string will do
        findings=(RecordedAnomaly("lost-write", "Lost writes", "3 of 9 are gone", True),),
        versions={"splitbrain": "0.1.0, commit 6692d454cef7", "Python": "3.11.7"},
        seed=number,
    )


def test_an_index_of_ten_thousand_runs_is_built_in_seconds_and_grows_in_milliseconds(tmp_path: Path) -> None:
    for number in range(10_000):
        directory = tmp_path / record(number).run
        directory.mkdir(parents=True)
        (directory / index.RECORD).write_bytes(record(number).to_line())
    began = time.process_time()
    assert index.rebuild(tmp_path) == 10_000
    assert len(index.read(tmp_path)) == 10_000
    with gc_paused():  # a full collection takes longer than the limit
        rebuilt = time.process_time()
        index.add(tmp_path, [record(10_001)])
        added = time.process_time()
    assert rebuilt - began < 5
    assert added - rebuilt < 0.05
