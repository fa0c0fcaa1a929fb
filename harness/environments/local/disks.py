"""Power failures for the processes of this machine. Each node has a disk of its own, as on Docker (`volume.py`)."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from splitbrain.harness.environments import server
from splitbrain.harness.environments.docker.node_image import disk_tool
from splitbrain.harness.environments.docker.volume import Volume, why_no_loop_device
from splitbrain.harness.environments.local.node import LocalNode

SIZE_BYTES: Final = 8 << 30
"""Only what is written takes up space. The size is generous, because nobody has asked for a small disk."""


def why_no_disks() -> str:
    """Why nodes cannot have disks of their own, as "problem; remedy"; "" if they can."""
    if os.geteuid() != 0 or not server.has_other_users():
        return "only root can give each node a disk of its own; run as root"
    return why_no_loop_device()


class LocalDisks:
    """Implements `Disks` and `FindsUsedFiles` of `harness.interfaces.protocols`."""

    def __init__(self, nodes: Mapping[str, LocalNode], volumes: Mapping[str, Volume]) -> None:
        self._nodes = nodes
        self._volumes = volumes

    async def power_off(self, node: str) -> int:
        await self._nodes[node].power_off()
        power_loss = asyncio.ensure_future(asyncio.to_thread(self._volumes[node].lose_power))
        try:
            return await asyncio.shield(power_loss)
        except asyncio.CancelledError:
            await asyncio.wait([power_loss])  # or it would mount the disk again after the clean-up
            raise

    async def used_files(self, node: str) -> list[str]:
        local_node = self._nodes[node]
        pids = local_node.list_processes()
        return await asyncio.to_thread(disk_tool.find_used, Path(local_node.data), local_node.first_launch_ns, pids)
