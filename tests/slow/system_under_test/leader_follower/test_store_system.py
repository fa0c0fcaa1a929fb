"""The store as a system under test: its switches, its command, and whom it calls the leader.

These tests start a process, open a socket or take long; the others are in tests/fast.
"""

from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support import idle_time
from tests.support.leader_follower.scripted_nodes import ScriptedNodes


def status(role="follower", leader="n1", generation=3, ready=True, lag=0):
    followers = {"n2": {"lag": lag, "lag_ms": 0, "heard_ms": 0}} if role == "leader" else {}
    fields = {"role": role, "leader": leader, "generation": generation, "ready": ready, "followers": followers}
    return fields | {"members": ["n1", "n2"], "joining": None}


def test_the_leader_with_the_newer_generation_wins():
    claims = {"n1": status("leader", generation=9), "n2": status("leader", generation=10), "n3": status()}

    async def run(up):
        async with ScriptedNodes(lambda name, _: {"status": "ok", "value": claims[name]}, up) as cluster:
            return await SYSTEM.leader(cluster)

    assert idle_time.run(run(("n1", "n2", "n3"))) == "n2"
    assert idle_time.run(run(("n1", "n3"))) == "n1"
    assert idle_time.run(run(("n3",))) is None
