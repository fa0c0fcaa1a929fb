"""The nodes of one run: their addresses, fault interfaces and logs."""

from __future__ import annotations

import asyncio
import tarfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import IO

import docker.errors

from splitbrain.archive.store import MISSING_LOG
from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.bounded_log import LOG_BYTES_MAX
from splitbrain.harness.environments.docker.groups import DockerGroup
from splitbrain.harness.environments.docker.node import DockerNode
from splitbrain.harness.environments.supervised import SupervisedCluster
from splitbrain.interfaces.product_protocol import Image, Members
from splitbrain.interfaces.protocols import Net


class DockerCluster(SupervisedCluster[DockerNode]):
    """Containers, which this machine reaches directly or through tunnels (`access.py`)."""

    def __init__(
        self,
        nodes: Mapping[str, DockerNode],
        members: Members,
        image: Image,
        net: Net,
        read_logs: Callable[[str], IO[bytes]],
        groups: Sequence[DockerGroup],
    ) -> None:
        super().__init__(nodes, members, net=net, faulty_port=0)
        self.image = image
        self.upgrade_image: Image = image
        self.group_roles = {node: group.role for group in groups for node in group.nodes}
        self.nodes = tuple(node for node in nodes if node not in self.group_roles)
        self._read_logs = read_logs
        self._groups = groups

    async def wait_for_groups(self, timeout_s: float) -> None:
        for group in self._groups:
            await group.wait_ready(self.by_name, timeout_s)

    def install_upgrade(self, node: str) -> None:
        super().install_upgrade(node)
        self.by_name[node].use_image(self.upgrade_image)

    async def run_in_upgrade_image(self, command: Sequence[str]) -> str:
        first_node = self.by_name[self.nodes[0]]
        output = await first_node.try_command(self.upgrade_image.name, command, environment={})
        return output or ""

    def log_tail(self, node: str) -> str:
        return self.by_name[node].log_tail()

    async def collect_logs(self, directory: Path) -> None:
        """Write each node's logs to `directory/<node>/`, or the reason for a failure to `missing.txt` there."""
        await asyncio.gather(*(asyncio.to_thread(self._collect, node, directory / node) for node in self.all_nodes))

    def _collect(self, node: str, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        try:
            with self._read_logs(node) as packed:
                unpack_logs(packed, directory)
            self.by_name[node].write_logs(directory)
        except (InfrastructureError, OSError, tarfile.TarError, docker.errors.DockerException) as error:
            (directory / MISSING_LOG).write_text(f"The logs of {node} could not be read: {error}\n", encoding="utf-8")


def unpack_logs(packed: IO[bytes], directory: Path) -> None:
    """Extract the regular files of a tar by their base names, because paths from a node are not trusted."""
    with tarfile.open(fileobj=packed) as tar:
        for member in tar:
            name = PurePosixPath(member.name).name
            if not member.isfile() or name in ("", ".", ".."):
                continue
            content = tar.extractfile(member)
            if content is not None:
                content.seek(max(0, member.size - LOG_BYTES_MAX))  # keep only the end of a long log
                (directory / name).write_bytes(content.read())
