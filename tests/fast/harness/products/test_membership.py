"""Products whose members change while they run, and the faults of etcd that run on one member."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from splitbrain.harness.products import Elastic, Members, Status
from splitbrain.system_under_test import etcd_faults
from splitbrain.system_under_test.etcd import SYSTEM as ETCD
from tests.support import idle_time
from tests.support.clusters import ClusterAt


@pytest.fixture(autouse=True)
def long_status_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """`status` runs on a thread, which may start late on a busy machine."""
    monkeypatch.setattr("splitbrain.interfaces.system.STATUS_S", 120)


class FakeNode:
    """Records what is done to it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.host = "shared"
        self.ports = {"client": 2379, "peer": 2380}
        self.actions: list[Any] = []

    async def run(self, *command: str, timeout_s: float = 10.0) -> str:
        self.actions.append(command)
        return "done"

    async def restart(self, *, wipe: bool = False) -> None:
        self.actions.append("wiped" if wipe else "restarted")


class FakeProduct(Elastic):
    name = "club"

    def __init__(self) -> None:
        self.ids = {"n1": 1, "n2": 2}

    def status(self, node: Any) -> Status:
        return Status(is_leader=node.name == "n1")

    def list_members(self, leader: Any) -> dict[str, int]:
        return self.ids

    def remove_member(self, leader: Any, node: Any) -> None:
        del self.ids[node.name]

    def add_member(self, leader: Any, node: Any) -> None:
        self.ids[node.name] = 3


def test_a_removed_member_comes_back_without_its_data() -> None:
    nodes: Any = (FakeNode("n1"), FakeNode("n2"))
    cluster: Any = ClusterAt({node.name: (node.host, 1) for node in nodes}, members=Members(nodes))
    product = FakeProduct()
    assert asyncio.run(product.remove_node(cluster, "n2")) is None
    assert asyncio.run(product.members(cluster)) == ("n1",)
    assert asyncio.run(product.remove_node(cluster, "n2")) == "n1: KeyError: 'n2'"
    assert asyncio.run(product.add_node(cluster, "n2")) is None
    assert asyncio.run(product.members(cluster)) == ("n1", "n2")
    assert nodes[1].actions == ["wiped"]


def test_a_member_defragments_its_database(monkeypatch: pytest.MonkeyPatch) -> None:
    node: Any = FakeNode("n1")
    asked = []
    monkeypatch.setattr(
        "splitbrain.system_under_test.etcd.send_request", lambda http, path: asked.append((http.port, path))
    )
    ETCD.defragment(Members((node,)), node)
    assert asked == [(2379, "maintenance/defragment")]


@pytest.mark.parametrize("is_over", [False, True])
def test_a_member_that_was_not_killed_while_it_defragmented_is_an_error(
    is_over: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    node: Any = FakeNode("n1")
    monkeypatch.setattr(etcd_faults, "fill", lambda _node: None)
    monkeypatch.setattr(etcd_faults, "defragment", lambda _node: is_over)

    async def without_thread(function: Any, node: Any) -> Any:
        duration_s = 0 if is_over else 2 * etcd_faults.CRASH_AFTER_S
        await asyncio.sleep(duration_s)
        return function(node)

    monkeypatch.setattr(asyncio, "to_thread", without_thread)
    work = etcd_faults.crash_defragmentation(ETCD, Members((node,)), node)
    if is_over:
        with pytest.raises(RuntimeError, match="before the member could be killed"):
            idle_time.run(work)
        assert node.actions == []
    else:
        assert idle_time.run(work).startswith("killed")
        assert node.actions == ["restarted"]
