"""Takes one run through its phases, in any environment.

    provision → set up → main → heal → recover → quiet → final reads → confirm → collect logs → tear down

The controller only sequences the phases: a driver sends the operations, monitors run beside it, and probes detect when
the cluster has recovered. It only records. `execute.py` analyzes the history afterwards, from the disk.

Every phase has a deadline, and every resource is released in reverse order, however the run ends.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import Final

from splitbrain.archive.store import Run
from splitbrain.generator import phases
from splitbrain.harness.faults.fault import cancel_repeating_faults
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs import deadlines
from splitbrain.harness.runs.controls import Controls
from splitbrain.harness.runs.driver import Driver, PlanDriver
from splitbrain.harness.runs.interrupts import Interrupts
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.harness.runs.observer import Observer
from splitbrain.harness.runs.probe_loop import Phase, Recovery
from splitbrain.harness.runs.probes import PROBES
from splitbrain.harness.runs.provisioning import collect_logs, provision, reporting_host_failure
from splitbrain.harness.runs.set_up import SetUp
from splitbrain.history.op import ENDED_EARLY, FINAL_READS, INTERRUPTED, NEMESIS, Op
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import Cluster, Traced

LAST_PHASES: Final = ("collect logs", "tear down")
"""The phases that run even after SIGTERM or the second Ctrl-C."""
SWITCH_INTERVAL_S: Final = 0.0003
"""Faults work in threads. After each system call, they wait this long for a busy event loop, instead of 5 ms."""


@dataclass
class Controller:
    """Runs one test. Call `execute` once.

    Attributes:
        service_limit_s: As for `execute`.
        controls: The parts of the run; None until its history has begun.
    """

    test: Test
    environment: Environment
    directory: Run
    observers: Sequence[Observer] = ()
    monitors: Sequence[type[Monitor]] = ()
    driver: Driver = field(default_factory=PlanDriver)
    service_limit_s: float | None = None
    interrupts: Interrupts = field(default_factory=Interrupts, init=False)
    controls: Controls | None = field(default=None, init=False)
    _completed_monitors: Sequence[Monitor] = field(default=(), init=False)

    def execute(self) -> None:
        """Run all phases on the environment's event loop, including the teardown.

        Raises:
            InfrastructureError: Docker, SSH, an image or a node failed. What was recorded stays.
        """
        loop = self.environment.new_event_loop()
        asyncio.set_event_loop(loop)
        switch_interval_s = sys.getswitchinterval()
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        try:
            loop.run_until_complete(self._run_interruptibly())
            loop.run_until_complete(loop.shutdown_asyncgens())
            if isinstance(self.environment, Traced):
                self.directory.log("digest", digest=self.environment.digest())
        finally:
            sys.setswitchinterval(switch_interval_s)
            asyncio.set_event_loop(None)
            loop.close()

    async def _run_interruptibly(self) -> None:
        with self.interrupts.handling():
            await self._run_phases()
        if self.interrupts.is_abandoned:
            self.directory.log("abandoned", reason="asked to end at once")

    async def _run_phases(self) -> None:
        async with (
            self._provision() as cluster,
            deadlines.first_success(self.service_limit_s) as note_event,
            self._set_up(cluster) as run,
            AsyncExitStack() as monitoring,
        ):
            self.interrupts.is_starting = False
            if run is None:
                return
            run.recorder.listeners.append(note_event)
            monitors = [monitor(run) for monitor in self.monitors]
            for monitor in monitors:
                await monitoring.enter_async_context(monitor.during_run())
            await self._run_main_phase(run, monitors)
            await self._heal(run)

            probes = [probe(run) for probe in PROBES]
            probes += [probe for monitor in monitors for probe in monitor.list_probes()]
            recovery = Recovery(run, probes)
            async with run.servers.recovering():
                await self._wait_for(recovery, "recover")
                await self._wait_for(recovery, "quiet")
                await self._run_final_reads(run)
                await self._wait_for(recovery, "confirm")
            run.nemesis.require_healed()
            self._completed_monitors = monitors

    @asynccontextmanager
    async def _provision(self) -> AsyncIterator[Cluster]:
        """Start the cluster. Afterwards, collect its logs and tear it down."""
        self._enter_phase("provision")
        async with provision(self.test, self.environment, self.directory.run_id) as cluster:
            try:
                with reporting_host_failure(cluster):
                    yield cluster
            finally:
                await self.test.close_clients()
                self._enter_phase("collect logs")
                timeout_s = deadlines.limit_log_collection_s(self.test.plan)
                if self.interrupts.is_abandoned:
                    timeout_s = deadlines.ABANDONED_LOGS_S
                await collect_logs(self.test, cluster, self.directory, timeout_s)
                self._enter_phase("tear down")
            if not self.interrupts.count:
                for monitor in self._completed_monitors:
                    await monitor.before_tear_down()

    @asynccontextmanager
    async def _set_up(self, cluster: Cluster) -> AsyncIterator[Controls | None]:
        """Begin the history, and close it afterwards. Yields None if the cluster was not ready in time."""
        self._enter_phase("set up")
        is_driven = not isinstance(self.driver, PlanDriver)
        set_up = SetUp(self.test, self.environment, self.directory, cluster, self.observers, is_driven)
        run = self.controls = await set_up.perform(self.interrupts.stop)
        try:
            yield run
        finally:
            if run is not None:
                await self._close(run)

    async def _run_main_phase(self, run: Controls, monitors: Sequence[Monitor]) -> None:
        self._enter_phase("main")
        limit_s = deadlines.limit_main_phase_s(run.test.plan, run.test.system.lifecycle)
        try:
            async with deadlines.deadline("main", limit_s), AsyncExitStack() as stack:
                for monitor in monitors:
                    await stack.enter_async_context(monitor.during_main())
                await self.driver.run_main_phase(run)
        finally:
            if run.stop.is_set() and not self.interrupts.is_abandoned:
                if run.stop_reason:
                    _mark(run, ENDED_EARLY, run.stop_reason)
                else:
                    _mark(run, INTERRUPTED, "the main phase ended early")

    async def _heal(self, run: Controls) -> None:
        self._enter_phase("heal")
        async with deadlines.deadline("heal", deadlines.limit_healing_s(run.test.plan, run.test.system.lifecycle)):
            await run.interpreter.run(phases(*run.nemesis.healing_ops()))
            await run.nemesis.heal()

    async def _wait_for(self, recovery: Recovery, phase: Phase) -> None:
        self._enter_phase(phase)
        await recovery.wait_for(phase)

    async def _run_final_reads(self, run: Controls) -> None:
        self._enter_phase("final reads")
        _mark(run, FINAL_READS)
        await self.driver.run_final_reads(run)

    async def _close(self, run: Controls) -> None:
        async with AsyncExitStack() as stack:
            stack.push_async_callback(run.nemesis.undo)
            if not isinstance(self.environment, Traced):  # the tasks of a simulated loop end with it
                stack.push_async_callback(cancel_repeating_faults)
            stack.push_async_callback(run.interpreter.close)
            stack.callback(run.recorder.close)  # before any wait, which a signal could cancel
            if self.interrupts.is_abandoned:
                _mark(run, INTERRUPTED, "the run was told to end at once")
            run.servers.record(run.recorder)
        for problem in run.interpreter.problems:
            self.directory.log("problem", text=problem)

    def _enter_phase(self, phase: str) -> None:
        if self.interrupts.is_cancelled and phase not in LAST_PHASES:
            raise asyncio.CancelledError  # some libraries swallow the first cancellation
        self.directory.log("phase", name=phase)
        for observer in self.observers:
            observer.on_phase(phase)


def _mark(run: Controls, f: str, value: str | None = None) -> None:
    run.recorder.record(Op(process=NEMESIS, type="info", f=f, value=value))
