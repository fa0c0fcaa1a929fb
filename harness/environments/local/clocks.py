"""Clock faults for the processes of this machine, by the same means as on Docker (`process_clocks.py`).

Each process of a server gets clock functions of its own. This machine's clock is never changed.
"""

from __future__ import annotations

import asyncio
import platform
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from splitbrain.harness.base import clock, commands
from splitbrain.harness.base.errors import InfrastructureError
from splitbrain.harness.environments.docker.node_image import FOLDER, process_clocks
from splitbrain.harness.environments.local.node import LocalNode


def why_no_clocks() -> str:
    """Why clock faults don't work on this machine, as "problem; remedy"; "" if they do."""
    if platform.machine() != "x86_64":
        return f"clock faults need x86-64, and this machine is {platform.machine()}; use --on sim"
    if commands.found("gcc") is None:
        return "there is no 'gcc' on this machine; install gcc"
    return ""


def compile_clock_functions(folder: Path) -> bytes:
    """Compile `vdso.c` in a folder, and return the code. Raises InfrastructureError if gcc fails."""
    code = folder / "vdso.bin"
    commands.check(["gcc", "@vdso.flags", "-o", str(code), "vdso.c"], folder=FOLDER, timeout_s=60.0)
    return code.read_bytes()


class LocalClocks:
    """Implements `Clocks` and `DriftsClocks` of `harness.interfaces.protocols`.

    Args:
        nodes: By name.
        code: From `compile_clock_functions`.
    """

    def __init__(self, nodes: Mapping[str, LocalNode], code: bytes) -> None:
        self._nodes = nodes
        self._code = code
        self._settings = {node: dict.fromkeys(process_clocks.NAMES, 0) for node in nodes}

    async def offset_ns(self, node: str) -> int:
        read = partial(process_clocks.offset_ns, self._settings[node], "wall", self._nodes[node].list_processes)
        try:
            return await asyncio.to_thread(read)
        except (process_clocks.ClockError, OSError) as error:
            raise InfrastructureError(f"{node}: the server's clock cannot be read: {error}.") from error

    async def set_offset_ns(self, node: str, offset_ns: int) -> None:
        await self._change(node, "offset", offset_ns)

    async def set_rate_ppm(self, node: str, ppm: int) -> None:
        await self._change(node, "rate", ppm)

    async def freeze_clock(self, node: str, on: bool) -> None:
        await self._change(node, "freeze", int(on))

    async def follow_new_processes(self) -> None:
        """Give a node's wrong clock to each process that starts there, until cancelled."""
        while True:
            await asyncio.sleep(process_clocks.LOOK_EVERY_S)
            for node in self._nodes:
                if process_clocks.is_wrong(self._settings[node]):
                    with suppress(InfrastructureError):  # reading the clock back shows it
                        await self._apply(node, to_new=True)

    async def _change(self, node: str, verb: str, value: int) -> None:
        settings = self._settings[node]
        self._settings[node] = process_clocks.changed(settings, verb, value, clock.wall_ns(), clock.monotonic_ns())
        await self._apply(node, to_new=False)

    async def _apply(self, name: str, *, to_new: bool) -> None:
        node = self._nodes[name]
        async with node.pausing:  # a process is stopped and continued while it gets the code
            try:
                for program in list(node.keepers):
                    await asyncio.to_thread(
                        process_clocks.apply,
                        self._settings[name],
                        self._code,
                        partial(node.list_processes, program),
                        to_new=to_new,
                        is_paused=program in node.paused,
                    )
            except (process_clocks.ClockError, OSError) as error:
                raise InfrastructureError(f"{name}: the server's clock cannot be set: {error}.") from error
