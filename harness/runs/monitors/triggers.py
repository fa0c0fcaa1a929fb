"""Watches for the events and the file system calls that faults wait for."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from splitbrain.base.errors import StoreError
from splitbrain.generator import phases
from splitbrain.harness.faults.crash_points import CrashPoints, counting_file_calls
from splitbrain.harness.faults.schedule.triggers import POLL_S, TriggerWatch
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.history.op import AUDITING, Op


class TriggerMonitor(Monitor):
    """Fires the plan's triggers and crash points, and counts file system calls if the plan traces files."""

    @asynccontextmanager
    async def during_main(self) -> AsyncIterator[None]:
        run = self.run
        plan = run.test.plan
        if not run.script.has_triggers and not plan.watch_files:
            yield
            return
        node_phases = run.nemesis.phases
        triggers = TriggerWatch(
            run.script.faults,
            run.test.system.events,
            run.announce,
            run.recorder.elapsed_ns,
            run.first_leader,
            node_phases,
        )
        run.recorder.listeners.append(triggers.on_history_event)
        async with AsyncExitStack() as stack:
            triggers.begin(run.cluster)
            stack.callback(triggers.end)
            if triggers.wants_polling():
                stack.callback(asyncio.create_task(self._poll_leader(triggers)).cancel)
            if plan.traces_files:
                await stack.enter_async_context(counting_file_calls(run.cluster, node_phases, run.file_operations))
            if run.cluster.files is not None:
                named = {fault.after.node for fault in plan.faults or () if fault.after is not None}
                nodes = [*run.cluster.nodes, *sorted(named.intersection(run.cluster.group_roles))]
                await stack.enter_async_context(self._create_crash_points(triggers).armed(nodes))
            yield
        if plan.traces_files:
            with suppress(StoreError):  # a full disk must not prevent the final reads
                run.directory.write_json("files.json", run.file_operations)
        if overdue := run.nemesis.overdue_ops():
            await run.interpreter.run(phases(*overdue))

    async def _poll_leader(self, triggers: TriggerWatch) -> None:
        while True:
            status = await self.run.test.cluster_status(self.run.cluster)
            triggers.note_leader(status.leader)
            await asyncio.sleep(POLL_S)

    def _create_crash_points(self, triggers: TriggerWatch) -> CrashPoints:
        run = self.run
        assert run.cluster.files is not None
        pause_s = 0.0 if run.test.system.lifecycle.may_lose_majority else run.test.plan.interval_s
        crash_points = CrashPoints(
            run.script.faults,
            run.cluster.files,
            run.announce,
            run.recorder.elapsed_ns,
            lambda: run.leaders.leader or triggers.leader,
            run.nemesis.phases,
            pause_s,
        )

        def wait_for_audits(event: Op) -> None:
            if event.f == AUDITING:
                crash_points.note_audit(event.value["running"])

        run.listeners.append(wait_for_audits)
        run.recorder.listeners.append(crash_points.on_event)
        return crash_points
