"""The probes of every run, listed in `PROBES`. Monitors can bring more."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.runs.probe_loop import PermanentProbeError, Probe
from splitbrain.observations.final_responses import any_final_read_succeeded
from splitbrain.observations.servers import CLUSTER, LISTENS, READY, RUNNING, RUNS, find_unready

QUIET_SHARE_MIN: Final = 1 / 3
"""The fraction of the quiet period that passes in any cluster. It gives a restarted node time to start an election."""
SILENCE_S: Final = 10.0
"""How much longer the quiet period lasts if no node responds, as during a slow election."""


class Ready(Probe):
    """The system reports that it is healthy. Checked once: `System.wait_ready` may run administrative commands."""

    name = READY
    phase = "recover"

    async def check(self, node: str) -> str:
        servers = self.run.servers
        limit_s = servers.recovery_s
        deadline_s = self.run.now_s() + limit_s
        try:
            await servers.wait_ready(limit_s)
        except (InfrastructureError, OSError, TimeoutError) as error:
            problem = str(error).rstrip(".") or f"the cluster was not ready within {limit_s:g} s"
            is_late = self.run.now_s() >= deadline_s
            if stopped := await servers.list_stopped():
                problem += f". Servers: {', '.join(stopped)}"
            await servers.refresh_dead()
            raise PermanentProbeError(problem, "timed out" if is_late else "abandoned") from error
        return ""


class CaughtUp(Probe):
    """Every node that responds has the latest write. If the workload names none, the whole quiet period passes."""

    name = "caught up"
    phase = "quiet"

    def begin(self) -> None:
        run = self.run
        self._began_s = run.now_s()
        self._latest = run.test.workload.find_latest_write(run.recorder.events)
        self._is_silent = False
        self._awaits_only_copy = False

    def list_nodes(self) -> Sequence[str]:
        return [CLUSTER] if self.run.test.plan.quiet_s else []

    async def check(self, node: str) -> str:
        run = self.run
        quiet_s = run.test.plan.quiet_s
        latest = self._latest
        nodes = [name for name in run.test.plan.client_facing_nodes() if name not in run.servers.dead]
        if latest is None or not nodes:
            await asyncio.sleep(self._began_s + quiet_s - run.now_s())
            return ""
        if len(run.cluster.nodes) > 1 or run.test.environment.attaches:  # one address may stand for a whole cluster
            await asyncio.sleep(self._began_s + QUIET_SHARE_MIN * quiet_s - run.now_s())
        reads = [run.clients.unrecorded.send(name, replace(latest.op, node=name)) for name in nodes]
        completions = await asyncio.gather(*reads)
        values = [completion.value for completion in completions if completion.type == "ok"]
        self._is_silent = not values
        self._awaits_only_copy = 0 < len(values) < len(nodes) and latest.expected not in values
        if not values:
            return "no node responds"
        return "" if all(value == latest.expected for value in values) else "a node lacks the latest write"

    def has_time(self, *, is_within_limit: bool) -> bool:
        """Wait beyond the quiet period only for nodes that do not respond."""
        run = self.run
        overtime_s = run.now_s() - self._began_s - run.test.plan.quiet_s
        is_declared = run.test.system.lifecycle.recovery.kind == "set"
        if run.stop_reason and run.servers.lacks_majority:  # the run has its finding, and nothing can catch up
            return False
        if self._is_silent:
            return overtime_s < SILENCE_S or (is_declared and is_within_limit)
        if self._awaits_only_copy and overtime_s >= 0:
            return is_within_limit if is_declared else overtime_s < run.servers.recovery_s
        return overtime_s < 0


class Runs(Probe):
    """The server's process exists."""

    name = RUNS

    def list_nodes(self) -> Sequence[str]:
        return self.run.cluster.all_nodes if self.run.servers.sees_states else []

    async def check(self, node: str) -> str:
        servers = self.run.servers
        try:
            state = await servers.read_state(node)
        except (InfrastructureError, TimeoutError) as error:
            raise PermanentProbeError("the server could not be confirmed to be running") from error
        if state == RUNNING:
            return ""
        # After a normal exit, a server stays down only if it has used up its restarts.
        exits = [server_exit for server_exit in servers.list_exits() or () if server_exit.node == node]
        was_given_up = any(server_exit.is_normal and server_exit.back_s is None for server_exit in exits)
        raise PermanentProbeError(f"the server is {state}", "crash loop" if was_given_up else "abandoned")


class Listens(Probe):
    """The server has finished starting. Skipped if the whole cluster was ready."""

    name = LISTENS

    def list_nodes(self) -> Sequence[str]:
        run = self.run
        return run.cluster.nodes if run.servers.sees_states and find_unready(run.recorder.events) else []

    async def check(self, node: str) -> str:
        try:
            is_ready = await self.run.test.system.is_node_ready(self.run.cluster, node)
        except InfrastructureError as error:
            raise PermanentProbeError(f"the node cannot be reached: {error}") from error
        return "" if is_ready else "the server runs, but is not ready"


class ComponentsWork(Probe):
    """The components that are not client-facing, such as a controller, work."""

    name = "parts work"

    def list_nodes(self) -> Sequence[str]:
        run = self.run
        return [CLUSTER] if run.servers.sees_states and any_final_read_succeeded(run.recorder.events) else []

    async def check(self, node: str) -> str:
        return await self.run.test.system.find_stalled(self.run.cluster)


PROBES: Final[Sequence[type[Probe]]] = (Ready, CaughtUp, Runs, Listens, ComponentsWork)
"""Within a phase, they are polled in this order."""
