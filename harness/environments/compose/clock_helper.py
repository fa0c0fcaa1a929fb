"""A container of ours that sets the clocks of the processes in one of the user's containers.

It shares that container's process namespace, and so ends with it. It has no network.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from docker import DockerClient

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.containers import HELPER_CPU_SHARES, run_labels
from splitbrain.harness.environments.docker.engine import ENGINE_ERRORS, format_error
from splitbrain.harness.environments.docker.remotes import JsonLines
from splitbrain.harness.environments.linux.node_image import CLOCKS

EXIT_S: Final = 10


class ClockHelper:
    """Runs `process_clocks.py serve`. Its methods block, and raise `InfrastructureError` if it has ended."""

    def __init__(self, client: DockerClient, container: str, image: str, run_id: str) -> None:
        self._api = api = client.api
        config = api.create_host_config(
            pid_mode=f"container:{container}",
            network_mode="none",
            cap_add=["SYS_PTRACE"],
            cpu_shares=HELPER_CPU_SHARES,
            auto_remove=True,
        )
        try:
            self._id = api.create_container(
                image, entrypoint=[*CLOCKS, "serve"], stdin_open=True, labels=run_labels(run_id), host_config=config
            )["Id"]
            self._attached: Any = api.attach_socket(self._id, {"stdin": 1, "stdout": 1, "stderr": 1, "stream": 1})
            api.start(self._id)  # if this fails, the engine removes it
        except ENGINE_ERRORS as error:
            raise InfrastructureError(f"The helper for clock skew did not start: {format_error(error)}.") from error
        self._connection = getattr(self._attached, "_sock", self._attached)
        self._lines = JsonLines(self._connection, "The helper for clock skew")

    def read_offset_ns(self) -> int:
        """Measure how far the wall clock of the processes is ahead."""
        return int(self._lines.call(["show", "wall"]))

    def set_offset_ns(self, offset_ns: int) -> None:
        """Shift the wall clock of all current and future processes."""
        self._lines.call(["offset", str(offset_ns)])

    def close(self) -> None:
        """Close the helper's input, so that it resets the clock and exits."""
        self._connection.close()
        self._attached.close()
        with suppress(*ENGINE_ERRORS):  # it is gone already
            self._api.wait(self._id, timeout=EXIT_S)
