"""The event loop of the simulation: virtual time (`base_loop.py`), and sockets on a simulated network."""

from __future__ import annotations

from collections.abc import Callable, Container
from typing import Any, Final

from splitbrain.harness.environments.simulation.base_loop import BaseLoop
from splitbrain.harness.environments.simulation.network import Network
from splitbrain.harness.environments.simulation.process import Process
from splitbrain.harness.environments.simulation.rejections import reject
from splitbrain.harness.environments.simulation.world import World
from splitbrain.interfaces.recording import Recording
from splitbrain.randomness.streams import Streams

IGNORED_SERVER_OPTIONS: Final = frozenset({"backlog", "reuse_address", "reuse_port", "start_serving", "keep_alive"})
IGNORED_DATAGRAM_OPTIONS: Final = frozenset({"reuse_port", "family", "proto", "flags"})


class SimLoop(BaseLoop):
    """Implements `asyncio.AbstractEventLoop` deterministically.

    Attributes:
        network: Connects the hosts.
    """

    def __init__(self, streams: Streams, world: World | None = None, recording: Recording | None = None) -> None:
        super().__init__(streams, world, recording)
        self.network = Network(self, streams, self.world)

    # ── processes ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def block(self, process: Process) -> None:
        """Block a process as if in a system call. What it sends during the rest of this callback is held, too."""
        if not process.blocked and process.state != "dead":
            process.block()
            self.network.set_stalled(process.host, on=True)

    def release(self, process: Process) -> None:
        """Unblock a process."""
        if process.blocked:
            process.blocked = False
            self.network.set_stalled(process.host, on=False)
            self._wake(process)

    def end(self, process: Process, quietly: bool) -> None:
        if process.blocked:
            process.blocked = False
            self.network.set_stalled(process.host, on=False)
        super().end(process, quietly)

    # ── connections ───────────────────────────────────────────────────────────────────────────────────────────────────

    async def create_connection(
        self, protocol_factory: Callable[[], Any], host: Any = None, port: Any = None, **options: Any
    ) -> Any:
        _reject_options("create_connection", options)
        return await self.network.connect(protocol_factory, str(host or ""), int(port))

    async def create_server(
        self, protocol_factory: Callable[[], Any], host: Any = None, port: Any = None, **options: Any
    ) -> Any:
        _reject_options("create_server", options, IGNORED_SERVER_OPTIONS)
        return self.network.listen(protocol_factory, str(host or ""), int(port or 0))

    async def create_datagram_endpoint(
        self, protocol_factory: Callable[[], Any], local_addr: Any = None, remote_addr: Any = None, **options: Any
    ) -> Any:
        _reject_options("create_datagram_endpoint", options, IGNORED_DATAGRAM_OPTIONS)
        return self.network.bind(protocol_factory, local_addr, remote_addr)

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> list[Any]:
        return self.network.resolve(str(host or ""), int(port or 0))

    async def getnameinfo(self, sockaddr: Any, flags: int = 0) -> tuple[str, str]:
        return str(sockaddr[0]), str(sockaddr[1])


def _reject_options(call: str, options: dict[str, Any], ignored: Container[str] = ()) -> None:
    """Reject every option that is set, except the `ignored` ones, which make no difference in a simulation."""
    unsupported = [name for name, value in options.items() if name not in ignored and value not in (None, 0, False)]
    if unsupported:
        reject(f"loop.{call} with {', '.join(sorted(unsupported))}", "simulated links support only plain TCP and UDP")
