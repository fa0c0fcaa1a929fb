"""One simulated run, judged in memory as `splitbrain run` judges it. Every search makes its runs with this.

    judged = run_judged(plan)
    judged.result.outcome, judged.exact

Limits: simulation only, and only in the main thread of a process, since a signal ends runs that take too long.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
import sys
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Protocol

from splitbrain.harness.archive.store import Run
from splitbrain.harness.base import registry
from splitbrain.harness.base.errors import SplitbrainError
from splitbrain.harness.environments.ledger import temporary_folder
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.simulation.recording import Recording
from splitbrain.harness.faults.schedule.checking import check_lists
from splitbrain.harness.history import History
from splitbrain.harness.history.files import digest_of
from splitbrain.harness.history.result import Result
from splitbrain.harness.history.verdict import Anomaly, flat
from splitbrain.harness.interfaces.protocols import Cluster
from splitbrain.harness.plan import Plan
from splitbrain.harness.randomness.moments import Memory
from splitbrain.harness.runs import judging
from splitbrain.harness.runs.controller import Controller, Silent, Watcher
from splitbrain.harness.runs.cost import limit_s


class _Overdue(KeyboardInterrupt):
    """Raised by a signal in code that never returns to the event loop, which lets only such exceptions through."""


class Forks(Protocol):
    """What `run_judged` needs of `campaigns/explore/branches.py`."""

    def of(self, controller: Controller) -> AbstractContextManager[None]:
        """While inside, the run may be forked."""

    def over(self, judged: Judged) -> None:
        """The run was judged. In a branch, this does not return."""


@dataclass(frozen=True, repr=False)
class Judged:
    """A finished run and its verdict.

    Attributes:
        plan: What was run.
        result: The verdict; None if the run itself failed, and `failure` says why.
        history: What was recorded.
        exact: The plan with all faults and operations listed.
        digest: A hash of everything that happened on the event loop.
        history_digest: A hash of the history's bytes.
        logs: The lines of each node's log.
        started_ns: The nodes' clock when the history began.
        recording: Everything that happened, with `record`.
        memory: Which random numbers were drawn when, if the plan's world notes them (`randomness/moments.py`).
    """

    plan: Plan
    result: Result | None
    failure: str = ""
    history: History | None = None
    exact: Plan | None = None
    digest: str = ""
    history_digest: str = ""
    logs: Mapping[str, Sequence[str]] = field(default_factory=dict)
    started_ns: int = 0
    recording: Recording | None = None
    memory: Memory = field(default_factory=dict)

    def __repr__(self) -> str:
        outcome = self.result.outcome if self.result else f"failed: {self.failure}"
        return f"<run of {self.plan.system} with seed {self.plan.seed}: {outcome}>"

    def anomalies(self) -> list[Anomaly]:
        """All anomalies, those with the fewest operations first."""
        verdicts = flat(self.result.verdicts) if self.result is not None else ()
        anomalies = [anomaly for verdict in verdicts if verdict.answer == "invalid" for anomaly in verdict.anomalies]
        return sorted(anomalies, key=lambda each: (len(each.ops), len(each.sentence), each.guarantee, each.name))

    def broken(self) -> frozenset[tuple[str, str]]:
        """Guarantee and name of every anomaly. A shrunk run must still show one of them."""
        return frozenset((anomaly.guarantee, anomaly.name) for anomaly in self.anomalies())


def run_judged(
    plan: Plan,
    *,
    system: Any = None,
    workload: Any = None,
    keep: Run | None = None,
    budget_s: float | None = None,
    on_cluster: Callable[[Cluster], None] | None = None,
    branches: Forks | None = None,
    record: bool = False,
    watcher: Watcher | None = None,
) -> Judged:
    """Run a plan and judge what it recorded.

    Args:
        plan: What to run.
        system, workload: Replace those that the plan names.
        keep: The run directory to write to; None to keep nothing.
        budget_s: Processor seconds after which the run is ended; None for the usual limit (`runs/cost.py`).
        on_cluster: Called with the cluster once it is ready.
        branches: Forks the run.
        record: Whether to record everything that happens.
        watcher: Follows phases and events.
    """
    system = system or registry.load("systems", plan.system)
    check_lists(plan, system, observed=True)
    workload = workload or registry.load("workloads", plan.workload)
    environment = registry.load("environments", "sim")(plan.seed, None)
    environment.record = record
    if plan.world:
        environment.configure(plan.world)
    with nullcontext(keep) if keep is not None else _temporary_run() as run:
        controller = Controller(run, plan, environment, system, workload, watcher or Silent(), on_cluster=on_cluster)
        with branches.of(controller) if branches is not None else nullcontext():
            judged = _run(controller, limit_s(plan) if budget_s is None else budget_s)
            if branches is not None:
                branches.over(judged)
        if judged.result is None:
            with discard_quietly():
                del controller, environment
        return judged


@contextmanager
def _temporary_run() -> Iterator[Run]:
    with temporary_folder(in_memory()) as folder:
        yield Run(folder)


def _run(controller: Controller, budget_s: float) -> Judged:
    environment, failure = controller.environment, ""
    assert isinstance(environment, SimEnvironment)
    failed: BaseException | None = None
    with _limit_processor_time(budget_s) as limit:
        try:
            controller.execute()
        except (SplitbrainError, _Overdue) as error:
            failed, failure = error, str(error)
        except Exception as error:  # report it as a finding, so that the other runs continue
            failed, failure = error, f"The harness itself failed: {type(error).__name__}: {error}"
    if failed is not None:
        with discard_quietly():  # its frames hold what was running
            failed.__traceback__ = failed.__context__ = failed.__cause__ = None
    if limit.is_over:
        return Judged(controller.plan, None, f"The run was not over after {budget_s:g} processor seconds.")
    if controller.interrupted:
        raise KeyboardInterrupt  # the controller only ended this run, but the user meant all of them
    run, plan = controller.run, controller.plan  # a branch has its own
    if failure or not run.history_path.exists():
        return Judged(plan, None, failure or "The run recorded no history.")
    judged = _judge(plan, controller.load, run)
    return replace(
        judged,
        exact=controller.exact,
        digest=environment.digest(),
        started_ns=controller.started_ns,
        recording=environment.recording() if environment.record else None,
        memory=environment.streams().memory(),
    )


def _judge(plan: Plan, workload: Any, run: Run) -> Judged:
    history, result = judging.judge_recorded(run, plan, workload)
    result = judging.with_promises(result, plan)
    logs = {
        folder.name: (folder / "server.log").read_text(encoding="utf-8").splitlines()
        for folder in sorted(run.file("nodes").iterdir())
        if (folder / "server.log").is_file()
    }
    return Judged(plan, result, history=history, history_digest=digest_of(run.history_path), logs=logs)


@contextmanager
def discard_quietly() -> Iterator[None]:
    """Free the remains of an aborted run without a warning for each of its tasks and sockets."""
    hook, logger = sys.unraisablehook, logging.getLogger("asyncio")
    sys.unraisablehook, logger.disabled = (lambda _unraisable: None), True
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            yield
            gc.collect()
    finally:
        sys.unraisablehook, logger.disabled = hook, False


def in_memory() -> Path | None:
    """A folder whose files are kept in memory, if there is one and TMPDIR names no other."""
    shared = Path("/dev/shm")  # noqa: S108 - only for new folders with random names
    return shared if os.access(shared, os.W_OK) and not os.environ.get("TMPDIR") else None


@dataclass
class _Limit:
    is_over: bool = False


@contextmanager
def _limit_processor_time(seconds: float) -> Iterator[_Limit]:
    """Stop the event loop after `seconds` of processor time. After twice that, raise `_Overdue`."""
    limit = _Limit()

    def interrupt(_number: int, _frame: object) -> None:
        if not limit.is_over:
            limit.is_over = True
            with suppress(RuntimeError):  # there is no loop now
                asyncio.get_running_loop().stop()
            return
        raise _Overdue

    # A run that is stopped doesn't restore its signal handlers, and they would keep all of it alive.
    handlers = {number: signal.getsignal(number) for number in (signal.SIGPROF, signal.SIGINT, signal.SIGTERM)}
    signal.signal(signal.SIGPROF, interrupt)
    signal.setitimer(signal.ITIMER_PROF, seconds, seconds)
    try:
        yield limit
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        for number, handler in handlers.items():
            signal.signal(number, handler)
