"""The result of `resolve`: a plan with the objects that run it."""

from __future__ import annotations

import asyncio
import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from splitbrain.harness.faults.catalogue import (
    find_needs,
)
from splitbrain.interfaces.clients import ClientFactory
from splitbrain.interfaces.environment_kind import (
    Environment,
    EnvironmentKind,
)
from splitbrain.interfaces.options import unprefix_options
from splitbrain.interfaces.protocols import (
    Cluster,
    Traced,
)
from splitbrain.interfaces.system import Deployment
from splitbrain.observations.circumstances import ClusterStatus
from splitbrain.plan import Plan

if TYPE_CHECKING:
    from splitbrain.checkers.core.protocol import Checker
    from splitbrain.workloads.protocol import Workload


@dataclass(frozen=True)
class Test:
    """A plan whose names are resolved and checked.

    Attributes:
        plan: The plan, with every option filled in.
        system, workload, environment: The objects that the plan names.
        clients: Those of `--client`, or else the system itself.
        base_image: For docker: the image that node images are built from.
        may_skip_clocks: Whether the clock faults are only defaults. If they would not affect the servers, the run then
            leaves them out instead of failing.
    """

    __test__ = False  # pytest must not collect this class

    plan: Plan
    system: Deployment
    clients: ClientFactory
    workload: Workload
    environment: EnvironmentKind
    checkers: tuple[Checker, ...]
    base_image: str | None = None
    may_skip_clocks: bool = field(default=False, compare=False)

    @property
    def settings(self) -> dict[str, Any]:
        """The plan's options, by the names that the system uses."""
        return unprefix_options(self.plan.options, self.system.name)

    def build_environment(self) -> Environment:
        """Return a new environment with the plan's seed and world. It has not started anything."""
        environment = self.environment(self.plan.seed, self.base_image)
        environment.system = self.system
        environment.groups = self.plan.list_groups()
        environment.needs = find_needs(self.plan)
        if isinstance(environment, Traced):
            environment.configure(self.plan.world)
        return environment

    async def wait_ready(self, cluster: Cluster, timeout_s: float) -> None:
        """Return once the servers and the clients are ready. Raises `SetupError` after `timeout_s`."""
        deadline_s = asyncio.get_running_loop().time() + timeout_s
        await self.system.wait_ready(cluster, self.settings, timeout_s)
        await cluster.wait_for_groups(max(0, math.ceil(deadline_s - asyncio.get_running_loop().time())))
        await self.clients.set_up_clients(cluster, self.settings, deadline_s)

    async def cluster_status(self, cluster: Cluster) -> ClusterStatus:
        """Ask the servers for their leaders, through the clients if there is no other way."""
        status = await self.system.cluster_status(cluster)
        if status.is_known or not self.clients.queries_roles:
            return status
        return await self.clients.query_leaders(cluster)

    async def close_clients(self) -> None:
        """Close the clients, and the system's own, whose connections may have served for its status."""
        await self.clients.close_clients()
        if isinstance(self.system, ClientFactory) and self.system is not self.clients:
            await self.system.close_clients()
