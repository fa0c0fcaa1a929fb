"""Executes a planned run in a worker process, and kills the worker if it hangs.

`execute_in_worker` is the one task that the runner gives to an executor. It runs in a thread, here or on a Dask worker,
and only waits. So whatever a run does to its process, the executor survives it.

A worker is reused after a simulated run. Each real run gets a fresh one: a driver's threads can outlive their run,
and could write to the next cluster.
"""

from __future__ import annotations

import os
import signal
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, Final

from splitbrain.archive.store import Run, create_run
from splitbrain.base import clock, shutdown
from splitbrain.base.child_process import ChildProcess, ProcessError, take_idle
from splitbrain.base.errors import SplitbrainError
from splitbrain.harness.campaigns.planned_runs import InvalidPlanError, PlannedRun, WorkerResult
from splitbrain.harness.campaigns.worker import HardLimit
from splitbrain.harness.runs.execute import scratch_directory
from splitbrain.interfaces.environment_kind import CleanupRequest, environment_traits
from splitbrain.plan import Plan
from splitbrain.randomness import set_order
from splitbrain.verdicts.verdict import FAILED

START_LIMIT: Final = HardLimit("start", 120.0)
"""For importing and resolving, until the first phase begins."""
POLL_S: Final = 0.1
STOP_S: Final = shutdown.EXIT_TIMEOUT_S - 2.0
"""How long a real run may take to remove its cluster. After SIGTERM, this leaves us time to report what has ended."""
PRINTED_BYTES: Final = 2000
STOPPED: Final[WorkerResult[Any]] = WorkerResult(outcome="untested", is_interrupted=True)


def execute_in_worker(
    planned_run: PlannedRun[Any], store: Path, *, pool_id: str, shares_store: bool
) -> WorkerResult[Any]:
    """Execute one planned run, and return its result with its files.

    Args:
        store: Where the client stores runs.
        pool_id: Names the workers of one command, for `shut_down`.
        shares_store: Whether `store` is a directory of this machine.
    """
    with _find_pool(pool_id).working() as pool:
        if pool.is_shut_down:
            return STOPPED
        if shares_store and planned_run.is_always_stored and not planned_run.is_simulated:
            # A real run cannot be reproduced exactly, so its history must outlive a harness that is killed.
            run = create_run(store, planned_run.plan)
            return replace(pool.make(planned_run, run), run=run)
        # Keep only the short runs of searches and tables in memory: a user's plan may record gigabytes.
        in_memory = planned_run.is_simulated and not planned_run.is_always_stored
        with scratch_directory(in_memory=in_memory) as scratch:
            path = create_run(scratch, planned_run.plan).path
            run = Run(path, destination=store / path.relative_to(scratch))
            result = pool.make(planned_run, run)
            files = _read_files(path) if result.should_store else {}
            return replace(result, run_id=run.run_id, files=files)


def count_runs(pool_id: str, start_s: float) -> tuple[int, int]:
    """Return how many runs of one command are in progress, and how many have been starting for over `start_s`."""
    pool = _find_pool(pool_id)
    latest_ns = clock.monotonic_ns() - start_s * 1e9
    return pool.busy, sum(began_ns < latest_ns for began_ns in list(pool.starting.values()))


def shut_down(pool_id: str) -> None:
    """Stop the runs in progress and the workers of one command. Returns when none of them is left in this process."""
    _find_pool(pool_id).shut_down()


def _read_files(directory: Path) -> dict[str, bytes]:
    """Read the regular files below a directory. Links are not followed."""
    files = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            path = Path(parent, name)
            if path.is_file() and not path.is_symlink():
                files[str(path.relative_to(directory))] = path.read_bytes()
    return files


@dataclass
class _WorkerPool:
    """The workers that one command has in this process.

    Attributes:
        busy: How many runs are in progress.
        starting: When each of their workers got its run, if that has not reached its main phase.
    """

    is_shut_down: bool = False
    busy: int = 0
    starting: dict[_WorkerProcess, int] = field(default_factory=dict)
    _idle: list[_WorkerProcess] = field(default_factory=list)
    _changed: threading.Condition = field(default_factory=threading.Condition)

    @contextmanager
    def working(self) -> Iterator[_WorkerPool]:
        """`shut_down` waits until every thread has left this block."""
        with self._changed:
            self.busy += 1
        try:
            yield self
        finally:
            with self._changed:
                self.busy -= 1
                self._changed.notify_all()

    def make(self, planned_run: PlannedRun[Any], run: Run) -> WorkerResult[Any]:
        """Execute a run in an idle or new worker. If a real run's worker dies, clean up and check what it recorded."""
        idle_worker = take_idle(self._idle) if planned_run.is_simulated else None
        worker = idle_worker or _WorkerProcess(planned_run.plan.on)
        is_reusable = False
        try:
            result = worker.make(planned_run, run, self)
            is_reusable = planned_run.is_simulated and result.outcome not in FAILED and not result.is_interrupted
        finally:
            if is_reusable:
                self._idle.append(worker)
            else:
                worker.kill()
        if worker.was_interrupted and not planned_run.is_simulated:
            reason = result.reason + _remove_leftovers(planned_run.plan, run)
            result = replace(result, reason=reason, leftovers=dict(shutdown.leftovers))
            if run.history_path.exists() and not self.is_shut_down:
                return self._check_partial_history(planned_run, run, result)
        return result

    def _check_partial_history(
        self, planned_run: PlannedRun[Any], run: Run, interrupted_result: WorkerResult[Any]
    ) -> WorkerResult[Any]:
        """Check the history that a dead worker left. A violation in it counts, since it may not reproduce."""
        worker = _WorkerProcess(planned_run.plan.on)
        try:
            checked = worker.make(planned_run, run, self, interrupted_by=interrupted_result.reason)
        finally:
            worker.kill()
        if checked.outcome == "violation":
            return replace(checked, leftovers=interrupted_result.leftovers)
        if worker.was_interrupted:
            return replace(
                interrupted_result, reason=f"{interrupted_result.reason} Its history could not be checked either."
            )
        return interrupted_result

    def shut_down(self) -> None:
        """Stop the runs in progress, wait for them, and terminate all workers."""
        with self._changed:
            self.is_shut_down = True
            self._changed.wait_for(lambda: self.busy == 0)
            while self._idle:
                self._idle.pop().kill()


_pools: Final[dict[str, _WorkerPool]] = {}
"""A pool that was shut down stays here, so that a task that arrives late starts no worker."""


def _find_pool(pool_id: str) -> _WorkerPool:
    return _pools.setdefault(pool_id, _WorkerPool())


class _WorkerProcess(ChildProcess):
    """A process that runs `worker.serve`.

    Attributes:
        was_interrupted: Whether it died or was killed during a run, and so could not clean up after it.
    """

    def __init__(self, on: str) -> None:
        self.was_interrupted = False
        # Checking uses no linear algebra, so NumPy need not start a thread for each core in each worker.
        environment = {"OPENBLAS_NUM_THREADS": "1", **os.environ, set_order.VARIABLE: "0"}
        with ExitStack() as unless_started:
            self._log = unless_started.enter_context(tempfile.TemporaryFile("a+b", buffering=0))
            super().__init__("splitbrain.harness.campaigns.worker:serve", on, log=self._log, environment=environment)
            unless_started.pop_all()

    def make(
        self, planned_run: PlannedRun[Any], run: Run, pool: _WorkerPool, interrupted_by: str = ""
    ) -> WorkerResult[Any]:
        """Send a planned run, and wait until it is over, it hangs, or the pool is shut down."""
        self._log.truncate(0)
        self.was_interrupted = True
        pool.starting[self] = clock.monotonic_ns()
        try:
            self.send((planned_run, run, interrupted_by))
            result = self._wait(planned_run, pool)
        except ProcessError:
            if pool.is_shut_down:
                return STOPPED
            return self._explain_death()
        finally:
            pool.starting.pop(self, None)
        return replace(result, printed=self._read_log())

    def kill(self) -> None:
        super().kill()
        self._log.close()

    def _wait(self, planned_run: PlannedRun[Any], pool: _WorkerPool) -> WorkerResult[Any]:
        """Wait for the result. Each `HardLimit` that the worker sends meanwhile restarts the timeout."""
        limit = START_LIMIT
        used_s = 0.0
        last_s = self._read_clock_s()
        while not pool.is_shut_down:
            if message := self.receive(POLL_S):
                if isinstance(message, WorkerResult):
                    self.was_interrupted = False
                    return message
                if isinstance(message, InvalidPlanError):
                    raise message
                limit = message
                if limit.phase == "main":
                    pool.starting.pop(self, None)
                used_s = 0.0
            # A long gap means that we ourselves were suspended, and probably the worker with us. It does not count.
            now_s = self._read_clock_s()
            used_s += min(now_s - last_s, 10 * POLL_S)
            last_s = now_s
            if used_s > limit.seconds:
                return _explain_hang(limit)
        if planned_run.is_simulated:
            return STOPPED
        return self._stop()

    def _stop(self) -> WorkerResult[Any]:
        """Tell a real run to remove its cluster. Its partial history may still show a violation."""
        os.kill(self.process.pid, signal.SIGTERM)
        deadline_ns = clock.monotonic_ns() + STOP_S * 1e9
        while message := self.receive(max(0.0, (deadline_ns - clock.monotonic_ns()) / 1e9)):
            if isinstance(message, WorkerResult):
                self.was_interrupted = False
                return message
        return STOPPED

    def _read_clock_s(self) -> float:
        """Read a clock that stands still while the worker waits for a core, so that a busy machine is not a hang."""
        waited_ns = 0
        with suppress(OSError, IndexError, ValueError):  # schedstat exists only on Linux
            # The fields are: time on a core, time waiting for one, number of time slices.
            fields = Path(f"/proc/{self.process.pid}/schedstat").read_bytes().split()
            waited_ns = int(fields[1])
        return (clock.monotonic_ns() - waited_ns) / 1e9

    def _read_log(self) -> str:
        size = os.fstat(self._log.fileno()).st_size
        return os.pread(self._log.fileno(), PRINTED_BYTES, max(0, size - PRINTED_BYTES)).decode(errors="replace")

    def _explain_death(self) -> WorkerResult[Any]:
        reason = f"Its worker {self.describe_exit()}"
        _, _, last_line = self._read_log().strip().rpartition("\n")
        if last_line:
            reason += f" after printing {last_line!r}"
        return WorkerResult(outcome="harness", reason=f"{reason}.", is_lost=True, should_store=True)


def _explain_hang(limit: HardLimit) -> WorkerResult[Any]:
    suspect = "A checker may ignore its budget" if limit.phase == "analyze" else "A server or client may never await"
    reason = f"The run hung for {limit.seconds:.0f} s in the phase {limit.phase!r}, so its worker was killed."
    return WorkerResult(outcome="harness", reason=f"{reason} {suspect}.", should_store=True)


def _remove_leftovers(plan: Plan, run: Run) -> str:
    """Remove the cluster of a run whose worker could not. Returns a sentence if that fails, else ""."""
    kind = environment_traits(plan.on)
    if not kind.clean:
        return ""
    if kind.is_remote:
        # Other machines are cleaned as a whole. Only one run at a time uses them.
        request = CleanupRequest(run_id=None, everything=False, images=False, options=plan.options)
    else:
        request = CleanupRequest(run_id=run.run_id, everything=False, images=False, options={})
    try:
        clean = resolve_name(kind.clean)
        list(clean(request))  # it works while it is iterated
    except SplitbrainError as error:
        return f" `splitbrain cleanup` removes what it left; that failed just now: {error}"
    return ""
