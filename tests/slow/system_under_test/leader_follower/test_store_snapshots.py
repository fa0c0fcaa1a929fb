"""Snapshots reach followers that are behind, under random schedules and with a full disk."""

import asyncio

import pytest

from splitbrain.system_under_test.leader_follower.core import snapshots
from splitbrain.system_under_test.leader_follower.server.state_files import load_snapshot
from tests.support import idle_time
from tests.support.leader_follower.loopback import LoopCluster, do
from tests.support.leader_follower.memory_disk import MemoryDisk
from tests.support.leader_follower.store_pump import Pump


@pytest.mark.extended
@pytest.mark.parametrize("options", [{}, {"replication": "sync"}, {"election": "paxos"}], ids=str)
def test_clusters_with_small_snapshots_satisfy_all_safety_properties(options):
    taken = installed = 0
    for seed in range(40):
        pump = Pump(seed, snapshot_entries=4, **options).run()
        pump.check_end()
        taken += pump.snapshots
        installed += pump.installed
    assert taken > 100
    assert installed > 5 or options == {"replication": "sync"}  # sync leaves no follower behind


def test_a_snapshot_arrives_although_parts_are_lost_and_duplicated(monkeypatch):
    monkeypatch.setattr(snapshots, "CHUNK_CHARACTERS", 40)
    installed = 0
    for seed in range(30):
        pump = Pump(seed, snapshot_entries=4).run()
        pump.check_end()
        installed += pump.installed
    assert installed > 5


def test_async_clusters_converge():
    for seed in range(30):
        pump = Pump(seed, safe=False, replication="async", snapshot_entries=4).run()
        states = [host.node.state for host in pump.hosts.values()]
        assert len({state.applied() for state in states}) == 1, seed
        assert all(state.store.dump() == states[0].store.dump() for state in states), seed


class SmallDisk(MemoryDisk):
    """A disk on which `write` needs room too."""

    def write(self, path, data):
        self.files[path] = b""
        self.append(path, data)


async def wait_until(condition):
    async with asyncio.timeout(5):
        while not condition():  # noqa: ASYNC110 - what a server does to its disk sets no event
            await asyncio.sleep(0.02)


@pytest.mark.extended
def test_a_follower_with_a_full_disk_installs_the_snapshot_once_there_is_room():
    async def run():
        async with LoopCluster(election="none", snapshot_entries=5, segment_bytes=200) as cluster:
            await cluster.kill("n3")
            client = cluster.client()
            for value in range(30):
                assert (await do(client, "write", "x", value)).type == "ok"
            await client.close()
            machine = cluster.machines["n3"]
            machine.disk = SmallDisk({"hard-state": machine.disk.files["hard-state"]}, room=0)
            cluster.start("n3")
            await wait_until(lambda: any("disk is full" in line for line in machine.lines))
            assert "snapshot" not in machine.disk.list()
            machine.disk.room = None
            await wait_until(lambda: "snapshot" in machine.disk.list())
            assert load_snapshot(machine.disk)[0].version[1] >= 20

    idle_time.run(run())
