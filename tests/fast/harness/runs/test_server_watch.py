"""Which node counts as the leader, as the nodes' statuses change."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from splitbrain.harness.faults.leaders import Leaders
from splitbrain.harness.runs.server_watch import ServerWatch
from splitbrain.history.op import NEMESIS, Op
from splitbrain.interfaces.product_protocol import Status
from splitbrain.interfaces.system import System
from splitbrain.observations.circumstances import ClusterStatus


@pytest.mark.parametrize(
    ("claims", "leaders"),
    [
        pytest.param([("n1", 1), ("n2", 2), ("n1", 1), ("n2", 2)], ["n1", "n2"], id="deposed"),
        pytest.param([("n1", 1), ("n2", 2), ("n1", 3)], ["n1", "n2", "n1"], id="elected again"),
        pytest.param([("n1", 0), ("n2", 0), ("n1", 0)], ["n1", "n2", "n1"], id="no terms"),
        pytest.param([("n1", 5), ("n2", 6), ("n1", 1)], ["n1", "n2", "n1"], id="terms are reset"),
    ],
)
def test_the_timeline_gets_each_new_leader(claims, leaders, monkeypatch):
    monkeypatch.setattr("splitbrain.harness.faults.leaders.WATCH_S", 0)
    system = System()
    followers = dict.fromkeys(("n1", "n2"), Status(is_leader=False))
    statuses = (system.find_leaders(followers | {node: Status(is_leader=True, term=term)}) for node, term in claims)
    events = []

    async def cluster_status(cluster):
        return next(statuses, ClusterStatus(None, is_known=False))

    async def watch():
        servers = ServerWatch(SimpleNamespace(system=system, cluster_status=cluster_status), cluster=None)
        await Leaders(None, servers.cluster_status).watch(events.append)

    asyncio.run(watch())
    assert [event.value["node"] for event in events] == leaders


@pytest.mark.parametrize(("kind", "leader"), [("kill", "n1"), ("pause", None)])
def test_only_a_restarted_node_may_lead_again_in_an_old_term(kind, leader):
    statuses = [ClusterStatus("n1", term=1), ClusterStatus("n2", term=2), ClusterStatus("n1", term=1)]

    async def watch():
        test = SimpleNamespace(system=System(), cluster_status=AsyncMock(side_effect=statuses))
        servers = ServerWatch(test, cluster=None)
        await servers.cluster_status()
        await servers.cluster_status()
        servers.on_event(Op(process=NEMESIS, type="ok", f=f"start-{kind}", value={"nodes": ["n1", "n2"]}))
        return await servers.cluster_status()

    assert asyncio.run(watch()).leader == leader
