"""Logs in to a machine like the user's own `ssh`: with keys, agent, jump host, known hosts and ~/.ssh/config.

Host keys are checked strictly by default: a machine that ~/.ssh/known_hosts does not know is refused, with
the command that makes it known. Keys are tried in this order: the ones given, the agent's, the usual files of ~/.ssh.

Limits: keys with a passphrase come from an agent; passwords are not supported, so that none is ever asked for or kept.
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

from splitbrain.harness.base.errors import InfrastructureError, UsageError
from splitbrain.harness.environments.ssh.connection import open_socket
from splitbrain.harness.environments.ssh.machines import SshMachine

USUAL_KEYS: Final = ("id_ed25519", "id_ecdsa", "id_rsa")
SSH_PORT: Final = 22


@dataclass(frozen=True)
class SshSettings:
    """The user's SSH settings.

    Attributes:
        keys: Private key files to try first.
        agent: Whether to try the agent and the default key files.
        known_hosts: Files of host keys; empty for ~/.ssh/known_hosts.
        strict: Whether to check host keys.
        jump: The jump host, if any.
        sudo: Whether to run every command with `sudo -n`.
        config: An OpenSSH client configuration; None for ~/.ssh/config, if that exists.
    """

    keys: tuple[Path, ...] = ()
    agent: bool = True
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
        for path in self.known_hosts or ((default,) if default.is_file() else ()):
            try:
                known.load(str(path))
            except OSError as error:
                raise UsageError(f"{path}: the known hosts cannot be read: {error.strerror}.") from error
        return known

    @cached_property
    def configured(self) -> paramiko.SSHConfig:
        """Load the client configuration; raises UsageError if it cannot be read."""
        default = Path.home() / ".ssh" / "config"
        path = self.config or (default if default.is_file() else None)
        if path is None:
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
    """Implements `harness.environments.ssh.connection.Login`."""

    access: SshSettings
    machine: SshMachine
    _hops: list[paramiko.Transport] = field(default_factory=list, repr=False)

    @cached_property
    def settings(self) -> paramiko.SSHConfigDict:
        """The client configuration's entries for this machine."""
        return self.access.configured.lookup(self.machine.host)

    @cached_property
    def address(self) -> tuple[str, int]:
        """Host and port, after applying the client configuration."""
        settings = self.settings
        return settings.get("hostname", self.machine.host), self.machine.port or int(settings.get("port", SSH_PORT))

    @cached_property
    def user(self) -> str:
        """The remote user name."""
        return self.machine.user or self.settings.get("user") or getpass.getuser()

    def open(self, timeout_s: float) -> Any:
        """Connect directly or through the jump host."""
        if self.access.jump is None or self.machine == self.access.jump:
            return open_socket(self.address, timeout_s)
        hop = self._connect_to_jump_host(self.access.login(self.access.jump), timeout_s)
        return hop.open_channel("direct-tcpip", self.address, ("127.0.0.1", 0), timeout=timeout_s)

    def distrusts(self, host_key: paramiko.PKey) -> str:
        if not self.access.strict:
            return ""
        host, port = self.address
        name = host if port == SSH_PORT else f"[{host}]:{port}"
        known = self.access.host_keys.lookup(name)
        if known is None:
            command = f"ssh-keyscan -p {port} {host} >> ~/.ssh/known_hosts"
            return f"an SSH host key that is not known (compare it with the machine's, then: {command})"
        if host_key.get_name() in known and known[host_key.get_name()] == host_key:
            return ""
        return "another SSH host key than the known one (the machine was reinstalled, or is being impersonated)"

    def authenticate(self, transport: paramiko.Transport) -> None:
        """Try each key until one is accepted.

        Raises:
            AuthenticationException: No key was accepted.
            InfrastructureError: A key file from --ssh-key cannot be used.
        """
        tried = 0
        for key in self._keys():
            tried += 1
            try:
                transport.auth_publickey(self.user, key)
                return
            except paramiko.AuthenticationException:
                continue
        raise paramiko.AuthenticationException(f"none of {tried} keys is accepted for {self.user}")

    def _keys(self) -> Iterator[paramiko.PKey]:
        yield from map(_load_key, self.access.keys)
        yield from _load_usable_keys(map(Path, self.settings.get("identityfile", ())))
        if self.access.agent:
            yield from paramiko.Agent().get_keys()
            yield from _load_usable_keys(Path.home() / ".ssh" / name for name in USUAL_KEYS)

    def _connect_to_jump_host(self, login: MachineLogin, timeout_s: float) -> paramiko.Transport:
        """Connect to the jump host, or reuse the open connection."""
        if self._hops and self._hops[-1].is_active():
            return self._hops[-1]
        transport = paramiko.Transport(login.open(timeout_s))
        try:
            transport.banner_timeout = transport.auth_timeout = timeout_s
            transport.start_client(timeout=timeout_s)
            if reason := login.distrusts(transport.get_remote_server_key()):
                raise InfrastructureError(f"The jump host {login.machine.host} answers with {reason}.")
            login.authenticate(transport)
        except BaseException:
            transport.close()
            raise
        self._hops[:] = [transport]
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
        reason = "it needs a passphrase; load it into your agent" if "ncrypted" in str(error) else str(error)
        raise InfrastructureError(f"{path}: this key cannot be used: {reason}.") from error
