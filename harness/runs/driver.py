"""A driver sends the operations and injects the faults of a run. The controller does everything else.

`PlanDriver` follows the plan. The pytest fixture has its own driver, which follows the body of a test.
"""

from __future__ import annotations

import asyncio
from typing import Final, Protocol

from splitbrain.generator import Generator, clients, sleep, time_limit
from splitbrain.generator import any_ as either
from splitbrain.generator.timing import rush_at_faults
from splitbrain.harness.faults.catalogue import find_fault
from splitbrain.harness.faults.schedule.operations import build_final_script, build_main_script
from splitbrain.harness.faults.schedule.overtime import HealImmediately, WithOvertime
from splitbrain.harness.faults.schedule.pacing import to_ns
from splitbrain.harness.faults.schedule.recording import build_exact_plan
from splitbrain.harness.faults.schedule.script import FaultScript
from splitbrain.harness.faults.targets import SPARED, VOTER
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.controls import Controls
from splitbrain.harness.runs.deadlines import FINAL_READS_SHARE
from splitbrain.harness.runs.run_clients import find_unsupported_operations
from splitbrain.history.op import FINAL_READS_TIMED_OUT, NEMESIS, Op
from splitbrain.observations.final_responses import any_final_read_succeeded
from splitbrain.plan import Plan
from splitbrain.plan.script import SAME_NODE, PlannedFault

FINAL_READS_S: Final = 60.0
"""No final read begins after this time. The run does not fail then, but unread writes stay unverified."""
DEAD_READS_S: Final = 5.0
"""The final reads end after this time if none has succeeded, and too many servers are dead for that."""


class Driver(Protocol):
    """Sends the operations and injects the faults of a run."""

    async def run_main_phase(self, run: Controls) -> None:
        """Return when the main phase is over. The controller then heals the remaining faults."""

    async def run_final_reads(self, run: Controls) -> None:
        """Return when the final reads are over."""

    def describe(self, run: Controls) -> Plan | None:
        """Return the plan with every fault and operation listed; None if the run did not get far enough."""


class PlanDriver:
    """Implements `Driver` with the plan's workload and faults."""

    def __init__(self) -> None:
        self._final_index: int | None = None

    async def run_main_phase(self, run: Controls) -> None:
        impatient = run.test.workload.roles(run.test.plan).impatient
        await run.interpreter.run(_build_main_generator(run), stop=run.stop, impatient=impatient)

    async def run_final_reads(self, run: Controls) -> None:
        plan = run.test.plan
        events = run.recorder.events
        final_index = len(events)
        if plan.operations is not None:
            reads = build_final_script(plan.operations, plan.concurrency)
        else:
            reads = run.test.workload.final_reads(plan, events)

        time_is_up = asyncio.Event()
        limit_s = max(FINAL_READS_S, FINAL_READS_SHARE * plan.time_limit_s) + run.test.workload.limit_waiting_s(plan)
        reason = f"they were stopped after {limit_s:g} s"

        def stop_if_dead() -> None:
            nonlocal reason
            if run.servers.lacks_majority and not any_final_read_succeeded(events):
                reason = f"none succeeded in {DEAD_READS_S:g} s without {', '.join(sorted(run.servers.dead))}"
                time_is_up.set()

        loop = asyncio.get_running_loop()
        timers = [loop.call_later(limit_s, time_is_up.set), loop.call_later(DEAD_READS_S, stop_if_dead)]
        try:
            await run.interpreter.run(clients(reads), stop=time_is_up)
        finally:
            for timer in timers:
                timer.cancel()
        if time_is_up.is_set():
            run.recorder.record(Op(process=NEMESIS, type="info", f=FINAL_READS_TIMED_OUT, value=reason))
        self._final_index = final_index

    def describe(self, run: Controls) -> Plan | None:
        if self._final_index is None:
            return None
        return build_exact_plan(run.test.plan, run.script.faults, run.recorder.events, self._final_index)


def clients_burst_at_faults(test: Test, script: FaultScript) -> bool:
    """Whether clients send a burst at each fault. A simulation needs none: its triggers can target a message."""
    return not test.environment.is_simulated and test.plan.operations is None and bool(script.scenario)


def _build_main_generator(run: Controls) -> Generator:
    """Combine client operations and faults, which run concurrently until the time limit."""
    plan = run.test.plan
    script = run.script
    takes_real_time = not run.test.environment.is_simulated
    sampled_kinds: frozenset[str] = frozenset()
    if plan.faults is None:  # the default scenarios may leave out a type
        sampled_kinds = frozenset(fault.kind for fault in script.faults if fault.is_timed or not plan.scenarios)
    waits_ns = {index: to_ns(fault.wait_s) for index, fault in enumerate(script.faults) if fault.wait_s}
    generator = WithOvertime(
        limited=time_limit(plan.time_limit_s, either(_build_client_generator(run.test, script), script)),
        missing=sampled_kinds,
        awaits_injection=takes_real_time,
        awaits_upgrade=bool(plan.upgrade_options),
        before_follow_ups=script.find_before_follow_ups() if takes_real_time else frozenset(),
        failover_waits_ns=waits_ns if plan.failover_wait_s else {},
    )
    if takes_real_time and not (script.has_triggers or plan.watch_files or plan.upgrade_options):
        # This saves the time until the clients that a fault blocks have timed out.
        return [generator, HealImmediately(run.nemesis.healing_ops)]
    return generator


def _build_client_generator(test: Test, script: FaultScript) -> Generator:
    plan = test.plan
    if plan.operations is None:
        sampled = test.workload.without(find_unsupported_operations(test)).paced(plan)
        lags = () if test.environment.may_have_users else [fault.writes for fault in script.faults]
        calm = frozenset(index for index, fault in enumerate(script.faults) if not _may_interrupt_commits(fault))
        return rush_at_faults(sampled, lags, calm) if clients_burst_at_faults(test, script) else sampled
    listed = clients(build_main_script(plan.operations, plan.concurrency))
    if test.workload.roles(plan).readers:
        # Sampled readers continue until the time limit. Healing must not begin earlier just because they are listed.
        return either(listed, sleep(plan.time_limit_s))
    return listed


def _may_interrupt_commits(fault: PlannedFault) -> bool:
    """Whether more operations in flight would matter. At a crash point, the server is already held."""
    is_slowdown = find_fault(fault.kind).effect in ("degrades", "shifts clocks")
    return fault.after is None and fault.target not in (SAME_NODE, VOTER, SPARED) and not is_slowdown
