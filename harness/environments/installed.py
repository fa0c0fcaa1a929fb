"""Shared by `local` and `ssh`, which use no image and run the executables that are installed on a machine."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from splitbrain.harness.environments.server import ServerCommand
from splitbrain.harness.environments.supervised import SupervisedNode
from splitbrain.interfaces.product_protocol import Start
from splitbrain.interfaces.system import Deployment


def expand_search_path(system: Deployment) -> list[str]:
    """The directories to search before PATH, with the system's version filled in."""
    return [directory.replace("{version}", system.version) for directory in system.search_path]


def build_command(system: Deployment, node: SupervisedNode, start: Start, argv: Sequence[str]) -> ServerCommand:
    """Describe a command for a supervisor on `node`, with the user, variables and working directory of `start`."""
    return ServerCommand(
        words=list(argv),
        environment=dict(start.environment),
        user=start.user,
        directory=start.working_directory or node.files,
        search_path=expand_search_path(system),
        stop_signal=start.stop_signal,
        may_detach=argv == start.command,
        boot_id=node.boot_id,
    )


def list_executables(starts: Iterable[Start]) -> list[str]:
    """The executables that these starts look up on the usual PATH. Others may be created by an earlier command."""
    names = []
    for start in starts:
        if "PATH" in start.environment:
            continue
        for command in (*start.before, start.command):
            executable = command[0]
            if "/" not in executable:
                names.append(executable)
    return names


def describe_missing(system: Deployment, executable: str, machine: str) -> str:
    """The error message for a machine on which one of a system's executables is missing."""
    if system.custom_build and executable == system.executables[0]:
        return f"{system.custom_build.describe_missing_server(system.name, executable)} on {machine}."
    return f"{system.name} needs `{executable}`, which is not installed on {machine}: install it there."
