"""Records each new leader, if the faults depend on that."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager, nullcontext

from splitbrain.harness.faults.targets import needs_leader
from splitbrain.harness.runs.monitors.monitor import Monitor


class LeaderMonitor(Monitor):
    """Tracks the leader, for scenarios and for faults that target a leader that the system does not report.

    Where there may be several leaders, a counterexample needs the shard of each.
    """

    def during_main(self) -> AbstractAsyncContextManager[object]:
        run = self.run
        faults = run.script.faults
        is_needed = run.script.follows_system
        # The inference measures real traffic.
        may_need_inference = not run.test.environment.is_simulated and any(map(needs_leader, faults))
        may_need_shards = (run.test.system.has_shards or run.test.clients.queries_roles) and bool(faults)
        if not (is_needed or may_need_inference or may_need_shards):
            return nullcontext()
        run.recorder.listeners.append(run.leaders.on_event)
        return run.leaders.follow(lambda event: run.announce(run.recorder.record(event)), is_optional=not is_needed)
