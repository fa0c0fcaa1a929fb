"""Executes the runs of a campaign concurrently, on any executor. Every command with more than one run uses this.

    with open_workers(jobs, address, plans) as workers:
        result = run_campaign(campaign, workers, store)

The runner requests the next planned run from the campaign whenever a worker is free, so there are no batches to wait
for. It shows the progress, retries a run if its worker dies, puts runs into the store and its index, and counts the
results. After Ctrl-C, it stops the runs in progress and saves what has finished.
"""

from __future__ import annotations

import hashlib
import math
import signal
import sys
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import msgspec

from splitbrain.archive import manifests as manifests
from splitbrain.archive.record import Record
from splitbrain.archive.store import Run, create_directory
from splitbrain.base import clock, shutdown
from splitbrain.base.errors import InfrastructureError, SplitbrainError, StoreError, UndoError
from splitbrain.harness.campaigns.executors import Workers
from splitbrain.harness.campaigns.options import WHOLE, Shard
from splitbrain.harness.campaigns.planned_runs import InvalidPlanError, PlannedRun, WorkerResult
from splitbrain.harness.campaigns.storing import index_run, store_run
from splitbrain.harness.campaigns.tally import CampaignResult, RunTally
from splitbrain.harness.publishing import overview
from splitbrain.harness.publishing.progress import StatusLine
from splitbrain.harness.publishing.records import add_to_index

ATTEMPTS: Final = 3
"""The maximum attempts at a run whose worker dies. A run that hangs is not retried."""
POLL_S: Final = 0.1
CAPACITY_EVERY_S: Final = 5.0
LAST_RESULTS_S: Final = 1.0
"""After Ctrl-C: how long to wait for results that are on their way from a cluster."""
PRINTS_MAX: Final = 5
"""The maximum number of runs whose worker output is shown."""


class Campaign:
    """Plans the runs, and receives their results. All methods are called in the runner's thread.

    Attributes:
        size: The number of runs; None if that depends on their results.
        nightly: The nightly run under which its runs are indexed; "" for the day on which each began.
        file: As in `Record`.
        shard: Which shard of a larger campaign it is.
        identity: A hash of everything that determines its runs, from `identify`. It is equal for all shards.
        series: Set it if a later campaign replaces this one although its identity differs, as the next nightly run
            does.
        provisional_codes: The exit codes of a shard that say nothing about the whole campaign. For example, a shard
            with too few decided runs exits with 2, but other shards may have enough.
        planned: For a nightly run: the name and the seed of each run, which its manifest records before the first
            begins.
        leaves_manifest: False if no summary should count it.
        summary_directory: Set it if the index summarizes the campaign in a few records. The campaign then gets a
            directory in this directory of the store, with its saved runs in `runs/`. Without it, each run has its own
            record.
        is_in_order: Whether `add` gets results in the order of the runs, and not as they arrive.
        is_over: Set it to drop the runs that are in progress.
        manifest_directory: The directory of its manifest, once `announce` has written that.
    """

    size: int | None = None
    nightly: str = ""
    file: str = ""
    shard: Shard = WHOLE
    identity: str = ""
    series: str = ""
    provisional_codes: tuple[int, ...] = ()
    planned: tuple[tuple[str, int], ...] = ()
    leaves_manifest: bool = True
    summary_directory: str = ""
    is_in_order: bool = False
    is_over: bool = False
    manifest_directory: Run | None = None

    def next_run(self) -> PlannedRun[Any] | None:
        """Return the next planned run; None if there is none yet. If none is in progress either, the campaign ends."""
        raise NotImplementedError

    def wants_run(self, planned_run: Any, result: WorkerResult[Any]) -> bool:
        """With a `summary_directory`: whether to save a run that `should_store`. `add` is called next."""
        return True

    def add(self, planned_run: Any, result: WorkerResult[Any]) -> None:
        """Take the result of a run. It may print."""

    def is_late(self, *, has_workers: bool = True) -> bool:
        """Whether its time limit has passed. Active runs are then stopped, and only their violations count.

        Args:
            has_workers: False while a cluster has no worker, so that these runs only wait.
        """
        return False

    def describe_progress(self, total: RunTally) -> str:
        """Return the status line; "" if the campaign shows its progress itself."""
        size = "" if self.size is None else f" of {self.size}"
        outcomes = f": {total.format_outcomes()}" if total.runs else ""
        return f"{total.runs}{size} runs are done{outcomes}"

    def conclude(self, directory: Run, result: CampaignResult) -> Sequence[Record]:
        """With a `summary_directory`: write the campaign's own files, and return its records. Also after Ctrl-C."""
        return ()


def identify(*parts: object) -> str:
    """Hash plans and other plain data, for `Campaign.identity`."""
    return hashlib.sha256(msgspec.json.encode(parts, order="deterministic")).hexdigest()[:12]


def announce(campaign: Campaign, store: Path, directory: Run | None = None) -> manifests.Manifest:
    """Write the manifest of a campaign, so that a summary notices if it never ends. `run_campaign` calls this.

    Args:
        directory: The campaign's own directory, once it has one.

    Raises:
        StoreError: The manifest cannot be written.
    """
    manifest = manifests.Manifest(
        campaign=campaign.identity,
        series=campaign.series or campaign.identity,
        began=clock.utc_now(),
        number=campaign.shard.number,
        count=campaign.shard.count,
        nightly=campaign.nightly,
        planned=campaign.planned,
        directory="" if directory is None else directory.name_in_store,
        provisional_codes=campaign.provisional_codes,
    )
    if campaign.leaves_manifest:
        campaign.manifest_directory = campaign.manifest_directory or create_directory(store, manifests.FAMILY)
        manifests.write_manifest(campaign.manifest_directory, manifest)
    return manifest


def run_campaign(campaign: Campaign, workers: Workers, store: Path) -> CampaignResult:
    """Execute all runs of a campaign.

    The caller prints the result and then calls its `finish`, which raises if the campaign ended early.

    Raises:
        StoreError: The campaign's own files cannot be written.
    """
    directory = create_directory(store, campaign.summary_directory) if campaign.summary_directory else None
    try:
        manifest = announce(campaign, store, directory)
    except StoreError as error:
        return CampaignResult(directory=directory, error=error)
    manifest_directory = campaign.manifest_directory
    if campaign.size == 0:
        sys.stderr.write(f"The shard {campaign.shard} has nothing to run: there are more shards than runs.\n")
    runs_directory = store if directory is None else directory.path / "runs"
    runner = _Runner(campaign, workers, runs_directory)
    result = runner.result
    result.directory = directory
    result.manifest = manifest_directory
    with runner.catch_interrupts():
        runner.run()
        if directory is not None:
            _index_summary(campaign, directory, result)
        if manifest_directory is not None:
            manifests.write_manifest(manifest_directory, _complete_manifest(manifest, campaign, result))
    if (
        result.total.runs and not campaign.nightly
    ):  # a nightly run's summary writes the HTML index, with its own known findings
        overview.refresh(store, after_batch=True)
    return result


def _index_summary(campaign: Campaign, directory: Run, result: CampaignResult) -> None:
    """Let the campaign write its own files, and add its records to the index unless it had no runs."""
    records = campaign.conclude(directory, result)
    if not result.total.runs:
        return
    if not add_to_index(directory, records):
        result.unindexed += len(records)
    result.made.append(directory.name_in_store)


def _complete_manifest(manifest: manifests.Manifest, campaign: Campaign, result: CampaignResult) -> manifests.Manifest:
    return msgspec.structs.replace(
        manifest,
        provisional_codes=campaign.provisional_codes,
        made=tuple(result.made),
        failed_runs=result.total.failed,
        is_complete=result.is_complete and not result.unindexed,
        exit_code=result.exit_code,
    )


@dataclass(frozen=True)
class _Attempt:
    """A run that is in progress. `position` counts the runs from 0, and `number` its attempts from 1."""

    planned_run: PlannedRun[Any]
    position: int
    number: int = 1


class _Runner:
    """Keeps the workers busy with a campaign's runs, and hands their results back to it.

    A run is *running* until its last attempt ends. Its result has then *arrived*, and is *delivered* to the campaign
    as soon as the campaign's order allows.
    """

    def __init__(self, campaign: Campaign, workers: Workers, store: Path) -> None:
        self.result = CampaignResult()
        self._campaign = campaign
        self._workers = workers
        self._store = store
        self._status = StatusLine()
        self._running: dict[Future[WorkerResult[Any]], _Attempt] = {}
        self._arrived: dict[
            int, tuple[PlannedRun[Any], WorkerResult[Any]]
        ] = {}  # by position, until they are delivered
        self._started = 0
        self._delivered = 0
        self._prints = 0
        self._capacity = 0
        self._has_workers = True
        self._has_leftovers = False
        self._capacity_checked_s = -math.inf

    @contextmanager
    def catch_interrupts(self) -> Iterator[None]:
        """Let Ctrl-C set a flag: as an exception, it could arrive while a result is half stored."""
        if threading.current_thread() is not threading.main_thread():
            yield
            return

        def interrupt(_number: int, _frame: object) -> None:
            self.result.is_interrupted = True

        previous = signal.signal(signal.SIGINT, interrupt)
        try:
            yield
        finally:
            signal.signal(signal.SIGINT, previous)

    def run(self) -> None:
        try:
            self._execute_all()
            if self.result.is_interrupted or self._is_late():
                self._store_finished_runs()
        except SplitbrainError as error:
            self.result.error = error
            self._workers.shut_down()
        finally:
            self._status.clear()
            for future in self._running:
                future.cancel()

    def _execute_all(self) -> None:
        while not (self.result.is_interrupted or self._campaign.is_over or self._is_late()):
            self._start_runs()
            if not self._running:
                return
            progress = self._campaign.describe_progress(self.result.total)
            if progress:
                self._status.show(progress)
            wait(self._running, POLL_S, FIRST_COMPLETED)
            if self.result.is_interrupted:
                return
            for future in [future for future in self._running if future.done()]:
                self._receive(future)
            self._deliver_arrived(in_order=self._campaign.is_in_order)
            if self._has_leftovers:
                raise UndoError("A change to the target could not be undone, so no further run was started.")

    def _is_late(self) -> bool:
        return self._campaign.is_late(has_workers=self._has_workers)

    def _store_finished_runs(self) -> None:
        self._workers.shut_down()
        wait(self._running, LAST_RESULTS_S)
        for future in [future for future in self._running if future.done()]:
            attempt = self._running.pop(future)
            result = _read_result(future)
            # An interrupted run has no verdict, unless it had shown a violation by then.
            if result.outcome == "violation" or not (result.is_interrupted or result.is_lost):
                self._accept(attempt, result)
        self._deliver_arrived(in_order=False)

    def _start_runs(self) -> None:
        self._update_capacity()
        while len(self._running) < self._capacity:
            planned_run = self._campaign.next_run()
            if planned_run is None:
                return
            self._submit(_Attempt(planned_run, position=self._started))
            self._started += 1

    def _update_capacity(self) -> None:
        """Poll how many runs can execute concurrently, since a cluster can grow or shrink."""
        now_s = clock.monotonic_ns() / 1e9
        if now_s - self._capacity_checked_s <= CAPACITY_EVERY_S:
            return
        worker_count = self._workers.count()
        self._has_workers = worker_count > 0
        self.result.workers = max(self.result.workers, worker_count)
        # A cluster that scales itself starts its first worker only when there is a task.
        self._capacity = max(1, worker_count * self._workers.runs_each)
        self._capacity_checked_s = now_s

    def _submit(self, attempt: _Attempt) -> None:
        try:
            future = self._workers.executor.submit(self._workers.make, attempt.planned_run, self._store)
        except Exception as error:  # each executor has its own error types
            raise InfrastructureError(f"The executor takes no more runs: {error}") from error
        self._running[future] = attempt

    def _receive(self, future: Future[WorkerResult[Any]]) -> None:
        attempt = self._running.pop(future)
        result = _read_result(future)
        if result.leftovers:
            self._has_leftovers = True
            self._accept(attempt, result)
            return
        if result.is_interrupted and result.outcome != "violation":  # another process sent its worker a signal
            result = replace(result, outcome="harness", reason="Its worker was terminated.", is_lost=True)
        if result.is_lost and attempt.number < ATTEMPTS:
            self._report_lost(attempt, result)
            self._submit(replace(attempt, number=attempt.number + 1))
            return
        if result.is_lost:
            result = replace(result, reason=f"The run was lost in each of {ATTEMPTS} attempts. {result.reason}")
        self._accept(attempt, result)

    def _report_lost(self, attempt: _Attempt, result: WorkerResult[Any]) -> None:
        planned_run = attempt.planned_run
        name = f"{planned_run.name} with seed {planned_run.plan.seed}"
        text = f"Attempt {attempt.number} of {name} was lost, so it is retried."
        text += f" {result.reason}"
        if result.run is not None and self._workers.shares_store:
            text += f" What it recorded is in {result.run.path}."
        self._status.clear()
        sys.stderr.write(f"{text}\n")

    def _accept(self, attempt: _Attempt, result: WorkerResult[Any]) -> None:
        """Record a run's final result. A run with its own record is stored immediately, whatever the order."""
        planned_run = attempt.planned_run
        self._status.clear()
        if result.printed.strip() and self._prints < PRINTS_MAX:
            self._prints += 1
            sys.stderr.write(
                f"The run of {planned_run.name} with seed {planned_run.plan.seed} printed:\n{result.printed.rstrip()}\n"
            )
        if not self._workers.shares_store:
            result = replace(result, run=None)  # a path from another machine means nothing here
        if result.should_store and planned_run.is_always_stored and not self._campaign.summary_directory:
            run = store_run(self._store, planned_run, result)
            record, is_indexed = index_run(run, planned_run, self._campaign.nightly)
            if not is_indexed:
                self.result.unindexed += 1
            self.result.made.append(run.name_in_store)
            if result.store_failure:
                self.result.error = StoreError(result.store_failure)
            result = replace(result, run=run, record=record, files={})
        self._arrived[attempt.position] = (planned_run, result)

    def _deliver_arrived(self, *, in_order: bool) -> None:
        for position in sorted(self._arrived):
            if self._campaign.is_over or (in_order and position != self._delivered):
                return
            planned_run, result = self._arrived.pop(position)
            self._deliver(planned_run, result)
            self._delivered += 1

    def _deliver(self, planned_run: PlannedRun[Any], result: WorkerResult[Any]) -> None:
        self._status.clear()
        if self._campaign.summary_directory and result.should_store and self._campaign.wants_run(planned_run, result):
            result = replace(result, run=store_run(self._store, planned_run, result))
        self.result.total.add(result)
        self._campaign.add(planned_run, replace(result, files={}))


def _read_result(future: Future[WorkerResult[Any]]) -> WorkerResult[Any]:
    """Return a finished task's result. An executor's error, such as Dask's after workers died, counts as a lost run."""
    try:
        result = future.result()
    except InvalidPlanError:
        raise
    except Exception as error:
        description = str(error) if isinstance(error, SplitbrainError) else f"{type(error).__name__}: {error}"
        reason = f"The executor failed: {description}"
        return WorkerResult(outcome="infrastructure", reason=reason, is_lost=True, should_store=True)
    # What the worker left in the user's system is now this process's to report.
    shutdown.leftovers.update(result.leftovers)
    shutdown.manual_undos.update(result.manual_undos)
    return result
