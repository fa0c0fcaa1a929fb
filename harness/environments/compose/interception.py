"""Runs `dependency_proxy.py` in a helper container."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from docker import DockerClient
from docker.utils.socket import STDOUT, frames_iter

from splitbrain.base import clock
from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.compose import dependency_proxy
from splitbrain.harness.environments.docker.engine import ENGINE_ERRORS, TIMEOUT_S, format_error
from splitbrain.harness.environments.docker.remotes import start_exec
from splitbrain.harness.environments.linux.node_image import CHAIN, PYTHON
from splitbrain.harness.faults import connections

LOADER: Final = """
import sys, types
name, library, program = sys.argv[1:4]
sys.modules[name] = types.ModuleType(name)
exec(library, vars(sys.modules[name]))
exec(program)
"""
"""Runs a program that imports one module of ours. Both are given as text."""


class ProxyProcess:
    """The proxy in front of one node. Its methods block."""

    def __init__(self, client: DockerClient, node: str, helper: str) -> None:
        self._node = node
        self._cleanup = ExitStack()
        sources = [Path(str(module.__file__)).read_text(encoding="utf-8") for module in (connections, dependency_proxy)]
        command = [*PYTHON, "-c", LOADER, connections.__name__, *sources, CHAIN]
        try:
            _, self._connection = self._cleanup.enter_context(start_exec(client, helper, command, TIMEOUT_S))
        except ENGINE_ERRORS as error:
            raise InfrastructureError(f"{node}: its proxy did not start: {format_error(error)}.") from error
        self._frames: Iterator[tuple[int, bytes]] = frames_iter(self._connection, tty=False)  # type: ignore[no-untyped-call]  # the SDK has no types

    def call(self, request: Mapping[str, Any]) -> Any:
        """Send a line, and return the proxy's response. Raises `InfrastructureError` if it has ended."""
        output = errors = b""
        try:
            self._connection.sendall(f"{json.dumps(request)}\n".encode())
            for stream, data in self._frames:
                if stream != STDOUT:
                    errors += data
                elif (output := output + data).endswith(b"\n"):
                    return json.loads(output)
        except (OSError, *ENGINE_ERRORS) as error:
            errors = format_error(error).encode()
        lines = errors.decode(errors="replace").strip().splitlines() or ["its container has stopped"]
        raise InfrastructureError(f"{self._node}: its proxy has ended: {lines[-1]}")

    def heal(self) -> tuple[int, list[connections.Exchange]]:
        """End the fault, and return what it has done."""
        count, exchanges = self.call({})
        now_s = clock.monotonic_ns() / 1e9
        return count, [connections.Exchange(now_s + offset_s, *rest) for offset_s, *rest in exchanges]

    def close(self) -> None:
        """Close its input. It then removes its rules, and exits."""
        self._cleanup.close()
