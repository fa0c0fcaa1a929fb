"""Clock faults for the processes of this machine, by the same two methods as on Docker (`clock_methods.py`).

Each process of a server gets its own clock functions. This machine's clock is never changed.
"""

from __future__ import annotations

import asyncio
import platform
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from splitbrain.base import clock, commands
from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.clock_methods import (
    describe_unreachable,
    find_unsupported_clocks,
    uses_faketime,
)
from splitbrain.harness.environments.linux.node_image import DIRECTORY, faketime_clocks, process_clocks
from splitbrain.harness.environments.local.node import LocalNode
from splitbrain.interfaces.system import Deployment

LIBFAKETIME_DIRECTORIES: Final = ("usr/lib*/faketime", "usr/lib/*/faketime", "usr/local/lib/faketime")
"""Where distributions and `make install` put it, as globs below the root."""


def find_unsupported_local_clocks(options: Mapping[str, Any], system: Deployment | None) -> dict[str, str]:
    """Return "problem; remedy" for "clocks" or for their "rates", if they cannot be changed on this machine."""
    reasons = {}
    if commands.find_program("gcc") is None:
        reasons = {"clocks": "there is no 'gcc' on this machine; install gcc"}
    elif uses_faketime(options, platform.machine()) and find_libfaketime() is None:
        reasons = {"clocks": "libfaketime is not on this machine; install libfaketime"}
    return reasons | find_unsupported_clocks(options, platform.machine(), system)


def find_libfaketime() -> Path | None:
    """The installed library; None if there is none."""
    for directory in LIBFAKETIME_DIRECTORIES:
        for library in Path("/").glob(f"{directory}/{faketime_clocks.LIBRARY}"):
            return library
    return None


def compile_clock_functions(directory: Path) -> bytes:
    """Compile `vdso.c` in a directory, and return the code. Raises InfrastructureError if gcc fails."""
    code = directory / "vdso.bin"
    commands.check(["gcc", "@vdso.flags", "-o", str(code), "vdso.c"], directory=DIRECTORY, timeout_s=60.0)
    return code.read_bytes()


class LocalClocks:
    """Implements `Clocks` and `DriftsClocks` of `splitbrain.interfaces.protocols`.

    Args:
        code: From `compile_clock_functions`.
    """

    def __init__(self, nodes: Mapping[str, LocalNode], code: bytes) -> None:
        self._nodes = nodes
        self._code = code
        self._settings = {node: dict.fromkeys(process_clocks.SETTING_NAMES, 0) for node in nodes}

    async def offset_ns(self, node: str) -> int:
        read = partial(process_clocks.measure_offset_ns, self._settings[node], "wall", self._nodes[node].list_processes)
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
        """Apply a node's clock skew to each process that starts there, until cancelled."""
        while True:
            await asyncio.sleep(process_clocks.POLL_S)
            for node in self._nodes:
                if process_clocks.is_wrong(self._settings[node]):
                    with suppress(InfrastructureError):  # a failure shows when the clock is read back
                        await self._apply(node, only_unpatched=True)

    async def _change(self, node: str, verb: str, value: int) -> None:
        settings = self._settings[node]
        self._settings[node] = process_clocks.change_settings(
            settings, verb, value, clock.wall_ns(), clock.monotonic_ns()
        )
        await self._apply(node, only_unpatched=False)

    async def _apply(self, name: str, *, only_unpatched: bool) -> None:
        node = self._nodes[name]
        async with node.pausing:  # a process is stopped and continued while it gets the code
            try:
                for program in list(node.supervisors):
                    await asyncio.to_thread(
                        process_clocks.apply,
                        self._settings[name],
                        self._code,
                        partial(node.list_processes, program),
                        only_unpatched=only_unpatched,
                        is_paused=program in node.paused,
                    )
            except (process_clocks.ClockError, OSError) as error:
                raise InfrastructureError(f"{name}: the server's clock cannot be set: {error}.") from error


class LocalFaketimeClocks:
    """Implements `Clocks` and `MayMissPrograms` of `splitbrain.interfaces.protocols`.

    Args:
        directory: The run's directory, which gets the compiled preload.c and each node's offset.
    """

    def __init__(self, nodes: Mapping[str, LocalNode], directory: Path) -> None:
        self._nodes = nodes
        self._directory = directory
        self._files = {node: directory / f"clock-{node}.offset" for node in nodes}

    def preload(self) -> None:
        """Make the programs load libfaketime from now on. Blocks. Raises InfrastructureError if gcc fails."""
        preload = self._directory / "preload.so"
        command = ["gcc", "-O2", "-shared", "-fPIC", "-pthread", "-o", str(preload), "preload.c", "-ldl", "-lrt"]
        commands.check(command, directory=DIRECTORY, timeout_s=60.0)
        preload.chmod(0o755)
        for name, node in self._nodes.items():
            faketime_clocks.write_offset(self._files[name], 0)
            node.clock_environment = faketime_clocks.build_environment(
                preload=str(preload),
                libfaketime=str(find_libfaketime()),
                file=str(self._files[name]),
            )

    async def why_missed(self, only: str = "") -> str:
        names = [only] if only else list(self._nodes)
        pids = []
        for name in names:
            pids += self._nodes[name].list_processes()
        try:
            reason = await asyncio.to_thread(faketime_clocks.why_unreachable, pids)
        except OSError as error:
            raise InfrastructureError(f"The servers' processes cannot be examined: {error}.") from error
        return describe_unreachable(reason)

    async def offset_ns(self, node: str) -> int:
        local_node = self._nodes[node]
        pids = []
        for program in local_node.supervisors.keys() - local_node.paused:  # a paused one cannot respond
            pids += local_node.list_processes(program)
        try:
            return await asyncio.to_thread(faketime_clocks.measure_offset_ns, self._files[node], pids)
        except (faketime_clocks.FaketimeError, OSError) as error:
            raise InfrastructureError(f"{node}: the server's clock cannot be read: {error}.") from error

    async def set_offset_ns(self, node: str, offset_ns: int) -> None:
        try:
            faketime_clocks.write_offset(self._files[node], offset_ns)
        except OSError as error:
            raise InfrastructureError(f"{node}: the server's clock cannot be set: {error}.") from error
