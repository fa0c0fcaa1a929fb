"""Sends a node's commands to its agent (`node_image/agent.py`), over one long-lived SSH channel."""

from __future__ import annotations

import base64
import contextlib
import itertools
import json
import shlex
import threading
from collections.abc import Iterator
from concurrent.futures import Executor
from queue import Empty, SimpleQueue
from typing import Final

import paramiko

from splitbrain.base.errors import RemoteError
from splitbrain.harness.environments.completed_command import OUTPUT_BYTES_MAX, CompletedCommand, shorten
from splitbrain.harness.environments.linux.node_image import AGENT
from splitbrain.harness.environments.ssh_connection import CHUNK_BYTES, Login, SshConnection, seconds_until

CONNECTION_ERRORS: Final = (paramiko.SSHException, OSError, EOFError)
SEND_S: Final = 30.0
"""How long a request may wait for an agent that does not read."""


class AgentConnection(SshConnection):
    """An `SshConnection` to one of our containers. It starts the agent on first use, and again if it has ended."""

    def __init__(self, node: str, login: Login, *, threads: Executor) -> None:
        super().__init__(node, login, threads=threads)
        self._agent: _Agent | None = None
        self._sending = threading.Lock()

    def _run(self, command: str, stdin: bytes, deadline_ns: int) -> CompletedCommand:
        try:
            with self._sending:
                if self._agent is None or self._agent.has_ended or not self.is_connected():
                    self._agent = _Agent(self._open_channel(command, deadline_ns))
                agent = self._agent
                response = agent.send(shlex.split(command), stdin)
            completed = response.get(timeout=seconds_until(deadline_ns))
        except Empty as error:
            agent.retire()  # it may hang. Opening another channel also detects a dead connection
            raise RemoteError(self.node, shorten(command), None) from error
        except CONNECTION_ERRORS as error:
            raise self._make_connection_lost_error(command) from error
        if completed is None:
            raise self._make_connection_lost_error(command)
        return completed


class _Agent:
    """One agent process, and the thread that reads its responses. Both end with the connection."""

    def __init__(self, channel: paramiko.Channel) -> None:
        self.has_ended = False
        self._channel = channel
        self._numbers = itertools.count()
        self._pending: dict[int, SimpleQueue[CompletedCommand | None]] = {}
        channel.settimeout(SEND_S)
        channel.exec_command(shlex.join([*AGENT, str(OUTPUT_BYTES_MAX)]))
        threading.Thread(target=self._read_responses, name="agent", daemon=True).start()

    def send(self, arguments: list[str], stdin: bytes) -> SimpleQueue[CompletedCommand | None]:
        """Start a command. The returned queue gets its result, or None if the agent ends first."""
        number = next(self._numbers)
        response = self._pending[number] = SimpleQueue()
        if self.has_ended:
            raise EOFError
        try:
            self._channel.sendall(json.dumps([number, arguments, base64.b64encode(stdin).decode()]).encode() + b"\n")
        except TimeoutError:
            self.retire()  # it has only a part of the line
            raise
        return response

    def retire(self) -> None:
        """Send it no more commands. It exits once those in progress have ended."""
        self.has_ended = True
        with contextlib.suppress(*CONNECTION_ERRORS):
            self._channel.shutdown_write()

    def _read_lines(self) -> Iterator[bytes]:
        rest = b""
        while True:
            try:
                chunk = self._channel.recv(CHUNK_BYTES)
            except TimeoutError:  # the channel's timeout is meant for sending
                continue
            if not chunk:
                return
            *lines, rest = (rest + chunk).split(b"\n")
            yield from lines

    def _read_responses(self) -> None:
        with contextlib.suppress(*CONNECTION_ERRORS, ValueError):
            for line in self._read_lines():
                number, *result = json.loads(line)
                self._pending.pop(number).put(CompletedCommand(*result))
        self.has_ended = True
        for response in list(self._pending.values()):
            response.put(None)
