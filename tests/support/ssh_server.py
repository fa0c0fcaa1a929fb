"""An SSH server in this process, for testing our side of SSH without a machine to log in to.

It knows a handful of commands and runs nothing: `echo`, `cat`, `fail`, `hang`, `vanish`, `mute`.
"""

from __future__ import annotations

import shlex
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import paramiko
from paramiko.common import MSG_CHANNEL_SUCCESS

NO_INPUT = "</dev/null"


class CommandTransport(paramiko.Transport):
    """Starts a command only after confirming it. If its channel closed first, the client would see a rejection."""

    def __init__(self, sock: socket.socket) -> None:
        super().__init__(sock)
        self.commands: list[threading.Thread] = []

    def _send_user_message(self, data: paramiko.Message) -> None:
        try:
            super()._send_user_message(data)
        finally:
            if data.asbytes()[0] == MSG_CHANNEL_SUCCESS:
                self.commands[-1].start()


class RequestHandler(paramiko.ServerInterface):
    """Accepts one key, and records the commands."""

    def __init__(self, server: Server) -> None:
        self.server = server

    def check_auth_publickey(self, username: str, key: paramiko.PKey) -> int:
        is_authorized = username == "root" and key.get_base64() == self.server.authorized_key.get_base64()
        return paramiko.AUTH_SUCCESSFUL if is_authorized else paramiko.AUTH_FAILED

    def get_allowed_auths(self, username: str) -> str:
        return "publickey"

    def check_channel_request(self, kind: str, chanid: int) -> int:
        if self.server.reject_channels > 0:
            self.server.reject_channels -= 1
            return paramiko.OPEN_FAILED_RESOURCE_SHORTAGE
        return paramiko.OPEN_SUCCEEDED

    def check_channel_exec_request(self, channel: paramiko.Channel, command: bytes) -> bool:
        words = shlex.split(command.decode())
        has_input = words[-1] != NO_INPUT
        words = words if has_input else words[:-1]
        self.server.received.append(words)
        if words[0] == "mute":
            self.server.closing.wait(30)
            return False
        thread = threading.Thread(target=self.server.answer, args=(channel, words, has_input), daemon=True)
        channel.get_transport().commands.append(thread)
        return True


class Server:
    """Listens on loopback. `transports` has every connection, including closed ones."""

    def __init__(self) -> None:
        self.host_key: paramiko.PKey = paramiko.ECDSAKey.generate()
        self.authorized_key: paramiko.PKey = paramiko.ECDSAKey.generate()
        self.received: list[list[str]] = []
        self.transports: list[CommandTransport] = []
        self.reject_connections = 0
        self.reject_channels = 0
        self.closing = threading.Event()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address: tuple[str, int] = self._listener.getsockname()
        self._accepting = threading.Thread(target=self._accept, daemon=True)
        self._accepting.start()

    @property
    def host_key_line(self) -> str:
        return f"{self.host_key.get_name()} {self.host_key.get_base64()} root@node"

    def answer(self, channel: paramiko.Channel, words: list[str], has_input: bool) -> None:
        """Run a command. The client may disconnect at any moment, and paramiko then raises on the next write."""
        with suppress(EOFError, OSError):
            self._run_command(channel, words, has_input)

    def _run_command(self, channel: paramiko.Channel, words: list[str], has_input: bool) -> None:
        stdin = b""
        while has_input and (chunk := channel.recv(65536)):
            stdin += chunk
        if words[0] == "hang":
            self.closing.wait(30)
        elif words[0] == "vanish":
            channel.get_transport().close()
        elif words[0] == "cat":
            channel.sendall(stdin)
            channel.send_exit_status(0)
        elif words[0] == "fail":
            channel.sendall_stderr(b"first\nsecond\nthird\nfourth\n")
            channel.send_exit_status(int(words[1]))
        else:
            channel.sendall(" ".join(words[1:]).encode())
            channel.send_exit_status(0)
        channel.close()

    def close(self) -> None:
        """Close every socket and join every thread, so that nothing can fail during a later test."""
        self.closing.set()
        self._listener.shutdown(socket.SHUT_RDWR)
        self._accepting.join()
        self._listener.close()
        for transport in self.transports:
            transport.close()
            transport.join()
            for command in transport.commands:
                command.join()

    def _accept(self) -> None:
        while not self.closing.is_set():
            try:
                sock, _ = self._listener.accept()
            except OSError:
                return
            if self.reject_connections > 0:
                self.reject_connections -= 1
                sock.close()
                continue
            transport = CommandTransport(sock)
            transport.add_server_key(self.host_key)
            self.transports.append(transport)
            transport.start_server(event=threading.Event(), server=RequestHandler(self))


@contextmanager
def serving() -> Iterator[Server]:
    server = Server()
    try:
        yield server
    finally:
        server.close()
