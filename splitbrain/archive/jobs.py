"""The contents of a CI job's store, and the jobs that earlier summaries counted (`nights/summaries.jsonl`)."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Annotated, Final

import msgspec

from splitbrain.archive import index
from splitbrain.archive.manifests import Manifest, is_manifest_directory, read_manifest
from splitbrain.archive.record import Record
from splitbrain.archive.store import Run

SUMMARIES: Final = "nights/summaries.jsonl"
_DATED: Final = re.compile(r"\d{8}T\d{6}-[0-9a-f]{6}", re.ASCII)
_LONGEST_S: Final = 7 * 86_400
"""A record's duration counts as at most a week."""


@dataclass
class Job:
    """The output of one job in one nightly run. Directories are named `<family>/<run>`.

    Attributes:
        records: The records of its checked runs.
        manifests: The manifests of its campaigns, by directory.
        unreadable: The directories that have neither.
    """

    store: Path
    records: list[Record] = field(default_factory=list)
    manifests: dict[str, Manifest] = field(default_factory=dict)
    unreadable: list[str] = field(default_factory=list)

    @property
    def name(self) -> str:
        return str(self.store)

    @property
    def directories(self) -> set[str]:
        return {*(record.run for record in self.records), *self.manifests, *self.unreadable}

    @property
    def combinations(self) -> set[str]:
        return {", ".join(record.combination) for record in self.records}

    @property
    def shards(self) -> set[str]:
        """The shards of campaigns that it ran, such as "3/20"."""
        return {f"{manifest.number}/{manifest.count}" for manifest in self.manifests.values() if manifest.count > 1}

    def find_times(self) -> list[datetime]:
        """List the times at which it is known to have been running, in order."""
        times = []
        for record in self.records:
            began = datetime.fromisoformat(record.at)
            times.append(began)
            with suppress(OverflowError):
                times.append(began + timedelta(seconds=min(record.duration_s, _LONGEST_S)))
        for directory in (*self.manifests, *self.unreadable):
            timestamp = Path(directory).name[: len("20261221T180554")]
            with suppress(ValueError):
                times.append(datetime.strptime(timestamp, "%Y%m%dT%H%M%S").replace(tzinfo=UTC))
        return sorted(times)


def list_directories(store: Path) -> list[str]:
    """List the directories of runs, campaigns and manifests in a store."""
    if not store.is_dir():
        return []
    directories = []
    for entry in index.run_directories(store):
        path = Path(entry.path)
        if _DATED.fullmatch(path.name) or (path / index.RECORD).exists():
            directories.append(f"{path.parent.name}/{path.name}")
    return directories


def read_job(store: Path, directories: Iterable[str]) -> Job:
    """Read these directories of a job's store."""
    job = Job(store)
    for directory in directories:
        if is_manifest_directory(directory):
            manifest = read_manifest(Run(store / directory))
            if manifest is not None:
                job.manifests[directory] = manifest
                continue
        records = index.read_run(store / directory)
        if records:
            job.records += records
        else:
            job.unreadable.append(directory)
    return job


class CountedJob(msgspec.Struct, frozen=True, kw_only=True):
    """A job as a summary records it.

    Attributes:
        name, combinations, shards: As in `Job`.
        unindexed: Its directories that the index does not know.
        is_whole: Whether its results were complete.
    """

    name: str
    combinations: frozenset[str]
    shards: frozenset[str]
    unindexed: tuple[str, ...] = ()
    is_whole: bool = False


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """One call of `splitbrain runs summary`. Its `jobs` include expected jobs that are missing."""

    nightly: str
    at: Annotated[datetime, msgspec.Meta(tz=True)]
    pipeline: str
    jobs: tuple[CountedJob, ...]


def read_summaries(store: Path) -> list[Summary]:
    """Read the earlier summaries of a store, the oldest first."""
    summaries = []
    for line in Run(store).read_optional(SUMMARIES).splitlines():
        try:
            summaries.append(msgspec.json.decode(line, type=Summary))
        except (msgspec.MsgspecError, UnicodeDecodeError):
            sys.stderr.write(f"{store / SUMMARIES}: a damaged line is dropped, so a missing job may go unnoticed.\n")
    return summaries


def write_summaries(store: Path, summaries: Sequence[Summary]) -> None:
    """Replace the earlier summaries of a store."""
    lines = [msgspec.json.encode(summary, order="deterministic") + b"\n" for summary in summaries]
    Run(store).write(SUMMARIES, b"".join(lines))
