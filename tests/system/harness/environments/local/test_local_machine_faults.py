"""Power losses, wrong clocks and a `stop` that ends in a kill, on plain processes of this machine."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from splitbrain.base import undo_log
from splitbrain.harness.environments import server
from splitbrain.harness.environments.linux.volume import DATA, plan_volumes
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.products import Lifecycle, Start
from splitbrain.interfaces.protocols import CRASH_POINTS, Cluster
from tests.support import ROOT
from tests.support.counting_system import CountingSystem, read_greeting, wait_for_server
from tests.support.leftovers import remove_leftovers

pytestmark = pytest.mark.extended

SERVER = """
import signal, socketserver, sys, time
host, port, name = sys.argv[1:]
if name == "n2":
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
class Tell(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.sendall(str(time.time()).encode())
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer((host, int(port)), Tell).serve_forever()
"""
RUN = """
import asyncio, sys
from splitbrain.harness.environments import server
from splitbrain.harness.environments.local.environment import LocalEnvironment
from tests.support.counting_process import Launched
async def main():
    environment = LocalEnvironment()
    environment.needs = frozenset({"disks", "crash-points"})
    async with environment.cluster(Launched(), ["n1"], {}, sys.argv[1]) as cluster:
        tracer = cluster.by_name["n1"].machine.traced_servers["server"].process.pid
        print(tracer, *server.find_descendants(tracer), flush=True)
        await asyncio.sleep(60)
asyncio.run(main())
"""
HOUR_S = 3600


class Telling(CountingSystem):
    """Tells the time. Its node n2 ignores SIGTERM."""

    def start(self, node, cluster, options):
        return Start([sys.executable, "-I", "-S", "-c", SERVER, node.host, str(node.ports["client"]), node.name])


@pytest.fixture(autouse=True)
def own_undo_logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def with_cluster(test: Callable[[Cluster], Awaitable[None]], *needs: str, **options: str) -> None:
    environment = LocalEnvironment()
    environment.no_net = "not asked for"
    environment.needs = frozenset(needs)

    async def main() -> None:
        run_id = f"test-machine-{os.getpid()}"
        async with asyncio.timeout(120), environment.cluster(Telling(), ("n1", "n2"), options, run_id) as cluster:
            await Telling().wait_ready(cluster, {}, 60.0)
            await test(cluster)

    asyncio.run(main())


def find_remains(run_id: str) -> list[str]:
    """The mounts and loop devices of a run."""
    devices = subprocess.run(["losetup", "--all"], capture_output=True, text=True, check=True).stdout
    return [line for line in (Path("/proc/mounts").read_text() + devices).splitlines() if run_id in line]


async def hours_ahead(cluster: Cluster, node: str) -> int:
    return round((float(await read_greeting(cluster, node)) - time.time()) / HOUR_S)


@pytest.mark.x86_64
@pytest.mark.strace
def test_one_traced_node_gets_a_wrong_clock_and_keeps_it_through_a_pause_and_a_restart() -> None:
    async def test(cluster: Cluster) -> None:
        await cluster.processes.pause("n1")
        await cluster.clocks.set_offset_ns("n1", HOUR_S * 10**9)
        assert await read_greeting(cluster, "n1", 0.2) is None
        await cluster.processes.resume("n1")
        assert (await hours_ahead(cluster, "n1"), await hours_ahead(cluster, "n2")) == (1, 0)

        await cluster.by_name["n1"].restart()
        await wait_for_server(cluster, "n1")
        assert round(await cluster.clocks.offset_ns("n1") / 1e9) == HOUR_S
        assert await hours_ahead(cluster, "n1") == 1
        await cluster.clocks.set_offset_ns("n1", 0)
        assert await hours_ahead(cluster, "n1") == 0

    with_cluster(test, "clocks", CRASH_POINTS)


@pytest.mark.faketime
def test_libfaketime_shifts_one_node_which_keeps_its_clock_through_a_pause_and_a_restart() -> None:
    async def test(cluster: Cluster) -> None:
        assert await cluster.clocks.why_missed() == ""
        await cluster.processes.pause("n1")
        await cluster.clocks.set_offset_ns("n1", HOUR_S * 10**9)
        await cluster.processes.resume("n1")
        assert (await hours_ahead(cluster, "n1"), await hours_ahead(cluster, "n2")) == (1, 0)

        await cluster.by_name["n1"].restart()
        await wait_for_server(cluster, "n1")
        assert round(await cluster.clocks.offset_ns("n1") / 1e9) == HOUR_S
        assert await hours_ahead(cluster, "n1") == 1

        cluster.by_name["n1"].clock_environment = {}
        await cluster.by_name["n1"].restart()
        await wait_for_server(cluster, "n1")
        assert "is linked statically or drops LD_PRELOAD" in await cluster.clocks.why_missed()

    with_cluster(test, "clocks", clock_method="libfaketime")


def test_stop_says_whether_the_server_had_to_be_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(cluster: Cluster) -> None:
        assert await cluster.processes.stop("n1") is False
        monkeypatch.setattr(Telling, "lifecycle", Lifecycle(stop_s=1))
        assert await cluster.processes.stop("n2") is True
        assert await cluster.processes.stop("n2") is False

    with_cluster(test)


@pytest.mark.volume
def test_a_power_loss_loses_unsynced_data_and_leaves_no_disk_behind() -> None:
    async def test(cluster: Cluster) -> None:
        data = Path(cluster.by_name["n1"].data)
        assert await cluster.disks.used_files("n1") == []
        (data / "new.tmp").write_text("never synced")
        (data / "new.tmp").rename(data / "new")
        with (data / "log").open("wb", buffering=0) as log:
            log.write(b"kept")
            os.fsync(log)
            log.write(b"gone")
        assert await cluster.disks.power_off("n1") == len("never synced") + len("gone")
        assert (data / "log").read_bytes().rstrip(b"\0") == b"kept"
        assert await cluster.processes.state("n1") == "stopped"
        assert find_remains(f"test-machine-{os.getpid()}")

    with_cluster(test, "disks")
    assert find_remains(f"test-machine-{os.getpid()}") == []


@pytest.mark.volume
def test_a_node_has_a_new_boot_id_after_a_power_loss_and_not_after_a_kill() -> None:
    async def test(cluster: Cluster) -> None:
        node = cluster.by_name["n1"]
        first = await node.run("cat", server.BOOT_ID)
        await cluster.disks.power_off("n1")
        await node.start()
        second = await node.run("cat", server.BOOT_ID)
        assert second != first
        assert await node.run("stat", "--file-system", "--format=%T", server.BOOT_ID) == "proc\n"
        await node.restart()
        assert await node.run("cat", server.BOOT_ID) == second
        assert await cluster.by_name["n2"].run("cat", server.BOOT_ID) == first

    with_cluster(test, "disks")


@pytest.mark.volume
def test_a_disk_comes_back_although_another_mount_namespace_holds_it() -> None:
    with undo_log.UndoLog("test-held") as run:
        volume = plan_volumes(run, ["n1"])["n1"]
        volume.make()
        file = volume.directory / DATA / "file"
        file.write_text("synced")
        subprocess.run(["sync", "--file-system", file], check=True)
        holder = ["unshare", "--mount", "sh", "-c", "echo; read _"]
        with subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            process.stdout.readline()
            for _ in range(2):
                with file.open("a") as unsynced:
                    unsynced.write(", gone")
                assert volume.lose_power() == len(", gone")
                assert file.read_text() == "synced"


@pytest.mark.volume
@pytest.mark.strace
@pytest.mark.namespaces
def test_a_killed_harness_leaves_no_traced_server_and_cleanup_removes_its_disks() -> None:
    run_id = f"test-killed-disks-{os.getpid()}"
    with subprocess.Popen([sys.executable, "-c", RUN, run_id], cwd=ROOT, stdout=subprocess.PIPE, text=True) as killed:
        processes = killed.stdout.readline().split()
        killed.kill()
    assert len(processes) == 3
    deadline = time.monotonic() + 60
    while (any(map(server.read_stat, processes))) and time.monotonic() < deadline:
        time.sleep(0.02)
    assert not any(map(server.read_stat, processes))
    assert find_remains(run_id)
    remove_leftovers(run_id)
    while find_remains(run_id) and time.monotonic() < deadline:
        time.sleep(0.02)
    assert find_remains(run_id) == []


@pytest.mark.strace
def test_a_restart_keeps_the_tracer_and_its_exit_is_a_failure_of_the_host() -> None:
    async def test(cluster: Cluster) -> None:
        node = cluster.by_name["n1"]
        tracer = node.machine.traced_servers["server"].process
        [strace] = server.PROCESS_TREE.list_children()[tracer.pid]
        await node.restart()
        await wait_for_server(cluster, "n1")
        assert server.is_descendant(node.list_processes()[0], strace)
        assert not cluster.find_host_failure()
        os.kill(strace, signal.SIGKILL)
        tracer.wait(10)
        assert "strace exited" in cluster.find_host_failure()

    with_cluster(test, CRASH_POINTS)
