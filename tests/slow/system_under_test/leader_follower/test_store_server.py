"""The real server on real sockets: three nodes on loopback, killed and restarted on the directories they left."""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys

import pytest

from splitbrain.base.errors import SetupError
from splitbrain.harness.environments.disk import RealDisk
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.interfaces.protocols import Cluster
from splitbrain.system_under_test.leader_follower.connection import ClientConnection, ConnectionLost
from splitbrain.system_under_test.leader_follower.core.objects import OBJECT_BYTES_MAX
from splitbrain.system_under_test.leader_follower.server.wal import CorruptLog
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support import idle_time
from tests.support.leader_follower.loopback import FAST, LoopCluster, do, reserved_addresses
from tests.support.leader_follower.memory_disk import MemoryDisk


def test_three_nodes_write_compare_and_set_and_read_in_every_mode(tmp_path):
    async def run():
        async with LoopCluster(make_disk=lambda name: RealDisk(tmp_path / name)) as cluster:
            leader = await SYSTEM.leader(cluster)
            versions = []
            for number, home in enumerate(cluster.nodes):
                client = cluster.client(home)
                assert (await do(client, "read", key=home)).value is None
                write = await do(client, "write", key=home, value=number)
                swapped = await do(client, "cas", key=home, value=[number, number + 10])
                missed = await do(client, "cas", key=home, value=[number, 99])
                read = await do(client, "read", key=home)
                assert [op.type for op in (write, swapped, missed, read)] == ["ok", "ok", "fail", "ok"]
                assert (missed.error, missed.value) == ("mismatch", [number, 99, number + 10])
                assert read.value == number + 10
                assert read.version == swapped.version == missed.version
                assert {op.node for op in (write, swapped, missed, read)} == {leader}
                versions += [write.version, swapped.version]
                await client.close()
            assert versions == sorted(set(versions))

            # A session reads its own writes from every node.
            session = cluster.client("n1", read="session")
            for number in range(30):
                write = await do(session, "write", key="s", value=number)
                assert write.type == "ok", write
                node = cluster.nodes[number % 3]
                read = await do(session, "read", key="s", node=node)
                assert read.type == "ok"
                assert read.value == number
                assert read.node == node

            # Every node serves follower reads.
            stale = cluster.client("n1", read="follower")
            for node in cluster.nodes:
                read = await do(stale, "read", key="s", node=node)
                assert (read.type, read.node) == ("ok", node)
            await session.close()
            await stale.close()

    idle_time.run(run())


def test_a_killed_leader_is_replaced_and_nothing_acknowledged_is_lost(tmp_path):
    async def run():
        async with LoopCluster(make_disk=lambda name: RealDisk(tmp_path / name)) as cluster:
            client = cluster.client("n2")
            acknowledged = {}
            for round_ in range(3):
                leader = await SYSTEM.leader(cluster)
                for number in range(20):
                    op = await do(client, "write", key=f"{round_}-{number}", value=number)
                    assert op.type == "ok", op
                    acknowledged[op.key] = (number, op.version)
                await cluster.kill(leader)
                await wait_for_leader(cluster, other_than=leader)
                await client.close()
                survivor = "n3" if leader == "n2" else "n2"
                client = cluster.client(survivor)
                for key, (value, version) in acknowledged.items():
                    read = await do(client, "read", key=key)
                    assert (read.value, read.version) == (value, version)
                cluster.start(leader)
                await SYSTEM.wait_ready(cluster, cluster.options, 10)

            # The writes also survive a restart of all nodes.
            await cluster.kill(*cluster.nodes)
            cluster.start()
            await SYSTEM.wait_ready(cluster, cluster.options, 10)
            await client.close()
            client = cluster.client("n3")
            for key, (value, _) in acknowledged.items():
                assert (await do(client, "read", key=key)).value == value
            await client.close()

    idle_time.run(run())


async def wait_for_leader(cluster, other_than=None, timeout_s=5):
    async with asyncio.timeout(timeout_s):
        while True:
            leader = await SYSTEM.leader(cluster)
            if leader not in (None, other_than):
                return leader
            await asyncio.sleep(0.02)


def test_writes_that_wait_for_the_disk_together_share_a_sync():
    async def run():
        async with LoopCluster() as cluster:
            leader = await SYSTEM.leader(cluster)
            clients = [cluster.client(leader) for _ in range(50)]
            await asyncio.gather(*(do(client, "write", key="warm", value=0) for client in clients))
            before = cluster.machines[leader].disk.syncs
            for number in range(4):
                await asyncio.gather(*(do(client, "write", value=number) for client in clients))
            syncs = cluster.machines[leader].disk.syncs - before
            assert 0 < syncs < 100  # for 200 writes
            for client in clients:
                await client.close()

    idle_time.run(run())


def test_garbage_on_the_port_closes_the_connection_and_the_server_survives():
    async def run():
        async with LoopCluster(count=1) as cluster:
            for nonsense in (
                b"GET / HTTP/1.1\r\n\r\n",
                b"\xff" * 9,
                b"\x00\x00\x00\x015",
                frame(["n9", "vote!", 1, True, True]),
            ):
                reader, writer = await asyncio.open_connection(*cluster.address("n1"))
                writer.write(nonsense)
                async with asyncio.timeout(2):
                    assert await reader.read() == b""
                writer.close()
            reader, writer = await asyncio.open_connection(*cluster.address("n1"))
            writer.write(frame({"id": 3, "f": "drop-tables"}))
            answer = json.loads((await reader.readuntil(b"}"))[4:])
            assert answer["id"] == 3
            assert (answer["status"], answer["error"].split(":")[0]) == ("refused", "bad-request")
            writer.close()
            client = cluster.client()
            assert (await do(client, "write", value=1)).type == "ok"
            await client.close()

    idle_time.run(run())


BAD_REQUESTS = (
    {"f": "increment", "key": "x", "value": "1"},
    {"f": "txn", "value": [["w", "x"]]},
    {"f": "txn", "key": "x", "value": [["w", "x", 1]]},
    {"f": "acquire", "key": "x", "value": 5},
    {"f": "release", "key": "x", "value": "alice"},
    {"f": "dequeue", "key": "x", "value": 1},
    {"f": "append", "key": "x", "value": [1]},
    {"f": "write", "key": "x", "value": 1, "session": [1]},
    {"f": "once", "key": "x", "value": 1},
    {"f": None},
    {},
)


def test_bad_requests_are_rejected_and_the_connection_stays_open():
    async def run():
        async with LoopCluster(count=1) as cluster:
            connection = await ClientConnection.open(cluster.address("n1"), 2)
            for request in BAD_REQUESTS:
                answer = await connection.send_request(request)
                assert (answer["status"], answer["error"].split(":")[0]) == ("refused", "bad-request"), request
            assert (await connection.send_request({"f": "increment", "key": "x", "value": 1}))["value"] == 1
            connection.close()

    idle_time.run(run())


@pytest.mark.parametrize(
    "nonsense", [b"\xff\xff\xff\xff", b"\x00\x00\x00\x02[]", b"\x00\x00\x00\x05[NaN]"], ids=["length", "list", "NaN"]
)
def test_a_malformed_frame_closes_the_connection_that_it_came_on_and_no_other(nonsense):
    async def run():
        async with LoopCluster(count=1) as cluster:
            good, bad = [await ClientConnection.open(cluster.address("n1"), 2) for _ in range(2)]
            for connection in (good, bad):
                assert (await connection.send_request({"f": "enqueue", "key": "x", "value": 1}))["status"] == "ok"
            bad._transport.write(nonsense)
            with pytest.raises(ConnectionLost):
                await bad.send_request({"f": "dequeue", "key": "x"})
            answers = [await good.send_request({"f": "dequeue", "key": "x"}) for _ in range(3)]
            assert [answer["status"] for answer in answers] == ["ok", "ok", "failed"]
            for connection in (good, bad):
                connection.close()
            await asyncio.sleep(0.01)

    idle_time.run(run())


def test_the_largest_object_and_the_largest_transaction_fit_into_a_response():
    async def run():
        async with LoopCluster(count=1) as cluster:
            connection = await ClientConnection.open(cluster.address("n1"), 2)
            request = {"f": "append", "key": "x", "value": "\N{GRINNING FACE}" * 2000}
            while (answer := await connection.send_request(request))["status"] == "ok":
                pass
            assert answer["error"] == "too-large"
            held = (await connection.send_request({"f": "read", "key": "x"}))["value"]
            # Less room is left than one more element needs: 2,000 characters of twelve bytes each.
            assert OBJECT_BYTES_MAX - 24_010 < len(json.dumps(held)) <= OBJECT_BYTES_MAX + len(held)
            transaction = {"f": "txn", "value": [["r", "x", None]]}
            answer = await connection.send_request(transaction | {"value": [["r", "x", None]] * 2})
            assert (answer["status"], answer["error"]) == ("failed", "too-large")
            assert (await connection.send_request(transaction))["value"] == [["r", "x", held]]
            connection.close()

    idle_time.run(run())


def frame(value):
    data = json.dumps(value).encode()
    return len(data).to_bytes(4, "big") + data


def test_a_full_disk_rejects_writes_until_there_is_room_and_reads_continue():
    async def run():
        async with LoopCluster(count=1) as cluster:
            client = cluster.client()
            assert (await do(client, "write", value=1)).type == "ok"
            cluster.machines["n1"].disk.room = 0
            indeterminate = await do(client, "write", value=2)
            assert (indeterminate.type, indeterminate.error) == ("info", "not-replicated")
            refused = await do(client, "write", value=3)
            assert (refused.type, refused.error.split(":")[0]) == ("fail", "disk-full")
            assert (await do(client, "read")).value == 1
            cluster.machines["n1"].disk.room = None
            await asyncio.sleep(0.3)
            assert (await do(client, "read")).value == 2
            assert (await do(client, "write", value=4)).type == "ok"
            await client.close()

    idle_time.run(run())


def test_a_node_with_a_damaged_log_does_not_start():
    async def run():
        cluster = LoopCluster(count=1)
        async with cluster:
            client = cluster.client()
            for number in range(3):
                await do(client, "write", value=number)
            await client.close()
        disk = cluster.machines["n1"].disk
        data = bytearray(disk.files["log-00000001"])
        data[20] ^= 1
        disk.files["log-00000001"] = bytes(data)
        with pytest.raises(CorruptLog, match=r"damaged at byte 20, .* not a torn write"):
            await SYSTEM.program(cluster.machines["n1"], cluster.addresses, cluster.options)

    idle_time.run(run())


def test_a_missing_node_is_reported_and_a_hung_node_does_not_stall_the_leader_query():
    async def run():
        async with LoopCluster() as cluster:
            leader = await SYSTEM.leader(cluster)
            victim = next(node for node in cluster.nodes if node != leader)
            await cluster.kill(victim)
            with pytest.raises(SetupError, match=f"not ready after 0.2 s: no response from {victim}"):
                await SYSTEM.wait_ready(cluster, cluster.options, 0.2)
            silent = await asyncio.start_server(never_answer, *cluster.address(victim))
            before = idle_time.now_ns()
            assert await SYSTEM.leader(cluster) == leader
            assert idle_time.now_ns() - before < 900_000_000
            silent.close()

    idle_time.run(run())


async def never_answer(reader, writer):
    with contextlib.suppress(OSError):
        await reader.read()
    writer.close()


def test_an_isolated_leader_keeps_acknowledging_in_async_mode_only():
    """Both followers are killed, so the leader is alone."""

    async def run(replication):
        async with LoopCluster(replication=replication, wait_ms=200) as cluster:
            leader = await SYSTEM.leader(cluster)
            await cluster.kill(*(node for node in cluster.nodes if node != leader))
            client = cluster.client(leader)
            write = await do(client, "write", value=1)
            read = await do(client, "read")
            await client.close()
            return write.type, read.type

    assert idle_time.run(run("async")) == ("ok", "ok")
    for replication in ("quorum", "sync"):
        assert idle_time.run(run(replication)) in {("info", "fail"), ("fail", "fail")}


# ── as it runs in a container: the packaged files, processes, nothing installed ──────────────────────────────────────


PATIENT = FAST | {"election_timeout_ms": 2000, "wait_ms": 2500, "fsync": "never"}
"""In real time, one slow fsync would look like a dead leader. Unsynced data survives SIGKILL."""


class ProcessCluster(Cluster):
    """Three nodes as processes on the packaged files, with a Python that finds no other package."""

    def __init__(self, directory, addresses):
        self.directory = directory
        self.nodes = tuple(addresses)
        self.addresses = addresses
        for name, content in SYSTEM.recipe().files.items():
            path = directory / "code" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            if isinstance(content, bytes):
                path.write_bytes(content)
            else:
                path.write_bytes(content.read_bytes())
        self.running = {}

    def address(self, node):
        return self.addresses[node]

    def start(self, node):
        members = members_at(self.addresses, SYSTEM.ports)
        members[node].data = str(self.directory / node)
        command = SYSTEM.start(members[node], members, PATIENT | {"fencing": True, "replication": "quorum"}).command
        assert command[:2] == ["python3", "-S"]
        command[:2] = [sys.executable, "-S", "-B"]
        environment = {"PYTHONPATH": str(self.directory / "code"), "PATH": os.environ["PATH"]}
        with (self.directory / f"{node}.log").open("ab") as log:
            self.running[node] = subprocess.Popen(
                command, cwd=self.directory, env=environment, stdout=log, stderr=log, stdin=subprocess.DEVNULL
            )

    def kill(self, node):
        process = self.running.pop(node)
        process.send_signal(signal.SIGKILL)
        process.wait()


@pytest.fixture
def addresses():
    with reserved_addresses(("n1", "n2", "n3")) as reserved:
        yield reserved


@pytest.mark.real_time
def test_packaged_nodes_survive_sigkill_without_any_package_installed(tmp_path, addresses):
    cluster = ProcessCluster(tmp_path, addresses)

    async def run():
        await SYSTEM.wait_ready(cluster, PATIENT, 120)
        leader = await wait_for_leader(cluster, timeout_s=120)
        client = SYSTEM.client(cluster, leader, PATIENT, 0)
        for number in range(50):
            assert (await do(client, "write", key=f"k{number}", value=number)).type == "ok"
        cluster.kill(leader)
        await wait_for_leader(cluster, other_than=leader, timeout_s=120)
        cluster.start(leader)
        await SYSTEM.wait_ready(cluster, PATIENT, 120)
        other = SYSTEM.client(cluster, leader, PATIENT | {"read": "session"}, 0)
        last = await do(other, "write", key="last", value=1)
        generation, _ = last.version
        assert generation > 1
        for number in range(50):
            assert (await do(other, "read", key=f"k{number}", node=leader)).value == number
        await client.close()
        await other.close()

    try:
        for node in cluster.nodes:
            cluster.start(node)
        asyncio.run(run())
    except BaseException:
        print(*(path.read_text() for path in sorted(tmp_path.glob("*.log"))))
        raise
    finally:
        for node in list(cluster.running):
            cluster.kill(node)


def test_a_server_that_cannot_start_says_why_in_one_line(tmp_path):
    def run_server(*arguments):
        command = [
            sys.executable,
            "-m",
            "splitbrain.system_under_test.leader_follower",
            "--data",
            str(tmp_path),
            *arguments,
        ]
        process = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
        return process.returncode, process.stderr.strip()

    status, stderr = run_server("--node", "n9", "--peers", "n1=127.0.0.1:1")
    assert (status, stderr) == (1, "n9: node 'n9' must be one of the distinct nodes n1")
    status, stderr = run_server("--node", "n1", "--peers", "n1=127.0.0.1")
    assert status == 1
    assert "expected NODE=HOST:PORT" in stderr


def test_the_image_holds_the_server_and_nothing_that_needs_a_package():
    names = set(SYSTEM.recipe().files)
    assert {
        "splitbrain/harness/environments/disk.py",
        "splitbrain/system_under_test/leader_follower/__main__.py",
    } <= names
    assert not any(name.endswith(("client.py", "system.py", "protocols.py", "op.py")) for name in names)


def test_the_memory_disk_behaves_like_the_real_one(tmp_path):
    """Other tests rely on this fake."""
    for disk in (MemoryDisk(), RealDisk(tmp_path / "n1")):
        disk.append("a", b"12")
        disk.append("a", b"345")
        disk.truncate("a", 4)
        disk.write("b", b"x")
        disk.sync("b")
        disk.rename("b", "c")
        assert disk.read("a") == b"1234"
        assert disk.read("c") == b"x"
        assert disk.list() == ["a", "c"]
        disk.remove("a")
        with pytest.raises(FileNotFoundError):
            disk.read("a")
