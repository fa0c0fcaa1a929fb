"""Clock faults: sets and reads the clocks of the product's processes from our container.

`node_image/process_clocks.py` patches every current and future process of the server, including statically linked ones,
and reads the clocks back from them. The kernel's clock is never changed.
"""

from __future__ import annotations

from splitbrain.harness.environments.docker.control import Control
from splitbrain.harness.environments.docker.node_image import CLOCKS


class DockerClocks:
    """Implements `Clocks` and `DriftsClocks` of `harness.interfaces.protocols`."""

    def __init__(self, control: Control) -> None:
        self._control = control

    async def include_monotonic_clocks(self) -> None:
        """Make later clock faults affect the monotonic clocks, too."""
        await self._control.everywhere(self._control.nodes, lambda node: self._set(node, "monotonic", 1))

    async def offset_ns(self, node: str) -> int:
        return await self._read_offset(node, "wall")

    async def monotonic_offset_ns(self, node: str) -> int:
        """The node's monotonic clock minus the kernel's. Tests use it to see which clocks a fault moved."""
        return await self._read_offset(node, "monotonic")

    async def set_offset_ns(self, node: str, offset_ns: int) -> None:
        await self._set(node, "offset", offset_ns)

    async def set_rate_ppm(self, node: str, ppm: int) -> None:
        await self._set(node, "rate", ppm)

    async def freeze_clock(self, node: str, on: bool) -> None:
        await self._set(node, "freeze", int(on))

    async def _read_offset(self, node: str, clock: str) -> int:
        return int(await self._control.check(node, [*CLOCKS, "show", clock], repeatable=True))

    async def _set(self, node: str, what: str, value: int) -> None:
        await self._control.check(node, [*CLOCKS, what, str(value)])
