"""The index of a store: `store/index.jsonl`, one line per run.

Every run directory holds its own line in `record.jsonl`. So the index can be rebuilt at any time by joining these
files, and adding a run appends a few hundred bytes. A run that is checked again appends another line, and
the last one counts.

    add(store, [record])
    records = read(store)

A lock orders processes that write at the same time.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import re
import stat
import sys
from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import date, datetime
from pathlib import Path
from typing import IO, Final

import msgspec

from splitbrain.archive.record import Record, day_of
from splitbrain.archive.store import LATEST, Run
from splitbrain.base.errors import StoreError
from splitbrain.base.memory import check_size
from splitbrain.base.redaction import redact_file

INDEX: Final = "index.jsonl"
RECORD: Final = "record.jsonl"
_NIGHTLY: Final = re.compile(r"\d{4}-\d\d-\d\d(T\d{6})?", re.ASCII)
_INDEX_BYTES_MAX: Final = 512 << 20
_DECODER: Final = msgspec.json.Decoder(Record)


def add(store: Path, records: Sequence[Record]) -> None:
    """Record runs in their own directories, and in the index.

    Raises:
        StoreError: A file cannot be written.
    """
    by_run: dict[str, list[Record]] = {}
    for record in records:
        by_run.setdefault(record.run, []).append(record)
    for run, run_records in by_run.items():
        Run(store / run).write(RECORD, _encode(run_records))
    if not (store / INDEX).exists():
        rebuild(store)
        return
    with _locked(store) as index:
        size = index.seek(0, os.SEEK_END)
        if size and os.pread(index.fileno(), 1, size - 1) != b"\n":
            index.write(b"\n")  # a line that was truncated must not swallow the next one
        index.write(b"".join(map(_encode, by_run.values())))


def read(store: Path, *, verify: bool = False) -> list[Record]:
    """Read all runs, the oldest first. A damaged index is rebuilt, with a warning on standard error.

    Args:
        verify: Whether to compare the index with every run directory. Only that notices lines that are gone or changed.

    Raises:
        StoreError: The index cannot be read or created.
    """
    if not (store / INDEX).exists():
        rebuild(store)
    try:
        with open(store / INDEX, "rb", opener=_open_regular) as index:
            fcntl.flock(index, fcntl.LOCK_SH)  # a writer may have emptied it briefly
            content = _read_index(index)
            in_directories = _read_directories(store) if verify else []
    except FileNotFoundError:
        return []
    except OSError as error:
        raise StoreError(f"{store / INDEX}: cannot be read: {error.strerror}.") from error
    records = list(_decode(content))
    latest = _keep_latest(records)
    is_intact = len(records) == len(content.splitlines())
    if is_intact and verify:
        lines = {record.to_line() for record in latest}
        is_intact = all(record.to_line() in lines for record in _keep_latest(in_directories))
    if is_intact:
        return latest
    return _repair(store, records)


def _repair(store: Path, readable: Sequence[Record]) -> list[Record]:
    """Rebuild a damaged index. Its readable lines stay, since their run directories may be gone."""
    try:
        with _locked(store) as index:
            # Read it again: another process may have added to it.
            records = _keep_latest([*_decode(_read_index(index)), *_read_directories(store)])
            index.truncate(0)
            index.write(_encode(records))
    except StoreError as error:
        sys.stderr.write(f"The index is damaged, so the run directories were read instead. {error}\n")
        return _keep_latest([*readable, *_read_directories(store)])
    sys.stderr.write(f"{store / INDEX} was damaged or incomplete. It was rebuilt from the run directories.\n")
    return records


def _read_directories(store: Path) -> list[Record]:
    records: list[Record] = []
    for directory in run_directories(store):
        records += _decode(_read(Path(directory.path) / RECORD))
    return records


def read_run(directory: Path) -> list[Record]:
    """Read the records in one run directory. A record that names another directory is left out."""
    name = Run(directory).name_in_store
    return [record for record in _decode(_read(directory / RECORD)) if record.run == name]


def rebuild(store: Path) -> int:
    """Build the index from the run directories; returns how many have a record.

    Raises:
        StoreError: It cannot be written.
    """
    if not store.is_dir():
        return 0
    with _locked(store) as index:
        records = _read_directories(store)
        index.truncate(0)
        index.write(_encode(records))
        return len({record.run for record in records})


def forget_reports(store: Path, runs: Collection[str]) -> None:
    """Record that runs no longer have an HTML report, in their own directories and in the index.

    Raises:
        StoreError: A file cannot be written.
    """
    for run in runs:
        run_records = _decode(_read(store / run / RECORD))
        Run(store / run).write(RECORD, _encode(map(_without_report, run_records)))
    with _locked(store) as index:
        records = list(_decode(_read_index(index)))
        records = [_without_report(record) if record.run in runs else record for record in records]
        index.truncate(0)
        index.write(_encode(records))


def _without_report(record: Record) -> Record:
    return msgspec.structs.replace(record, page="")


def run_directories(store: Path) -> Iterator[os.DirEntry[str]]:
    """Yield every directory `store/<family>/<run>`, except links and their copies."""
    for family in _list_subdirectories(store):
        yield from _list_subdirectories(family.path)


def _list_subdirectories(directory: str | Path) -> list[os.DirEntry[str]]:
    with os.scandir(directory) as entries:
        directories = [entry for entry in entries if entry.is_dir(follow_symlinks=False) and entry.name != LATEST]
    return sorted(directories, key=lambda entry: entry.name)


def _read_index(index: IO[bytes]) -> bytes:
    index.seek(0)
    return index.read(check_size(index, _INDEX_BYTES_MAX))


def _read(path: Path) -> bytes:
    """Read a regular file; b"" if there is none. Links are not followed."""
    try:
        with open(path, "rb", opener=_open_regular) as file:
            return file.read(check_size(file))
    except OSError:
        return b""


def _open_regular(path: str, flags: int) -> int:
    """Open a regular file only: in a store from elsewhere, a link may lead to any file, and a pipe never ends."""
    descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o666)
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise OSError(errno.EINVAL, "Not a regular file")
    return descriptor


@contextlib.contextmanager
def _locked(store: Path) -> Iterator[IO[bytes]]:
    """Open the index for appending, and lock it against all other processes."""
    try:
        with open(store / INDEX, "a+b", opener=_open_regular) as index:
            fcntl.flock(index, fcntl.LOCK_EX)
            yield index
    except OSError as error:
        raise StoreError(f"{store / INDEX}: cannot be written: {error.strerror}.") from error


def _encode(records: Iterable[Record]) -> bytes:
    return redact_file(b"".join(record.to_line() for record in records))


def _decode(content: bytes) -> Iterator[Record]:
    """Yield the records in these lines, and skip the damaged ones."""
    for line in content.splitlines():
        with contextlib.suppress(msgspec.MsgspecError, ValueError, RecursionError):
            record = _DECODER.decode(line)
            date.fromisoformat(day_of(record.date))  # raises for a day that does not exist
            # The nightly run becomes a file name, and times are compared with the clock.
            if _NIGHTLY.fullmatch(record.date) and datetime.fromisoformat(record.at).tzinfo:
                yield record


def _keep_latest(records: Iterable[Record]) -> list[Record]:
    """Keep the last record of each run, page and combination, and sort them by time. A matrix has one for each row."""
    latest = {(record.run, record.page, *record.combination): record for record in records}
    # Within one second, the seed decides, since the end of a run's name is random. So shards sort as the whole does.
    return sorted(latest.values(), key=lambda record: (record.at, record.seed or 0, record.run))
