"""A fault counts only if it affects the product: each test queries the server itself, never a stand-in.

The server (heartbeat_server.py) has what real ones have: several processes and sessions, its own user, two ports.
It runs in every environment, under the faults that the environment offers. Others are static, come without a shell, or
exit immediately.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import socket
import time
from collections.abc import Iterator, Mapping, Set
from contextlib import ExitStack, suppress
from pathlib import Path
from types import MappingProxyType
from typing import Any

import pytest

from splitbrain.base.errors import SetupError
from splitbrain.harness.environments.docker.cluster import DockerCluster
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.environments.ssh.environment import SshEnvironment
from splitbrain.harness.faults.catalogue import general_faults
from splitbrain.harness.planning.default_faults import CLIENT_KINDS
from splitbrain.harness.products import Members, Node, Recipe, Start, Status, System
from splitbrain.interfaces.protocols import BlocksPorts, BreaksDisks
from splitbrain.plan import Plan
from tests.support import ROOT
from tests.support.containers import NODES, Up, engine, eventually
from tests.support.oracle.single_faults import SingleFaults
from tests.support.ssh_hosts import ssh_hosts

pytestmark = pytest.mark.extended

DOCKER = pytest.param("docker", marks=[pytest.mark.docker, pytest.mark.loop])
SSH = pytest.param("ssh", marks=pytest.mark.docker)
LOCAL = pytest.param("local", marks=pytest.mark.namespaces)


def on(*environments: Any) -> pytest.MarkDecorator:
    """The environments in which a test injects faults into these servers."""
    return pytest.mark.parametrize("beating", environments, indirect=True, scope="module")


PORTS = MappingProxyType({"client": 7200, "peer": 7201})
DOCKERFILE = """ARG BASE
FROM ${BASE}
RUN command -v python3 || (apt-get update && apt-get install --yes --no-install-recommends python3)
"""
PROCESSES = tuple(PORTS)
"""One serves each port."""
PROGRAM = ROOT / "tests" / "support" / "heartbeat_server.py"


class Beating(System):
    name = "beating"
    data = "/var/lib/beating"
    ports = PORTS
    search_path = ("/usr/bin",)  # the user nobody may not reach the Python of the tests

    def recipe(self) -> Recipe:
        return Recipe(DOCKERFILE)

    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Start:
        others = [other.host for other in cluster.nodes if other is not node]
        command = ["python3", f"{node.files}/{PROGRAM.name}", node.data, *map(str, PORTS.values()), *others]
        return Start(command, files={PROGRAM.name: PROGRAM}, user="nobody")

    def status(self, node: Node) -> Status:
        states = [ask(node.host, port) for port in PORTS.values()]
        return Status(is_leader=node.name == "n1", not_ready_reason="" if all(states) else "a process is silent")


def ask(host: str, port: int) -> dict[str, Any]:
    """What one of a node's processes says about itself now."""
    with socket.create_connection((host, port), 2) as connection, connection.makefile() as lines:
        if not (line := lines.readline()).endswith("\n"):
            raise ConnectionResetError
        return dict(json.loads(line))


@pytest.fixture(scope="module")
def beating(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Up]:
    run_id = f"test-beating-{os.getpid()}"
    product = Beating()
    with ExitStack() as stack:
        environment: Any = {"docker": lambda: DockerEnvironment(None), "ssh": SshEnvironment, "local": LocalEnvironment}
        options: dict[str, Any] = {"disk": "loop"} if request.param == "docker" else {}
        if request.param == "ssh":
            options = stack.enter_context(ssh_hosts(tmp_path_factory.mktemp("access"), NODES)).options
        runner = stack.enter_context(asyncio.Runner())
        context = environment[request.param]().cluster(product, NODES, options, run_id)
        cluster = runner.run(context.__aenter__())
        stack.callback(lambda: runner.run(context.__aexit__(None, None, None)))
        runner.run(product.wait_ready(cluster, {}, 30.0))
        yield Up(runner, cluster, run_id)


def state_of(up: Up, node: str, process: str = "client") -> dict[str, Any]:
    return ask(up.cluster.address(node)[0], PORTS[process])


@on(DOCKER, SSH, LOCAL)
def test_no_process_of_a_paused_server_runs_and_all_continue_afterwards(beating: Up) -> None:
    beating.do(beating.processes.pause("n1"))
    began = time.monotonic()
    time.sleep(0.5)
    ended = time.monotonic()
    beating.do(beating.processes.resume("n1"))
    for process in PROCESSES:
        assert eventually(lambda process=process: state_of(beating, "n1", process)["beats"][-1] > ended)
        beats = state_of(beating, "n1", process)["beats"]
        assert [beat for beat in beats if began < beat < ended] == []
        assert beats[0] < began


def command_lines() -> Iterator[list[str]]:
    """The command lines of all processes on this machine, including those in containers."""
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            yield path.read_text(errors="replace").rstrip("\0").split("\0")


@on(DOCKER, SSH, LOCAL)
def test_no_process_of_a_killed_server_is_left(beating: Up) -> None:
    beating.do(beating.processes.kill("n2"))
    assert beating.do(beating.processes.state("n2")) == "stopped"
    others = [beating.cluster.address(node)[0] for node in NODES if node != "n2"]
    assert eventually(lambda: not any(words[-2:] == others for words in command_lines()))
    beating.do(beating.processes.start("n2"))
    assert eventually(lambda: all(state_of(beating, "n2", process) for process in PROCESSES))


@on(DOCKER)
def test_every_process_has_the_clock_that_was_set_those_started_later_included(beating: Up) -> None:
    clocks = beating.cluster.clocks
    assert clocks is not None
    beating.do(clocks.set_offset_ns("n1", 3_600 * 10**9))
    for process in PROCESSES:
        assert state_of(beating, "n1", process)["wall"] - time.time() == pytest.approx(3_600, abs=5)
    assert eventually(lambda: abs(state_of(beating, "n1")["spawned"] - time.time() - 3_600) < 5)
    assert state_of(beating, "n2")["wall"] - time.time() == pytest.approx(0, abs=5)
    beating.do(beating.processes.kill("n1"))
    beating.do(beating.processes.start("n1"))
    assert eventually(lambda: all(state_of(beating, "n1", process) for process in PROCESSES))
    assert eventually(lambda: abs(state_of(beating, "n1", "peer")["wall"] - time.time() - 3_600) < 5)
    beating.do(clocks.set_offset_ns("n1", 0))
    for process in PROCESSES:
        assert state_of(beating, "n1", process)["wall"] - time.time() == pytest.approx(0, abs=5)


@on(DOCKER)
@pytest.mark.parametrize(
    ("kind", "answer"),
    [
        ("error", "Input/output error"),
        ("full", "No space left on device"),
        ("read-only", "Read-only file system"),
    ],
)
def test_the_servers_own_writes_fail_under_its_own_user(beating: Up, kind: str, answer: str) -> None:
    disks = beating.cluster.disks
    assert isinstance(disks, BreaksDisks)
    assert state_of(beating, "n3")["user"] not in (0, None)
    assert answer in beating.do(disks.break_disk("n3", kind))
    for process in PROCESSES:
        assert eventually(lambda process=process: state_of(beating, "n3", process)["sync"] == answer)
    beating.do(disks.repair_disk("n3"))
    for process in PROCESSES:
        assert eventually(lambda process=process: state_of(beating, "n3", process)["sync"] == "done")


@on(DOCKER)
def test_a_lying_sync_is_a_no_op_for_the_server(beating: Up) -> None:
    disks = beating.cluster.disks
    assert isinstance(disks, BreaksDisks)
    assert "fsync(" in beating.do(disks.break_disk("n3", "lying-fsync"))
    assert eventually(lambda: beating.do(disks.count_encounters(["n3"])) > 5)
    assert {state_of(beating, "n3", process)["sync"] for process in PROCESSES} == {"done"}
    assert int(beating.do(disks.repair_disk("n3")).evidence.split()[0]) > 5


def silent_links(up: Up, node: str) -> set[str]:
    """The links over which a node has heard nothing for a while, though they were open: "n2 peer", ..."""
    names = {up.cluster.address(name)[0]: name for name in NODES}
    state = state_of(up, node)
    old = {link for link, heard in state["heard"].items() if state["beats"][-1] - heard > 0.4}
    return {f"{names[host]} {port}" for host, port in (link.split() for link in old)}


@on(DOCKER, SSH)
def test_blocking_one_port_reaches_connections_that_are_open_and_nothing_else(beating: Up) -> None:
    net = beating.net
    assert isinstance(net, BlocksPorts)
    assert eventually(lambda: silent_links(beating, "n1") == set())
    both_ways = [("n1", "n2"), ("n2", "n1")]
    beating.do(net.cut_port(both_ways, PORTS["peer"]))
    assert eventually(lambda: silent_links(beating, "n1") == {"n2 peer"})
    time.sleep(0.5)
    assert "n2 peer" in silent_links(beating, "n1")
    beating.do(net.cut_port([], PORTS["peer"]))
    assert eventually(lambda: silent_links(beating, "n1") == set())


@on(DOCKER, SSH, LOCAL)
def test_a_partition_holds_for_all_ports_and_for_a_server_that_is_started_meanwhile(beating: Up) -> None:
    assert eventually(lambda: silent_links(beating, "n1") == set())
    beating.do(beating.net.cut([("n1", "n2"), ("n2", "n1")]))
    assert eventually(lambda: silent_links(beating, "n1") == {"n2 client", "n2 peer"})
    beating.do(beating.processes.kill("n2"))
    beating.do(beating.processes.start("n2"))
    assert eventually(lambda: bool(state_of(beating, "n2")["beats"]))
    time.sleep(0.5)
    assert silent_links(beating, "n1") >= {"n2 client", "n2 peer"}
    assert not beating.do(beating.net.reaches("n1", "n2"))
    beating.do(beating.net.heal())
    assert eventually(lambda: silent_links(beating, "n1") == set())


@on(DOCKER)
@pytest.mark.parametrize(
    ("kind", "port", "reached"),
    [
        ("partition", 0, True),
        ("port", PORTS["peer"], True),
        ("port", 9, False),
        ("disk-error", 0, True),
        ("disk-failed-write", 0, True),
        ("disk-failed-sync", 0, True),
    ],
)
def test_a_fault_reaches_the_servers_only_where_they_use_the_faulty_resource(
    beating: Up, kind: str, port: int, reached: bool
) -> None:
    async def no_leader() -> None:
        return None

    assert isinstance(beating.cluster, DockerCluster)
    beating.cluster.faulty_port = port
    plan = Plan(nemesis=(kind,), nodes=len(NODES), target="n1", on="docker")
    nemesis = SingleFaults(plan, beating.cluster, no_leader)
    beating.do(nemesis.do(f"start-{kind}"))
    time.sleep(4.0)
    stop = beating.do(nemesis.do(f"stop-{kind}"))
    assert stop.value["reached"] is reached, stop


HIDDEN = {"packet", "packet-duplicate", "memory"}
"""TCP hides duplicates, which `packet` may choose, and this server stays below any memory limit."""
TESTED_SEPARATELY = {"partition", "port", "kill", "pause"}
"""These faults have their own tests above."""
SLOW = {"clog", "swizzle", "packet-corrupt", "packet-reorder"}


def offered(faults: Set[str]) -> list[str]:
    """Fault types of links and processes that an environment with these fault interfaces can inject."""
    return [
        kind
        for kind, fault in general_faults().items()
        if fault.needs <= faults and kind not in HIDDEN | TESTED_SEPARATELY | set(CLIENT_KINDS)
    ]


EVERYWHERE = offered({"net", "processes"})
ON_SSH = [kind for kind in offered(SshEnvironment.faults) if kind not in EVERYWHERE]
ON_DOCKER = [*offered(DockerEnvironment.faults - {"disks", "clocks"}), "power"]


def is_felt(up: Up, began: float) -> bool:
    """Whether n2 is silent or was restarted, or n1 hears from it much later than from n3."""
    try:
        if state_of(up, "n2")["beats"][0] > began:
            return True
    except OSError:
        return True
    state = state_of(up, "n1")
    age = {link: max(state["late"][link], state["at"] - heard) for link, heard in state["heard"].items()}
    n2, n3 = (max(age[f"{up.cluster.address(node)[0]} {port}"] for port in PORTS) for node in ("n2", "n3"))
    return n2 > 0.05 + 2 * n3


@on(SSH, LOCAL)
@pytest.mark.parametrize("kind", EVERYWHERE)
def test_a_verified_fault_affects_the_server_until_it_is_healed(beating: Up, kind: str) -> None:
    check_felt(beating, kind)


@on(SSH)
@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=pytest.mark.torture if kind in SLOW else ()) for kind in ON_SSH]
)
def test_a_fault_that_is_verified_on_a_machine_affects_its_server(beating: Up, kind: str) -> None:
    check_felt(beating, kind)


@pytest.mark.torture
@on(DOCKER)
@pytest.mark.parametrize("kind", ON_DOCKER)
def test_a_fault_that_is_verified_in_a_container_affects_its_server(beating: Up, kind: str) -> None:
    check_felt(beating, kind)


@on(DOCKER, LOCAL)
@pytest.mark.parametrize("kind", ["clog", "swizzle"])
def test_a_clog_in_a_scenario_is_verified_by_the_packets_that_it_held(beating: Up, kind: str) -> None:
    check_felt(beating, kind, scenario=f"{kind}#1")


def check_felt(beating: Up, kind: str, scenario: str = "") -> None:
    """Inject a fault into n2, and query the servers while it is active and afterwards."""

    async def no_leader() -> None:
        return None

    assert eventually(lambda: not is_felt(beating, time.monotonic()))
    began = time.monotonic()
    nemesis = SingleFaults(Plan(nemesis=(kind,), nodes=3, target="n2"), beating.cluster, no_leader)
    start = beating.do(nemesis.do(f"start-{kind}", scenario))
    assert start.value["proven"], start
    assert eventually(lambda: is_felt(beating, began)), start
    stop = beating.do(nemesis.do(f"stop-{kind}"))
    if scenario:
        assert "probed" not in start.value["evidence"]
        assert stop.value["reached"], stop
    assert stop.value["proven"], stop
    assert eventually(lambda: not is_felt(beating, time.monotonic()))


# ── other servers ────────────────────────────────────────────────────────────────────────────────────────────────────

STATIC = """
#include <fcntl.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>
int main(int count, char **words) {
    char text[100] = "";
    int file = open("/data/starts", O_CREAT | O_APPEND | O_RDWR, 0644);
    write(file, "x", 1);
    read(open(words[1], O_RDONLY), text, 99);
    printf("start %ld: %s\\n", (long)lseek(file, 0, SEEK_END), text);
    setvbuf(stdout, 0, _IOLBF, 0);
    for (;; usleep(20000)) printf("clock %ld\\n", (long)time(0));
}
"""
FROM_SCRATCH = """ARG BASE
FROM ${BASE} AS compiler
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev
COPY static.c /
RUN gcc -O2 -static -o /server /static.c
FROM scratch
COPY --from=compiler /server /server
"""


class Static(System):
    """A static program in an image that holds nothing else: no shell, no libraries, no list of users."""

    name = "static"
    ports = MappingProxyType({"client": 7300})

    def recipe(self) -> Recipe:
        return Recipe(FROM_SCRATCH, {"static.c": STATIC.encode()})

    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Start:
        return Start(["/server", f"{node.files}/motto"], files={"motto": f"I am {node.name}"})


@pytest.mark.docker
def test_an_image_without_a_shell_starts_logs_gets_its_files_and_keeps_its_volume(tmp_path: Path) -> None:
    async def scenario() -> list[int]:
        run_id = f"test-static-{os.getpid()}"
        async with DockerEnvironment(None).cluster(Static(), ("n1",), {}, run_id) as cluster:
            assert cluster.processes is not None
            assert cluster.clocks is not None
            assert eventually(lambda: "clock" in engine("logs", f"splitbrain-{run_id}-n1-server"))
            await cluster.processes.kill("n1")
            await cluster.processes.start("n1")
            await cluster.clocks.set_offset_ns("n1", -3_600 * 10**9)
            shown_ns = await cluster.clocks.offset_ns("n1")
            last_line = ("logs", "--tail", "1", f"splitbrain-{run_id}-n1-server")
            assert eventually(lambda: int(re.findall(r"clock (\d+)", engine(*last_line))[0]) < time.time() - 3_000)
            await cluster.collect_logs(tmp_path)
            return [shown_ns // 10**9, int(time.time())]

    offset_s, now_s = asyncio.run(scenario())
    log = (tmp_path / "n1" / "server.log").read_text().splitlines()
    assert [line for line in log if line.startswith("start")] == ["start 1: I am n1", "start 2: I am n1"]
    assert offset_s == pytest.approx(-3_600, abs=1)
    assert int(log[-1].split()[1]) == pytest.approx(now_s - 3_600, abs=30)


class EndsAtOnce(Beating):
    name = "ends-at-once"

    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Start:
        return Start(["python3", "-c", "import sys; print('reading my settings'); sys.exit('no such setting: colour')"])


@pytest.mark.docker
@pytest.mark.real_time
def test_a_server_that_ends_immediately_is_reported_within_three_seconds_with_its_last_log_lines() -> None:
    async def scenario() -> float:
        product = EndsAtOnce()
        async with DockerEnvironment(None).cluster(product, ("n1",), {}, f"test-ends-{os.getpid()}") as cluster:
            began = time.monotonic()
            with pytest.raises(SetupError, match=r"^n1: the server exited with code 1: .*no such setting: colour"):
                await product.wait_ready(cluster, {}, 60.0)
            return time.monotonic() - began

    assert asyncio.run(scenario()) < 3
