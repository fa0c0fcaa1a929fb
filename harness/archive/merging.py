"""Copies the runs of several stores into one, so that the jobs of a CI pipeline get one summary."""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path

import msgspec

from splitbrain.harness.archive import index
from splitbrain.harness.archive.record import Record, name_night
from splitbrain.harness.base.errors import StoreError, UsageError


def merge_night(store: Path, sources: Sequence[Path]) -> list[Record]:
    """Copy all judged runs of the sources into a store as one night; returns their records.

    Runs that the store already has keep their night, so a pipeline can retry its summary job. Where a job's
    store is used night after night, only its newest night counts.

    Raises:
        UsageError: The sources hold no judged run.
        StoreError: A run cannot be copied.
    """
    earlier = index.read(store, verify=True)
    merged = {record.run: record.date for record in earlier}
    arrived = [(source, record) for source in sources for record in _select_newest(read_source(source, store), merged)]
    if not arrived:
        raise UsageError(
            f"There is no judged run in {', '.join(map(str, sources))}. Name the stores that the jobs wrote."
        )
    folders = {record.run: source / record.run for source, record in arrived}
    began = datetime.fromisoformat(min(record.at for _, record in arrived))
    retried = [record.date for record in earlier if record.run in folders]
    night = max(retried) if retried else name_night(began, {record.combination for _, record in arrived}, earlier)
    for run, folder in folders.items():
        try:
            shutil.copytree(folder, store / run, ignore=_find_links, dirs_exist_ok=True)
        except OSError as error:
            raise StoreError(f"Cannot copy {folder} into {store}: {error}.") from error
    records = [msgspec.structs.replace(record, night=night) for _, record in arrived]
    index.add(store, records)
    return records


def _select_newest(records: Sequence[Record], merged: Mapping[str, str]) -> list[Record]:
    """The runs that were not merged yet; if there are none, those of the last night that was."""
    if fresh := [record for record in records if record.run not in merged]:
        return fresh
    last = max((merged[record.run] for record in records), default="")
    return [record for record in records if merged[record.run] == last]


def read_source(source: Path, store: Path) -> list[Record]:
    """The judged runs of one job's store.

    Raises:
        UsageError: It is the store to copy into.
    """
    if source.resolve() == store.resolve():
        raise UsageError(f"{source} is the store to copy into. Name another one with --store.")
    folders = index.run_folders(source) if source.is_dir() else ()
    return [record for folder in folders for record in index.read_run(Path(folder.path))]


def _find_links(folder: str, names: list[str]) -> list[str]:
    """Links are not copied: one in a downloaded artefact could point at any file of this machine."""
    return [name for name in names if Path(folder, name).is_symlink()]
