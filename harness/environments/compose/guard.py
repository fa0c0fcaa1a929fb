"""A separate process that restores the user's containers when the run ends, even if the harness is killed.

    guard = start_guard(["3f2a…"])        # waits for the end of its stdin
    end_guard(guard)                      # closes it; after a SIGKILL, the kernel does

The guard resumes paused containers and starts stopped ones.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
from collections.abc import Sequence
from typing import Final

import docker.errors
from docker import DockerClient

from splitbrain.harness.base import clock
from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.engine import ENGINE_ERRORS, connect, format_error

RESTORE_S: Final = 45.0
STOP_S: Final = 5
"""How long the engine waits between SIGTERM and SIGKILL when it stops a container."""


def start_guard(containers: Sequence[str]) -> subprocess.Popen[bytes]:
    """Start the guard in its own session, so that signals for the harness do not reach it."""
    command = [sys.executable, "-P", "-m", __name__, *containers]  # -P: never import from the user's project
    return subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)  # noqa: S603 (our own program)


def end_guard(guard: subprocess.Popen[bytes]) -> None:
    """Tell the guard to restore the containers, and wait for it.

    Raises:
        InfrastructureError: A container could not be restored.
    """
    with contextlib.suppress(subprocess.TimeoutExpired):
        guard.communicate(b"done", timeout=RESTORE_S)
    if guard.returncode != 0:
        raise InfrastructureError("Not every container could be restored; see `docker compose ps --all`.")


def restore(client: DockerClient, containers: Sequence[str]) -> list[str]:
    """Resume or start each container, even if that fails for others. Returns the errors."""
    errors = []
    for container in containers:
        try:
            state = client.api.inspect_container(container)["State"]
            if state["Paused"]:
                client.api.unpause(container)
            elif not state["Running"]:
                client.api.start(container)
        except docker.errors.NotFound:
            continue  # the user removed it
        except ENGINE_ERRORS as error:
            errors.append(f"Cannot restore the container {container[:12]}: {format_error(error)}.")
    return errors


def main(containers: Sequence[str]) -> None:
    """Wait until the harness ends, and restore the containers."""
    was_killed = not sys.stdin.buffer.read()  # else `end_guard` has written "done"
    with connect() as client:
        if was_killed:
            # The engine finishes the harness's last request, so a container that runs now may be about to stop.
            for _ in range(2 * STOP_S):
                restore(client, containers)
                clock.sleep_s(1)
        errors = restore(client, containers)
    if errors:
        sys.exit(" ".join(errors))


if __name__ == "__main__":
    main(sys.argv[1:])
