"""Forwards the TCP ports of a container to this machine's loopback, using only the engine's API.

    with open_tunnel(client, "n1", container, "172.18.0.2", Forwarding("127.8.15.1", {22: 20022})):
        ...  # 127.8.15.1:20022 is the container's 172.18.0.2:22

The other end is `relay.py`, which runs in the container as an exec. All connections share its stdin and stdout.

A port listens here only while it does in the container. So a dead server rejects connections, and its client records
`fail`, as with a route. This end learns of a closed port after `relay.POLL_S` plus the engine's latency. A client
that connects meanwhile is accepted and then reset, as if it had come just before the server died.

Limitations: no UDP. A paused server accepts any number of connections, not only as many as its backlog holds.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import socket
import struct
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from docker import DockerClient

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.docker import relay
from splitbrain.harness.environments.docker.engine import ENGINE_ERRORS, TIMEOUT_S, format_error
from splitbrain.harness.environments.docker.loopback import SHARED_HOST
from splitbrain.harness.environments.docker.relay import FrameKind, Relay
from splitbrain.harness.environments.docker.remotes import start_exec
from splitbrain.harness.environments.linux.node_image import PYTHON

ENGINE_HEADER: Final = struct.Struct("!BxxxI")
"""The engine puts this before each piece of an exec's output: 1 for stdout or 2 for stderr, and the length."""
STDOUT: Final = 1
CHUNK_BYTES: Final = 1 << 18
ERROR_BYTES_MAX: Final = 1000


@dataclass(frozen=True)
class Forwarding:
    """Where the ports of a container are on this machine.

    Attributes:
        host: A loopback address.
        ports: The only container ports that are forwarded, with their numbers here. The tunnel fails if one is taken.
    """

    host: str
    ports: Mapping[int, int]

    def with_same_numbers(self, ports: Iterable[int]) -> Forwarding:
        """Also forward these ports, under their own numbers. That is impossible if all nodes share one address."""
        if self.host == SHARED_HOST:
            return self
        return Forwarding(self.host, {**{port: port for port in ports}, **self.ports})


@contextmanager
def open_tunnel(
    client: DockerClient, node: str, container: str, target: str, forwarding: Forwarding
) -> Iterator[Tunnel]:
    """Open a tunnel for the block. Blocks until the container has reported which ports are open.

    Args:
        node: The node's name, for messages.
        container: The id of a container of our image.
        target: The address at which the servers listen, as seen in the container.

    Raises:
        InfrastructureError: The tunnel could not be opened.
    """
    command = [*PYTHON, "-c", Path(relay.__file__).read_text(encoding="utf-8"), target]
    with (
        start_exec(client, container, command, TIMEOUT_S) as (_, connection),
        Tunnel(node, connection, forwarding) as tunnel,
    ):
        yield tunnel


class Tunnel:
    """This machine's end of a tunnel, as a context manager. It has its own thread, since clients may block the run's.

    Args:
        connection: The connection to `relay.py`, as `start_exec` yields it.

    Attributes:
        failure: Why the tunnel has ended early, as a sentence; "" while it works.
    """

    def __init__(self, node: str, connection: Any, forwarding: Forwarding) -> None:
        self.failure = ""
        self._node = node
        self._connection = connection
        self._forwarding = forwarding
        self._relay = Relay(self._write)
        self._connection_numbers = itertools.count(1)
        self._listeners: dict[int, socket.socket] = {}
        self._received = bytearray()
        self._errors = b""
        self._has_responded = threading.Event()
        self._loop = asyncio.new_event_loop()
        self._frames = asyncio.StreamReader(loop=self._loop)
        self._thread = threading.Thread(target=self._run, name=f"tunnel-{node}", daemon=True)

    def __enter__(self) -> Tunnel:
        self._thread.start()
        if not self._has_responded.wait(TIMEOUT_S):
            self._loop.call_soon_threadsafe(self._fail, f"no response within {TIMEOUT_S} s")
            self._thread.join()
        if self.failure:
            self.__exit__()
            raise InfrastructureError(self.failure)
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._frames.set_exception, EOFError())
        self._thread.join()
        self._loop.close()

    # ── on the tunnel's thread ───────────────────────────────────────────────────────────────────────────────────────

    def _run(self) -> None:
        try:
            self._loop.run_until_complete(self._serve())
        finally:
            self._has_responded.set()

    async def _serve(self) -> None:
        descriptor = self._connection.fileno()
        self._loop.add_reader(descriptor, self._read)
        self._relay.send(FrameKind.HELLO)
        try:
            while True:
                frame = await self._relay.receive(self._frames)  # the node sends us only PORTS frames
                self._listen_at(set(json.loads(frame.payload)))
                self._has_responded.set()
        except EOFError:
            pass
        except (OSError, ValueError) as error:
            self._fail(format_error(error))
        finally:
            self._loop.remove_reader(descriptor)
            self._listen_at(set())
            await self._relay.reset_all()

    def _fail(self, reason: str) -> None:
        self.failure = self.failure or f"{self._node}: the tunnel to it has failed: {reason}."
        self._frames.set_exception(EOFError())

    def _write(self, frame: bytes) -> None:
        if self.failure:
            return
        try:
            self._connection.sendall(frame)
        except (OSError, *ENGINE_ERRORS) as error:
            self._fail(format_error(error))

    def _read(self) -> None:
        """Read the engine's output, and separate the relay's frames from its error messages."""
        try:
            data = self._connection.recv(CHUNK_BYTES)
        except (OSError, *ENGINE_ERRORS) as error:
            self._fail(format_error(error))
            return
        if not data:
            lines = self._errors.decode(errors="replace").strip().splitlines()
            reason = lines[-1] if lines else "the engine has closed it"
            self._fail(reason)
        self._received += data
        while len(self._received) >= ENGINE_HEADER.size:
            stream, length = ENGINE_HEADER.unpack_from(self._received)
            end = ENGINE_HEADER.size + length
            if len(self._received) < end:
                break
            piece = bytes(self._received[ENGINE_HEADER.size : end])
            del self._received[:end]
            if stream == STDOUT:
                self._frames.feed_data(piece)
            else:
                self._errors = (self._errors + piece)[-ERROR_BYTES_MAX:]

    def _listen_at(self, open_ports: set[int]) -> None:
        """Listen for each open container port that is forwarded, and close all other listeners."""
        for port in self._listeners.keys() - open_ports:
            listener = self._listeners.pop(port)
            self._loop.remove_reader(listener)
            listener.close()
        for port in open_ports - self._listeners.keys():
            if port in self._forwarding.ports:
                self._listen(port, self._forwarding.ports[port])

    def _listen(self, port: int, port_here: int) -> None:
        listener = socket.create_server((self._forwarding.host, port_here), backlog=socket.SOMAXCONN)
        listener.setblocking(False)
        self._listeners[port] = listener
        self._loop.add_reader(listener, self._accept, listener, port)

    def _accept(self, listener: socket.socket, port: int) -> None:
        try:
            accepted, _ = listener.accept()
        except (BlockingIOError, ConnectionError):  # the client has given up
            return
        except OSError as error:  # such as too many open files, which must not count as a server failure
            self._fail(format_error(error))
            return
        with suppress(OSError):
            accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        number = next(self._connection_numbers)
        self._relay.send(FrameKind.OPEN, number, str(port).encode())
        self._relay.add(number, sock=accepted)
