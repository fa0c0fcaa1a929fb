"""Disk faults that `docker` and `local` share: those that intercept the server's system calls, and torn writes.

`strace` fails, skips or holds the calls (`node_image/sync_faults.py`), and the evidence is a call of the server
itself. A process can have only one tracer. So where the crash-point tracer runs, that one holds or delays the calls,
and the other faults are rejected.
"""

from __future__ import annotations

import asyncio
import json
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, TypeVar

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.linux.node_image.sync_faults import HOLD_S, INJECTIONS, POLL_S
from splitbrain.harness.environments.linux.volume import Volume
from splitbrain.harness.environments.supervised import SupervisedNode
from splitbrain.harness.environments.traced_files import CallTracer
from splitbrain.interfaces.protocols import DiskRepair, PowerLoss

Result = TypeVar("Result")
TRACED_FAULTS: Final = frozenset(INJECTIONS) - {"slow"}
ONE_TRACER: Final = "a process can have only one tracer; omit crash points and watch_files"


class TracedDisks(ABC):
    """Implements `BreaksDisks`, `OutlastsCrashes` and `TearsWrites` of `splitbrain.interfaces.protocols`.

    Args:
        volumes: The dedicated disks, by node; empty if they have none.
        call_tracer: Reaches the crash-point tracer; None if the servers run without it.
    """

    encounter = "system calls affected: {}"
    no_encounter = "no server made enough such calls during the fault"
    traced_faults = TRACED_FAULTS
    lasting_failures: frozenset[str] = frozenset()

    def __init__(
        self, nodes: Mapping[str, SupervisedNode], volumes: Mapping[str, Volume], call_tracer: CallTracer | None
    ) -> None:
        self._servers = nodes
        self._volumes = volumes
        self._call_tracer = call_tracer
        self._active_faults: dict[str, str] = {}

    def watch_names(self) -> None:
        for volume in self._volumes.values():
            volume.watch_names()

    async def hold_at_sync(self, node: str) -> None:
        if self._active_faults.get(node) in self.lasting_failures:
            return  # with slow syncs, a server that writes is nearly always waiting for one
        if node in self._active_faults:  # else a test write would sync what is about to be lost
            await self.repair_disk(node)
        if await self._servers[node].state() in ("paused", "stopped"):
            return
        with suppress(InfrastructureError):  # without strace, the power fails at an arbitrary time
            if self._call_tracer is not None:
                await self._hold_in_tracer(node, self._call_tracer)
            else:
                await self._trace(node, "hold")

    async def power_off(self, node: str) -> int:
        volume = await self._kill_for_power_loss(node)
        return await self._run_blocking(volume.lose_power)

    async def power_off_tearing(self, node: str, seed: int) -> PowerLoss:
        volume = await self._kill_for_power_loss(node)
        return await self._run_blocking(lambda: volume.lose_power_tearing(seed))

    async def break_disk(self, node: str, kind: str, nth: int = 1) -> str:
        if kind not in self.traced_faults:
            raise InfrastructureError(f"{node}: its disk cannot be made {kind} here.")
        if node in self._active_faults:
            await self.repair_disk(node)
        self._active_faults[node] = kind
        return await self._trace(node, f"{kind}:{nth}")

    async def repair_disk(self, node: str) -> DiskRepair:
        self._active_faults.pop(node, None)
        return DiskRepair(f"{await self._run_sync_faults(node, 'off')} system calls were affected")

    async def count_encounters(self, nodes: Sequence[str]) -> int | None:
        """The number of changed calls on these nodes; None if no fault that changes calls is active."""
        traced = [node for node in nodes if self._active_faults.get(node) in self.traced_faults]
        if not traced:
            return None
        return sum(map(int, await asyncio.gather(*(self._run_sync_faults(node, "count") for node in traced))))

    async def corrupt(self, node: str, path: str, kind: str, amount: int, seed: int) -> str:
        assert kind in ("truncate", "bitflip"), kind
        damage: Mapping[str, Any] = json.loads(await self._run_disk_tool(node, kind, path, str(amount), str(seed)))
        if not damage:
            raise InfrastructureError(f"{node}: no file in its data directory matches {path!r}, so none was damaged.")
        offsets = ", ".join(map(str, damage["places"]))
        if kind == "truncate":
            return f"{damage['file']}: truncated to {offsets} of {damage['size']} bytes"
        return f"{damage['file']}: one bit flipped at byte {offsets}"

    async def _hold_in_tracer(self, node: str, call_tracer: CallTracer) -> None:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + HOLD_S
        while not json.loads(await call_tracer(node, "hold", b"")) and loop.time() < deadline_s:  # noqa: ASYNC110 - polls a file
            await asyncio.sleep(POLL_S)

    async def _kill_for_power_loss(self, node: str) -> Volume:
        """Kill the server, and return its disk."""
        volume = self._get_volume(node)
        if node in self._active_faults and self._active_faults[node] not in self.lasting_failures:
            await self.repair_disk(node)
        await self._servers[node].power_off()
        return volume

    def _get_volume(self, node: str) -> Volume:
        if node not in self._volumes:
            raise InfrastructureError(f"{node}: it has no dedicated disk to inject faults into; use --disk loop.")
        return self._volumes[node]

    @abstractmethod
    async def _trace(self, node: str, verb: str) -> str:
        """Run a verb of `sync_faults.py` that takes the data directory and the server's processes."""

    @abstractmethod
    async def _run_sync_faults(self, node: str, *arguments: str) -> str:
        """Run `sync_faults.py` for a node, and return its line of output."""

    @abstractmethod
    async def _run_disk_tool(self, node: str, verb: str, *arguments: str) -> str:
        """Run a verb of `disk_tool.py` on a node's data directory, and return its output."""

    @abstractmethod
    async def _run_blocking(self, function: Callable[[], Result]) -> Result:
        """Call a function on a thread. It must have ended before the disks are removed."""
