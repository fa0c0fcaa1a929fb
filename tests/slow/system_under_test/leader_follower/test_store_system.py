"""Which node the store's system reports as the leader, queried over real sockets."""

from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support import idle_time
from tests.support.leader_follower.scripted_nodes import ScriptedNodes


def status(role, generation):
    followers = {}
    if role == "leader":
        followers["n2"] = {"lag": 0, "lag_ms": 0, "heard_ms": 0}
    return {
        "role": role,
        "leader": "n1",
        "generation": generation,
        "ready": True,
        "followers": followers,
        "members": ["n1", "n2"],
        "joining": None,
    }


def test_the_leader_with_the_newer_generation_wins():
    claims = {
        "n1": status("leader", generation=9),
        "n2": status("leader", generation=10),
        "n3": status("follower", generation=3),
    }

    async def run(up):
        async with ScriptedNodes(lambda name, _: {"status": "ok", "value": claims[name]}, up) as cluster:
            return await SYSTEM.leader(cluster)

    assert idle_time.run(run(("n1", "n2", "n3"))) == "n2"
    assert idle_time.run(run(("n1", "n3"))) == "n1"
    assert idle_time.run(run(("n3",))) is None
