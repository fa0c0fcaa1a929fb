"""Records each new leader: at once if the faults depend on it, and otherwise for the timeline."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext

from splitbrain.harness.faults.targets import needs_leader
from splitbrain.harness.runs.background import run_in_background
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.history.op import Op


class LeaderMonitor(Monitor):
    """Tracks the leader, for scenarios and for faults that target a leader that the system does not report.

    Where there may be several leaders, a counterexample needs the shard of each.
    """

    @asynccontextmanager
    async def during_main(self) -> AsyncIterator[None]:
        self.run.recorder.listeners.append(self.run.leaders.on_event)
        if not self.run.test.environment.is_simulated:
            self.run.leaders.record_claims = self._record
        async with self._follow():
            if self.run.test.environment.is_simulated:  # its logs have the elections, and queries would change the run
                yield
                return
            async with run_in_background(self.run.leaders.watch(self._record), name="watch the leader"):
                yield

    def _record(self, event: Op) -> None:
        self.run.announce(self.run.recorder.record(event))

    def _follow(self) -> AbstractAsyncContextManager[object]:
        run = self.run
        faults = run.script.faults
        is_needed = run.script.follows_system
        # The inference measures real traffic.
        may_need_inference = not run.test.environment.is_simulated and any(map(needs_leader, faults))
        may_need_shards = (run.test.system.has_shards or run.test.clients.queries_roles) and bool(faults)
        if not (is_needed or may_need_inference or may_need_shards):
            return nullcontext()
        return run.leaders.follow(self._record, is_optional=not is_needed)
