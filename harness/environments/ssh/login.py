"""Logs in to a machine like the user's own `ssh`: with keys, agent, jump host, known hosts and ~/.ssh/config.

Host keys are checked strictly by default: a machine that ~/.ssh/known_hosts does not know is rejected, with the command
that adds it. Keys are tried in this order: the ones given, the agent's, the usual files of ~/.ssh.

Limitations: keys with a passphrase come from an agent; passwords are not supported, so that none is ever prompted for
or stored.
"""

from __future__ import annotations

import contextlib
import getpass
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any, Final

import paramiko

from splitbrain.base.errors import InfrastructureError, UsageError
from splitbrain.harness.environments.ssh.machines import SshMachine
from splitbrain.harness.environments.ssh_connection import open_socket

USUAL_KEYS: Final = ("id_ed25519", "id_ecdsa", "id_rsa")
SSH_PORT: Final = 22


@dataclass(frozen=True)
class SshSettings:
    """The user's SSH settings.

    Attributes:
        keys: Private key files to try first.
        known_hosts: Files of host keys; empty for ~/.ssh/known_hosts.
        strict: Whether to check host keys.
        sudo: Whether to run every command with `sudo -n`.
        config: An OpenSSH client configuration; None for ~/.ssh/config, if that exists.
    """

    keys: tuple[Path, ...] = ()
    known_hosts: tuple[Path, ...] = ()
    strict: bool = True
    jump: SshMachine | None = None
    sudo: bool = False
    config: Path | None = None

    @cached_property
    def host_keys(self) -> paramiko.HostKeys:
        """Load the known hosts; raises UsageError if a file cannot be read."""
        known = paramiko.HostKeys()
        default = Path.home() / ".ssh" / "known_hosts"
        paths = self.known_hosts
        if not paths and default.is_file():
            paths = (default,)
        for path in paths:
            try:
                known.load(str(path))
            except OSError as error:
                raise UsageError(f"{path}: the known hosts cannot be read: {error.strerror}.") from error
        return known

    @cached_property
    def client_config(self) -> paramiko.SSHConfig:
        """Load the client configuration; raises UsageError if it cannot be read."""
        path = self.config
        if path is None:
            path = Path.home() / ".ssh" / "config"
            if not path.is_file():
                return paramiko.SSHConfig()
        try:
            return paramiko.SSHConfig.from_path(str(path))
        except (OSError, paramiko.SSHException) as error:
            raise UsageError(f"{path}: this SSH configuration cannot be read: {error}.") from error

    def login(self, machine: SshMachine) -> MachineLogin:
        """Apply these settings to one machine."""
        return MachineLogin(self, machine)


@dataclass(frozen=True)
class MachineLogin:
    """Implements `harness.environments.ssh_connection.Login`."""

    settings: SshSettings
    machine: SshMachine
    _jump_transports: list[paramiko.Transport] = field(default_factory=list, repr=False)

    @cached_property
    def host_config(self) -> paramiko.SSHConfigDict:
        """The client configuration's entries for this machine."""
        return self.settings.client_config.lookup(self.machine.host)

    @cached_property
    def address(self) -> tuple[str, int]:
        """Host and port, after applying the client configuration."""
        host = self.host_config.get("hostname", self.machine.host)
        port = self.machine.port or int(self.host_config.get("port", SSH_PORT))
        return host, port

    @cached_property
    def user(self) -> str:
        """The remote user name."""
        return self.machine.user or self.host_config.get("user") or getpass.getuser()

    def open(self, timeout_s: float) -> Any:
        """Connect directly or through the jump host."""
        if self.settings.jump is None or self.machine == self.settings.jump:
            return open_socket(self.address, timeout_s)
        hop = self._connect_to_jump_host(self.settings.login(self.settings.jump), timeout_s)
        return hop.open_channel("direct-tcpip", self.address, ("127.0.0.1", 0), timeout=timeout_s)

    def why_distrusted(self, host_key: paramiko.PKey) -> str:
        if not self.settings.strict:
            return ""
        host, port = self.address
        name = host if port == SSH_PORT else f"[{host}]:{port}"
        known = self.settings.host_keys.lookup(name)
        if known is None:
            command = f"ssh-keyscan -p {port} {host} >> ~/.ssh/known_hosts"
            return f"an unknown SSH host key (compare it with the machine's, then: {command})"
        if host_key.get_name() in known and known[host_key.get_name()] == host_key:
            return ""
        return "a changed SSH host key (the machine was reinstalled, or is being impersonated)"

    def authenticate(self, transport: paramiko.Transport) -> None:
        """Try each key until one is accepted.

        Raises:
            AuthenticationException: No key was accepted.
            InfrastructureError: A key file from --ssh-key cannot be used.
        """
        tried = 0
        for key in self._generate_keys():
            tried += 1
            try:
                transport.auth_publickey(self.user, key)
                return
            except paramiko.AuthenticationException:
                continue
        raise paramiko.AuthenticationException(f"none of {tried} keys is accepted for {self.user}")

    def _generate_keys(self) -> Iterator[paramiko.PKey]:
        yield from map(_load_key, self.settings.keys)
        yield from _load_usable_keys(map(Path, self.host_config.get("identityfile", ())))
        yield from paramiko.Agent().get_keys()
        yield from _load_usable_keys(Path.home() / ".ssh" / name for name in USUAL_KEYS)

    def _connect_to_jump_host(self, login: MachineLogin, timeout_s: float) -> paramiko.Transport:
        """Connect to the jump host, or reuse the open connection."""
        if self._jump_transports and self._jump_transports[-1].is_active():
            return self._jump_transports[-1]
        transport = paramiko.Transport(login.open(timeout_s))
        try:
            transport.banner_timeout = timeout_s
            transport.auth_timeout = timeout_s
            transport.start_client(timeout=timeout_s)
            if reason := login.why_distrusted(transport.get_remote_server_key()):
                raise InfrastructureError(f"The jump host {login.machine.host} presented {reason}.")
            login.authenticate(transport)
        except BaseException:
            transport.close()
            raise
        self._jump_transports[:] = [transport]
        return transport


def _load_usable_keys(paths: Iterable[Path]) -> Iterator[paramiko.PKey]:
    """Skip files that are missing or need a passphrase: the agent may have the key."""
    for path in paths:
        with contextlib.suppress(InfrastructureError):
            yield _load_key(path)


def _load_key(path: Path) -> paramiko.PKey:
    try:
        return paramiko.PKey.from_path(path)
    except FileNotFoundError as error:
        raise InfrastructureError(f"{path}: there is no such key file.") from error
    except (OSError, ValueError, TypeError, paramiko.SSHException) as error:
        reason = str(error)
        if "ncrypted" in reason:  # "encrypted" or "Encrypted"
            reason = "it needs a passphrase; load it into your agent"
        raise InfrastructureError(f"{path}: this key cannot be used: {reason}.") from error
