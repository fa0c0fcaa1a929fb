"""Followers forward commands to the leader, under random schedules and over real sockets."""

from splitbrain.system_under_test.leader_follower.connection import request_once
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support import idle_time
from tests.support.leader_follower.loopback import LoopCluster, do
from tests.support.leader_follower.store_pump import Pump


def test_random_schedules_with_forwarding_satisfy_all_safety_properties():
    forwarded_count = 0
    for seed in range(60):
        pump = Pump(seed, forward=True).run()
        pump.check_end()
        forwarded_count += sum(reply["status"] == "ok" and reply["node"] != reply["home"] for reply in pump.replies)
    assert forwarded_count > 100


def test_every_node_accepts_writes_and_the_leader_executes_them():
    async def run():
        async with LoopCluster(forward=True) as cluster:
            leader = await SYSTEM.leader(cluster)
            for number, name in enumerate(cluster.nodes, 1):
                client = cluster.client(name)
                completion = await do(client, "increment", value=1)
                assert completion.type == "ok"
                assert completion.value == number
                assert completion.node == leader
                await client.close()
            other = next(name for name in cluster.nodes if name != leader)
            answer = await request_once(cluster.address(other), {"f": "dequeue", "key": "x"}, 2)
            assert answer["status"] == "failed"
            assert answer["error"] == "wrong-type"
            assert answer["node"] == leader

    idle_time.run(run())
