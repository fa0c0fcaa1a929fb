"""Every fault starts and stops on containers, verifiably. Also covers effects that need a real kernel."""

from __future__ import annotations

import asyncio
import os
import struct
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.harness.environments.docker.cluster import DockerCluster
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.linux.node_image import CLOCKS
from splitbrain.harness.environments.server import BOOT_ID
from splitbrain.harness.faults.catalogue import general_faults
from splitbrain.harness.faults.schedule.scenarios import CONNECTION_KINDS
from splitbrain.history.op import Op
from splitbrain.interfaces.protocols import BreaksDisks, DriftsClocks, LimitsProcesses, LinkShape, ShapesLinks
from splitbrain.plan import Plan
from tests.support.containers import NODES, OPTIONS, Up, engine, eventually
from tests.support.counting_system import CountingSystem, read_greeting, wait_for_server
from tests.support.oracle.single_faults import SingleFaults

pytestmark = [pytest.mark.docker, pytest.mark.loop]

TRACED = {"disk-error", "disk-lying-fsync", "disk-failed-write", "disk-failed-sync"}
KINDS = sorted(
    general_faults().keys() - {"membership", "switchover", "corrupt", "freeze", *CONNECTION_KINDS.split()} - TRACED
)
"""Membership is the store's (test_docker_store_faults.py); a damaged counter does not start again, and syncs only when
it starts (see test_faults_take_effect.py)."""
DATA = "/var/lib/splitbrain/disk/data"
"""Where the node's own container has the server's disk."""
SETTINGS = {**OPTIONS, "disk": "loop", "capture": True}


async def read_monotonic_offset_ns(clocks, node: str) -> int:
    return int(await clocks._control.check(node, [*CLOCKS, "show", "monotonic"], repeatable=True))


@pytest.fixture(scope="module")
def breakable() -> Iterator[Up]:
    """A cluster on disks that can be broken."""
    run_id = f"test-faults-{os.getpid()}"
    system = CountingSystem()
    with asyncio.Runner() as runner:
        context = DockerEnvironment(None).cluster(system, NODES, SETTINGS, run_id)
        cluster = runner.run(context.__aenter__())
        try:
            assert isinstance(cluster, DockerCluster)
            runner.run(system.wait_ready(cluster, OPTIONS, 60.0))
            yield Up(runner, cluster, run_id)
        finally:
            runner.run(context.__aexit__(None, None, None))
    assert loops_of(run_id) == []


def loops_of(run_id: str) -> list[str]:
    """Loop devices that hold a disk of the run."""
    listing = subprocess.run(
        ["losetup", "--list", "--noheadings", "--output", "BACK-FILE"], capture_output=True, text=True
    )
    return [line for line in listing.stdout.split("\n") if f"/{run_id}/" in line]


def start_and_stop(up: Up, kind: str, target: str, seed: int = 5) -> tuple[Op, Op]:
    plan = Plan(nemesis=(kind,), nodes=3, target=target, on="docker", seed=seed)

    async def no_leader() -> None:
        return None

    nemesis = SingleFaults(plan, up.cluster, no_leader)

    async def both() -> tuple[Op, Op]:
        start = await nemesis.do(f"start-{kind}")
        await asyncio.sleep(0.4)
        return start, await nemesis.do(f"stop-{kind}")

    return up.do(both())


@pytest.mark.parametrize("kind", KINDS)
def test_injection_and_healing_of_a_fault_are_verified(breakable: Up, kind: str) -> None:
    start, stop = start_and_stop(breakable, kind, "n2")
    assert start.type == stop.type == "ok", (start, stop)
    assert start.value["proven"], start.value["evidence"]
    assert stop.value["proven"], stop.value["evidence"]
    assert start.value["fault"] == stop.value["fault"]
    for node in NODES:
        assert breakable.do(breakable.processes.state(node)) == "running"
        breakable.do(wait_for_server(breakable.cluster, node))


@pytest.mark.real_time
def test_no_clock_but_the_servers_own_moves(breakable: Up) -> None:
    """Neither this machine's clock nor that of another container, nor the monotonic one."""
    clocks = breakable.cluster.clocks
    assert isinstance(clocks, DriftsClocks)
    began = time.monotonic()
    kernel = engine("exec", breakable.container("n1"), "date", "+%s")
    before = time.time() - time.monotonic()
    breakable.do(clocks.set_offset_ns("n1", -3_600 * 10**9))
    set_at = time.monotonic()
    breakable.do(clocks.set_rate_ppm("n1", 1_000_000))  # a second more each second
    offsets = {node: breakable.do(clocks.offset_ns(node)) / 1e9 for node in NODES}
    assert -3_601 < offsets["n1"] < -3_599 + time.monotonic() - set_at
    assert max(abs(offsets["n2"]), abs(offsets["n3"])) < 0.05
    assert abs(breakable.do(read_monotonic_offset_ns(clocks, "n1"))) < 50_000_000
    assert abs(time.time() - time.monotonic() - before) < 0.01
    elapsed_s = int(engine("exec", breakable.container("n1"), "date", "+%s")) - int(kernel)
    assert 0 <= elapsed_s < time.monotonic() - began + 1.01  # `date` rounds down
    breakable.do(clocks.set_rate_ppm("n1", 0))
    breakable.do(clocks.set_offset_ns("n1", 0))


@pytest.mark.real_time
def test_a_clock_stays_wrong_when_its_server_is_restarted(breakable: Up) -> None:
    clocks = breakable.cluster.clocks
    assert clocks is not None
    breakable.do(clocks.set_offset_ns("n3", 7 * 10**9))
    breakable.do(breakable.processes.kill("n3"))
    breakable.do(breakable.processes.start("n3"))
    assert breakable.do(clocks.offset_ns("n3")) / 1e9 == pytest.approx(7, abs=0.1)
    breakable.do(clocks.set_offset_ns("n3", 0))


@pytest.mark.real_time
def test_monotonic_clocks_are_skewed_only_with_the_option() -> None:
    async def scenario() -> list[float]:
        run_id = f"test-monotonic-{os.getpid()}"
        async with DockerEnvironment(None).cluster(CountingSystem(), ("n1",), {"clocks": "all"}, run_id) as cluster:
            clocks = cluster.clocks
            assert isinstance(clocks, DriftsClocks)
            await clocks.set_offset_ns("n1", 50 * 10**9)
            return [await clocks.offset_ns("n1") / 1e9, await read_monotonic_offset_ns(clocks, "n1") / 1e9]

    assert asyncio.run(scenario()) == pytest.approx([50, 50], abs=0.5)


@pytest.mark.real_time
def test_links_stay_slow_when_servers_are_restarted_and_one_way_is_one_way(breakable: Up) -> None:
    net = breakable.net
    assert isinstance(net, ShapesLinks)
    breakable.do(net.shape({("n1", "n2"): LinkShape(delay_ms=40)}))
    for node in ("n1", "n2"):
        breakable.do(breakable.processes.kill(node))
        breakable.do(breakable.processes.start(node))
    trips = breakable.do(net.round_trip_ms("n1", "n2", 9))
    assert sorted(trip for trip in trips if trip is not None)[4] == pytest.approx(40, abs=15)
    others = breakable.do(net.round_trip_ms("n1", "n3", 9))
    assert sorted(trip for trip in others if trip is not None)[4] < 10
    breakable.do(net.shape({}))
    assert sorted(trip or 999 for trip in breakable.do(net.round_trip_ms("n1", "n2", 9)))[4] < 10


def test_a_queue_whose_daemon_ended_lets_everything_pass_and_is_restarted(breakable: Up) -> None:
    net = breakable.net
    assert isinstance(net, ShapesLinks)
    breakable.do(net.shape({("n1", "n2"): LinkShape(loss=1.0)}))
    assert not breakable.do(net.reaches("n1", "n2"))
    engine("exec", breakable.container("n2"), "pkill", "-f", "link_queue")
    assert eventually(lambda: breakable.do(net.reaches("n1", "n2")))
    breakable.do(net.shape({("n1", "n2"): LinkShape(loss=1.0)}))
    assert not breakable.do(net.reaches("n1", "n2"))
    breakable.do(net.shape({}))


def test_power_loss_discards_only_unsynced_data(breakable: Up) -> None:
    disks = breakable.cluster.disks
    assert disks is not None
    breakable.do(wait_for_server(breakable.cluster, "n1"))  # a server that is still starting would sync
    write = f"cd {DATA} && printf kept >log && sync --file-system . && printf gone >>log && printf new >other"
    engine("exec", breakable.container("n1"), "sh", "-c", write)
    assert breakable.do(disks.power_off("n1")) == len("gone") + len("new")
    assert breakable.do(breakable.processes.state("n1")) == "stopped"
    left = engine("exec", breakable.container("n1"), "sh", "-c", f"cd {DATA} && cat log other 2>/dev/null || :")
    assert left.rstrip("\0") == "kept"  # the log's length may have been written already, its content not
    breakable.do(breakable.processes.start("n1"))


def test_a_node_has_a_new_boot_id_after_a_power_loss_and_not_after_a_kill(breakable: Up) -> None:
    node = breakable.cluster.by_name["n1"]
    first = breakable.do(node.run("cat", BOOT_ID))
    breakable.do(breakable.cluster.disks.power_off("n1"))
    second = breakable.do(node.run("cat", BOOT_ID))  # in a container of its own
    assert second != first
    for _ in range(2):
        breakable.do(node.restart())
        breakable.do(wait_for_server(breakable.cluster, "n1"))
        assert breakable.do(node.run("cat", BOOT_ID)) == second


def test_a_disk_becomes_read_only_under_a_program_that_writes(breakable: Up) -> None:
    """Remounting is rejected then, so the file system gets an injected error instead, and is remounted afterwards."""
    disks = breakable.cluster.disks
    assert isinstance(disks, BreaksDisks)
    hold = f"exec 3>{DATA}/held; sleep 60"
    engine("exec", "-d", breakable.container("n2"), "sh", "-c", hold)
    assert eventually(lambda: "held" in engine("exec", breakable.container("n2"), "ls", DATA))
    assert "Read-only" in breakable.do(disks.break_disk("n2", "read-only"))
    engine("exec", breakable.container("n2"), "pkill", "sleep")
    assert "written" in breakable.do(disks.repair_disk("n2")).evidence
    assert breakable.do(breakable.processes.state("n2")) == "running"


def test_a_memory_limit_kills_the_growing_process_and_the_node_survives(breakable: Up) -> None:
    processes = breakable.processes
    assert isinstance(processes, LimitsProcesses)
    breakable.do(processes.limit_memory("n3", 64))
    grow = ["docker", "exec", f"{breakable.container('n3')}-server", "python3", "-c", "x = b'x' * (1 << 28)"]
    assert subprocess.run(grow, capture_output=True).returncode == 137
    breakable.do(processes.limit_memory("n3", 0))
    assert subprocess.run(grow, capture_output=True).returncode == 0


def test_a_node_can_be_paused_twice_and_be_resumed_twice(breakable: Up) -> None:
    processes = breakable.processes
    for _ in range(2):
        breakable.do(processes.pause("n1"))
    assert breakable.do(read_greeting(breakable.cluster, "n1", within_s=0.3)) is None
    for _ in range(2):
        breakable.do(processes.resume("n1"))
    assert breakable.do(processes.state("n1")) == "running"
    breakable.do(wait_for_server(breakable.cluster, "n1"))


def test_packet_capture_excludes_ssh(breakable: Up, tmp_path: Path) -> None:
    breakable.do(breakable.net.reaches("n1", "n2"))
    breakable.do(breakable.cluster.collect_logs(tmp_path))
    data = (tmp_path / "n2" / "packets.pcap").read_bytes()
    assert struct.unpack_from("=I", data) == (0xA1B2C3D4,)
    ports = set()
    at = 24
    while at < len(data):
        kept = struct.unpack_from("=IIII", data, at)[2]
        packet = data[at + 16 : at + 16 + kept]
        if packet[12:14] == b"\x08\x00" and packet[23] in (6, 17):
            ports |= set(struct.unpack_from("!HH", packet, 14 + (packet[14] & 15) * 4))
        at += 16 + kept
    assert 7999 in ports
    assert 22 not in ports


def test_corruption_affects_a_minority_and_persists(breakable: Up) -> None:
    breakable.do(CountingSystem().wait_ready(breakable.cluster, OPTIONS, 60.0))
    look = ["sh", "-c", f"cd {DATA} && rm -f log other held && printf 111111111111 >starts && cat * | base64"]
    before = {node: engine("exec", breakable.container(node), *look) for node in NODES}
    start, _ = start_and_stop(breakable, "corrupt", "all")
    assert start.value["proven"], start.value["evidence"]
    after = {node: engine("exec", breakable.container(node), "sh", "-c", f"cat {DATA}/* | base64") for node in NODES}
    harmed = [node for node in NODES if after[node] != before[node]]
    assert len(harmed) == 1
    assert start.value["detail"].startswith(f"{harmed[0]} starts: ")

    # The server may not start on a damaged counter, and other tests share the cluster.
    breakable.do(breakable.processes.kill(harmed[0]))
    engine("exec", breakable.container(harmed[0]), "sh", "-c", f"printf 1 >{DATA}/starts")
    breakable.do(breakable.processes.start(harmed[0]))
    breakable.do(wait_for_server(breakable.cluster, harmed[0]))


def test_a_disk_can_hang_and_be_repaired_under_a_wrong_clock(breakable: Up) -> None:
    """The test write runs beside the server, whose new processes are stopped for a moment to change their clocks."""
    disks = breakable.cluster.disks
    clocks = breakable.cluster.clocks
    assert isinstance(disks, BreaksDisks)
    assert clocks is not None
    breakable.do(clocks.set_offset_ns("n1", 10**9))
    try:
        assert "hangs" in breakable.do(disks.break_disk("n1", "hung"))
    finally:
        repaired = breakable.do(disks.repair_disk("n1")).evidence
        breakable.do(clocks.set_offset_ns("n1", 0))
    assert "written" in repaired
