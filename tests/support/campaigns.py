"""Stand-ins for the workers of a campaign, and runs that misbehave. Workers import this module, too."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Executor, Future
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, ClassVar

import pytest

from splitbrain.archive.store import create_run
from splitbrain.harness.campaigns import executors
from splitbrain.harness.campaigns.executors import Workers
from splitbrain.harness.campaigns.planned_runs import PlannedRun, WorkerContext, WorkerResult
from splitbrain.harness.campaigns.runner import Campaign
from splitbrain.harness.campaigns.worker import HardLimit
from splitbrain.harness.runs.execute import scratch_directory
from splitbrain.harness.runs.observer import Observer
from splitbrain.plan import Plan

Make = Callable[[PlannedRun[Any], Path], WorkerResult[Any]]


def make_here(planned_run: PlannedRun[Any], store: Path | None = None) -> WorkerResult[Any]:
    """Execute a run in this process, where a test can patch the code. With a store, a run that is always kept stays."""
    if store is not None and planned_run.is_always_stored:
        run = create_run(store, planned_run.plan)
        return replace(planned_run.make(WorkerContext(run, Observer())), run=run)
    with scratch_directory() as scratch:
        return planned_run.make(WorkerContext(create_run(scratch, planned_run.plan), Observer()))


class AtOnce(Executor):
    """Runs each task when it is submitted."""

    def submit(self, task: Any, /, *args: Any, **settings: Any) -> Future[Any]:
        future: Future[Any] = Future()
        try:
            future.set_result(task(*args, **settings))
        except Exception as error:
            future.set_exception(error)
        return future


def workers_here(make: Make = make_here, executor: Executor | None = None, count: int = 1) -> Workers:
    return Workers(executor or AtOnce(), make, count=lambda: count, shut_down=lambda: None, shares_store=True)


def execute_runs_here(monkeypatch: pytest.MonkeyPatch, make: Make = make_here) -> None:
    """Let every command execute its runs in this process."""

    @contextmanager
    def open_local(_jobs: int) -> Iterator[Workers]:
        yield workers_here(make)

    monkeypatch.setattr(executors, "_open_local", open_local)


class Listed(Campaign):
    """Executes some runs, and remembers their results."""

    def __init__(self, planned_runs: Iterable[PlannedRun[Any]]) -> None:
        self.results: list[tuple[PlannedRun[Any], WorkerResult[Any]]] = []
        self._runs = iter(planned_runs)

    def next_run(self) -> PlannedRun[Any] | None:
        return next(self._runs, None)

    def add(self, planned_run: PlannedRun[Any], result: WorkerResult[Any]) -> None:
        self.results.append((planned_run, result))

    def by_name(self) -> dict[str, WorkerResult[Any]]:
        return {planned_run.name: result for planned_run, result in self.results}


@dataclass(frozen=True, kw_only=True)
class Probe(PlannedRun[int]):
    """Runs nothing. It adds its process id to the file `log`, misbehaves as `act` says, and returns that id."""

    log: Path
    act: str = ""
    plan: Plan = Plan()  # noqa: RUF009 - it is frozen

    is_always_stored: ClassVar[bool] = True

    def make(self, context: WorkerContext) -> WorkerResult[int]:
        with self.log.open("a") as log:
            log.write(f"{os.getpid()}\n")
        is_first = len(self.attempts()) == 1
        if self.act == "die" or (self.act == "die once" and is_first):
            os.kill(os.getpid(), signal.SIGKILL)
        if self.act == "kill the parent once" and is_first:
            os.kill(os.getppid(), signal.SIGKILL)
            time.sleep(600)
        if self.act == "hang":
            context.watchdog._connection.send(HardLimit("analyze", 0.2))  # type: ignore[attr-defined]  # uses a private attribute
        if self.act in ("hang", "sleep"):
            time.sleep(600)
        if self.act == "raise":
            raise ZeroDivisionError("on purpose")
        return WorkerResult(outcome="valid", facts=os.getpid(), is_decided=True)

    def attempts(self) -> list[int]:
        """The processes in which it has begun."""
        return [int(line) for line in self.log.read_text().splitlines()] if self.log.exists() else []


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
