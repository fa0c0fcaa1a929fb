"""Copies the runs of several stores into one, so that the jobs of a CI pipeline get one summary.

A job's store may be used night after night, and a summary may be repeated. So this module decides which directories of
each job belong to the night, and which jobs are stale or absent. `evidence.py` judges the result.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path

import msgspec

from splitbrain.harness.archive import index
from splitbrain.harness.archive.evidence import NightEvidence, NightGap, find_gaps
from splitbrain.harness.archive.jobs import (
    CountedJob,
    Job,
    Summary,
    list_folders,
    read_job,
    read_summaries,
    write_summaries,
)
from splitbrain.harness.archive.marks import KnownFinding
from splitbrain.harness.archive.receipts import FAMILY
from splitbrain.harness.archive.record import BETWEEN_NIGHTS, Record, name_night
from splitbrain.harness.base import clock
from splitbrain.harness.base.errors import StoreError, UsageError


@dataclass(frozen=True)
class MergedNight:
    """A night in a store: its name, the records of the runs that were copied, and the evidence that it lacks."""

    night: str
    records: list[Record]
    gaps: list[NightGap]


def merge_night(
    store: Path,
    sources: Sequence[Path],
    *,
    pipeline: str = "",
    expected_jobs: int = 0,
    marks: Sequence[KnownFinding] = (),
    only_new_fails: bool = False,
) -> MergedNight:
    """Copy the judged runs of the sources into a store as one night.

    Args:
        store: Has the earlier nights.
        sources: The store of each job. Where one is used night after night, only its newest night counts.
        pipeline: Equal for all attempts at one night, if the CI service says so.
        expected_jobs: How many jobs there should be; 0 for as many as in the night before.
        marks: The findings that are known.
        only_new_fails: Whether findings of earlier nights pass.

    Raises:
        UsageError: The sources hold nothing at all, or one of them is `store`.
        StoreError: A run cannot be copied.
    """
    earlier = index.read(store, verify=True)
    summaries = read_summaries(store)
    counted = {folder: each.night for each in summaries for job in each.jobs for folder in job.unindexed}
    counted |= {record.run: record.date for record in earlier}
    all_jobs = [_read_newest(source, store, counted) for source in dict.fromkeys(sources)]
    if not any(job.folders for job in all_jobs):
        raise UsageError(
            f"There is no judged run in {', '.join(map(str, sources))}. Name the stores that the jobs wrote."
        )
    fresh = [job for job in all_jobs if job.folders - counted.keys()]
    stale = _find_stale(all_jobs, fresh, counted, summaries, pipeline)
    jobs = [job for job in all_jobs if job.name not in stale]
    if arrived := [job for job in fresh if job.name not in stale]:
        attempts = [each.night for each in summaries if pipeline and each.pipeline == pipeline]
        night = _name_night(arrived, earlier, attempts)
    else:
        night = max(counted[folder] for job in all_jobs for folder in job.folders if folder in counted)
    records = _copy_runs(store, jobs, night)

    absent = [] if expected_jobs else _find_absent(all_jobs, [each for each in summaries if each.night != night])
    findings = {(*record.combination, found.anomaly) for record in records for found in record.findings}
    evidence = NightEvidence(
        jobs,
        stale=stale,
        absent=absent,
        expected_jobs=expected_jobs,
        excuses_findings=only_new_fails or any(mark.finding in findings for mark in marks),
    )
    gaps = find_gaps(evidence)
    if jobs:
        remembered = [_remember(job, gaps, is_stale=job.name in stale) for job in all_jobs]
        remembered += [CountedJob(name=job.name, combinations=job.combinations, shards=job.shards) for job in absent]
        summary = Summary(night=night, at=clock.utc_now(), pipeline=pipeline, jobs=tuple(remembered))
        write_summaries(store, [*summaries, summary])
    return MergedNight(night, records, gaps)


def _read_newest(source: Path, store: Path, counted: Mapping[str, str]) -> Job:
    """What no summary has counted of a job yet; if there is nothing, what the last one did."""
    if source.resolve() == store.resolve():
        raise UsageError(f"{source} is the store to copy into. Name another one with --store.")
    folders = list_folders(source)
    selected = [folder for folder in folders if folder not in counted]
    if folders and not selected:
        last = max(counted[folder] for folder in folders)
        selected = [folder for folder in folders if counted[folder] == last]
    job = read_job(source, selected)
    if all(folder not in counted for folder in selected) and job.folders:
        # A campaign that was still running at the last summary has made more runs since.
        nights = {record.night for record in job.records} - {each.night for each in job.receipts.values()} - {""}
        if nights:
            before = read_job(source, [folder for folder in folders if folder in counted])
            job.receipts |= {name: each for name, each in before.receipts.items() if each.night in nights}
            job.records += [record for record in before.records if record.night in nights]
        _add_earlier_shards(job, [folder for folder in folders if folder in counted])
    return job


def _add_earlier_shards(job: Job, counted: Sequence[str]) -> None:
    """Shards may share a store. One that comes after a summary joins those that the summary has counted."""
    late = [receipt for receipt in job.receipts.values() if receipt.count > 1]
    if not late:
        return
    receipts = read_job(job.store, [folder for folder in counted if folder.startswith(f"{FAMILY}/")]).receipts
    for name, receipt in receipts.items():
        siblings = [each for each in late if each.whole == receipt.whole]
        is_repeated = any(each.number == receipt.number for each in siblings)
        is_recent = any(each.began - receipt.began <= BETWEEN_NIGHTS for each in siblings)
        if is_recent and not is_repeated:
            lacking = (set(receipt.made) & set(counted)) - job.folders
            job.records += read_job(job.store, sorted(lacking)).records
            job.receipts[name] = receipt


def _find_stale(
    jobs: Sequence[Job], fresh: Sequence[Job], counted: Mapping[str, str], summaries: Sequence[Summary], pipeline: str
) -> dict[str, str]:
    """The jobs whose runs belong to an earlier night, each with the reason."""
    stale = {}
    began = _find_beginning(jobs)
    nights = {
        job.name: max(counted[folder] for folder in job.folders) for job in jobs if job.folders and job not in fresh
    }
    for job in jobs:
        night = nights.get(job.name)
        counting = [each for each in summaries if each.night == night]
        if pipeline and any(each.pipeline == pipeline for each in counting):
            continue  # only some jobs of this pipeline were run again
        times = job.find_times()
        if night is not None and (night < max(nights.values()) or not _goes_on(counting, fresh, pipeline)):
            stale[job.name] = (
                f"It has no run since the night of {night}, which has counted its runs. "
                "If this is another attempt at that night, give both summaries the same --pipeline."
            )
        elif times and times[-1] < began:
            stale[job.name] = f"Its last run is of {times[-1]:%Y-%m-%d %H:%M} UTC, long before the other jobs began."
    return stale


def _goes_on(summaries: Sequence[Summary], fresh: Sequence[Job], pipeline: str) -> bool:
    """Whether the night of these summaries is still the current one: it is recent, and no job of it has run again."""
    if not summaries or pipeline or clock.utc_now() - summaries[0].at > BETWEEN_NIGHTS:
        return False
    for before in summaries[-1].jobs:
        for job in fresh:
            # The shards of a campaign test the same combinations.
            overlap = job.shards & before.shards if job.shards else job.combinations & before.combinations
            if before.is_whole and (job.name == before.name or overlap):
                return False
    return True


def _find_beginning(jobs: Sequence[Job]) -> datetime:
    """When the newest night began: after the last long pause in which no job was at work."""
    spans = [(times[0], times[-1]) for job in jobs if (times := job.find_times())]
    began = max((first for first, _ in spans), default=clock.utc_now())
    for first, last in sorted(spans, key=lambda span: span[1], reverse=True):
        if began - last <= BETWEEN_NIGHTS:
            began = min(began, first)
    return began


def _name_night(fresh: Sequence[Job], earlier: Sequence[Record], attempts: Sequence[str]) -> str:
    """Name the night of jobs that no summary has counted. `attempts` are the earlier nights of their pipeline."""
    records = [record for job in fresh for record in job.records]
    if not records:  # it must not share a night with runs that others made
        return f"{clock.utc_now():%Y-%m-%dT%H%M%S}"
    began = min(datetime.fromisoformat(record.at) for record in records)
    night = name_night(began, {record.combination for record in records}, earlier)
    if attempts and attempts[-1][:10] != night[:10]:
        # A pipeline that is run again days later repeats its night, so that what was new stays new.
        last = max([attempts[-1], *(record.date for record in earlier if record.date[:10] == attempts[-1][:10])])
        return f"{datetime.fromisoformat(last) + timedelta(seconds=1):%Y-%m-%dT%H%M%S}"
    return night


def _find_absent(jobs: Sequence[Job], summaries: Sequence[Summary]) -> list[CountedJob]:
    """The jobs that the last summary of similar jobs expected, and this one lacks.

    A service may name its jobs anew each night, and a user may change what they test. So jobs are absent only if there
    are fewer of them.
    """
    names = {job.name for job in jobs}
    tested = {combination for job in jobs for combination in job.combinations}
    similar = [each for each in summaries if any(job.combinations & tested for job in each.jobs)]
    before = [job for job in similar[-1].jobs if job.combinations] if similar else []
    if len(jobs) >= len(before):
        return []
    gone = [job for job in before if job.name not in names]
    untested = [job for job in gone if job.combinations - tested]
    # Other jobs may test the same with other seeds. Whether all shards are here, their receipts say.
    return untested or [job for job in gone if not job.shards][: len(before) - len(jobs)]


def _remember(job: Job, gaps: Sequence[NightGap], *, is_stale: bool) -> CountedJob:
    return CountedJob(
        name=job.name,
        combinations=frozenset(job.combinations),
        shards=frozenset(job.shards),
        unindexed=() if is_stale else (*job.receipts, *job.unreadable),
        is_whole=all(gap.job != job.name or gap.exit_code == 1 for gap in gaps),
    )


def _copy_runs(store: Path, jobs: Sequence[Job], night: str) -> list[Record]:
    folders = {record.run: job.store / record.run for job in jobs for record in job.records}
    for run, folder in folders.items():
        try:
            shutil.copytree(folder, store / run, ignore=_find_links, dirs_exist_ok=True)
        except OSError as error:
            raise StoreError(f"Cannot copy {folder} into {store}: {error}.") from error
    records = [msgspec.structs.replace(record, night=night) for job in jobs for record in job.records]
    index.add(store, records)
    return records


def _find_links(folder: str, names: list[str]) -> list[str]:
    """Links are not copied: one in a downloaded artefact could point at any file of this machine."""
    return [name for name in names if Path(folder, name).is_symlink()]
