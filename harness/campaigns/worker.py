"""The process in which a planned run executes. `supervisor.py` starts it, and kills it if it hangs.

It receives a planned run and a run directory. It sends a `HardLimit` whenever the run makes progress, and then the
result.
"""

from __future__ import annotations

import errno
import os
import signal
import sys
from contextlib import suppress
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection
from typing import Any, Final

from splitbrain.base import clock, output, redaction, shutdown, system_files
from splitbrain.base.errors import SplitbrainError
from splitbrain.harness.campaigns.planned_runs import STUCK_S, InvalidPlanError, PlannedRun, WorkerContext, WorkerResult
from splitbrain.harness.runs.audit import limit_final_audit_s
from splitbrain.harness.runs.cpu_limit import estimate_cost_s
from splitbrain.harness.runs.deadlines import (
    FINAL_READS_SHARE,
    PHASE_TIMEOUTS_S,
    limit_healing_s,
    limit_log_collection_s,
)
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.preparation import enter_namespace
from splitbrain.harness.runs.probes import SILENCE_S
from splitbrain.history.op import Op
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.plan import Plan

IDLE_S: Final = 300.0
"""A worker without a run for this long exits. On a Dask cluster, nothing else ends it if the client was killed."""
RENEW_NS: Final = 1_000_000_000
"""While a run records events, its worker renews the limit this often."""
GRACE_S: Final = 10.0
"""How much longer than its own deadline a phase may take before the worker is killed."""
SLOW_PHASE_S: Final = 300.0
"""The allowance for what has no deadline in the plan: a real system that starts or recovers, or writing reports."""


@dataclass(frozen=True)
class HardLimit:
    """Tells the supervisor the run's phase. If no other message follows within `seconds`, the worker counts as hung."""

    phase: str
    seconds: float


def compute_hard_limit(planned_run: PlannedRun[Any], lifecycle: Lifecycle, phase: str) -> HardLimit:
    """Return a limit well beyond the phase's own deadline, so that only code that hangs can exceed it."""
    plan = planned_run.plan
    if phase == "analyze":
        seconds = 2 * plan.check_timeout_s  # a check ends within twice its timeout
    elif phase == "report":
        seconds = max(SLOW_PHASE_S, plan.default_check_timeout_s)  # reports grow with the run too
    elif planned_run.is_simulated:
        wait_s = lifecycle.recovery.seconds if lifecycle.recovery.kind == "set" else 0.0
        return HardLimit(phase, STUCK_S + estimate_cost_s(plan, wait_s))
    elif phase == "main":
        seconds = 2 * plan.extended_limit_s + plan.op_timeout_s + SLOW_PHASE_S / 2
    elif phase == "quiet":
        seconds = plan.quiet_s + SILENCE_S + plan.op_timeout_s + limit_final_audit_s(lifecycle, plan.nodes)
    elif phase == "heal":
        seconds = limit_healing_s(plan, lifecycle)
    elif phase == "collect logs":
        seconds = limit_log_collection_s(plan)
    elif phase == "final reads":
        seconds = SLOW_PHASE_S + FINAL_READS_SHARE * plan.time_limit_s
    elif phase == "confirm":
        seconds = SLOW_PHASE_S + lifecycle.grace_s
    else:
        seconds = PHASE_TIMEOUTS_S.get(phase, SLOW_PHASE_S)
    return HardLimit(phase, seconds + _sum_timeouts_s(plan, lifecycle) + GRACE_S)


def _sum_timeouts_s(plan: Plan, lifecycle: Lifecycle) -> float:
    """Return how long the server lifecycle's timeouts may prolong any one phase. An upgrade stops every node."""
    limits = [lifecycle.start, lifecycle.recovery, *[lifecycle.stop] * plan.nodes]
    return sum(limit.seconds for limit in limits if limit.kind == "set")


class _Watchdog(Observer):
    """Tells the supervisor that the run makes progress."""

    def __init__(self, planned_run: PlannedRun[Any], connection: Connection) -> None:
        self._run = planned_run
        self._connection = connection
        self._phase = ""
        self._sent_ns = 0
        self._lifecycle = Lifecycle()

    def on_start(self, environment: Environment) -> None:
        assert environment.system is not None
        self._lifecycle = environment.system.lifecycle  # a rerun may have longer limits than the original plan

    def on_phase(self, name: str) -> None:
        self._phase = name
        self._sent_ns = clock.monotonic_ns()
        self._connection.send(compute_hard_limit(self._run, self._lifecycle, name))

    def on_event(self, _op: Op) -> None:
        # A run that still records events is slow, not hung. Events are frequent, so most of them send nothing.
        if clock.monotonic_ns() - self._sent_ns > RENEW_NS:
            self.on_phase(self._phase)


def serve(connection: Connection, on: str) -> None:
    """Execute runs until the supervisor closes the connection.

    Args:
        on: The environment of the first run.
    """
    with suppress(SplitbrainError):  # the run fails for the same reason, and reports it
        enter_namespace(on)  # this may re-execute the program, so it comes before the first run is read
    _schedule_as_batch()
    os.set_inheritable(connection.fileno(), False)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    shutdown.start_watchdog()
    output.guard_streams()
    with connection, suppress(EOFError, KeyboardInterrupt):
        while connection.poll(IDLE_S):
            planned_run, run, interrupted_by = connection.recv()
            context = WorkerContext(run=run, watchdog=_Watchdog(planned_run, connection), interrupted_by=interrupted_by)
            result = _execute(planned_run, context)
            if isinstance(result, WorkerResult):
                result = replace(
                    result,
                    reason=redaction.redact(result.reason),
                    leftovers=shutdown.leftovers,
                    manual_undos=shutdown.manual_undos,
                )
            connection.send(result)


def _schedule_as_batch() -> None:
    """Keep the threads of concurrent runs from preempting each other at every message. Children inherit this."""
    if sys.platform == "linux":
        with suppress(OSError):
            if os.sched_getscheduler(0) == os.SCHED_OTHER:
                os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))


def _execute(planned_run: PlannedRun[Any], context: WorkerContext) -> WorkerResult[Any] | InvalidPlanError:
    """Execute a planned run. Errors become results, because the campaign's other runs must continue."""
    if system_files.is_file(planned_run.plan.system):  # the user allowed it on the client, which may be another machine
        os.environ[system_files.VARIABLE] = planned_run.plan.system
    try:
        return planned_run.make(context)
    except InvalidPlanError as plan_error:
        return plan_error
    except SplitbrainError as error:
        return WorkerResult(outcome="infrastructure", reason=str(error), should_store=True)
    except (Exception, SystemExit) as error:
        error_in_file = system_files.describe_failure(error)
        if error_in_file:
            return WorkerResult(outcome="infrastructure", reason=error_in_file, should_store=True)
        if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
            reason = f"The run cannot be written to {error.filename or context.run.path}: {error.strerror}."
            return WorkerResult(outcome="infrastructure", reason=reason, should_store=True)
        reason = f"The harness itself failed: {type(error).__name__}: {error}"
        return WorkerResult(outcome="harness", reason=reason, should_store=True)
