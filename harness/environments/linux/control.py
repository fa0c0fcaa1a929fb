"""Runs commands on nodes by name, and distinguishes a dead node from a slow one.

When a node does not respond, its environment supplies the reason. "exit code 137, out of memory" is more useful than
"no route to host", and is available seconds earlier.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from concurrent.futures import Executor
from functools import partial
from typing import Final, Protocol, TypeVar

from splitbrain.base.clock import monotonic_ns
from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments.completed_command import CompletedCommand, shorten

T = TypeVar("T")
GRACE_S: Final = 1.0
ATTEMPTS: Final = 5
RETRY_WINDOW_S: Final = 10.0
"""Time limit for starting a third or later attempt."""
WhyEnded = Callable[[str], Awaitable[str | None]]
"""Given a node, returns why its container is not running; None if it is."""


class Remote(Protocol):
    """A way to run commands on one node, such as `harness.environments.ssh_connection.SshConnection`."""

    async def run(self, arguments: Sequence[str], *, timeout_s: float = 10.0, stdin: bytes = b"") -> CompletedCommand:
        """Run a command, and return its result even if it failed.

        Args:
            arguments: The program and its arguments. No shell interprets them.
            timeout_s: Seconds after which RemoteError is raised.
        """

    async def check(self, arguments: Sequence[str], *, timeout_s: float = 10.0, stdin: bytes = b"") -> str:
        """Like `run`, but return stdout, and raise RemoteError if the exit status is not 0."""

    def is_connected(self) -> bool:
        """Whether there is a connection now."""

    def close(self) -> None:
        """Close the connection permanently."""


class ThreadedRemote:
    """Implements `Remote` with a blocking function of (arguments, stdin, timeout in seconds)."""

    def __init__(
        self, node: str, call: Callable[[Sequence[str], bytes, float], CompletedCommand], threads: Executor
    ) -> None:
        self._node = node
        self._call = call
        self._threads = threads

    async def run(self, arguments: Sequence[str], *, timeout_s: float = 10.0, stdin: bytes = b"") -> CompletedCommand:
        work = partial(self._call, list(arguments), stdin, timeout_s)
        try:
            async with asyncio.timeout(timeout_s + GRACE_S):
                return await asyncio.get_running_loop().run_in_executor(self._threads, work)
        except TimeoutError as error:
            raise RemoteError(self._node, shorten(shlex.join(arguments)), None) from error

    async def check(self, arguments: Sequence[str], *, timeout_s: float = 10.0, stdin: bytes = b"") -> str:
        result = await self.run(arguments, timeout_s=timeout_s, stdin=stdin)
        if result.status != 0:
            raise RemoteError(self._node, shorten(shlex.join(arguments)), result.status, result.errors or result.output)
        return result.output

    def is_connected(self) -> bool:
        """Always true, because there is no connection to lose."""
        return True

    def close(self) -> None:
        """Does nothing."""


class Control:
    """The connections to all nodes of one cluster.

    Attributes:
        nodes: The node names, in the plan's order.
        addresses: The IP address of each node.
    """

    def __init__(
        self, connections: Mapping[str, Remote], addresses: Mapping[str, str], why_ended: WhyEnded | None = None
    ) -> None:
        self._connections = dict(connections)
        self._why_ended = why_ended
        self.nodes = tuple(connections)
        self.addresses = dict(addresses)

    async def run(
        self, node: str, arguments: Sequence[str], *, stdin: bytes = b"", repeatable: bool = False
    ) -> CompletedCommand:
        """Run a command, and return its result even if it failed.

        Args:
            repeatable: Whether it is idempotent, so that it can be retried after a lost connection.

        Raises:
            RemoteError: The node did not respond in time.
            InfrastructureError: The node's container is not running.
        """
        return await self._call_with_retries(node, lambda remote: remote.run(arguments, stdin=stdin), repeatable)

    async def check(self, node: str, arguments: Sequence[str], *, stdin: bytes = b"", repeatable: bool = False) -> str:
        """Like `run`, but return stdout, and raise RemoteError if the exit status is not 0."""
        return await self._call_with_retries(node, lambda remote: remote.check(arguments, stdin=stdin), repeatable)

    async def on_nodes(self, nodes: Iterable[str], command: Callable[[str], Awaitable[object]]) -> None:
        """Call `command` for all nodes concurrently. The first error is raised after all calls have finished."""
        results = await asyncio.gather(*(command(node) for node in nodes), return_exceptions=True)
        for result in results:
            if isinstance(result, BaseException):
                raise result

    def close(self) -> None:
        """Close every connection; idempotent."""
        for connection in self._connections.values():
            connection.close()

    async def _call_with_retries(self, node: str, call: Callable[[Remote], Awaitable[T]], repeatable: bool) -> T:
        remote = self._connections[node]
        if not remote.is_connected():
            await self._require_running(node, None)
        attempts = 1
        deadline_ns = monotonic_ns() + int(RETRY_WINDOW_S * 1e9)
        while True:
            try:
                return await call(remote)
            except RemoteError as error:
                if error.status is not None:  # the command ran and failed
                    raise
                await self._require_running(node, error)
                is_late = attempts > 1 and monotonic_ns() > deadline_ns
                if not repeatable or attempts == ATTEMPTS or is_late:
                    raise
            attempts += 1

    async def _require_running(self, node: str, cause: RemoteError | None) -> None:
        if self._why_ended is None:
            return
        ended = await self._why_ended(node)
        if ended is not None:
            raise InfrastructureError(f"{node}: its container is no longer running ({ended}).") from cause
