"""Local processes as nodes: start-up, process faults, partitions and clean-up."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments import server
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.products import Start
from tests.support import ROOT
from tests.support.counting_process import NODES, Launched
from tests.support.counting_system import read_greeting, wait_for_server
from tests.support.leftovers import remove_leftovers

RUN = """
import asyncio, sys
from splitbrain.harness.environments import server
from splitbrain.harness.environments.local.environment import LocalEnvironment
from tests.support.counting_process import NODES, Launched
async def main():
    async with LocalEnvironment().cluster(Launched(), NODES, {}, sys.argv[1]) as cluster:
        supervisors = [supervisor.pid for node in cluster.by_name.values() for supervisor in node.supervisors.values()]
        print(*supervisors, *(pid for parent in supervisors for pid in server.find_descendants(parent)), flush=True)
        await asyncio.sleep(60)
asyncio.run(main())
"""


class Up:
    """A cluster that is up, and the event loop that it lives on."""

    def __init__(self, runner, cluster):
        self.cluster = cluster
        self._runner = runner

    def do(self, work, within_s=30.0):
        async def bounded():
            async with asyncio.timeout(within_s):
                return await work

        return self._runner.run(bounded())


def running_cluster(environment: LocalEnvironment, run_id: str) -> Iterator[Up]:
    system = Launched()
    with asyncio.Runner() as runner:
        context = environment.cluster(system, NODES, {}, run_id)
        cluster = runner.run(context.__aenter__())
        try:
            runner.run(system.wait_ready(cluster, {}, 60.0))
            yield Up(runner, cluster)
        finally:
            runner.run(context.__aexit__(None, None, None))


@pytest.fixture(autouse=True)
def own_undo_logs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


@pytest.fixture
def up() -> Iterator[Up]:
    """Without namespaces, as a user who is not root has it."""
    environment = LocalEnvironment()
    environment.no_net = "not asked for"
    yield from running_cluster(environment, f"test-plain-{os.getpid()}")


@pytest.fixture
def namespaced() -> Iterator[Up]:
    """With a namespace for each node."""
    yield from running_cluster(LocalEnvironment(), f"test-apart-{os.getpid()}")


def test_a_server_is_killed_paused_resumed_and_restarted_on_its_data(up: Up) -> None:
    processes = up.cluster.processes
    for _ in range(2):
        up.do(processes.pause("n1"))
    assert up.do(processes.state("n1")) == "paused"
    assert up.do(read_greeting(up.cluster, "n1", 0.3)) is None
    for _ in range(2):
        up.do(processes.resume("n1"))
    assert up.do(read_greeting(up.cluster, "n1")) == "n1 1"
    for _ in range(2):
        up.do(processes.kill("n1"))
    assert up.do(processes.state("n1")) == "stopped"
    for _ in range(2):
        up.do(processes.start("n1"))
    up.do(wait_for_server(up.cluster, "n1"))
    assert up.do(read_greeting(up.cluster, "n1")) == "n1 2"


def test_a_paused_server_can_be_killed(up: Up) -> None:
    up.do(up.cluster.processes.pause("n2"))
    up.do(up.cluster.processes.kill("n2"))
    assert up.do(up.cluster.processes.state("n2")) == "stopped"


def test_logs_are_collected_and_a_missing_one_is_reported(up: Up, tmp_path: Path) -> None:
    up.cluster.by_name["n3"].logs["server"].unlink()
    up.do(up.cluster.collect_logs(tmp_path))
    assert (tmp_path / "n1" / "server.log").read_text() == "start 1\n"
    assert "n3 could not be read" in (tmp_path / "n3" / "missing.txt").read_text()


def test_network_faults_need_namespaces(up: Up) -> None:
    assert up.cluster.net is None
    environment = LocalEnvironment()
    environment.no_net = "not asked for"
    offered = {"processes", "stops", "clocks", "rates", "disks", "disk-failures", "crash-points", "clients"}
    assert environment.faults == offered


@pytest.mark.namespaces
def test_a_partition_is_one_way_replaces_the_one_before_and_is_healed(namespaced: Up) -> None:
    net = namespaced.cluster.net

    def reached(*links):
        async def probe():
            return await asyncio.gather(*(net.reaches(*link) for link in links))

        return namespaced.do(probe())

    namespaced.do(net.cut([("n1", "n2")]))
    assert reached(("n1", "n2"), ("n2", "n1"), ("n3", "n2")) == [False, True, True]
    namespaced.do(net.cut([("n2", "n1")]))
    assert reached(("n1", "n2"), ("n2", "n1")) == [True, False]
    assert namespaced.do(read_greeting(namespaced.cluster, "n1")) == "n1 1"
    for _ in range(2):
        namespaced.do(net.heal())
    assert reached(("n1", "n2"), ("n2", "n1")) == [True, True]
    with pytest.raises(InfrastructureError, match="no such nodes"):
        namespaced.do(net.cut([("n1", "n9")]))


def _namespaces() -> str:
    return subprocess.run(["ip", "netns"], capture_output=True, text=True, check=True).stdout


@pytest.mark.namespaces
def test_nothing_is_left_when_a_run_is_over(tmp_path: Path) -> None:
    run_id = f"test-over-{os.getpid()}"
    for up in running_cluster(LocalEnvironment(), run_id):
        assert run_id in _namespaces()
        directory = up.cluster.by_name["n1"].logs["server"].parent
    assert run_id not in _namespaces()
    assert not directory.exists()
    assert list((tmp_path / "splitbrain").iterdir()) == []


@pytest.mark.namespaces
def test_leftovers_of_a_killed_harness_are_found_and_removed() -> None:
    run_id = f"test-killed-{os.getpid()}"
    words = [sys.executable, "-c", RUN, run_id]
    with subprocess.Popen(words, cwd=ROOT, stdout=subprocess.PIPE, text=True) as killed:
        servers = [int(word) for word in killed.stdout.readline().split()]
        assert len(servers) >= 2 * len(NODES)
        killed.send_signal(signal.SIGKILL)
    deadline = time.monotonic() + 60
    while any(map(server.read_stat, servers)) and time.monotonic() < deadline:
        time.sleep(0.02)
    assert not any(map(server.read_stat, servers)), "a server outlived its harness"
    removed = remove_leftovers(run_id)
    assert len(removed) == len(NODES) + 3, removed
    assert run_id not in _namespaces()
    assert remove_leftovers(run_id) == []


@pytest.mark.parametrize("declared", [True, False])
def test_a_missing_executable_is_reported_and_nothing_is_left(tmp_path: Path, declared: bool) -> None:
    class Broken(Launched):
        executables = ("sh", "no-such-server") if declared else ()

        def start(self, node, cluster, options):
            assert not declared, "nothing is started"
            return Start(["no-such-server"])

    async def main():
        environment = LocalEnvironment()
        environment.no_net = "not asked for"
        async with environment.cluster(Broken(), NODES, {}, "test-broken"):
            pass

    with pytest.raises(InfrastructureError, match=r"^counting needs `no-such-server`, which is not installed on this"):
        asyncio.run(main())
    assert list(tmp_path.glob("splitbrain/*")) == []


def test_a_server_whose_supervisor_is_killed_is_terminated_and_not_flagged(up: Up) -> None:
    supervisors = {node: next(iter(up.cluster.by_name[node].supervisors.values())) for node in ("n1", "n2")}
    orphans = server.find_descendants(supervisors["n1"].pid)
    supervisors["n1"].kill()
    server.signal_all(supervisors["n2"].pid, signal.SIGKILL)
    for node, supervisor in supervisors.items():
        supervisor.wait(60)
        up.do(up.cluster.notice_exits(node))
    assert [(ending.node, ending.code) for ending in up.cluster.list_exits()] == [("n1", None), ("n2", 137)]
    assert all(status is None or status.state == "Z" for status in map(server.read_stat, orphans))
