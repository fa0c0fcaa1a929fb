"""Checks that a nightly run is complete: every planned job, shard and run has left an intact result.

    problems = find_problems(NightlyEvidence(jobs))

`NEEDS` lists the requirements. Each yields a `NightlyProblem` for what is missing, and a nightly run with a problem
cannot pass. `triage.py` evaluates what the runs found.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final, Literal, NamedTuple

from splitbrain.archive.index import RECORD
from splitbrain.archive.jobs import CountedJob, Job
from splitbrain.archive.manifests import Manifest, is_manifest_directory
from splitbrain.archive.record import Record
from splitbrain.archive.store import Run
from splitbrain.base.errors import UsageError
from splitbrain.base.words import format_abridged
from splitbrain.formats.files import is_packed, open_history
from splitbrain.verdicts.verdict import FAILED

NAMED_MAX: Final = 10
MEANINGS: Final = {
    1: "found a violation or an unexpected result",
    2: "had runs without a verdict",
    255: "had runs that failed",
}
"""The meaning of each shard exit code."""
_CHUNK: Final = 1 << 20


@dataclass(frozen=True)
class NightlyProblem:
    """A job, shard or run that is missing from a nightly run, or did not pass.

    Attributes:
        subject: The job, shard or run, by name: "job jobs/kill".
        detail: A sentence about what is missing, or what to do.
        job: The name of the job that it belongs to; "" if that is not there.
        exit_code: The summary's exit code is at least as urgent as this.
        record: The unfinished run's record, if it has one.
    """

    state: Literal["missing", "unfinished", "damaged", "stale", "failed"]
    subject: str
    detail: str
    job: str = ""
    exit_code: Literal[1, 2, 255] = 2
    record: Record | None = None

    @property
    def clause(self) -> str:
        """The problem in a few words, such as "job jobs/kill is missing"."""
        verb = "has" if self.state == "failed" else "is"
        return f"{self.subject} {verb} {self.state}"


@dataclass(frozen=True)
class NightlyEvidence:
    """The recorded and the expected jobs of a nightly run.

    Attributes:
        jobs: The jobs that count for it.
        stale: Why each of the other jobs does not, by name.
        absent: The jobs of the previous nightly run that are missing.
        expected_jobs: How many jobs the user has announced; 0 if they have not.
        is_one_shard: Whether to check a single shard instead of its whole campaign.
        allows_findings: Whether the user lets some findings pass, so that a shard's exit code 1 decides nothing.
    """

    jobs: Sequence[Job]
    stale: Mapping[str, str] = field(default_factory=dict)
    absent: Sequence[CountedJob] = ()
    expected_jobs: int = 0
    is_one_shard: bool = False
    allows_findings: bool = False


class _ShardAttempt(NamedTuple):
    """One execution of a shard."""

    job: Job
    manifest: Manifest

    @property
    def name(self) -> str:
        if self.manifest.count > 1:
            return f"job {self.job.name} (shard {self.manifest.number}/{self.manifest.count})"
        return f"job {self.job.name}"


def _find_campaigns(evidence: NightlyEvidence) -> list[list[_ShardAttempt]]:
    """For each campaign that no later one replaces, list the last attempt at each of its shards."""
    attempts = [_ShardAttempt(job, manifest) for job in evidence.jobs for manifest in job.manifests.values()]
    last: dict[tuple[str, int], dict[int, _ShardAttempt]] = {}
    for attempt in sorted(attempts, key=lambda attempt: attempt.manifest.began):
        last.setdefault(attempt.manifest.whole, {})[attempt.manifest.number] = attempt

    campaigns = []
    for by_number in last.values():
        campaigns.append([by_number[number] for number in sorted(by_number)])
    campaigns.sort(key=lambda shards: max(shard.manifest.began for shard in shards))
    current = []
    for position, shards in enumerate(campaigns):
        if not any(_replaces(later, shards) for later in campaigns[position + 1 :]):
            current.append(shards)
    return current


def _replaces(later: Sequence[_ShardAttempt], earlier: Sequence[_ShardAttempt]) -> bool:
    new = later[0].manifest
    old = earlier[0].manifest
    if sum(shard.manifest.is_complete for shard in later) < new.count:
        return False
    # Other seeds in another store are another job, not a retry.
    has_same_stores = {shard.job.name for shard in earlier} <= {shard.job.name for shard in later}
    return new.campaign == old.campaign or (new.series == old.series and has_same_stores)


def _need_every_job(evidence: NightlyEvidence) -> Iterator[NightlyProblem]:
    for absent in evidence.absent:
        tested = format_abridged(sorted(absent.combinations), NAMED_MAX)
        advice = "If you removed it, give the number of jobs with --expect-jobs."
        yield NightlyProblem("missing", f"job {absent.name}", f"In earlier nightly runs, it tested {tested}. {advice}")
    for job in evidence.jobs:
        if not job.directories:
            yield NightlyProblem("missing", f"job {job.name}", "Its store holds no run.", job=job.name)
    names = [*(job.name for job in evidence.jobs), *evidence.stale]
    if len(names) < evidence.expected_jobs:
        detail = (
            f"Only {len(names)} of {evidence.expected_jobs} jobs left a store: {format_abridged(names, NAMED_MAX)}."
        )
        yield NightlyProblem("missing", "a job", detail)


def _need_fresh_jobs(evidence: NightlyEvidence) -> Iterator[NightlyProblem]:
    for name, reason in evidence.stale.items():
        yield NightlyProblem("stale", f"job {name}", reason, job=name)


def _need_every_shard(evidence: NightlyEvidence) -> Iterator[NightlyProblem]:
    if evidence.is_one_shard:
        return
    for shards in _find_campaigns(evidence):
        count = shards[0].manifest.count
        numbers = {shard.manifest.number for shard in shards}
        missing = (number for number in range(1, count + 1) if number not in numbers)
        for number in islice(missing, NAMED_MAX):
            detail = f"It did not run, or with other plans or seeds. {len(numbers)} of {count} shards are here."
            yield NightlyProblem("missing", f"shard {number}/{count}", detail)


def _need_every_plan(evidence: NightlyEvidence) -> Iterator[NightlyProblem]:
    for job in evidence.jobs:
        planned = {manifest.nightly for manifest in job.manifests.values()}
        if any(record.nightly and record.nightly not in planned for record in job.records):
            detail = "Without its manifest, missing runs cannot be detected."
            yield NightlyProblem("missing", f"the plan of job {job.name}", detail, job=job.name)


def _need_every_shard_to_pass(evidence: NightlyEvidence) -> Iterator[NightlyProblem]:
    for shards in _find_campaigns(evidence):
        for shard in shards:
            job, manifest = shard
            if not manifest.is_complete:
                detail = "It was interrupted or killed, it failed, or it is still running."
                yield NightlyProblem(
                    "unfinished", shard.name, detail + _describe_unexecuted(job, manifest), job=job.name
                )
            code = _count_code(manifest, allows_findings=evidence.allows_findings)
            # What an unfinished shard left undecided needs no second problem.
            if code != 0 and (manifest.is_complete or code != 2):
                detail = f"It {MEANINGS[code]}, and exited with {manifest.exit_code}."
                yield NightlyProblem("failed", shard.name, detail, job=job.name, exit_code=code)


def _count_code(manifest: Manifest, *, allows_findings: bool) -> Literal[0, 1, 2, 255]:
    """Return what the exit code of a shard counts as in the summary. A provisional code counts as 0."""
    is_final = manifest.exit_code not in manifest.provisional_codes
    if manifest.exit_code == 0:
        return 0
    if manifest.exit_code == 2:
        return 2 if is_final else 0
    if manifest.exit_code != 1:
        return 255 if is_final else 0
    # The findings of a campaign that is not divided are in its records.
    if is_final and manifest.count > 1 and not allows_findings:
        return 1
    if manifest.failed_runs and 255 not in manifest.provisional_codes:
        return 255  # the exit code 1 has hidden these runs
    return 0


def _need_every_executed_run(evidence: NightlyEvidence) -> Iterator[NightlyProblem]:
    for job in evidence.jobs:
        directories = job.directories
        for manifest in job.manifests.values():
            if not manifest.is_complete:
                continue
            for run in manifest.made:
                if run not in directories:
                    detail = f"The job executed it, but its directory is missing.{_describe_unexecuted(job, manifest)}"
                    yield NightlyProblem("missing", f"run {job.store / run}", detail, job=job.name)


def _describe_unexecuted(job: Job, manifest: Manifest) -> str:
    """List the planned runs without a result, in a sentence with a leading space; "" if there are none."""
    records = [record for record in job.records if record.nightly == manifest.nightly]
    made = Counter((", ".join(record.combination), record.seed) for record in records)
    unmade = Counter[tuple[str, int | None]](manifest.planned) - made
    if not unmade:
        return ""
    names = format_abridged([f"{combination}, seed {seed}" for combination, seed in unmade], NAMED_MAX)
    return f" No result for {unmade.total()} of {len(manifest.planned)} planned runs: {names}."


def _need_a_record_of_every_run(evidence: NightlyEvidence) -> Iterator[NightlyProblem]:
    for job in evidence.jobs:
        for directory in job.unreadable:
            run = Run(job.store / directory)
            if is_manifest_directory(directory):
                detail = f"{run.path} holds no readable manifest."
                yield NightlyProblem("damaged", f"the plan of job {job.name}", detail, job=job.name)
            elif _needs_no_record(job, directory):
                continue
            elif (run.path / RECORD).exists() or run.read_optional("verdict.json"):
                yield NightlyProblem(
                    "damaged", f"run {run.path}", f"Its {RECORD} is missing or cannot be read.", job=job.name
                )
            else:
                detail = "It has no verdict: it was killed, or it is still running."
                yield NightlyProblem("unfinished", f"run {run.path}", detail, job=job.name)


def _needs_no_record(job: Job, directory: str) -> bool:
    run = Run(job.store / directory)
    if run.is_shrunk:  # it repeats a run that has a record
        return True
    for manifest in job.manifests.values():
        if manifest.directory == directory and manifest.is_complete and not manifest.made:  # a shard without runs
            return True
    if run.read_optional("verdict.json"):
        return False
    # The run of a worker that died is retried.
    plan = run.read_optional("plan.json")
    if not plan:
        return False
    later = [record for record in job.records if _strip_random_id(record.run) >= _strip_random_id(directory)]
    return any(Run(job.store / record.run).read_optional("plan.json") == plan for record in later)


def _strip_random_id(directory: str) -> str:
    """Turn "etcd-register/20261221T180554-f91103" into "etcd-register/20261221T180554"."""
    return directory[: -len("-f91103")]


def _need_intact_runs(evidence: NightlyEvidence) -> Iterator[NightlyProblem]:
    for job in evidence.jobs:
        by_run: dict[str, list[Record]] = {}
        for record in job.records:
            by_run.setdefault(record.run, []).append(record)
        for name, records in by_run.items():
            run = Run(job.store / name)
            try:
                unfinished = _explain_unfinished(run, records)
            except UsageError as error:
                yield NightlyProblem(
                    "damaged", f"run {run.path}", str(error).removeprefix(f"{run.path}/"), job=job.name
                )
                continue
            if unfinished:
                yield NightlyProblem("unfinished", f"run {run.path}", unfinished, job=job.name, record=records[0])


def _explain_unfinished(run: Run, records: Sequence[Record]) -> str:
    """Check the files of a run, and return why it did not finish; "" if it did.

    Raises:
        UsageError: Its files do not support its records.
    """
    record = records[0]
    if len(run.read_optional(RECORD).splitlines()) != len(records):
        raise UsageError(f"A line of its {RECORD} cannot be read.")
    if record.outcome in FAILED or record.failed_runs:
        return record.reason or "It failed."
    if any(line.outcome == "violation" and not line.findings for line in records):
        raise UsageError("It shows a violation, but its record names no anomaly.")
    if not record.page and not run.file("plan.json").exists():  # --keep has left only the record
        return ""
    if record.kind != "run":
        page, _, _anchor = record.page.partition("#")
        if ".." in page or page.startswith("/") or not run.read_optional(page):
            raise UsageError(f"Its {page} is missing or empty.")
        return ""
    run.plan()  # raises if it is missing or malformed
    result = run.result()
    if result.outcome != record.outcome:
        raise UsageError(f"Its verdict says {result.outcome}, but its record says {record.outcome}.")
    if record.operations:
        _read_history(run)
    return "It was interrupted." if result.interrupted else ""


def _read_history(run: Run) -> None:
    """Read a history to its end, where gzip compares its checksum."""
    path = run.history_path
    size = 0
    try:
        with open_history(path) as file:
            while chunk := file.read(_CHUNK):
                size += len(chunk)
    except OSError:
        size = 0
    if not size or (path.suffix == ".gz" and not is_packed(path)):
        raise UsageError("Its history is missing or cannot be read.")


NEEDS: Final[tuple[Callable[[NightlyEvidence], Iterator[NightlyProblem]], ...]] = (
    _need_every_job,
    _need_fresh_jobs,
    _need_every_shard,
    _need_every_plan,
    _need_every_shard_to_pass,
    _need_every_executed_run,
    _need_a_record_of_every_run,
    _need_intact_runs,
)


def find_problems(evidence: NightlyEvidence) -> list[NightlyProblem]:
    """Find all problems of a nightly run; jobs come before runs."""
    return [problem for need in NEEDS for problem in need(evidence)]
