"""Commands on a node over SSH: one long-lived connection per node, used for containers and machines alike.

    login = RunKey(("10.0.0.2", 22), "root", key, host_key="ssh-ed25519 AAAA...")
    connection = SshConnection("n1", login, threads=pool)
    completed = await connection.run(["cat", "/proc/7/stat"], timeout_s=5.0)

Design:

- We open the socket ourselves, with TCP_NODELAY. paramiko's socket waits for delayed acknowledgements, which adds about
  40 ms to a command that otherwise takes a few (benchmarks/runs/docker_environment.py measures both).
- A command is a list of arguments, each of which is quoted. No shell text is built from data.
- Every command has a deadline, even where paramiko would wait forever. If it hangs, the connection is dropped, and the
  next command reconnects.
- Connecting is retried a bounded number of times. A command that was sent is never retried here, because it may have
  run; the caller gets an error.
- A `Login` opens the socket, checks the host key and authenticates. Containers use the run's key and a pinned host key
  (`RunKey`); the user's machines use the user's configuration (`harness.environments.ssh.login`).

paramiko blocks, so each command occupies one thread of the given pool.

Limitations: a command that times out keeps running on the node. Only the first 4 MiB of each output stream are kept.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import logging
import shlex
import socket
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, Protocol

import paramiko
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from splitbrain.base.clock import monotonic_ns, sleep_s
from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments.completed_command import OUTPUT_BYTES_MAX, CompletedCommand, shorten

BACKOFF_S: Final = (0.0, 0.02, 0.05, 0.1, 0.2, 0.4, 0.8, 1.6)
"""Pauses before each attempt to connect."""
CONNECT_S: Final = 5.0
TIMEOUT_MIN_S: Final = 0.01
GRACE_S: Final = 0.5
"""How long after a command's deadline its connection is dropped, if paramiko has not timed out on its own."""
KEEP_ALIVE_S: Final = 5
CHUNK_BYTES: Final = 65536
# Without a handler, paramiko prints connection errors to the terminal. Our exceptions report them instead.
logging.getLogger("paramiko").addHandler(logging.NullHandler())


def generate_key() -> paramiko.PKey:
    """Generate an in-memory ed25519 key pair. paramiko can read such keys, but not generate them."""
    key = Ed25519PrivateKey.generate()
    text = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    return paramiko.Ed25519Key(file_obj=io.StringIO(text.decode()))


def format_public_key(key: paramiko.PKey, comment: str) -> str:
    """The public half, as a line for `authorized_keys`."""
    return f"{key.get_name()} {key.get_base64()} {comment}"


class Login(Protocol):
    """How to reach a node and authenticate there. All methods block."""

    @property
    def address(self) -> tuple[str, int]:
        """Host and port, for messages."""

    def open(self, timeout_s: float) -> Any:
        """Return a connected socket or an equivalent channel; raises OSError or SSHException."""

    def why_distrusted(self, host_key: paramiko.PKey) -> str:
        """Describe what is wrong with a host key, to follow "presented"; "" if the key is trusted."""

    def authenticate(self, transport: paramiko.Transport) -> None:
        """Log in; AuthenticationException when no key is accepted."""


def open_socket(address: tuple[str, int], timeout_s: float) -> socket.socket:
    """Open a TCP connection with TCP_NODELAY."""
    connection = socket.create_connection(address, timeout=timeout_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


@dataclass(frozen=True)
class RunKey:
    """Implements `Login` for our containers, with the run's key and a host key that was read through the engine."""

    address: tuple[str, int]
    user: str
    key: paramiko.PKey = field(repr=False)
    host_key: str

    def open(self, timeout_s: float) -> socket.socket:
        return open_socket(self.address, timeout_s)

    def why_distrusted(self, host_key: paramiko.PKey) -> str:
        expected = self.host_key.split()[:2]  # the type and the key, without the comment
        if [host_key.get_name(), host_key.get_base64()] == expected:
            return ""
        return "an SSH host key that is not the node's; something else took its address"

    def authenticate(self, transport: paramiko.Transport) -> None:
        transport.auth_publickey(self.user, self.key)


class SshConnection:
    """Implements `control.Remote` over SSH. Safe for concurrent tasks; connects on first use.

    Args:
        sudo: Whether to run every command with `sudo -n`.
    """

    def __init__(self, node: str, login: Login, *, threads: Executor, sudo: bool = False) -> None:
        self.node = node
        self.login = login
        self._threads = threads
        self._prefix = ("sudo", "-n", "--") if sudo else ()
        self._transport: paramiko.Transport | None = None
        self._connecting = threading.Lock()
        self._closed = False

    async def run(self, arguments: Sequence[str], *, timeout_s: float = 10.0, stdin: bytes = b"") -> CompletedCommand:
        """Run a command and wait for its end, whatever its exit status.

        Raises:
            RemoteError: The connection failed or the deadline passed. The command may or may not have run.
            InfrastructureError: The host key is not trusted.
        """
        command = shlex.join([*self._prefix, *arguments])
        deadline_ns = monotonic_ns() + int(timeout_s * 1e9)
        work = partial(self._run, command, stdin, deadline_ns)
        try:
            async with asyncio.timeout(timeout_s + GRACE_S):
                return await asyncio.get_running_loop().run_in_executor(self._threads, work)
        except TimeoutError as error:
            self.drop()
            raise RemoteError(self.node, shorten(command), None) from error

    async def check(self, arguments: Sequence[str], *, timeout_s: float = 10.0, stdin: bytes = b"") -> str:
        completed = await self.run(arguments, timeout_s=timeout_s, stdin=stdin)
        if completed.status != 0:
            command = shorten(shlex.join([*self._prefix, *arguments]))
            raise RemoteError(self.node, command, completed.status, completed.errors or completed.output)
        return completed.output

    def is_connected(self) -> bool:
        return self._transport is not None and self._transport.is_active()

    def drop(self) -> None:
        """Close the connection and abort its commands. The next command reconnects."""
        transport = self._transport
        self._transport = None
        if transport is not None:
            transport.close()

    def close(self) -> None:
        """Close the connection permanently; idempotent."""
        self._closed = True
        self.drop()

    # ── on a thread ──────────────────────────────────────────────────────────────────────────────────────────────────

    def _run(self, command: str, stdin: bytes, deadline_ns: int) -> CompletedCommand:
        channel = self._open_channel(command, deadline_ns)
        try:
            channel.settimeout(seconds_until(deadline_ns))
            if stdin:
                channel.exec_command(command)
                channel.sendall(stdin)
                channel.shutdown_write()
            else:  # sending EOF to a command that has already exited would close the whole connection
                channel.exec_command(f"{command} </dev/null")
            output = _read_stream(channel.recv)
            errors = _read_stream(channel.recv_stderr)
            if not channel.status_event.wait(seconds_until(deadline_ns)):
                raise RemoteError(self.node, shorten(command), None, errors or output)
            status = channel.recv_exit_status()
        except TimeoutError as error:
            raise RemoteError(self.node, shorten(command), None) from error
        except (paramiko.SSHException, OSError, EOFError) as error:
            raise self._make_connection_lost_error(command) from error
        finally:
            with contextlib.suppress(Exception):  # closing sends a message, and the connection may be gone
                channel.close()
        if status < 0:  # the channel closed without an exit status
            raise self._make_connection_lost_error(command)
        return CompletedCommand(status=status, output=output, errors=errors)

    def _make_connection_lost_error(self, command: str) -> RemoteError:
        return RemoteError(self.node, shorten(command), None, "the SSH connection was lost during the command")

    def _open_channel(self, command: str, deadline_ns: int) -> paramiko.Channel:
        """Open a channel, reconnecting if necessary. Retrying is safe, because nothing was sent yet."""
        reason = "the connection is closed"
        for pause_s in BACKOFF_S:
            if self._closed or seconds_until(deadline_ns) < pause_s:
                break
            sleep_s(pause_s)
            transport = None
            try:
                transport = self._ensure_connected(deadline_ns)
                return transport.open_session(timeout=max(TIMEOUT_MIN_S, seconds_until(deadline_ns)))
            except paramiko.ChannelException as error:
                reason = f"sshd refused another channel ({error})"
            except (paramiko.SSHException, OSError, EOFError) as error:
                host, port = self.login.address
                cause = str(error) or type(error).__name__
                reason = f"cannot connect to {host}:{port} ({cause})"
                self._forget(transport)
        raise RemoteError(self.node, shorten(command), None, reason)

    def _ensure_connected(self, deadline_ns: int) -> paramiko.Transport:
        with self._connecting:
            transport = self._transport  # `drop` may clear the attribute at any moment, without the lock
            if transport is None or not transport.is_active():
                remaining_s = max(TIMEOUT_MIN_S, seconds_until(deadline_ns))
                transport = self._connect(min(CONNECT_S, remaining_s))
                self._transport = transport
            if self._closed:
                transport.close()
            return transport

    def _forget(self, transport: paramiko.Transport | None) -> None:
        """Drop `transport`, unless another task has replaced it already."""
        with self._connecting:
            if transport is not None and self._transport is transport:
                self._transport = None
                transport.close()

    def _connect(self, timeout_s: float) -> paramiko.Transport:
        connection = self.login.open(timeout_s)
        transport = None
        try:
            transport = paramiko.Transport(connection)
            transport.banner_timeout = timeout_s
            transport.auth_timeout = timeout_s
            transport.start_client(timeout=timeout_s)
            self._check_host_key(transport.get_remote_server_key())
            self.login.authenticate(transport)
            transport.set_keepalive(KEEP_ALIVE_S)
        except BaseException:
            if transport is not None:
                transport.close()
            connection.close()
            raise
        return transport

    def _check_host_key(self, host_key: paramiko.PKey) -> None:
        if reason := self.login.why_distrusted(host_key):
            host, port = self.login.address
            raise InfrastructureError(f"{self.node}: {host}:{port} presented {reason}, so nothing was sent.")


def seconds_until(deadline_ns: int) -> float:
    """The time left until a deadline on the monotonic clock; 0 if it has passed."""
    return max(0.0, (deadline_ns - monotonic_ns()) / 1e9)


def _read_stream(receive: Callable[[int], bytes]) -> str:
    """Read a stream to its end, discarding everything beyond OUTPUT_BYTES_MAX."""
    kept = bytearray()
    while data := receive(CHUNK_BYTES):
        free_bytes = max(0, OUTPUT_BYTES_MAX - len(kept))
        kept += data[:free_bytes]
    return kept.decode(errors="replace")
