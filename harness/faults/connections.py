"""Relays TCP connections, and disturbs their messages. It serves the clients' proxy and those in front of dependencies.

It knows no protocol. A *message* is what one read returns: a request if the client sent it, and else a response. A
connection that has lost a message never delivers another, because TCP leaves no gaps, and reorders nothing.

A container gets this file as text (`environments/compose/interception.py`), so it imports only the standard library.
"""

from __future__ import annotations

import asyncio
import re
import socket
import struct
from collections import Counter, deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from random import Random  # noqa: TID251 - its seed comes from the fault's stream
from typing import Final, Literal, NamedTuple

Direction = Literal["request", "answer"]
Action = Literal["drop request", "drop response", "delay", "reset", "truncate", "hold"]
MESSAGE_BYTES_MAX: Final = 256 * 1024
SEARCHED_BYTES: Final = 1024
SILENT_SHARE: Final = 0.25
"""The fraction of losses after which the connection stays silent. The others reset it, so that the client continues."""
FIRST_PROBABILITY: Final = 0.5
"""The probability of disturbing a type of request that was never disturbed. It then falls towards the fault's share."""
EXCHANGES_MAX: Final = 100
TCP_REPAIR: Final = 19
"""With this option, Linux closes a socket without sending anything. It needs CAP_NET_ADMIN."""
REDIS_COMMAND: Final = re.compile(rb"\*\d+\r\n\$\d+\r\n([A-Za-z.]{3,20})\r\n")
COMMAND: Final = re.compile(
    rb"\b(?:select|insert|update|delete|begin|commit|rollback|find|aggregate|get|set|put|post|patch)\b", re.IGNORECASE
)
"""Only such known words are reported. Any other part of a message may be a password, or another user's data."""


class Connection:
    """A client's connection to a server, in two halves.

    Attributes:
        node: The server's node in the clients' proxy; the client's node in the proxy of a dependency.
        is_broken: Whether it has lost a message. It then delivers nothing more, in either direction.
        awaits_response: Whether the latest message was a request.
        request: The start of the latest request.
        has_sent: Set whenever the client sends, or hangs up.
    """

    def __init__(self, node: str, to_client: asyncio.StreamWriter, to_server: asyncio.StreamWriter) -> None:
        self.node = node
        self.is_broken = False
        self.awaits_response = False
        self.request = b""
        self.has_sent = asyncio.Event()
        self._to_client = to_client
        self._to_server = to_server

    async def relay(self, from_client: asyncio.StreamReader, from_server: asyncio.StreamReader, hook: Hook) -> None:
        """Deliver the messages of both directions until they end."""
        try:
            await asyncio.gather(
                self._forward("request", from_client, self._to_server, hook),
                self._forward("answer", from_server, self._to_client, hook),
            )
        except asyncio.CancelledError:
            self.reset()
            raise
        self.close()

    def reset(self) -> None:
        """End the connection, so that the client and the server both get a TCP reset."""
        self.is_broken = True
        reset(self._to_client)
        reset(self._to_server)

    def forget(self) -> None:
        """End the connection without telling the client. Only its next packet, such as a keepalive, gets a reset."""
        with suppress(OSError):
            self._to_client.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
        self.reset()

    def close(self, last_bytes: bytes = b"") -> None:
        """End the connection normally, after sending these bytes to the client."""
        self.is_broken = True
        if last_bytes:
            self._to_client.write(last_bytes)
        self._to_client.close()
        self._to_server.close()

    async def _forward(
        self, direction: Direction, source: asyncio.StreamReader, sink: asyncio.StreamWriter, hook: Hook
    ) -> None:
        try:
            while True:
                message = await source.read(MESSAGE_BYTES_MAX)
                if direction == "request":
                    self.request = message[:SEARCHED_BYTES] or self.request
                    self.has_sent.set()
                if not message:
                    break
                await hook(self, direction, message)
                if not self.is_broken:
                    self.awaits_response = direction == "request"
                    sink.write(message)
                    await sink.drain()
            if self.is_broken:
                self.reset()
            else:
                sink.write_eof()
        except OSError:
            self.reset()


Hook = Callable[[Connection, Direction, bytes], Awaitable[None]]
"""Called before a message is delivered. It may wait, or break the connection."""


def reset(writer: asyncio.StreamWriter) -> None:
    """Close one half of a connection with a TCP reset."""
    if writer.is_closing():
        return
    zero_linger = struct.pack("ii", 1, 0)
    with suppress(OSError):
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, zero_linger)
    writer.transport.abort()


class Settings(NamedTuple):
    """What a fault does to messages.

    Attributes:
        share: The fraction of a frequent type of message that it affects.
        key_prefix: How the keys of the run begin, to recognize them in messages.
    """

    action: Action
    share: float
    delay_s_max: float
    seed: int
    key_prefix: str = ""


class Exchange(NamedTuple):
    """A message that was disturbed.

    Attributes:
        at_s: On the event loop's clock.
        node: As in `Connection`.
        key: The run's key that it or its request contains, with any word that is attached to it; "" if there is none.
        text: Such as "the response to SELECT was dropped".
    """

    at_s: float
    node: str
    key: str
    text: str


class Disturber:
    """Applies one fault to some messages. If it affected all, no client would get past its login.

    Args:
        disturbed: How often each type of request was disturbed so far. Rare types are preferred.

    Attributes:
        count: How many messages it has affected.
        exchanges: The latest of them.
    """

    def __init__(self, settings: Settings, disturbed: Counter[str]) -> None:
        self.count = 0
        self.exchanges: deque[Exchange] = deque(maxlen=EXCHANGES_MAX)
        self._settings = settings
        self._disturbed = disturbed
        self._random = Random(settings.seed)  # noqa: S311 (it makes no secret)
        self._key = re.compile(re.escape(settings.key_prefix.encode()) + rb"(\w{1,20})")
        self._is_healed = asyncio.Event()

    def heal(self) -> None:
        """Deliver the messages that it holds, and affect no more."""
        self._is_healed.set()

    async def on_message(
        self, connection: Connection, direction: Direction, message: bytes, *, is_certain: bool = False
    ) -> None:
        """A `Hook`. With `is_certain`, a message that suits the fault is not left to chance."""
        if self._is_healed.is_set() or connection.is_broken or not self._suits(connection, direction, message):
            return
        action = self._settings.action
        command = name_command(connection.request)
        request_type = f"{action} {connection.node} {direction} {command or len(connection.request).bit_length()}"
        probability = max(self._settings.share, FIRST_PROBABILITY / (1 + self._disturbed[request_type]) ** 2)
        if not is_certain and self._random.random() >= probability:
            return
        self._disturbed[request_type] += 1
        self.count += 1
        subject = command or "a request"
        if direction == "answer":
            subject = f"the response to {subject}"
        key = self._key.search(connection.request + message[:SEARCHED_BYTES]) if self._settings.key_prefix else None
        at_s = asyncio.get_running_loop().time()
        text = f"{subject} {await self._disturb(connection, message)}"
        self.exchanges.append(Exchange(at_s, connection.node, key[1].decode() if key else "", text))

    def _suits(self, connection: Connection, direction: Direction, message: bytes) -> bool:
        action = self._settings.action
        if action == "drop request":
            return direction == "request"
        if action == "truncate":
            return direction == "answer" and len(message) > 1
        if action in ("drop response", "hold"):
            return direction == "answer" and connection.awaits_response
        return True

    async def _disturb(self, connection: Connection, message: bytes) -> str:
        """Return what happened to the message."""
        action = self._settings.action
        if action == "delay":
            waited_s = await self._wait_for(asyncio.sleep(self._random.uniform(0, self._settings.delay_s_max)))
            return f"was delayed by {waited_s:.2f} s"
        if action == "hold":
            connection.has_sent.clear()
            request = connection.request
            waited_s = await self._wait_for(connection.has_sent.wait())
            until = "" if connection.request is request else ", until the next request on its connection"
            return f"was held for {waited_s:.2f} s{until}"
        if action == "truncate":
            length = self._random.randrange(1, len(message))
            connection.close(message[:length])
            return f"was truncated after {length} of {len(message)} bytes, and its connection closed"
        connection.is_broken = True
        if action != "reset" and self._random.random() < SILENT_SHARE:
            return "was dropped, and its connection stayed silent"
        connection.reset()
        return "was dropped, and its connection reset"

    async def _wait_for(self, event: Awaitable[object]) -> float:
        """Wait at most until the fault is healed. Returns the seconds."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        tasks = [asyncio.ensure_future(event), asyncio.ensure_future(self._is_healed.wait())]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
        return loop.time() - began_s


def name_command(request: bytes) -> str:
    r"""Return the command of a request; "" if it is not recognized, as with TLS.

    >>> name_command(b"*2\r\n$4\r\nauth\r\n$6\r\nsecret\r\n"), name_command(b"Q\0\0\0\x0bcommit\0")
    ('AUTH', 'COMMIT')
    """
    if first := REDIS_COMMAND.match(request):
        second = REDIS_COMMAND.match(request, first.end())  # only after a command without arguments, such as MULTI
        return b" ".join(each[1] for each in (first, second) if each).decode().upper()
    # In PostgreSQL's protocol, the length before a statement may look like a letter.
    match = COMMAND.match(request[5:]) or COMMAND.search(request)
    return match[0].decode().upper() if match else ""
