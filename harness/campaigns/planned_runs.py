"""A planned run is one run of a campaign, as data. It is sent to a worker, which sends back its result.

A command that needs more of a run than its outcome subclasses `PlannedRun`, and returns `facts` from `make`.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from typing import ClassVar, Final, Generic, TypeVar

from splitbrain.archive.record import DECIDED, Record
from splitbrain.archive.store import Run
from splitbrain.base.errors import StoreError, UsageError
from splitbrain.harness.analysis.run_facts import Failure
from splitbrain.harness.planning.repeat_command import repeat_command
from splitbrain.harness.planning.selection import find_system
from splitbrain.harness.planning.test import Test
from splitbrain.harness.publishing.html_reports import current_versions
from splitbrain.harness.publishing.saving import save_run
from splitbrain.harness.runs.cpu_limit import choose_limit_s
from splitbrain.harness.runs.execute import Detail, check_crashed_run, execute
from splitbrain.harness.runs.finished import FinishedRun, RunInterrupted
from splitbrain.harness.runs.monitors.early_stop import StopAtCrash
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.interfaces.environment_kind import environment_traits
from splitbrain.plan import Plan
from splitbrain.verdicts.verdict import Outcome

Facts = TypeVar("Facts")
STUCK_S: Final = 20.0
"""A simulated run hangs if it records nothing for this long, on top of what the whole run should take."""


class InvalidPlanError(UsageError):
    """An error in a plan that is detected only at run time. A retry would not help, so it stops the campaign."""


@dataclass(frozen=True, kw_only=True)
class WorkerResult(Generic[Facts]):
    """A worker's result for a planned run.

    Attributes:
        outcome, reason: As in the run's `Result`.
        facts: Extra data from a subclass of `PlannedRun`; None if the worker hung or died, or the run could not begin.
        is_decided: Whether the run reached a verdict: valid or violation.
        is_unexpected: Whether the run contradicts what was expected. A violation does, unless the planned run allows
            it.
        is_interrupted: Whether the run was told to stop early.
        is_lost: Whether the worker died, so that another attempt may succeed.
        should_store: Whether the run's directory should be retained.
        run_id: The name of that directory.
        files: Its content, on the way to the store.
        run: The directory, once it is in the store.
        record: Its record, once it is in the store; None if it has none of its own.
        printed: The end of what the worker printed meanwhile.
        leftovers, manual_undos: The changes to the user's system that the worker did not undo, as in `shutdown`.
        store_failure: As `SavedRun.failure`.
    """

    outcome: Outcome
    reason: str = ""
    facts: Facts | None = None
    is_decided: bool = False
    is_unexpected: bool = False
    is_interrupted: bool = False
    is_lost: bool = False
    should_store: bool = False
    run_id: str = ""
    files: dict[str, bytes] = field(default_factory=dict, repr=False)
    run: Run | None = None
    record: Record | None = None
    printed: str = ""
    leftovers: dict[object, str] = field(default_factory=dict)
    manual_undos: dict[str, str] = field(default_factory=dict)
    store_failure: str = ""


@dataclass(frozen=True, kw_only=True)
class PlannedRun(Generic[Facts]):
    """One run to execute.

    Attributes:
        name: Its name in messages.
        base_image: For docker: the image that node images are built from.
    """

    name: str
    plan: Plan
    base_image: str | None = None

    is_always_stored: ClassVar[bool] = True
    """Whether every run stays in the store. Such a run on real nodes is written there from the start."""

    @property
    def is_simulated(self) -> bool:
        return environment_traits(self.plan.on).is_simulated

    def make(self, context: WorkerContext) -> WorkerResult[Facts]:
        """Execute the run. This is called in a worker."""
        finished = context.execute(prepare_test(self.plan, base_image=self.base_image))
        return context.conclude(finished, should_store=True)

    def find_plan(self, result: WorkerResult[Facts]) -> Plan:
        """Return the plan that a result belongs to. A worker is not trusted to send it."""
        return self.plan

    def complete_record(self, record: Record) -> Record:
        """Add campaign-specific fields to the run's record."""
        return record


@dataclass(frozen=True)
class WorkerContext:
    """The context in which a worker executes a planned run.

    Attributes:
        run: A run directory that holds only the plan.
        watchdog: Must observe every execution, or the supervisor kills the worker as hung.
        interrupted_by: If set, an earlier worker executed the run, and died for this reason. The history that it left
            in `run` is then only checked, and gets reports only if it shows a violation.
    """

    run: Run
    watchdog: Observer
    interrupted_by: str = ""

    def execute(
        self,
        test: Test,
        observers: Sequence[Observer] = (),
        *,
        is_search: bool = False,
        service_limit_s: float | None = None,
        monitors: Sequence[type[Monitor]] = (),
        only_for: Collection[str] | None = None,
    ) -> FinishedRun:
        """Execute the planned run, and return it even if it was interrupted.

        Args:
            is_search: Whether it is one of very many runs. It then gets a limit of CPU time, since a broken
                store may exchange messages forever. It records no messages, which is faster. And on real nodes it
                ends early at an exit that is a violation.
            service_limit_s, only_for: As for `execute`.
        """
        if self.interrupted_by:
            return check_crashed_run(test, self.run, Failure("infrastructure", self.interrupted_by), [self.watchdog])
        _log_start(self.run, test.plan)
        record: Detail = "messages"
        cpu_limit_s = None
        if is_search:
            record = "nothing"
            cpu_limit_s = _search_limit_s(test.plan)
        try:
            finished = execute(
                test,
                self.run.path,
                [self.watchdog, *observers],
                record=record,
                cpu_limit_s=cpu_limit_s,
                service_limit_s=service_limit_s,
                extra_monitors=[*monitors, *_list_search_monitors(test)] if is_search else monitors,
                only_for=only_for,
            )
        except RunInterrupted as interruption:
            finished = interruption.finished
        except UsageError as error:
            raise InvalidPlanError(str(error)) from error
        return replace(finished, run=self.run)

    def reject(self, finished: FinishedRun, reason: str) -> FinishedRun:
        """Analyze a run again, now that its setup is known to be at fault. It is untested, also for a later `check`."""
        again = check_crashed_run(finished.test, self.run, Failure("untested", reason), [self.watchdog])
        return replace(finished, result=again.result)

    def repeat(self, finished: FinishedRun, record: Detail = "nothing") -> FinishedRun:
        """Repeat a simulated run. It writes inside the first run's directory, so a killed worker leaves no files."""
        with tempfile.TemporaryDirectory(dir=self.run.path) as directory:
            limit = _search_limit_s(finished.plan)
            return execute(finished.test, Path(directory), [self.watchdog], record=record, cpu_limit_s=limit)

    def execute_extra(
        self, test: Test, *, replaces_run: Callable[[FinishedRun], bool] = lambda _finished: False
    ) -> FinishedRun:
        """Execute an additional run of a search. Return it even if it was interrupted.

        Args:
            replaces_run: Returns whether its files replace those in `run`. Otherwise they are removed.
        """
        with tempfile.TemporaryDirectory(prefix=f"{self.run.run_id}-", dir=self.run.path) as directory:
            aside = Run(Path(directory))
            _log_start(aside, test.plan)
            limit_s = _search_limit_s(test.plan)
            monitors = _list_search_monitors(test)
            try:
                finished = execute(test, aside.path, [self.watchdog], cpu_limit_s=limit_s, extra_monitors=monitors)
            except RunInterrupted as interruption:
                return interruption.finished
            if not replaces_run(finished):
                return finished
            aside.write_plan(test.plan)
            _replace_siblings(aside.path)
            return replace(finished, run=self.run)

    def conclude(self, finished: FinishedRun, facts: Facts | None = None, *, should_store: bool) -> WorkerResult[Facts]:
        """Write the reports of a run that is worth keeping, and return its result."""
        if self.interrupted_by and finished.result.outcome != "violation":
            should_store = False
        store_failure = ""
        if should_store:
            is_simulated_violation = finished.result.outcome == "violation" and finished.test.environment.is_simulated
            if (
                is_simulated_violation and finished.recording is None
            ):  # the HTML report of a violation shows the messages
                with suppress(OSError, StoreError):  # keep the violation even if the disk is full
                    finished = replace(finished, recording=self.repeat(finished, "messages").recording)
            self.watchdog.on_phase("report")
            store = self.run.path.parents[1]  # <store>/<system>-<workload>/<run>
            store_failure = save_run(finished, store, index=False).failure
        return WorkerResult(
            outcome=finished.result.outcome,
            reason=finished.result.reason,
            facts=facts,
            is_decided=finished.result.outcome in DECIDED,
            is_unexpected=finished.result.outcome == "violation",
            is_interrupted=finished.result.interrupted,
            should_store=should_store,
            store_failure=store_failure,
        )


def _log_start(run: Run, plan: Plan) -> None:
    run.log("run", repeat=repeat_command(plan), versions=find_versions(plan.system))


def _replace_siblings(directory: Path) -> None:
    """Remove everything beside a directory, and move its content up."""
    for path in set(directory.parent.iterdir()) - {directory}:
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()
    for path in list(directory.iterdir()):
        path.rename(directory.parent / path.name)


def _list_search_monitors(test: Test) -> list[type[Monitor]]:
    return [] if test.environment.is_simulated else [StopAtCrash]


def _search_limit_s(plan: Plan) -> float:
    """Return the CPU time that one run of a search may take.

    It is at least `STUCK_S`, so that the supervisor ends code that never awaits, and reports that cause.
    """
    return max(choose_limit_s(plan), STUCK_S)


@cache
def find_versions(system: str) -> dict[str, str]:
    """Return the versions of the code that tests a system. They are cached, as git takes longer than a short run."""
    return current_versions(find_system(system))
