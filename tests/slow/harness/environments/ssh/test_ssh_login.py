"""Logging in to the user's machines: key selection, host key checks and error messages."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import paramiko
import pytest

from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments import ssh_connection as ssh
from splitbrain.harness.environments.ssh.fleet import Fleet
from splitbrain.harness.environments.ssh.login import SshSettings
from splitbrain.harness.environments.ssh.machines import SshMachine
from tests.support.ssh_server import Server, serving

pytestmark = pytest.mark.real_time


@pytest.fixture
def server():
    with serving() as server:
        yield server


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty home and no agent, so that the developer's own keys affect no test."""
    (tmp_path / ".ssh").mkdir()
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    monkeypatch.setattr(ssh, "BACKOFF_S", (0.0, 0.01))
    return tmp_path


def write_key(path: Path, key: paramiko.PKey, password: str | None = None) -> Path:
    key.write_private_key_file(str(path), password=password)
    return path


def trust_host(home: Path, server: Server) -> Path:
    host, port = server.address
    path = home / ".ssh" / "known_hosts"
    path.write_text(f"[{host}]:{port} {server.host_key.get_name()} {server.host_key.get_base64()}\n")
    return path


def echo(server: Server, access: SshSettings, user: str = "root") -> str:
    host, port = server.address
    with ThreadPoolExecutor(2) as threads:
        connection = ssh.SshConnection("n1", access.login(SshMachine(host, port, user)), threads=threads)
        try:
            return asyncio.run(connection.check(["echo", "in"]))
        finally:
            connection.close()
            server.closing.set()


def test_an_explicit_key_logs_in(server, home):
    trust_host(home, server)
    key = write_key(home / "mine", server.authorized_key)
    assert echo(server, SshSettings(keys=(key,))) == "in"


def test_the_default_key_is_found(server, home):
    trust_host(home, server)
    write_key(home / ".ssh" / "id_ecdsa", server.authorized_key)
    assert echo(server, SshSettings()) == "in"


def test_keys_are_tried_one_after_another(server, home):
    trust_host(home, server)
    wrong = write_key(home / "wrong", paramiko.ECDSAKey.generate())
    right = write_key(home / "right", server.authorized_key)
    assert echo(server, SshSettings(keys=(wrong, right))) == "in"


def test_a_failed_login_reports_how_many_keys_were_tried(server, home):
    trust_host(home, server)
    wrong = write_key(home / "wrong", paramiko.ECDSAKey.generate())
    with pytest.raises(RemoteError, match="none of 1 keys is accepted for root"):
        echo(server, SshSettings(keys=(wrong,)))


def test_a_key_with_a_passphrase_must_be_loaded_into_the_agent(server, home):
    trust_host(home, server)
    locked = write_key(home / "locked", server.authorized_key, password="secret")
    with pytest.raises(InfrastructureError, match="needs a passphrase; load it into your agent"):
        echo(server, SshSettings(keys=(locked,)))


def test_a_host_that_is_not_known_is_rejected_with_the_command_that_adds_it(server, home):
    key = write_key(home / "mine", server.authorized_key)
    with pytest.raises(InfrastructureError, match=r"unknown SSH host key .*ssh-keyscan -p \d+ 127\.0\.0\.1"):
        echo(server, SshSettings(keys=(key,)))
    assert server.received == []


def test_a_host_with_another_key_than_the_known_one_is_rejected(server, home):
    trust_host(home, server)
    server.host_key = paramiko.ECDSAKey.generate()
    key = write_key(home / "mine", server.authorized_key)
    with pytest.raises(InfrastructureError, match="a changed SSH host key"):
        echo(server, SshSettings(keys=(key,)))


def test_an_unknown_host_is_accepted_without_strict_checking(server, home):
    key = write_key(home / "mine", server.authorized_key)
    assert echo(server, SshSettings(keys=(key,), strict=False)) == "in"


def test_the_configuration_names_host_port_user_and_key(server, home):
    trust_host(home, server)
    host, port = server.address
    key = write_key(home / "mine", server.authorized_key)
    config = home / ".ssh" / "config"
    config.write_text(f"Host db\n  HostName {host}\n  Port {port}\n  User root\n  IdentityFile {key}\n")
    login = SshSettings().login(SshMachine("db"))
    assert (login.address, login.user) == ((host, port), "root")


def test_identity_files_of_the_configuration_are_skipped_if_they_are_missing_or_locked(server, home):
    trust_host(home, server)
    locked = write_key(home / "locked", server.authorized_key, password="secret")
    (home / ".ssh" / "config").write_text(f"Host *\n  IdentityFile {home / 'missing'}\n  IdentityFile {locked}\n")
    write_key(home / ".ssh" / "id_ecdsa", server.authorized_key)
    assert echo(server, SshSettings()) == "in"


def test_a_machine_that_cannot_be_cleaned_is_reported():
    with ThreadPoolExecutor(1) as threads:
        fleet = Fleet({"n1": SshMachine("127.0.0.1")}, SshSettings(), threads)
        fleet._prepared.add("n1")
        fleet.remotes["n1"].close()  # so that no command is sent
        [error] = asyncio.run(fleet.down())
    assert error.startswith("n1: ")
