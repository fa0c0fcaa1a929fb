"""Clock faults: sets and reads the clocks of the product's processes from our container.

`node_image/process_clocks.py` patches every current and future process of the server, including statically linked ones,
and reads the clocks back from them. `node_image/faketime_clocks.py` shifts clocks with libfaketime, which works on any
architecture (`clock_methods.py`). The kernel's clock is never changed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from splitbrain.harness.environments.clock_methods import describe_unreachable
from splitbrain.harness.environments.docker.node import DockerNode
from splitbrain.harness.environments.linux.control import Control
from splitbrain.harness.environments.linux.node_image import CLOCKS, FAKETIME_CLOCKS, TOOLS_DIRECTORY, faketime_clocks

OFFSET_FILE: Final = f"{TOOLS_DIRECTORY}/offset"


class DockerClocks:
    """Implements `Clocks` and `DriftsClocks` of `splitbrain.interfaces.protocols`."""

    def __init__(self, control: Control) -> None:
        self._control = control

    async def include_monotonic_clocks(self) -> None:
        """Make later clock faults affect the monotonic clocks, too."""
        await self._control.on_nodes(self._control.nodes, lambda node: self._set(node, "monotonic", 1))

    async def offset_ns(self, node: str) -> int:
        return int(await self._control.check(node, [*CLOCKS, "show", "wall"], repeatable=True))

    async def set_offset_ns(self, node: str, offset_ns: int) -> None:
        await self._set(node, "offset", offset_ns)

    async def set_rate_ppm(self, node: str, ppm: int) -> None:
        await self._set(node, "rate", ppm)

    async def freeze_clock(self, node: str, on: bool) -> None:
        await self._set(node, "freeze", int(on))

    async def _set(self, node: str, what: str, value: int) -> None:
        await self._control.check(node, [*CLOCKS, what, str(value)])


class DockerFaketimeClocks:
    """Implements `Clocks` and `MayMissPrograms` of `splitbrain.interfaces.protocols`."""

    def __init__(self, control: Control, nodes: Mapping[str, DockerNode]) -> None:
        self._control = control
        self._nodes = nodes
        self._is_preloaded = False

    async def preload(self, images: Iterable[str]) -> None:
        """Make the programs load libfaketime from now on, unless it would keep them from starting in one image."""
        await self._control.on_nodes(self._control.nodes, lambda node: self.set_offset_ns(node, 0))
        environment = faketime_clocks.build_environment(
            preload=f"{TOOLS_DIRECTORY}/preload.so",
            libfaketime=f"{TOOLS_DIRECTORY}/{faketime_clocks.LIBRARY}",
            file=OFFSET_FILE,
        )
        # Check in each image that a trivial program still starts with these variables.
        first_node, *_ = self._nodes.values()
        outputs = [await first_node.try_command(image, [f"{TOOLS_DIRECTORY}/true"], environment) for image in images]
        self._is_preloaded = None not in outputs
        if self._is_preloaded:
            for node in self._nodes.values():
                node.clock_environment = environment

    async def why_missed(self, only: str = "") -> str:
        if not self._is_preloaded:
            return describe_unreachable("its image has no C library that can load it, such as glibc 2.34")
        names = [only] if only else list(self._nodes)
        for name in names:
            pids = await self._nodes[name].list_processes()
            reason = await self._control.check(name, [*FAKETIME_CLOCKS, "check", *map(str, pids)], repeatable=True)
            if reason:
                return describe_unreachable(reason)
        return ""

    async def offset_ns(self, node: str) -> int:
        pids = []
        for program in self._nodes[node].programs:
            if await self._nodes[node].state(program) == "running":  # a paused one cannot respond
                pids += await self._nodes[node].list_processes(program)
        command = [*FAKETIME_CLOCKS, "show", OFFSET_FILE, *map(str, pids)]
        return int(await self._control.check(node, command, repeatable=True))

    async def set_offset_ns(self, node: str, offset_ns: int) -> None:
        await self._control.check(node, [*FAKETIME_CLOCKS, "offset", OFFSET_FILE, str(offset_ns)], repeatable=True)
