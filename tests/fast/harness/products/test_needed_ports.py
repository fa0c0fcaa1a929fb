"""Which ports of a node tunnels and proxies forward."""

import pytest

from splitbrain.base import registry
from splitbrain.harness.runs.preparation import prepare_test


@pytest.mark.parametrize(("system", "needed"), [("etcd", {"client"}), ("nats", {"client", "monitor"})])
def test_a_product_does_not_need_its_internal_ports(system, needed):
    assert registry.load("systems", system).list_needed_ports(is_called=True) == needed


@pytest.mark.parametrize(
    ("commands", "called", "uncalled"),
    [
        ({}, {"client"}, set()),
        ({"ready_command": "curl {host}:{port:admin}"}, {"client", "admin"}, set()),
        ({"leader_command": "docker exec {node} role"}, {"client"}, set()),
        ({"leader_command": "role {host}"}, {"client"}, {"client"}),
    ],
)
def test_a_custom_system_needs_the_ports_that_commands_on_this_machine_name(commands, called, uncalled):
    options = {"server": "db {port} {port:raft} {port:admin}", "client": "redis://{host}", **commands}
    system = prepare_test({"options": options, "nemesis": []}).system
    assert system.list_needed_ports(is_called=True) == called
    assert system.list_needed_ports(is_called=False) == uncalled


def test_a_port_that_a_command_gives_as_a_number_is_forwarded():
    commands = {"leader_command": "curl {host}:8008/primary", "ready_command": "redis-cli -h {host} -p 26379 ping"}
    options = {"server": "db {port} {host}:9000", "client": "redis://{host}", **commands}
    assert prepare_test({"options": options, "nemesis": []}).system.extra_ports == [8008, 26379]
