"""The process in which a case runs. `supervisor.py` starts it, and kills it if it hangs.

It receives a case and a run directory. It sends a `HardLimit` whenever the run makes progress, and then the result.
"""

from __future__ import annotations

import errno
import os
import signal
from contextlib import suppress
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection
from typing import Any, Final

from splitbrain.base import clock, output, redaction, shutdown, system_files
from splitbrain.base.errors import SplitbrainError
from splitbrain.harness.campaigns.cases import STUCK_S, Case, CaseResult, MistakeInPlanError, WorkerContext
from splitbrain.harness.runs.audit import limit_final_audit_s
from splitbrain.harness.runs.cpu_limit import estimate_cost_s
from splitbrain.harness.runs.deadlines import DEADLINES_S
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.probes import SILENCE_S
from splitbrain.harness.runs.resolve import enter_namespace
from splitbrain.history.op import Op
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.plan import Plan

IDLE_S: Final = 300.0
"""A worker without a case for this long exits. On a Dask cluster, nothing else ends it if the client was killed."""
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


def compute_hard_limit(case: Case[Any], lifecycle: Lifecycle, phase: str) -> HardLimit:
    """Return a limit well beyond the phase's own deadline, so that only code that hangs can exceed it."""
    plan = case.plan
    if phase == "analyze":
        seconds = 2 * plan.check_timeout_s  # a check ends within twice its budget
    elif phase == "report":
        seconds = SLOW_PHASE_S
    elif case.is_simulated:
        wait_s = lifecycle.recovery.seconds if lifecycle.recovery.kind == "set" else 0.0
        return HardLimit(phase, STUCK_S + estimate_cost_s(plan, wait_s))
    elif phase == "main":
        seconds = 2 * plan.time_limit_s + plan.op_timeout_s + SLOW_PHASE_S / 2
    elif phase == "quiet":
        seconds = plan.quiet_s + SILENCE_S + plan.op_timeout_s + limit_final_audit_s(lifecycle, plan.nodes)
    elif phase == "confirm":
        seconds = SLOW_PHASE_S + lifecycle.grace_s
    else:
        seconds = DEADLINES_S.get(phase, SLOW_PHASE_S)
    return HardLimit(phase, seconds + _sum_up_limits_s(plan, lifecycle) + GRACE_S)


def _sum_up_limits_s(plan: Plan, lifecycle: Lifecycle) -> float:
    """Return how long the limits of a server's life may prolong any one phase. An upgrade stops every node."""
    limits = [lifecycle.start, lifecycle.recovery, *[lifecycle.stop] * plan.nodes]
    return sum(limit.seconds for limit in limits if limit.kind == "set")


class _Watchdog(Observer):
    """Tells the supervisor that the run makes progress."""

    def __init__(self, case: Case[Any], connection: Connection) -> None:
        self._case = case
        self._connection = connection
        self._phase = ""
        self._sent_ns = 0
        self._lifecycle = Lifecycle()

    def on_start(self, environment: Environment) -> None:
        assert environment.system is not None
        self._lifecycle = environment.system.lifecycle  # a rerun may have longer limits than the case's plan

    def on_phase(self, name: str) -> None:
        self._phase = name
        self._sent_ns = clock.monotonic_ns()
        self._connection.send(compute_hard_limit(self._case, self._lifecycle, name))

    def on_event(self, _op: Op) -> None:
        # A run that still records events is slow, not hung. Events are frequent, so most of them send nothing.
        if clock.monotonic_ns() - self._sent_ns > RENEW_NS:
            self.on_phase(self._phase)


def serve(connection: Connection, on: str) -> None:
    """Make cases until the supervisor closes the connection.

    Args:
        on: The environment of the first case.
    """
    with suppress(SplitbrainError):  # the case fails for the same reason, and reports it
        enter_namespace(on)  # this may start the program again, so it comes before the first case is read
    os.set_inheritable(connection.fileno(), False)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    shutdown.start_watchdog()
    output.guard_streams()
    with connection, suppress(EOFError, KeyboardInterrupt):
        while connection.poll(IDLE_S):
            case, run, cut_off_by = connection.recv()
            context = WorkerContext(run=run, watchdog=_Watchdog(case, connection), cut_off_by=cut_off_by)
            result = _make_case(case, context)
            if isinstance(result, CaseResult):
                result = replace(
                    result,
                    reason=redaction.redact(result.reason),
                    leftovers=shutdown.leftovers,
                    manual_undos=shutdown.manual_undos,
                )
            connection.send(result)


def _make_case(case: Case[Any], context: WorkerContext) -> CaseResult[Any] | MistakeInPlanError:
    """Make a case. Errors become results, because the campaign's other cases must go on."""
    if system_files.is_file(case.plan.system):  # the user allowed it on the client, which may be another machine
        os.environ[system_files.VARIABLE] = case.plan.system
    try:
        return case.make(context)
    except MistakeInPlanError as mistake:
        return mistake
    except SplitbrainError as error:
        return CaseResult(outcome="infrastructure", reason=str(error), is_worth_keeping=True)
    except (Exception, SystemExit) as error:
        mistake_in_file = system_files.describe_failure(error)
        if mistake_in_file:
            return CaseResult(outcome="infrastructure", reason=mistake_in_file, is_worth_keeping=True)
        if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
            reason = f"The run cannot be written to {error.filename or context.run.path}: {error.strerror}."
            return CaseResult(outcome="infrastructure", reason=reason, is_worth_keeping=True)
        reason = f"The harness itself failed: {type(error).__name__}: {error}"
        return CaseResult(outcome="harness", reason=reason, is_worth_keeping=True)
