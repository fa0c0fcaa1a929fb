"""Runs `dependency_proxy.py` in a helper container."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Final

from docker import DockerClient

from splitbrain.base import clock
from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.compose import dependency_proxy
from splitbrain.harness.environments.docker.engine import ENGINE_ERRORS, TIMEOUT_S, format_error
from splitbrain.harness.environments.docker.remotes import JsonLines, start_exec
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
        self._cleanup = ExitStack()
        sources = [Path(str(module.__file__)).read_text(encoding="utf-8") for module in (connections, dependency_proxy)]
        command = [*PYTHON, "-c", LOADER, connections.__name__, *sources, CHAIN]
        try:
            _, connection = self._cleanup.enter_context(start_exec(client, helper, command, TIMEOUT_S))
        except ENGINE_ERRORS as error:
            raise InfrastructureError(f"{node}: its proxy did not start: {format_error(error)}.") from error
        self.call = JsonLines(connection, f"{node}: its proxy").call

    def heal(self) -> tuple[int, list[connections.Exchange]]:
        """End the fault, and return what it has done."""
        count, exchanges = self.call({})
        now_s = clock.monotonic_ns() / 1e9
        return count, [connections.Exchange(now_s + offset_s, *rest) for offset_s, *rest in exchanges]

    def close(self) -> None:
        """Close its input. It then removes its rules, and exits."""
        self._cleanup.close()
