"""Bounds the size of a store: `--keep 30d`, `--keep 500` or `--keep 20GB`.

    for sentence in prune(store, parse_limit("500"), known, spared={"etcd-register/20261221T180554-f91103"}):
        print(sentence)

The oldest runs go first. Of each, `record.jsonl` stays, so that the index still knows what it found, and an old failure
does not count as new. These are never pruned:

- what has no record: runs that are still in progress, and everything that is not a run directory of this store,
- the newest run that shows a finding that is marked as known,
- the runs that the caller has just executed, and lists in `spared`.

They count towards the limit. So a store can be larger than the limit, but only by them.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import shutil
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Final, Literal

from splitbrain.archive import index
from splitbrain.archive.known_findings import KnownFinding
from splitbrain.archive.record import Record
from splitbrain.archive.store import LATEST
from splitbrain.base import clock
from splitbrain.base.errors import StoreError

Unit = Literal["runs", "days", "bytes"]
_UNITS: Final[dict[str, tuple[Unit, int]]] = {
    "": ("runs", 1),
    "d": ("days", 1),
    "MB": ("bytes", 10**6),
    "GB": ("bytes", 10**9),
    "TB": ("bytes", 10**12),
}
_DAYS_MAX: Final = 36_500
"""A longer time counts as a hundred years, so that subtracting it from today cannot overflow."""
_RUN: Final = re.compile(r"[^/.][^/]*/\d{8}T\d{6}-[0-9a-f]{6}", re.ASCII)
"""`<family>/<utc time>-<id>`: what `create_directory` creates."""


@dataclass(frozen=True)
class Retention:
    """How much of a store to retain: a number of runs, of days, or of bytes."""

    number: int
    unit: Unit


def parse_limit(text: str) -> Retention:
    """Parse a limit from the command line: 500, 30d, 20GB.

    Raises:
        ArgumentTypeError: The text has none of these forms.
    """
    match = re.fullmatch(r"(\d+)\s*(d|MB|GB|TB|)", text, re.ASCII)
    if match is None or not int(match[1]):
        raise argparse.ArgumentTypeError(f"must be days, runs or a size, as in 30d, 500 or 20GB, not {text!r}")
    unit, factor = _UNITS[match[2]]
    return Retention(number=int(match[1]) * factor, unit=unit)


def prune(
    store: Path, limit: Retention, known_findings: Sequence[KnownFinding], spared: Collection[str] = ()
) -> Iterator[str]:
    """Remove the oldest runs beyond a limit; yields a sentence for each.

    Args:
        known_findings: Findings that are known, whose example runs are retained.
        spared: Runs that stay in any case, relative to the store.

    Raises:
        StoreError: Something cannot be read or removed.
    """
    records = index.read(store)
    newest = {record.run: record for record in records}  # a batch has several records
    runs = sorted(newest.values(), key=lambda record: (record.at, record.run), reverse=True)
    kept = {*spared, *_find_marked_runs(records[::-1], store, known_findings)}
    removed: list[str] = []
    try:
        for run, size in _find_excess(runs, store, limit):
            if run not in kept:
                _strip(store / run)
                removed.append(run)
                yield f"Removed {store / run}: {size / 1e6:,.1f} MB."
    except OSError as error:
        raise StoreError(f"{error.filename}: cannot be removed: {error.strerror}.") from error
    finally:
        if removed:
            index.forget_reports(store, removed)


def _find_excess(runs: Sequence[Record], store: Path, limit: Retention) -> list[tuple[str, int]]:
    """Of `runs`, newest first, find those beyond the limit. Returns their names and sizes in bytes, oldest first."""
    now = clock.utc_now()
    excess = []
    count = 0
    total_bytes = 0
    for record in runs:
        if not _is_run(store, record.run):
            continue
        size = _measure_size(store / record.run)
        if not size:
            continue  # it was pruned before
        count += 1
        total_bytes += size
        if limit.unit == "days":
            oldest = now - timedelta(days=min(limit.number, _DAYS_MAX))
            is_excess = datetime.fromisoformat(record.at) < oldest
        elif limit.unit == "runs":
            is_excess = count > limit.number
        else:
            is_excess = total_bytes > limit.number
        if is_excess:
            excess.append((record.run, size))
    return excess[::-1]


def _find_marked_runs(runs: Sequence[Record], store: Path, known_findings: Sequence[KnownFinding]) -> Iterator[str]:
    """For each known finding, yield the first of `runs` that shows its finding and still has its files."""
    for entry in known_findings:
        for record in runs:
            if record.combination != (entry.configuration, entry.fault):
                continue
            shows_anomaly = any(found.anomaly == entry.anomaly for found in record.findings)
            if shows_anomaly and _measure_size(store / record.run):
                yield record.run
                break


def _is_run(store: Path, run: str) -> bool:
    """Whether this names a run directory of the store with a record. An index from elsewhere may name any directory."""
    directory = store / run
    is_linked = directory.is_symlink() or directory.parent.is_symlink()
    return _RUN.fullmatch(run) is not None and not is_linked and (directory / index.RECORD).is_file()


def _measure_size(directory: Path) -> int:
    """Return the bytes of everything in a run directory apart from its record."""
    total = 0
    record = directory / index.RECORD
    if record.exists():
        total -= record.lstat().st_size
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += Path(parent, name).lstat().st_size
    return total


def _strip(directory: Path) -> None:
    """Remove everything but the record, and the link that calls this run the latest of its family."""
    latest = directory.parent / LATEST
    if latest.is_symlink() and str(latest.readlink()) == directory.name:
        latest.unlink()
    for path in list(directory.iterdir()):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        elif path.name != index.RECORD:
            path.unlink()
