"""Copies the runs of several stores into one, so that the jobs of a CI pipeline get one summary.

A job's store may be reused every night, and a summary may be repeated. So this module decides which
directories of each job belong to the nightly run, and which jobs are stale or absent. `completeness.py` checks that.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path

import msgspec

from splitbrain.archive import index
from splitbrain.archive.completeness import NightlyEvidence, NightlyProblem, find_problems
from splitbrain.archive.jobs import (
    CountedJob,
    Job,
    Summary,
    list_directories,
    read_job,
    read_summaries,
    write_summaries,
)
from splitbrain.archive.known_findings import KnownFinding
from splitbrain.archive.manifests import is_manifest_directory
from splitbrain.archive.record import BETWEEN_NIGHTLIES, Record, day_of, name_nightly
from splitbrain.archive.store import Run
from splitbrain.base import clock
from splitbrain.base.errors import StoreError, UsageError


@dataclass(frozen=True)
class MergedNightly:
    """A nightly run in a store: its name, the records of the runs that were copied, and its problems."""

    nightly: str
    records: list[Record]
    problems: list[NightlyProblem]


def merge_nightly(
    store: Path,
    sources: Sequence[Path],
    *,
    pipeline: str = "",
    expected_jobs: int = 0,
    known_findings: Sequence[KnownFinding] = (),
    only_new_fails: bool = False,
) -> MergedNightly:
    """Copy the checked runs of the sources into a store as one nightly run.

    Args:
        store: Has the earlier nightly runs.
        sources: The store of each job. If one is reused, only its newest nightly run
            counts.
        pipeline: Equal for all attempts at one nightly run, if the CI service provides it.
        expected_jobs: How many jobs there should be; 0 for as many as in the previous nightly run.
        only_new_fails: Whether findings of earlier nightly runs pass.

    Raises:
        UsageError: The sources hold nothing at all, or one of them is `store`.
        StoreError: A run cannot be copied.
    """
    earlier = index.read(store, verify=True)
    summaries = read_summaries(store)
    counted = _collect_counted_directories(earlier, summaries)
    all_jobs = [_read_newest(source, store, counted) for source in dict.fromkeys(sources)]
    if not any(job.directories for job in all_jobs):
        raise UsageError(
            f"There is no checked run in {', '.join(map(str, sources))}. Specify the stores that the jobs wrote."
        )

    # A job is fresh if it has something that no summary has counted, and stale if it belongs to an earlier nightly run.
    fresh = [job for job in all_jobs if job.directories - counted.keys()]
    stale = _find_stale(all_jobs, fresh, counted, summaries, pipeline)
    jobs = [job for job in all_jobs if job.name not in stale]
    arrived = [job for job in fresh if job.name not in stale]
    if arrived:
        attempts = [summary.nightly for summary in summaries if pipeline and summary.pipeline == pipeline]
        nightly = _name_nightly(arrived, earlier, attempts)
    else:  # the summary is being repeated
        directories = {directory for job in all_jobs for directory in job.directories}
        nightly = max(counted[directory] for directory in directories if directory in counted)
    records = _copy_runs(store, jobs, nightly)

    absent = []
    if not expected_jobs:
        absent = _find_absent(all_jobs, [summary for summary in summaries if summary.nightly != nightly])
    findings = {(*record.combination, found.anomaly) for record in records for found in record.findings}
    evidence = NightlyEvidence(
        jobs,
        stale=stale,
        absent=absent,
        expected_jobs=expected_jobs,
        allows_findings=only_new_fails or any(entry.finding in findings for entry in known_findings),
    )
    problems = find_problems(evidence)
    if jobs:
        remembered = [_make_counted_job(job, problems, is_stale=job.name in stale) for job in all_jobs]
        remembered += [CountedJob(name=job.name, combinations=job.combinations, shards=job.shards) for job in absent]
        summary = Summary(nightly=nightly, at=clock.utc_now(), pipeline=pipeline, jobs=tuple(remembered))
        write_summaries(store, [*summaries, summary])
    return MergedNightly(nightly=nightly, records=records, problems=problems)


def _collect_counted_directories(records: Sequence[Record], summaries: Sequence[Summary]) -> dict[str, str]:
    """Map each directory that a store has counted already to its nightly run."""
    nightlies: dict[str, str] = {}
    for summary in summaries:
        for job in summary.jobs:
            nightlies |= dict.fromkeys(job.unindexed, summary.nightly)
    for record in records:
        nightlies[record.run] = record.date
    return nightlies


def _read_newest(source: Path, store: Path, counted: Mapping[str, str]) -> Job:
    """Read a job's runs that no summary has counted yet; if there are none, those that the last summary counted."""
    if source.resolve() == store.resolve():
        raise UsageError(f"{source} is the store to copy into. Specify another one with --store.")
    directories = list_directories(source)
    new_directories = [directory for directory in directories if directory not in counted]
    old_directories = [directory for directory in directories if directory in counted]
    if old_directories and not new_directories:
        last_nightly = max(counted[directory] for directory in old_directories)
        return read_job(source, [directory for directory in old_directories if counted[directory] == last_nightly])
    job = read_job(source, new_directories)
    if job.directories:
        _add_unfinished_campaigns(job, old_directories)
        _add_earlier_shards(job, old_directories)
    return job


def _add_unfinished_campaigns(job: Job, counted: Sequence[str]) -> None:
    """Add the manifests and earlier runs of campaigns that were still running at the last summary."""
    nightlies_with_manifest = {manifest.nightly for manifest in job.manifests.values()}
    nightlies = {record.nightly for record in job.records if record.nightly} - nightlies_with_manifest
    if nightlies:
        before = read_job(job.store, counted)
        job.manifests |= {
            name: manifest for name, manifest in before.manifests.items() if manifest.nightly in nightlies
        }
        job.records += [record for record in before.records if record.nightly in nightlies]


def _add_earlier_shards(job: Job, counted: Sequence[str]) -> None:
    """Add the shards that a summary has counted, if other shards of their campaign have since used the same store."""
    late = [manifest for manifest in job.manifests.values() if manifest.count > 1]
    if not late:
        return
    manifests = read_job(job.store, [directory for directory in counted if is_manifest_directory(directory)]).manifests
    for name, manifest in manifests.items():
        siblings = [late_manifest for late_manifest in late if late_manifest.whole == manifest.whole]
        is_repeated = any(sibling.number == manifest.number for sibling in siblings)
        is_recent = any(sibling.began - manifest.began <= BETWEEN_NIGHTLIES for sibling in siblings)
        if is_recent and not is_repeated:
            lacking = (set(manifest.made) & set(counted)) - job.directories
            job.records += read_job(job.store, sorted(lacking)).records
            job.manifests[name] = manifest


def _find_stale(
    jobs: Sequence[Job], fresh: Sequence[Job], counted: Mapping[str, str], summaries: Sequence[Summary], pipeline: str
) -> dict[str, str]:
    """Find the jobs whose runs belong to an earlier nightly run. Returns the reason for each, by its name."""
    stale = {}
    began = _find_beginning(jobs)
    nightlies = {}  # for each job that has nothing new, the last nightly run that counted it
    for job in jobs:
        if job.directories and job not in fresh:
            nightlies[job.name] = max(counted[directory] for directory in job.directories)
    for job in jobs:
        nightly = nightlies.get(job.name)
        nightly_summaries = [summary for summary in summaries if summary.nightly == nightly]
        if pipeline and any(summary.pipeline == pipeline for summary in nightly_summaries):
            continue  # only some jobs of this pipeline were rerun
        times = job.find_times()
        if nightly is not None and (
            nightly < max(nightlies.values()) or not _is_current(nightly_summaries, fresh, pipeline)
        ):
            stale[job.name] = (
                f"It has no run since the nightly run of {nightly}, which has counted its runs. "
                "If this is another attempt at that nightly run, give both summaries the same --pipeline."
            )
        elif times and times[-1] < began:
            stale[job.name] = f"Its last run is of {times[-1]:%Y-%m-%d %H:%M} UTC, long before the other jobs began."
    return stale


def _is_current(summaries: Sequence[Summary], fresh: Sequence[Job], pipeline: str) -> bool:
    """Whether the nightly run of these summaries is still the current one: it is recent, and no job of it was rerun."""
    if not summaries or pipeline or clock.utc_now() - summaries[0].at > BETWEEN_NIGHTLIES:
        return False
    for before in summaries[-1].jobs:
        for job in fresh:
            if job.shards:  # all shards of a campaign test the same combinations, so those do not distinguish them
                overlap = job.shards & before.shards
            else:
                overlap = job.combinations & before.combinations
            if before.is_whole and (job.name == before.name or overlap):
                return False
    return True


def _find_beginning(jobs: Sequence[Job]) -> datetime:
    """Find when the newest nightly run began: after the last long pause in which no job was running."""
    spans = []  # (last, first) time of each job
    for job in jobs:
        times = job.find_times()
        if times:
            spans.append((times[-1], times[0]))
    # Go back in time from the job that started last, as long as an earlier job ended shortly before.
    began = max((first for _, first in spans), default=clock.utc_now())
    for last, first in sorted(spans, reverse=True):
        if began - last <= BETWEEN_NIGHTLIES:
            began = min(began, first)
    return began


def _name_nightly(fresh: Sequence[Job], earlier: Sequence[Record], attempts: Sequence[str]) -> str:
    """Name the nightly run of jobs that no summary has counted. `attempts` are their pipeline's earlier ones."""
    records = [record for job in fresh for record in job.records]
    if not records:  # it must not share a nightly run with unrelated runs
        return f"{clock.utc_now():%Y-%m-%dT%H%M%S}"
    began = min(datetime.fromisoformat(record.at) for record in records)
    nightly = name_nightly(began, {record.combination for record in records}, earlier)
    if attempts and day_of(attempts[-1]) != day_of(nightly):
        # A pipeline that is rerun days later repeats its nightly run, so that what was new stays new.
        same_day = [record.date for record in earlier if day_of(record.date) == day_of(attempts[-1])]
        last = max([attempts[-1], *same_day])
        return f"{datetime.fromisoformat(last) + timedelta(seconds=1):%Y-%m-%dT%H%M%S}"
    return nightly


def _find_absent(jobs: Sequence[Job], summaries: Sequence[Summary]) -> list[CountedJob]:
    """Find the jobs that the last summary of similar jobs expected, and that are now missing.

    A service may rename its jobs every night, and a user may change what they test. So jobs are absent only if
    there are fewer of them.
    """
    names = {job.name for job in jobs}
    tested = {combination for job in jobs for combination in job.combinations}
    similar = [summary for summary in summaries if any(job.combinations & tested for job in summary.jobs)]
    if not similar:
        return []
    before = [job for job in similar[-1].jobs if job.combinations]
    if len(jobs) >= len(before):
        return []
    gone = [job for job in before if job.name not in names]
    untested = [job for job in gone if job.combinations - tested]
    if untested:
        return untested
    # Other jobs may test the same with other seeds. Missing shards are left out here, since the manifests show them.
    unsharded = [job for job in gone if not job.shards]
    return unsharded[: len(before) - len(jobs)]


def _make_counted_job(job: Job, problems: Sequence[NightlyProblem], *, is_stale: bool) -> CountedJob:
    unindexed = () if is_stale else (*job.manifests, *job.unreadable)
    own_problems = [problem for problem in problems if problem.job == job.name]
    return CountedJob(
        name=job.name,
        combinations=frozenset(job.combinations),
        shards=frozenset(job.shards),
        unindexed=unindexed,
        is_whole=all(problem.exit_code == 1 for problem in own_problems),  # a violation does not make a job incomplete
    )


def _copy_runs(store: Path, jobs: Sequence[Job], nightly: str) -> list[Record]:
    directories = {record.run: job.store / record.run for job in jobs for record in job.records}
    for run, directory in directories.items():
        target = Run(store).file(run)
        for path in target.rglob("*"):
            Run(store).file(str(path.relative_to(store)))  # raises for a link, which the copy would write through
        try:
            shutil.copytree(directory, target, ignore=_find_special_files, dirs_exist_ok=True)
        except OSError as error:
            raise StoreError(f"Cannot copy {directory} into {store}: {error}.") from error
    records = [msgspec.structs.replace(record, nightly=nightly, file="") for job in jobs for record in job.records]
    index.add(store, records)
    return records


def _find_special_files(directory: str, names: list[str]) -> list[str]:
    """Links, pipes and devices are not copied: in a download, they could expose any local file, or never end."""
    paths = [Path(directory, name) for name in names]
    return [path.name for path in paths if path.is_symlink() or not (path.is_file() or path.is_dir())]
