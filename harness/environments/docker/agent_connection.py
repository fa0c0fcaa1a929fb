"""Sends a node's commands to its agent (`node_image/agent.py`), over one long-lived SSH channel."""

from __future__ import annotations

import base64
import contextlib
import itertools
import json
import shlex
import threading
from concurrent.futures import Executor
from queue import Empty, SimpleQueue
from typing import Final

import paramiko

from splitbrain.base.errors import RemoteError
from splitbrain.harness.environments.completed_command import OUTPUT_BYTES_MAX, CompletedCommand, shorten
from splitbrain.harness.environments.linux.node_image import AGENT
from splitbrain.harness.environments.ssh_connection import CHUNK_BYTES, Login, SshConnection, seconds_until

CONNECTION_ERRORS: Final = (paramiko.SSHException, OSError, EOFError)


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
                response = self._agent.send(shlex.split(command), stdin)
            completed = response.get(timeout=seconds_until(deadline_ns))
        except Empty as error:
            self._agent = None  # it may hang. Opening another channel also detects a dead connection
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
        channel.exec_command(shlex.join([*AGENT, str(OUTPUT_BYTES_MAX)]))
        threading.Thread(target=self._read_responses, name="agent", daemon=True).start()

    def send(self, arguments: list[str], stdin: bytes) -> SimpleQueue[CompletedCommand | None]:
        """Start a command. The returned queue gets its result, or None if the agent ends first."""
        number = next(self._numbers)
        response = self._pending[number] = SimpleQueue()
        if self.has_ended:
            raise EOFError
        self._channel.sendall(json.dumps([number, arguments, base64.b64encode(stdin).decode()]).encode() + b"\n")
        return response

    def _read_responses(self) -> None:
        with contextlib.suppress(*CONNECTION_ERRORS, ValueError):  # the last line may be incomplete
            for line in self._channel.makefile("rb", CHUNK_BYTES):
                number, *result = json.loads(line)
                self._pending.pop(number).put(CompletedCommand(*result))
        self.has_ended = True
        for response in list(self._pending.values()):
            response.put(None)
