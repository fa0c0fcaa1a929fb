"""A server on `local` may behave as on a dedicated machine, and still ends with its node."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from splitbrain.harness.environments import server
from splitbrain.harness.environments.local.environment import LocalCluster, LocalEnvironment
from splitbrain.harness.products import Start
from tests.support.counting_system import CountingSystem, read_greeting, wait_for_server

pytestmark = [pytest.mark.namespaces, pytest.mark.extended]

SERVER = """
import ctypes, os, socketserver, sys, threading
habit, host, port, data = sys.argv[1:]
class Tell(socketserver.BaseRequestHandler):
    def handle(self):
        with open(f"{data}/pid", "w") as file:
            file.write(str(os.getpid()))
        self.request.sendall(str(os.getpid()).encode())
socketserver.TCPServer.allow_reuse_address = True
listener = socketserver.TCPServer((host, int(port)), Tell)
if habit == "gives-up-root":
    os.chown(data, 65534, 65534)
    os.setuid(65534)
if habit == "daemon":
    if os.fork():
        os._exit(0)
    os.setsid()
    if os.fork():
        os._exit(0)
    os.closerange(0, 3)
if habit == "ends-main-thread":
    threading.Thread(target=listener.serve_forever).start()
    ctypes.CDLL(None).pthread_exit(0)
listener.serve_forever()
"""


class Habitual(CountingSystem):
    """Tells its pid, and writes it into its data directory."""

    def start(self, node, cluster, options):
        arguments = [options["habit"], node.host, str(node.ports["client"]), node.data]
        return Start([sys.executable, "-I", "-S", "-c", SERVER, *arguments])


@pytest.fixture(autouse=True)
def own_undo_logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def with_cluster(test: Callable[[LocalCluster], Awaitable[None]], habit: str) -> None:
    async def main() -> None:
        context = LocalEnvironment().cluster(Habitual(), ("n1", "n2"), {"habit": habit}, f"test-habit-{os.getpid()}")
        async with asyncio.timeout(180), context as cluster:
            assert isinstance(cluster, LocalCluster)
            for node in cluster.nodes:
                await wait_for_server(cluster, node)
            await test(cluster)

    asyncio.run(main())


async def wait_for_exit(cluster: LocalCluster, node: str) -> None:
    while not cluster.list_exits():
        await cluster.notice_exits(node)
        await asyncio.sleep(0.02)


@pytest.mark.parametrize("habit", ["ends-main-thread", "daemon", "gives-up-root"])
def test_a_server_with_a_quirk_is_paused_killed_and_restarted(habit: str) -> None:
    async def test(cluster: LocalCluster) -> None:
        first_pid = await read_greeting(cluster, "n1", 60)
        assert first_pid
        assert await cluster.processes.state("n1") == "running"
        await cluster.processes.pause("n1")
        assert await cluster.processes.state("n1") == "paused"
        assert await read_greeting(cluster, "n1", 0.2) is None
        await cluster.processes.kill("n1")
        assert await cluster.processes.state("n1") == "stopped"
        await cluster.processes.start("n1")
        await wait_for_server(cluster, "n1")
        assert await read_greeting(cluster, "n1", 60) not in (None, "", first_pid)
        assert cluster.list_exits() == []

    with_cluster(test, habit)


def test_a_command_of_the_node_finds_a_daemon_by_its_pid_and_the_crash_is_noticed() -> None:
    async def test(cluster: LocalCluster) -> None:
        pid = await read_greeting(cluster, "n1", 60)
        seen = await cluster.by_name["n2"].run("sh", "-c", "cat /proc/[0-9]*/cmdline; true", timeout_s=60)
        assert cluster.by_name["n2"].data in seen
        assert cluster.by_name["n1"].data not in seen
        await cluster.by_name["n1"].run("sh", "-c", f"kill -ABRT {pid}", timeout_s=60)
        await wait_for_exit(cluster, "n1")
        assert [(ending.node, ending.code) for ending in cluster.list_exits()] == [("n1", 128 + signal.SIGABRT)]

    with_cluster(test, "daemon")


def test_a_daemon_without_its_log_is_ended_when_its_supervisor_is_killed() -> None:
    async def test(cluster: LocalCluster) -> None:
        node = cluster.by_name["n1"]
        pids = node.list_processes()
        assert pids
        node.supervisors["server"].kill()
        await wait_for_exit(cluster, "n1")
        assert all(status is None or status.state in server.ENDED_STATES for status in map(server.read_stat, pids))

    with_cluster(test, "daemon")


def test_a_server_that_one_search_misses_still_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    """A search misses a daemon that is forked during it. Waiting for the supervisor's exit would then take forever."""

    async def test(cluster: LocalCluster) -> None:
        search = server.find_descendants
        misses = [{}]
        monkeypatch.setattr(
            server, "find_descendants", lambda supervisor: misses.pop() if misses else search(supervisor)
        )
        assert await cluster.processes.state("n1") == "running"
        assert not misses

    with_cluster(test, "daemon")
