"""A container as root on the engine's machine sees it: its pid and its control groups. All calls block.

Limits: the engine must run on this machine, and its processes must be visible here (`Host.is_here`).
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from splitbrain.harness.base import commands
from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.engine import find_machine
from splitbrain.harness.environments.docker.owner import PROC

TIMEOUT_S: Final = 20.0
CGROUPS: Final = Path("/sys/fs/cgroup")
PROGRAMS: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
IN_CONTAINER: Final = {"PATH": PROGRAMS, "LC_ALL": "C"}


@dataclass(frozen=True)
class Host:
    """This machine's view of one node's container."""

    node: str
    container: str
    pid: int

    def cgroup(self, controller: str) -> Path:
        """The folder of the container's control group. `controller` matters only with cgroup v1.

        Raises:
            InfrastructureError: The container has no such group.
        """
        for line in self._groups():
            number, controllers, path = line.split(":", 2)
            if number == "0" and (CGROUPS / "cgroup.controllers").exists():
                return CGROUPS / path.lstrip("/")
            if controller in controllers.split(","):
                return CGROUPS / controller / path.lstrip("/")
        raise InfrastructureError(f"{self.node}: its container has no control group of {controller}.")

    def cgroups(self) -> list[Path]:
        """The folders of all control groups that a process must join to share the container's limits."""
        if (CGROUPS / "cgroup.controllers").exists():
            return [self.cgroup("")]
        folders = []
        for line in self._groups():
            _, controllers, path = line.split(":", 2)
            folder = CGROUPS / (controllers.removeprefix("name=") or "unified") / path.lstrip("/")
            if folder.is_dir():
                folders.append(folder)
        return folders

    def is_here(self) -> bool:
        """Whether `pid` belongs to this container on this machine."""
        return any(self.container in line for line in self._groups())

    def _groups(self) -> list[str]:
        try:
            return (PROC / str(self.pid) / "cgroup").read_text().splitlines()
        except OSError:
            return []


def why_not() -> str | None:
    """Why this process cannot act on containers from outside; None if it can."""
    machine = find_machine()
    if machine is not None and not machine.is_here:
        return "the harness is not root on the engine's machine; run it as root there, with a rootful engine"
    return None if os.geteuid() == 0 else "the harness is not root on the engine's machine; run it as root there"


def command(node: str, arguments: Sequence[str]) -> str:
    """Run a program on this machine and return its output; a failure raises InfrastructureError that names the node."""
    try:
        return commands.check(arguments, timeout_s=TIMEOUT_S, environment=IN_CONTAINER)
    except InfrastructureError as error:
        raise InfrastructureError(f"{node}: {error}") from error
