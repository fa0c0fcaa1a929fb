"""Runs a test and checks what it recorded. Every command, campaign and Python test executes its runs here.

    with scratch_directory() as directory:
        finished = execute(prepare_test(plan), directory)
        if finished.result.outcome == "violation":
            save_run(finished, store)

`execute` shows no progress and writes no reports: observers show a run, and `saving.py` stores it.

Limitations: `execute` must run in the main thread of a process, because it handles Ctrl-C. With a driver, it need not.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from splitbrain.archive.store import Run
from splitbrain.base import output, redaction, shutdown, system_files
from splitbrain.base.errors import BudgetError, HistoryError, SplitbrainError, StoreError, UsageError
from splitbrain.base.undo_log import FAULT_KINDS, MANUAL, UndoLog, temporary_directory, undo_leftovers
from splitbrain.checkers.core.protocol import Budget
from splitbrain.formats.files import digest_of
from splitbrain.harness.analysis.run_facts import Failure
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.faults.catalogue import list_facts
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.client_logs import logging_to
from splitbrain.harness.runs.controller import Controller
from splitbrain.harness.runs.cpu_limit import choose_limit_s, discard_quietly, limit_cpu_time
from splitbrain.harness.runs.custom_faults import declare_custom_faults
from splitbrain.harness.runs.driver import Driver, PlanDriver
from splitbrain.harness.runs.finished import FinishedRun, RunInterrupted
from splitbrain.harness.runs.monitors.catalogue import choose_monitors
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.read_back import read_and_check, result_of_failure
from splitbrain.interfaces.recording import MESSAGES
from splitbrain.verdicts.fault_facts import FAULTS_FILE, encode_facts

Detail = Literal["nothing", "messages", "everything"]
"""The detail that a simulation records besides the history: messages for the HTML report, or everything for a trace."""
_SIMULATION_RECORDS: Final[dict[str, Any]] = {"nothing": False, "messages": MESSAGES, "everything": True}
"""The value of `SimEnvironment.record` for each level of detail."""

INTERRUPTED_BUDGET_S: Final = 2.0
"""The checkers' time limit after Ctrl-C. It is not zero, because the recorded history may show a violation."""


def execute(
    test: Test,
    directory: Path,
    observers: Sequence[Observer] = (),
    *,
    record: Detail = "nothing",
    cpu_limit_s: float | None = None,
    service_limit_s: float | None = None,
    extra_monitors: Sequence[type[Monitor]] = (),
    only_for: Collection[str] | None = None,
    driver: Driver | None = None,
) -> FinishedRun:
    """Run a test and analyze its history. Writes no reports; see `save_run`.

    Args:
        test: From `prepare_test`.
        directory: Receives the history and the logs; it is created if necessary. It usually comes from
            `scratch_directory` or `saving.begin_run`.
        observers: Notified of each phase and event of the run.
        record: For a simulated run: what `FinishedRun.recording` lists.
        cpu_limit_s: For a simulated run: the CPU seconds after which it fails (`cpu_limit.py`).
        service_limit_s: The run fails if no operation succeeds within this time after its nodes have started.
        extra_monitors: Monitors that the caller wants, whatever the plan says.
        only_for: If only these guarantees matter, the monitors of the others are omitted, and so are their waits.
        driver: For a real run: the source of its operations and faults, instead of the plan.

    Returns:
        The run and its verdict. A failure of the environment or the harness is not raised: it gives the outcome
        "infrastructure" or "harness".

    Raises:
        RunInterrupted: The user ended the run. It is a KeyboardInterrupt.
        UsageError: The plan has an error that is detected only at run time.
    """
    directory.mkdir(parents=True, exist_ok=True)
    run = Run(directory)
    declare_custom_faults(test.plan)  # another plan of this process may use the same names
    if test.plan.nemesis:
        run.write(FAULTS_FILE, encode_facts(list_facts(test.plan)))
    environment = test.build_environment()
    if isinstance(environment, SimEnvironment):
        environment.record = _SIMULATION_RECORDS[record]
    else:
        cpu_limit_s = None  # stopping the loop would leave a real cluster behind
    for observer in observers:
        observer.on_start(environment)

    monitors = [*choose_monitors(test.plan), *extra_monitors]
    if only_for is not None:
        monitors = [monitor for monitor in monitors if monitor.guarantee in ("", *only_for)]
    controller = Controller(test, environment, run, observers, monitors, driver or PlanDriver(), service_limit_s)
    failure = _run_controller(controller, cpu_limit_s)
    controls = controller.controls
    exact = None
    if controls is not None:
        test = controls.test  # its clock faults may have been removed
        exact = controller.driver.describe(controls)
    if driver is not None and exact is not None:  # what counts are the faults that happened, not those it could ask for
        test = replace(test, plan=exact)
        try:
            run.write_plan(exact)
        except StoreError as error:  # a full disk must not hide a violation
            failure = failure or _classify_error(error)
    interrupted = controller.interrupts.count > 0
    if interrupted and not run.history_path.exists():
        raise KeyboardInterrupt

    if failure is not None and failure.exceeded_cpu_limit:
        finished = FinishedRun(test, run, result_of_failure(test, failure))
    else:
        finished = _check(test, run, failure, observers)
        if controls is not None:
            finished = replace(
                finished,
                exact=exact,
                started_ns=controls.recorder.start_ns,
                file_operations=tuple(controls.file_operations),
                crashed_in=frozenset(controls.nemesis.phases.crashed_in),
            )
        if isinstance(environment, SimEnvironment) and run.history_path.exists():
            finished = _add_simulation(finished, environment)
    if failure is not None and test.environment.is_simulated:
        # The tasks and sockets of an aborted simulation are still open, and each would warn when it is freed.
        with discard_quietly():
            del controller, controls, environment

    if interrupted or finished.result.interrupted:
        result = msgspec.structs.replace(finished.result, interrupted=True)
        raise RunInterrupted(replace(finished, result=result))
    return finished


def execute_in_scratch(test: Test, observers: Sequence[Observer] = ()) -> FinishedRun:
    """Like `execute`, for a run that leaves no files. A simulated run gets the default CPU limit."""
    with scratch_directory(in_memory=test.environment.is_simulated) as directory:
        return execute(test, directory, observers, cpu_limit_s=choose_limit_s(test.plan))


def check_crashed_run(test: Test, run: Run, failure: Failure, observers: Sequence[Observer] = ()) -> FinishedRun:
    """Check the history of a run whose failure became known only afterwards, as when its process died."""
    failure = failure._replace(reason=redaction.redact(failure.reason))
    return _check(test, run, failure, observers)


def scratch_directory(*, in_memory: bool = True) -> AbstractContextManager[Path]:
    """Return a context with a temporary directory for one run. It is in memory if possible, unless TMPDIR is set."""
    shared_memory = Path("/dev/shm")  # noqa: S108 - only for new directories with random names
    if in_memory and os.access(shared_memory, os.W_OK) and not os.environ.get("TMPDIR"):
        return temporary_directory(shared_memory)
    return temporary_directory()


def _run_controller(controller: Controller, cpu_limit_s: float | None) -> Failure | None:
    """Run the controller. Return a failure instead of raising it, so that the recorded history is still checked."""

    def warn(text: str) -> None:
        for observer in controller.observers:
            observer.on_warning(redaction.redact(text))

    error: BaseException | None = None
    with logging_to(controller.directory.path / "clients.log", warn), limit_cpu_time(cpu_limit_s) as limit:
        try:
            controller.environment.preflight(controller.test.system)
            with _undoing_changes(controller):
                controller.execute()
        except (Exception, SystemExit) as raised:  # even after a bug of ours, the recorded history is checked
            if isinstance(raised, UsageError) and controller.controls is None:  # no history yet, so no violation
                controller.directory.log("failed", reason=str(raised))
                raise
            error = raised
    if error is None:
        return None
    if limit.is_over:
        reason = f"The run exceeded its limit of {cpu_limit_s:g} CPU seconds."
        failure = Failure("harness", reason, exceeded_cpu_limit=True)
    else:
        failure = _classify_error(error)
    # If the clean-up failed too, a note of the error says what was left behind.
    notes = getattr(error, "__notes__", [])
    reason = " ".join([failure.reason, *notes])
    failure = failure._replace(reason=redaction.redact(reason))
    controller.directory.log("failed", reason=failure.reason)

    # The error's frames keep the aborted tasks alive. Free them now, while their warnings are suppressed.
    with discard_quietly():
        error.__traceback__ = None
        error.__context__ = None
        error.__cause__ = None
    return failure


@contextmanager
def _undoing_changes(controller: Controller) -> Iterator[None]:
    """Heal the faults that earlier runs left in the same target, and open the run's undo log.

    Raises:
        UndoError: On entry or on exit, a change could not be undone.
    """
    environment = controller.environment
    targets = environment.list_targets(controller.test.settings)
    if targets:
        for change in undo_leftovers(lambda change: change.entry.kind in FAULT_KINDS and change.affects(targets)):
            output.warn(f"Cleaned up {change}.")
    with UndoLog(controller.directory.run_id, targets) as undo_log:
        environment.undo_log = undo_log
        try:
            yield
        finally:
            for change in undo_log.list_changes([MANUAL]):
                shutdown.manual_undos[change.entry.name] = change.entry.remedy
                controller.directory.log("leftover", text=change.describe_manual_undo())
                if not controller.interrupts.count and not change.failure:  # else `cleanup` reports it once more
                    change.mark_undone()


def _classify_error(error: BaseException) -> Failure:
    """Decide whether an error is an infrastructure failure (including a user's system file) or a harness bug."""
    if isinstance(error, SplitbrainError):
        return Failure("infrastructure", str(error))
    error_in_file = system_files.describe_failure(error)
    if error_in_file:
        return Failure("infrastructure", error_in_file)
    return Failure("harness", f"The harness itself failed: {type(error).__name__}: {error}")


def _check(test: Test, run: Run, failure: Failure | None, observers: Sequence[Observer]) -> FinishedRun:
    """Check the recorded history. After Ctrl-C, start again with a short time limit."""

    def begin_checker(name: str) -> None:
        run.log("checker", name=name)
        for observer in observers:
            observer.on_checker(name)

    def show_progress(text: str) -> None:
        for observer in observers:
            observer.on_progress(text)

    for observer in observers:
        observer.on_phase("analyze")
    # If the process was asked to exit, leave most of the remaining time for storing the run.
    seconds = min(test.plan.check_timeout_s, shutdown.get_time_left_s() / 3)
    budget = Budget(seconds, listener=show_progress, on_checker=begin_checker)
    try:
        return _check_within(test, run, failure, budget)
    except KeyboardInterrupt:
        finished = _check_within(test, run, failure, Budget(INTERRUPTED_BUDGET_S))
        return replace(finished, result=msgspec.structs.replace(finished.result, interrupted=True))


def _check_within(test: Test, run: Run, failure: Failure | None, budget: Budget) -> FinishedRun:
    try:
        history, result = read_and_check(test, run.path, budget, failure=failure)
    except BudgetError:
        reason = f"Reading the history took more than {budget.seconds:g} s: raise --check-timeout."
        failure = failure or Failure("inconclusive", reason)
    except HistoryError as error:
        failure = failure or Failure("harness", str(error))
    else:
        return FinishedRun(test, run, result, history)
    result = msgspec.structs.replace(result_of_failure(test, failure), headline="The history could not be read.")
    return FinishedRun(test, run, result)


def _add_simulation(finished: FinishedRun, environment: SimEnvironment) -> FinishedRun:
    """Add the digests, logs and recordings that only a simulated run has."""
    logs = {}
    for path in sorted(finished.run.file("nodes").glob("*/server.log")):
        logs[path.parent.name] = path.read_text(encoding="utf-8").splitlines()
    return replace(
        finished,
        digest=environment.digest(),
        history_digest=digest_of(finished.run.history_path),
        logs=logs,
        recording=environment.recording() if environment.record else None,
    )
