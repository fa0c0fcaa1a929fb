"""Tells a hunt whether its later runs can have large values."""

from __future__ import annotations

from splitbrain.harness.runs.large_values import CHANGES, SizeTrial, list_changes_to_try
from splitbrain.harness.runs.monitors.monitor import Monitor
from splitbrain.interfaces.clients import VALUE_BYTES_MAX


class TryLargeValues(Monitor):
    """Adds `LARGE_VALUE` to the system's operations if one of them takes large values, and none crashes at them.

    It waits until the run is over, because a server that expects numbers may crash, or fail at its next start.
    """

    async def before_tear_down(self) -> None:
        run = self.run
        clients = run.test.clients
        if not clients.may_take_large_values:
            return
        if clients.measured_value_bytes or run.test.environment.may_have_users or run.servers.dead:
            return
        largest = 0
        for change in list_changes_to_try(run.test, CHANGES):
            trial = SizeTrial(run.test, run.cluster, run.clients.key_prefix, change)
            running = await self._list_running()
            await trial.run(VALUE_BYTES_MAX)
            if not trial.has_survived:
                await self._restart_users_servers(running - await self._list_running())
                return
            largest = max(largest, trial.largest)
        clients.measured_value_bytes = largest

    async def _list_running(self) -> set[str]:
        cluster = self.run.cluster
        if cluster.processes is None:
            return set()
        return {node for node in cluster.nodes if await cluster.processes.state(node) == "running"}

    async def _restart_users_servers(self, nodes: set[str]) -> None:
        processes = self.run.cluster.processes
        if processes is not None and self.run.test.environment.attaches:
            for node in sorted(nodes):
                await processes.start(node)
