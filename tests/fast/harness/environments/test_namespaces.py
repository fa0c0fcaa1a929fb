"""The network namespaces of the environment `local`, without starting a process."""

from __future__ import annotations

from ipaddress import IPv4Network
from pathlib import Path

import pytest

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.local import namespaces


def test_a_probe_listener_runs_only_inside_the_namespace_of_its_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It listens on every address, so outside a namespace other machines could reach it."""
    started: list[list[str]] = []
    monkeypatch.setattr(namespaces.commands, "start_watchdog", lambda *_: None)
    monkeypatch.setattr(namespaces.subprocess, "Popen", lambda command, **_: started.append(command))

    namespaces.NodeNamespaces("run", ["n1", "n2"], tmp_path).listen()

    assert [command[1:4] for command in started] == [
        ["netns", "exec", "splitbrain-run-n1"],
        ["netns", "exec", "splitbrain-run-n2"],
    ]


@pytest.mark.parametrize(
    ("routes", "subnet"),
    [
        ([], "10.192.5.0/24"),
        (["10.192.5.77/32", "10.192.6.0/23"], "10.192.8.0/24"),
        (["10.0.0.0/8", "172.16.0.0/16"], "172.17.0.0/24"),
        (["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"], "198.18.5.0/24"),
    ],
)
def test_a_run_takes_the_next_subnet_that_is_not_routed(routes: list[str], subnet: str) -> None:
    assert str(namespaces.choose_subnet([IPv4Network(route) for route in routes], start=5)) == subnet


def test_a_run_is_rejected_if_every_range_is_routed() -> None:
    with pytest.raises(InfrastructureError, match="has routes to all of"):
        namespaces.choose_subnet([IPv4Network(addresses) for addresses in namespaces.ADDRESS_RANGES], start=0)


def test_a_default_route_takes_no_range_even_in_two_halves(monkeypatch: pytest.MonkeyPatch) -> None:
    routes = '[{"dst": "default"}, {"dst": "0.0.0.0/1"}, {"dst": "10.0.0.0/8"}, {"type": "local", "dst": "172.16.0.1"}]'
    monkeypatch.setattr(namespaces.commands, "check", lambda _: routes)
    assert list(map(str, namespaces.list_routes())) == ["10.0.0.0/8", "172.16.0.1/32"]
