"""Whether a fault affects the servers: blocking a port without peer traffic does not count."""

from __future__ import annotations

import asyncio
import contextlib
from types import SimpleNamespace as Stub
from typing import Any
from unittest.mock import AsyncMock

import pytest

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.faults.encounters import build_encounters, with_evidence
from splitbrain.history.op import Op
from splitbrain.plan import Plan
from tests.support.oracle.single_faults import SingleFaults

NODES = ("n1", "n2", "n3")
PEER_PORT = 2380


class TwoPortSystem:
    """Accepts clients on one port, and sends to its peers on another."""

    name = "two-ports"
    port = 2379
    operations = frozenset[str]()
    options = ()

    async def program(self, machine: Any, addresses: Any, options: Any) -> None:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.read()
            writer.close()

        for port in (self.port, PEER_PORT):
            await asyncio.start_server(serve, machine.name, port)
        while True:
            for peer in NODES:
                with contextlib.suppress(OSError):  # TimeoutError is one
                    async with asyncio.timeout(0.5):
                        _, writer = await asyncio.open_connection(peer, PEER_PORT)
                    writer.write(b"hello")
                    writer.close()
            await asyncio.sleep(0.1)


def inject_and_heal(kind: str, after_s: float = 3.0, meanwhile: str = "") -> dict[str, Any]:
    """Inject a fault, heal it after `after_s`, and return the value of the stop operation."""
    environment = SimEnvironment(1)
    loop = environment.new_event_loop()

    async def no_leader() -> None:
        return None

    async def main() -> Op:
        async with environment.cluster(TwoPortSystem(), NODES, {}, "run") as cluster:
            await asyncio.sleep(0.5)
            plan = Plan(nemesis=(kind,), nodes=3, target="n1", partition="isolate", on="sim")
            nemesis = SingleFaults(plan, cluster, no_leader)
            assert (await nemesis.do(f"start-{kind}")).value["proven"]
            if meanwhile:
                await getattr(cluster.processes, meanwhile)("n1")
            await asyncio.sleep(after_s)
            return await nemesis.do(f"stop-{kind}")

    value: dict[str, Any] = loop.run_until_complete(main()).value
    loop.close()
    return value


@pytest.mark.parametrize("kind", ["partition", "reset", "latency", "clog"])
def test_a_fault_of_the_links_that_servers_use_reaches_them(kind: str) -> None:
    value = inject_and_heal(kind)
    assert value["reached"] is True
    assert value["evidence"][-1].startswith("server-to-server messages affected: ")


def test_blocking_a_port_without_peer_traffic_reaches_no_server() -> None:
    value = inject_and_heal("port")
    assert value["proven"] is True
    assert value["reached"] is False
    assert value["evidence"][-1].startswith("no server-to-server message was affected")


def test_reached_is_omitted_if_the_fault_was_brief_or_the_server_is_down() -> None:
    assert "reached" not in inject_and_heal("port", after_s=0.1)
    assert "reached" not in inject_and_heal("port", meanwhile="kill")


def test_reached_is_omitted_if_the_interface_counts_no_messages() -> None:
    assert "reached" not in inject_and_heal("clock-skew")


def make_counter(counts: list[Any], packets: Any = 0, **more: Any) -> Stub:
    more["count_connection_packets"] = AsyncMock(side_effect=[packets])
    return Stub(encounter="{}", no_encounter="", count_encounters=AsyncMock(side_effect=counts), **more)


@pytest.mark.parametrize(
    ("need", "counts", "packets", "without_bystanders", "active_s", "expected"),
    [
        ("net", [5, 6], 0, None, 0, {"reached": True}),
        ("net", [5, 5], 1, None, 0, {"reached": True}),
        ("net", [5, 5], 0, None, 3.9, {"unmet": True}),
        ("net", [5, 5], InfrastructureError("down"), None, 4.1, {"reached": False}),
        ("net", [5, 4], 1, None, 9, None),
        ("net", [0, InfrastructureError("down")], 1, None, 9, None),
        ("net", [None, 5], 0, None, 9, None),
        ("net", [None, 5], 1, None, 9, {"reached": True}),
        ("net", [5, 6], 0, [2, 3], 9, {"reached": True}),
        ("net", [5, 6], 0, [2, 2], 9, {"reached": True, "only_bystanders": True}),
        ("net", [5, 6], 0, [2, None], 9, {"reached": True, "only_bystanders": True}),
        ("clocks", [1, 1], 0, None, 9, {"reached": False}),
        ("disks", [1, 1], 0, None, 9, {"reached": True}),
    ],
)
def test_a_fault_reached_the_servers_if_their_count_rose(need, counts, packets, without_bystanders, active_s, expected):
    counter = make_counter(counts, packets, counting_without=lambda _: make_counter(without_bystanders))

    async def main() -> Any:
        await asyncio.sleep(7)
        encounters = build_encounters(Stub(processes=None, **{need: counter}), {need}, without_bystanders and {"n3"})
        await asyncio.sleep(3)  # the injection; TCP may wait as long again, and gets one more second
        await encounters.start_counting(NODES)
        await asyncio.sleep(active_s)
        return await encounters.find_result(NODES)

    with contextlib.closing(SimEnvironment(1).new_event_loop()) as loop:
        result = loop.run_until_complete(main())
    assert (result and with_evidence({}, result)) == (expected and expected | {"evidence": [result.evidence]})
