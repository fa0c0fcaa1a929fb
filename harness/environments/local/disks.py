"""Disk faults for the processes of this machine. Each node has a dedicated disk, as on Docker (`volume.py`)."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Final

from splitbrain.base.errors import RemoteError
from splitbrain.harness.environments import server
from splitbrain.harness.environments.linux.node_image import disk_tool, sync_faults
from splitbrain.harness.environments.linux.traced_disks import TRACED_FAULTS, Result, TracedDisks
from splitbrain.harness.environments.linux.volume import Volume, why_no_loop_device
from splitbrain.harness.environments.local.node import LocalNode
from splitbrain.harness.environments.local.threads import run_to_completion
from splitbrain.harness.environments.traced_files import CallTracer

ONLY_ON_DOCKER: Final = ("disk full", "disk read-only", "disk hung")
TOOL_S: Final = 30.0


def why_no_disks() -> str:
    """Why nodes cannot have dedicated disks, as "problem; remedy"; "" if they can."""
    if os.geteuid() != 0 or not server.has_other_users():
        return "only root can give each node a disk of its own; run as root"
    return why_no_loop_device()


class LocalDisks(TracedDisks):
    """Also implements `FindsUsedFiles` of `splitbrain.interfaces.protocols`.

    A slow disk delays each sync. The crash-point tracer does that where it runs, and else `sync_faults.py`.
    """

    traced_faults = TRACED_FAULTS | {"slow"}
    lasting_failures = frozenset({"slow"})

    def __init__(
        self, nodes: Mapping[str, LocalNode], volumes: Mapping[str, Volume], call_tracer: CallTracer | None
    ) -> None:
        super().__init__(nodes, volumes, call_tracer)
        self._nodes = nodes

    async def used_files(self, node: str) -> list[str]:
        local_node = self._nodes[node]
        pids = local_node.list_processes()
        return await asyncio.to_thread(disk_tool.find_used, Path(local_node.data), local_node.first_launch_ns, pids)

    async def _trace(self, node: str, verb: str) -> str:
        local_node = self._nodes[node]
        pids = local_node.list_processes()
        if self._active_faults.get(node) == "slow":
            if self._call_tracer is not None:
                self._delay_in_tracer(node, sync_faults.SLOW_S)
                return f"the tracer delays each sync by {sync_faults.SLOW_S:g} s"
            if local_node.machine is not None:  # strace follows it to every program that starts later
                pids.append(local_node.machine.fork_server.process.pid)
        data = os.path.realpath(local_node.data)  # noqa: ASYNC240 - it takes microseconds
        return await self._run_sync_faults(node, verb, data, *map(str, pids))

    def _delay_in_tracer(self, node: str, delay_s: float) -> str:
        """Returns how many syncs were delayed so far."""
        return self._nodes[node].call_tracer("delay", str(delay_s).encode())

    async def _run_sync_faults(self, node: str, *arguments: str) -> str:
        if self._call_tracer is not None:  # so the verb is "count" or "off", and the fault is "slow"
            return self._delay_in_tracer(node, sync_faults.SLOW_S if node in self._active_faults else 0)
        return await self._run_program(node, sync_faults, str(self._nodes[node].directory), *arguments)

    async def _run_disk_tool(self, node: str, verb: str, *arguments: str) -> str:
        return await self._run_program(node, disk_tool, verb, self._nodes[node].data, *arguments)

    async def _run_program(self, node: str, program: ModuleType, *arguments: str) -> str:
        argv = [str(program.__file__), *arguments]
        tool = self._get_volume(node).start_tool(argv)
        try:
            output = await self._run_blocking(partial(tool.finish, "", TOOL_S))
        except TimeoutError as error:
            raise RemoteError(node, " ".join(argv), None) from error
        if tool.process.returncode != 0:
            raise RemoteError(node, " ".join(argv), tool.process.returncode, output)
        return output.strip()

    async def _run_blocking(self, function: Callable[[], Result]) -> Result:
        return await run_to_completion(function)
