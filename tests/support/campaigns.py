"""Stand-ins for the workers of a campaign, and cases that misbehave. Workers import this module, too."""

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
from splitbrain.harness.campaigns.cases import Case, CaseResult, WorkerContext
from splitbrain.harness.campaigns.executors import Workers
from splitbrain.harness.campaigns.runner import Campaign
from splitbrain.harness.campaigns.worker import HardLimit
from splitbrain.harness.runs.execute import scratch_directory
from splitbrain.harness.runs.observer import Observer
from splitbrain.plan import Plan

Make = Callable[[Case[Any], Path], CaseResult[Any]]


def make_here(case: Case[Any], store: Path | None = None) -> CaseResult[Any]:
    """Make a case in this process, where a test can patch the code. With a store, a run that is always kept stays."""
    if store is not None and case.is_always_kept:
        run = create_run(store, case.plan)
        return replace(case.make(WorkerContext(run, Observer())), run=run)
    with scratch_directory() as scratch:
        return case.make(WorkerContext(create_run(scratch, case.plan), Observer()))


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
    return Workers(executor or AtOnce(), make, count=lambda: count, dismiss=lambda: None, shares_store=True)


def make_cases_here(monkeypatch: pytest.MonkeyPatch, make: Make = make_here) -> None:
    """Let every command make its cases in this process."""

    @contextmanager
    def open_local(_jobs: int) -> Iterator[Workers]:
        yield workers_here(make)

    monkeypatch.setattr(executors, "_open_local", open_local)


class Listed(Campaign):
    """Runs some cases, and remembers their results."""

    def __init__(self, cases: Iterable[Case[Any]]) -> None:
        self.results: list[tuple[Case[Any], CaseResult[Any]]] = []
        self._cases = iter(cases)

    def next_case(self) -> Case[Any] | None:
        return next(self._cases, None)

    def add(self, case: Case[Any], result: CaseResult[Any]) -> None:
        self.results.append((case, result))

    def by_name(self) -> dict[str, CaseResult[Any]]:
        return {case.name: result for case, result in self.results}


@dataclass(frozen=True, kw_only=True)
class Probe(Case[int]):
    """Runs nothing. It adds its process id to the file `log`, misbehaves as `act` says, and returns that id."""

    log: Path
    act: str = ""
    plan: Plan = Plan()  # noqa: RUF009 - it is frozen

    is_always_kept: ClassVar[bool] = True

    def make(self, context: WorkerContext) -> CaseResult[int]:
        with self.log.open("a") as log:
            log.write(f"{os.getpid()}\n")
        is_first = len(self.attempts()) == 1
        if self.act == "die" or (self.act == "die once" and is_first):
            os.kill(os.getpid(), signal.SIGKILL)
        if self.act == "kill the parent once" and is_first:
            os.kill(os.getppid(), signal.SIGKILL)
            time.sleep(600)
        if self.act == "hang":
            context.watchdog._connection.send(HardLimit("analyze", 0.2))  # type: ignore[attr-defined]  # reaches inside
        if self.act in ("hang", "sleep"):
            time.sleep(600)
        if self.act == "raise":
            raise ZeroDivisionError("on purpose")
        return CaseResult(outcome="valid", facts=os.getpid(), is_decided=True)

    def attempts(self) -> list[int]:
        """The processes in which it has begun."""
        return [int(line) for line in self.log.read_text().splitlines()] if self.log.exists() else []


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
