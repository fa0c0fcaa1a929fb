"""Parsing machines from the command line and from a file."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from splitbrain.base.errors import UsageError
from splitbrain.harness.environments.ssh import node
from splitbrain.harness.environments.ssh.environment import SshEnvironment, build_ssh_settings, list_machines
from splitbrain.harness.environments.ssh.machines import SshMachine, key_by_name, parse_machine, read_machines
from splitbrain.observations.log_notes import DROPPED


@pytest.mark.parametrize(
    ("text", "machine"),
    [
        ("db1", SshMachine("db1")),
        ("admin@db1.example:2222", SshMachine("db1.example", 2222, "admin")),
        ("root@[fe80::1]:22", SshMachine("fe80::1", 22, "root")),
        ("10.0.0.1", SshMachine("10.0.0.1")),
    ],
)
def test_a_machine_has_a_host_and_optional_user_and_port(text, machine):
    assert parse_machine(text) == machine


@pytest.mark.parametrize("text", ["", "-oProxyCommand=x", "a b", "a;b", "host:99999", "@host", "host:", "$(x)"])
def test_an_invalid_machine_is_rejected(text):
    with pytest.raises(UsageError, match="is not a valid machine"):
        parse_machine(text)


def test_a_file_has_one_machine_a_line(tmp_path):
    (tmp_path / "machines").write_text("# ours\ndb1\n\nadmin@db2:23  # the slow one\n")
    assert read_machines(tmp_path / "machines") == (SshMachine("db1"), SshMachine("db2", 23, "admin"))


def test_a_broken_line_of_a_file_is_reported(tmp_path):
    (tmp_path / "machines").write_text("db1\nnot a machine\n")
    with pytest.raises(UsageError, match=r"machines, line 2: 'not a machine' is not a valid machine"):
        read_machines(tmp_path / "machines")


def test_an_empty_file_and_a_missing_one_are_rejected(tmp_path):
    (tmp_path / "machines").write_text("# nobody\n")
    with pytest.raises(UsageError, match="there is no machine in it"):
        read_machines(tmp_path / "machines")
    with pytest.raises(UsageError, match="cannot be read"):
        read_machines(tmp_path / "nowhere")


def test_options_set_the_machines_and_the_login(tmp_path):
    (tmp_path / "more").write_text("db3\n")
    options = {
        "machines": "db1,admin@db2",
        "machines_file": str(tmp_path / "more"),
        "jump": "bastion:2222",
        "sudo": True,
    }
    assert [machine.host for machine in list_machines(options)] == ["db1", "db2", "db3"]
    access = build_ssh_settings(options | {"ssh_key": "/k1,/k2"})
    assert access.jump == SshMachine("bastion", 2222)
    assert access.sudo is True
    assert access.strict is True
    assert access.keys == (Path("/k1"), Path("/k2"))


def test_an_environment_without_machines_or_with_unreadable_files_is_rejected_before_it_starts(tmp_path):
    environment = SshEnvironment()
    assert "no machines" in (environment.explain_unusable({}) or "")
    assert "known hosts cannot be read" in (
        environment.explain_unusable({"machines": "a", "known_hosts": "/nowhere"}) or ""
    )
    assert "configuration cannot be read" in (
        environment.explain_unusable({"machines": "a", "ssh_config": "/nowhere"}) or ""
    )
    (tmp_path / "config").write_text("Host a\n  HostName 127.0.0.9\n  Port 2022\n  User eve\n")
    assert environment.explain_unusable({"machines": "a", "ssh_config": str(tmp_path / "config")}) is None


def test_two_machines_at_one_address_are_distinguished_by_their_ports() -> None:
    machines = [parse_machine("root@gate:2201"), parse_machine("root@gate:2202"), parse_machine("gate")]
    assert list(key_by_name(machines)) == ["gate:2201", "gate:2202", "gate"]


@pytest.mark.parametrize("size", [10, node.LOG_BYTES_MAX])
def test_a_truncated_log_begins_with_a_notice(size):
    machine = Mock(_remote=Mock(check=AsyncMock(return_value="x" * size)))
    log = asyncio.run(node.SshNode.read_log(machine, "server"))
    assert log.encode().startswith(DROPPED) == (size == node.LOG_BYTES_MAX)
