"""Where the runs of a campaign execute: on this machine, or on a Dask cluster.

Both are a `concurrent.futures.Executor`:

    with open_workers(jobs=4, address=None, plans=[plan]) as workers:
        run_campaign(campaign, workers, store)
"""

from __future__ import annotations

import asyncio
import os
import secrets
import sys
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, Final, TypeVar

import cloudpickle

from splitbrain.base.errors import InfrastructureError, UsageError, describe_installation
from splitbrain.base.workers import open_pool
from splitbrain.harness.campaigns import supervisor
from splitbrain.harness.campaigns.headroom import WINDOW_S, Headroom, JobRange
from splitbrain.harness.campaigns.options import DASK, TLS
from splitbrain.harness.campaigns.planned_runs import PlannedRun, WorkerResult
from splitbrain.harness.planning.plan_guarantees import uses_data_directory
from splitbrain.harness.planning.test import Test
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.plan import Plan

T = TypeVar("T")
SHUTDOWN_S: Final = 30.0
CUSTOM_SERVER_JOBS: Final = 2
"""The initial number of concurrent runs of a custom server, if each node has its own directory."""
JOBS_PER_CORE: Final = 4
"""A run that waits for a recovery or for a stuck replica takes a slot, but hardly any CPU time."""
REAL_JOBS_MAX: Final = 8


@dataclass(frozen=True)
class Workers:
    """An executor, and what the runner must know about it.

    Attributes:
        executor: Runs `make`.
        make: Executes a planned run, given the store that it is meant for.
        count: How many runs can execute concurrently. It is polled, since a cluster can grow.
        shut_down: Stops the runs in progress. No run starts afterwards.
        runs_each: How many runs to submit for each worker. With two, a worker never waits for the next.
        shares_store: Whether the workers are on this machine, and may write into the store.
    """

    executor: Executor
    make: Callable[[PlannedRun[Any], Path], WorkerResult[Any]]
    count: Callable[[], int]
    shut_down: Callable[[], None]
    runs_each: int = 1
    shares_store: bool = False


@contextmanager
def open_workers(jobs: int | JobRange | None, address: str | None, plans: Iterable[Plan]) -> Iterator[Workers]:
    """Open the workers that --jobs and --executor specify. No worker process is left afterwards.

    Args:
        jobs: The maximum number of concurrent runs; None for the default. Within a range, the load of this machine
            decides.
        address: dask://HOST:PORT or tls://HOST:PORT for a Dask cluster whose workers have this package installed; None
            for this machine.
        plans: A plan for each environment that will be used.

    Raises:
        UsageError: Dask is not installed or does not respond, or the runs cannot execute concurrently.
    """
    kinds = {plan.on: environment_traits(plan.on) for plan in plans}
    for name, kind in kinds.items():
        if kind.is_remote or kind.attaches:
            if jobs not in (None, 1):
                raise UsageError(f"Runs on {name} share their nodes, so only one can run at a time: leave out --jobs.")
            jobs = 1
    is_simulated = all(kind.is_simulated for kind in kinds.values())
    if address is None:
        default_jobs = count_cores() if is_simulated else 1
        opened = _open_local(jobs or default_jobs)
    else:
        assert not isinstance(jobs, JobRange), "the load of a cluster is not known here"
        opened = _open_dask(address.removeprefix(DASK), jobs, is_simulated=is_simulated)
    with opened as workers:
        try:
            yield workers
        finally:
            workers.shut_down()


@contextmanager
def open_executor(jobs: int | None, address: str | None) -> Iterator[tuple[Executor, int]]:
    """Open --jobs and --executor for plain tasks, which need no supervisor. Also yields the concurrency.

    Raises:
        UsageError: Dask is not installed or does not respond.
    """
    if address is None:
        with open_pool(jobs or 1) as pool:
            yield pool, jobs or 1
        return
    scheduler = address.removeprefix(DASK)
    with _connect(scheduler) as client:
        threads = sum(client.nthreads().values())
        if not threads:
            sys.stderr.write(f"The Dask cluster at {scheduler} has no worker yet. The check waits for one.\n")
        yield _PicklingExecutor(client.get_executor(pure=False)), jobs or threads or 1


def choose_jobs(test: Test, executor: str | None) -> JobRange | None:
    """Return how many runs of a search execute concurrently without --jobs; None for the default of every campaign.

    A real cluster mostly waits. So others fit beside it, unless they would share its nodes or its files.
    """
    shares_nodes = test.environment.is_remote or test.environment.attaches
    if executor is not None or test.environment.is_simulated or shares_nodes or test.system.may_hold_old_data:
        return None
    cores = count_cores()
    minimum = min(cores, CUSTOM_SERVER_JOBS) if uses_data_directory(test.plan) else 1
    return JobRange(minimum=minimum, maximum=min(JOBS_PER_CORE * cores, REAL_JOBS_MAX))


def count_cores() -> int:
    """Count the cores that this process may use."""
    if sys.platform == "linux":
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


@contextmanager
def _open_local(jobs: int | JobRange) -> Iterator[Workers]:
    pool_id = secrets.token_hex(8)
    job_range = jobs if isinstance(jobs, JobRange) else JobRange(minimum=jobs, maximum=jobs)
    headroom = Headroom(job_range)

    def count_jobs() -> int:
        return headroom.count_jobs(*supervisor.count_runs(pool_id, WINDOW_S))

    with ThreadPoolExecutor(job_range.maximum, thread_name_prefix="supervisor") as executor:
        yield Workers(
            executor=executor,
            make=partial(supervisor.execute_in_worker, pool_id=pool_id, shares_store=True),
            count=count_jobs,
            shut_down=partial(supervisor.shut_down, pool_id),
            shares_store=True,
        )


@contextmanager
def _open_dask(scheduler: str, jobs: int | None, *, is_simulated: bool) -> Iterator[Workers]:
    pool_id = secrets.token_hex(8)

    def count() -> int:
        try:
            threads: int = sum(client.nthreads().values())
        except Exception as error:  # Dask has several errors for this
            raise InfrastructureError(f"The Dask scheduler at {scheduler} no longer responds: {error}.") from error
        return min(threads, jobs or threads)

    def shut_down() -> None:
        # A worker that cannot be reached terminates its processes when they are idle.
        with suppress(Exception):
            client.run(_shut_down_in_thread, pool_id, on_error="ignore", callback_timeout=SHUTDOWN_S)

    with _connect(scheduler) as client:
        if not client.nthreads():
            sys.stderr.write(f"The Dask cluster at {scheduler} has no worker yet. The runs wait for one.\n")
        yield Workers(
            executor=_PicklingExecutor(client.get_executor(pure=False)),
            make=partial(supervisor.execute_in_worker, pool_id=pool_id, shares_store=False),
            count=count,
            shut_down=shut_down,
            # Never exceed --jobs, since runs may share their nodes. A real run that waits in a queue would finish too
            # late.
            runs_each=2 if is_simulated and not jobs else 1,
        )


class _PicklingExecutor(Executor):
    """Gives Dask each task as bytes. Otherwise it searches and hashes the whole plan, several times for each run."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    def submit(self, task: Callable[..., T], /, *args: Any, **settings: Any) -> Future[T]:
        return self._executor.submit(_run_pickled, cloudpickle.dumps(partial(task, *args, **settings)))


def _run_pickled(task: bytes) -> Any:
    return cloudpickle.loads(task)()


async def _shut_down_in_thread(pool_id: str) -> None:
    """Dask calls this on the event loop of each of its workers, which must not wait."""
    await asyncio.to_thread(supervisor.shut_down, pool_id)


def _connect(scheduler: str) -> Any:
    try:
        distributed: Any = import_module("distributed")
    except ImportError as error:
        raise UsageError(f"--executor dask:// needs Dask: {describe_installation('distributed')}.") from error
    try:
        if scheduler.startswith(TLS):
            return distributed.Client(scheduler, security=_read_tls(distributed), timeout="10s", set_as_default=False)
        return distributed.Client(f"tcp://{scheduler}", timeout="10s", set_as_default=False)
    except (OSError, ValueError, RuntimeError) as error:
        raise UsageError(f"--executor: no Dask scheduler responds at {scheduler}: {error}.") from error


def _read_tls(distributed: Any) -> Any:
    """Load the certificates that Dask's own configuration names."""
    security = distributed.Security(require_encryption=True)
    if not (security.tls_ca_file and security.tls_client_cert):
        raise UsageError(
            "--executor tls:// needs certificates: set DASK_DISTRIBUTED__COMM__TLS__CA_FILE, and likewise "
            "CLIENT__CERT and CLIENT__KEY (docs/how-to/nightly-runs.md)."
        )
    return security
