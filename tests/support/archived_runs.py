"""Archived runs for tests."""

from __future__ import annotations

from pathlib import Path

from splitbrain.archive import index
from splitbrain.archive.record import Record, RecordedAnomaly, RunConfiguration

STORE = RunConfiguration("store", "register", "sim")


def make_run(store: Path, day: int, anomaly: str = "lost-write", size: int = 1000) -> Record:
    """A checked run of one day of October, with files, a directory, and a link that leads out of it."""
    record = Record(
        run=f"store-register/202010{day:02}T020000-00000{day % 10}",
        at=f"2020-10-{day:02}T02:00:00+00:00",
        configuration=STORE,
        outcome="violation",
        findings=(RecordedAnomaly(anomaly, "Lost writes"),),
    )
    directory = store / record.run
    (directory / "nodes/n1").mkdir(parents=True)
    (directory / "nodes/n1/server.log").write_text("x" * size)
    (directory / "plan.json").write_text("{}")
    (directory / "outside").symlink_to(store.parent / "precious")
    index.add(store, [record])
    return record
