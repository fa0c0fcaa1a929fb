"""Acts on nodes from outside, as root on their machine: runs programs there, and finds a container's control groups.

All calls block.

Limitations: the engine must run on this machine, and its processes must be visible here (`ContainerOnHost.is_here`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from splitbrain.base import commands
from splitbrain.base.errors import InfrastructureError

TIMEOUT_S: Final = 20.0
PROC: Final = Path("/proc")
CGROUPS: Final = Path("/sys/fs/cgroup")
DEFAULT_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
MINIMAL_ENVIRONMENT: Final = {"PATH": DEFAULT_PATH, "LC_ALL": "C"}


@dataclass(frozen=True)
class ContainerOnHost:
    """This machine's view of a container: the name of its node, its id, and the pid of its first process."""

    node: str
    container: str
    pid: int

    def cgroup(self, controller: str) -> Path:
        """The directory of the container's control group. `controller` matters only with cgroup v1.

        Raises:
            InfrastructureError: The container has no such group.
        """
        for line in self._read_cgroup_lines():
            number, controllers, path = line.split(":", 2)
            if number == "0" and has_cgroup_v2():
                return CGROUPS / path.lstrip("/")
            if controller in controllers.split(","):
                return CGROUPS / controller / path.lstrip("/")
        raise InfrastructureError(f"{self.node}: its container has no control group of {controller}.")

    def cgroups(self) -> list[Path]:
        """The directories of all control groups that a process must join to share the container's limits."""
        if has_cgroup_v2():
            return [self.cgroup("")]
        directories = []
        for line in self._read_cgroup_lines():
            _, controllers, path = line.split(":", 2)
            hierarchy = controllers.removeprefix("name=") or "unified"
            directory = CGROUPS / hierarchy / path.lstrip("/")
            if directory.is_dir():
                directories.append(directory)
        return directories

    def is_here(self) -> bool:
        """Whether `pid` belongs to this container on this machine."""
        return any(self.container in line for line in self._read_cgroup_lines())

    def _read_cgroup_lines(self) -> list[str]:
        """Lines such as "4:memory:/docker/abc" (cgroup v1) or "0::/docker/abc" (v2); none if the process is gone."""
        try:
            return (PROC / str(self.pid) / "cgroup").read_text().splitlines()
        except OSError:
            return []


def has_cgroup_v2() -> bool:
    """Whether all controllers of this machine are in the unified hierarchy."""
    return (CGROUPS / "cgroup.controllers").exists()


def run_on_host(node: str, arguments: Sequence[str]) -> str:
    """Run a program on this machine and return its output; a failure raises InfrastructureError that names the node."""
    try:
        return commands.check(arguments, timeout_s=TIMEOUT_S, environment=MINIMAL_ENVIRONMENT)
    except InfrastructureError as error:
        raise InfrastructureError(f"{node}: {error}") from error
