"""The simulated environment: `--on sim`.

    environment = SimEnvironment(seed=7)
    loop = environment.new_event_loop()
    async with environment.cluster(system, ("n1", "n2", "n3"), options, "run-1") as cluster: ...

A run lives on the most recent loop from `new_event_loop`. Another call starts over with the same seed, and repeats the
run.

Limitations: the same seed gives the same run only with the same versions of Python, splitbrain and the system. A server
or client that uses real time or real randomness breaks that; `guard.py` lists what is caught.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any

import msgspec

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.simulation.cluster import SimCluster
from splitbrain.harness.environments.simulation.fault_interfaces import SimClocks, SimDisks, SimNet, SimProcesses
from splitbrain.harness.environments.simulation.loop import SimLoop
from splitbrain.harness.environments.simulation.world import World, read_world
from splitbrain.history.op import Op
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import CRASH_POINTS, Cluster, Simulated, list_capabilities
from splitbrain.interfaces.recording import EVENTS_MAX, MESSAGES_MAX, Recording
from splitbrain.interfaces.system import Deployment
from splitbrain.randomness.streams import Streams


class SimEnvironment(Environment):
    """Runs servers in the simulation. Also implements `Traced` of `splitbrain.interfaces.protocols`.

    Attributes (may be changed until the loop is created):
        seed: Determines all random choices.
        world: Settings for the scheduler, network, disks and clocks.
        record: Whether to list all events for `recording()`, or the kinds to list, such as MESSAGES.
    """

    name = "sim"
    faults = frozenset({"net", "processes", "disks", "clocks", CRASH_POINTS}) | list_capabilities(
        SimNet, SimProcesses, SimDisks, SimClocks
    )

    def __init__(
        self,
        seed: int,
        world: World | None = None,
        *,
        record: bool | frozenset[str] = False,
    ) -> None:
        self.seed = seed
        self.world = World() if world is None else world
        self.record = record
        self._loop: SimLoop | None = None

    def new_event_loop(self) -> asyncio.AbstractEventLoop:
        """Create a loop whose virtual time starts at 0."""
        self._loop = SimLoop(Streams(self.seed), self.world, self._make_recording())
        return self._loop

    def _make_recording(self) -> Recording | None:
        if not self.record:
            return None
        if isinstance(self.record, bool):
            return Recording(limit=EVENTS_MAX)
        return Recording(kinds=self.record, limit=MESSAGES_MAX)

    def configure(self, fields: Mapping[str, Any]) -> None:
        self.world = read_world(fields)

    def find_unavailable(self, options: Mapping[str, Any]) -> Mapping[str, str]:
        return {"memory limit": "the simulation does not track memory use"}

    def streams(self) -> Streams:
        return self._current_loop().streams

    def recording(self) -> Recording:
        """The events of the most recent loop; raises ValueError unless `record` is set."""
        recording = self._current_loop().recording
        if recording is None:
            raise ValueError("This environment does not record; create it with record=True.")
        return recording

    def note(self, op: Op) -> None:
        loop = self._current_loop()
        loop.trace.add_bytes(msgspec.json.encode(op))
        if loop.recording is not None:
            text = f"{op.process} {op.type} {op.f} {op.key} {op.value} {op.error or ''}"
            loop.note("client", "control", text.rstrip())

    def _current_loop(self) -> SimLoop:
        if self._loop is None:
            raise ValueError("There is no loop yet; call new_event_loop() first.")
        return self._loop

    def now_ns(self) -> int:
        """Virtual time of the most recent loop; 0 before the first."""
        return 0 if self._loop is None else self._loop.virtual_ns

    def digest(self) -> str:
        return "" if self._loop is None else self._loop.trace.digest()

    @asynccontextmanager
    async def cluster(
        self, system: Deployment, nodes: Sequence[str], options: Mapping[str, Any], run_id: str
    ) -> AsyncIterator[Cluster]:
        """Run the system's program on simulated hosts.

        Raises:
            InfrastructureError: The system cannot be simulated, or the running loop is not this environment's.
        """
        if not isinstance(system, Simulated):
            raise InfrastructureError(
                f"The system {system.name!r} cannot be simulated: it has no `program` that runs on an event loop. "
                "Choose another environment with --on."
            )
        loop = asyncio.get_running_loop()
        if not isinstance(loop, SimLoop) or loop is not self._loop:
            raise InfrastructureError("A simulated cluster must run on the loop from new_event_loop().")
        cluster = SimCluster(loop, system, nodes, options)
        cluster.start()
        try:
            yield cluster
        finally:
            cluster.remove()
