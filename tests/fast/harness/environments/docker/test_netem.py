"""The tc commands that shape links with netem. test_docker_netem.py tries them on a kernel."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from splitbrain.harness.environments.docker import availability, netem
from splitbrain.harness.environments.docker.network import IptablesNet
from splitbrain.harness.environments.ssh_connection import CompletedCommand
from splitbrain.harness.interfaces.protocols import LinkShape
from tests.support.memory_nodes import MemoryNodes


@pytest.mark.parametrize(
    ("shape", "words"),
    [
        (LinkShape(delay_ms=40), "delay 40ms"),
        (LinkShape(delay_ms=40, jitter_ms=2.5), "delay 40ms 2.5ms"),
        (LinkShape(loss=0.1, duplicate=0.02, corrupt=0.005), "loss 10% duplicate 2% corrupt 0.5%"),
        (LinkShape(delay_ms=10, reorder=0.25), "delay 10ms reorder 25%"),
        (LinkShape(rate_kbit=64), "rate 64kbit"),
    ],
)
def test_a_shape_becomes_arguments_of_netem(shape: LinkShape, words: str) -> None:
    assert " ".join(netem.format_arguments(shape)) == f"limit 10000 {words}"


def test_each_peer_has_a_class_of_its_own_and_other_traffic_is_not_shaped() -> None:
    batch = netem.format_batch({"10.0.0.3": LinkShape(loss=0.5), "10.0.0.2": LinkShape(delay_ms=7)})
    assert batch.decode().splitlines() == [
        "qdisc add dev eth0 root handle 1: htb default 1",
        "class add dev eth0 parent 1: classid 1:1 htb rate 10gbit",
        "class add dev eth0 parent 1: classid 1:2 htb rate 10gbit",
        "qdisc add dev eth0 parent 1:2 handle 2: netem limit 10000 delay 7ms",
        "filter add dev eth0 parent 1: protocol ip prio 1 u32 match ip dst 10.0.0.2/32 flowid 1:2",
        "class add dev eth0 parent 1: classid 1:3 htb rate 10gbit",
        "qdisc add dev eth0 parent 1:3 handle 3: netem limit 10000 loss 50%",
        "filter add dev eth0 parent 1: protocol ip prio 1 u32 match ip dst 10.0.0.3/32 flowid 1:3",
    ]
    assert netem.format_batch({}) == b""


def test_only_senders_are_configured_and_earlier_senders_are_reset(monkeypatch: pytest.MonkeyPatch) -> None:
    control = MemoryNodes(("n1", "n2", "n3")).control()
    commands: list[tuple[str, str, bytes]] = []

    async def record_command(node: str, words: Any, *, stdin: bytes = b"", **_: Any) -> Any:
        commands.append((node, " ".join(words), stdin))
        return CompletedCommand(0, "", "")

    monkeypatch.setattr(control, "run", record_command)
    monkeypatch.setattr(control, "check", record_command)
    net = IptablesNet(control, by_netem=True)
    asyncio.run(net.shape({("n1", "n2"): LinkShape(loss=0.5), ("n1", "n3"): LinkShape()}))
    assert [(node, words) for node, words, _ in commands] == [
        ("n1", "tc qdisc del dev eth0 root"),
        ("n1", "tc -batch -"),
    ]
    assert commands[1][2] == netem.format_batch({"10.0.0.2": LinkShape(loss=0.5)})
    commands.clear()
    asyncio.run(net.shape({("n3", "n1"): LinkShape(delay_ms=9)}))
    assert [(node, stdin) for node, words, stdin in commands if words == "tc -batch -"] == [
        ("n1", b""),
        ("n3", netem.format_batch({"10.0.0.1": LinkShape(delay_ms=9)})),
    ]


def test_netem_is_refused_where_the_kernel_lacks_it_and_the_queue_is_not(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(availability, "why_no_netem", lambda: "this kernel has no netem; use another")
    problem = availability.find_option_problem({"links": "netem"})
    assert problem == "--links netem: this kernel has no netem; use another"
    assert availability.find_option_problem({"links": "queue"}) is None
    monkeypatch.setattr(availability, "why_no_netem", lambda: None)
    assert availability.find_option_problem({"links": "netem"}) is None


def test_with_netem_only_what_is_clogged_needs_the_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(availability, "why_no_queue", lambda: "no queue; load it")
    assert {"latency", "clog"} <= set(availability.find_lacking_faults({"links": "queue"}))
    assert "latency" not in availability.find_lacking_faults({"links": "netem"})
    assert "clog" in availability.find_lacking_faults({"links": "netem"})
