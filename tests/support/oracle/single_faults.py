"""Injects and heals faults by fault type, without a plan that lists them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from splitbrain.harness.faults.nemesis import FaultNemesis
from splitbrain.harness.faults.partition import Partition
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.plan import Plan
from splitbrain.plan.script import PlannedFault


class SingleFaults(FaultNemesis):
    """Each "start-kill" injects a new fault, and each "stop-kill" heals the latest active one."""

    def __init__(self, plan: Plan, cluster: Any, leader: Callable[[], Awaitable[str | None]] | None = None) -> None:
        async def cluster_status() -> ClusterStatus:
            return ClusterStatus(None if leader is None else await leader())

        super().__init__(plan, (), cluster, cluster_status)

    async def do(self, f: str, scenario: str = "") -> Op:
        """Run an operation such as "start-kill" or "stop-kill", and return its completion."""
        verb, kind = f.split("-", 1)
        if verb == "start":
            draw = len(self._faults) + 1
            index = self.add(
                PlannedFault(
                    kind=kind, target=self._plan.target, partition=self._plan.partition, draw=draw, scenario=scenario
                )
            )
        else:
            index = self._find_latest_active(kind)
        completion = await self.invoke(Op(process=NEMESIS, f=f, value={"planned": index}))
        # A test may not run the loop between two calls, so probes in the background must end now.
        for runner in self._runners.values():
            if isinstance(runner.fault, Partition) and runner.fault.probing is not None:
                await asyncio.wait([runner.fault.probing])
        return completion

    def _find_latest_active(self, kind: str) -> int:
        """Return the index of the latest active fault of this type; -1, which the nemesis rejects, if there is none."""
        active = [index for index, runner in self._runners.items() if runner.active and runner.context.kind == kind]
        return max(active, default=-1)
