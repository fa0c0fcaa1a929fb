"""How long the phases of a run may take. A deadline cannot interrupt code that never awaits."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from splitbrain.base.errors import SetupError
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.plan import Plan

PHASE_TIMEOUTS_S: Final = {
    "provision": 900.0,
    "heal": 90.0,
    "collect logs": 60.0,
    "tear down": 60.0,
}
MAIN_PHASE_SLACK_S: Final = 120.0
"""Added to the deadline of the main phase, for faults and operations that are still in progress at its end."""
FINAL_READS_SHARE: Final = 0.25
"""The final reads of a long run may take this fraction of its time limit, since they read back most of its keys."""
FAULT_S: Final = 60.0
"""Deadline for injecting or healing one fault, unless servers may take long to stop."""
READY_GRACE_S: Final = 5.0
"""Added to the time that `System.wait_ready` gets, so that its own, more helpful error comes before our timeout."""
ABANDONED_LOGS_S: Final = 2.0
"""Deadline for collecting logs after SIGTERM or the second Ctrl-C."""
QUERY_S: Final = 30.0
"""Deadline for one status query."""


def limit_main_phase_s(plan: Plan, lifecycle: Lifecycle) -> float:
    """Return how long the main phase may take, including overtime and the stops of a rolling upgrade."""
    stops_s = plan.nodes * lifecycle.stop.seconds
    return (
        2 * plan.extended_limit_s
        + plan.op_timeout_s
        + MAIN_PHASE_SLACK_S
        + stops_s
        + _limit_slow_faults_s(plan, lifecycle)
    )


def limit_healing_s(plan: Plan, lifecycle: Lifecycle) -> float:
    """Return the deadline for healing all faults."""
    return PHASE_TIMEOUTS_S["heal"] + _limit_slow_faults_s(plan, lifecycle)


def limit_log_collection_s(plan: Plan) -> float:
    """Return the deadline for collecting the logs: the usual one, and as much again for each quarter of an hour."""
    return PHASE_TIMEOUTS_S["collect logs"] * (1 + plan.time_limit_s // 900)


def limit_fault_s(plan: Plan, lifecycle: Lifecycle) -> float:
    """Return the deadline for injecting or healing one fault."""
    return max(FAULT_S + _find_slowest_fault_s(plan, lifecycle), 2 * lifecycle.stop.seconds)


def _limit_slow_faults_s(plan: Plan, lifecycle: Lifecycle) -> float:
    """The time to inject and to heal one fault of each type."""
    return 2 * len(plan.nemesis) * _find_slowest_fault_s(plan, lifecycle)


def _find_slowest_fault_s(plan: Plan, lifecycle: Lifecycle) -> float:
    timeouts_s = [find_fault(kind).timeout_s for kind in plan.nemesis]
    if plan.switchover:
        timeouts_s.append(2 * plan.switchover.timeout_s)  # after a refusal, it proposes another follower
    if any(find_fault(kind).changes_members for kind in plan.nemesis):
        last_attempt_s = 3 * plan.membership.timeout_s if plan.membership else 0.0  # it lists, adds, and lists again
        timeouts_s.append(lifecycle.recovery.seconds + last_attempt_s)
    return max(timeouts_s, default=0.0)


@asynccontextmanager
async def deadline(phase: str, seconds: float) -> AsyncIterator[None]:
    """Cancel the block after `seconds`, and raise a SetupError that names the phase."""
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError as error:
        if phase == "set up":
            raise SetupError(f"The cluster was not ready after {seconds:g} s.") from error
        raise SetupError(f"The phase {phase!r} did not finish within {seconds:g} s.") from error


@asynccontextmanager
async def first_success(seconds: float | None) -> AsyncIterator[Callable[[Op], None]]:
    """Yield a listener for the history. Cancel the block with a SetupError unless it sees a success in time."""
    timeout = asyncio.timeout(seconds)

    def note_event(op: Op) -> None:
        if timeout.when() is not None and op.type == "ok" and op.process != NEMESIS and not timeout.expired():
            timeout.reschedule(None)

    try:
        async with timeout:
            yield note_event
    except TimeoutError as error:
        if not timeout.expired():
            raise
        raise SetupError(f"No operation succeeded within {seconds:g} s.") from error
