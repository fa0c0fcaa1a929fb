"""Each fault interface has one contract, which the simulation and the real environments must all meet."""

from __future__ import annotations

import asyncio
import math
import os
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest

from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.ssh.environment import SshEnvironment
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import Cluster, LinkShape, ShapesLinks
from splitbrain.system_under_test.leader_follower.system import SYSTEM
from tests.support.ssh_hosts import ssh_hosts

pytestmark = pytest.mark.extended

NODES = ("n1", "n2", "n3")
LINKS = [(one, other) for one in NODES for other in NODES if one != other]
STORE = {option.name: option.default for option in SYSTEM.options}
TIMEOUT_S = 90.0
TOLERANCE_NS = 50_000_000
Contract = Callable[[Cluster], Awaitable[None]]

SIM = pytest.param("sim")
DOCKER = pytest.param("docker", marks=[pytest.mark.docker, pytest.mark.loop])
SSH = pytest.param("ssh", marks=pytest.mark.docker)


@pytest.fixture
def check_contract(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Callable[[Contract], None]]:
    """Checks a contract on a three-node cluster of the store."""

    def on(environment: Environment, contract: Contract, **options: str) -> None:
        async def bounded() -> None:
            async with environment.cluster(SYSTEM, NODES, STORE | options, f"test-interfaces-{os.getpid()}") as cluster:
                async with asyncio.timeout(TIMEOUT_S):
                    await SYSTEM.wait_ready(cluster, STORE, TIMEOUT_S)
                    await contract(cluster)

        loop = environment.new_event_loop()
        try:
            loop.run_until_complete(bounded())
        finally:
            loop.close()

    if request.param == "sim":
        yield lambda contract: on(SimEnvironment(7), contract)
    elif request.param == "docker":
        yield lambda contract: on(DockerEnvironment(None), contract, disk="loop")
    else:
        with ssh_hosts(tmp_path, NODES) as machines:
            yield lambda contract: on(SshEnvironment(), contract, **machines.options)


@pytest.mark.parametrize("check_contract", [SIM, DOCKER, SSH], indirect=True)
def test_partitions_go_one_way_and_replace_all_earlier_ones_and_healing_heals_them_all(
    check_contract: Callable[[Contract], None],
) -> None:
    async def contract(cluster: Cluster) -> None:
        net = cluster.net
        assert net is not None

        async def silent() -> set[tuple[str, str]]:
            return {link for link in LINKS if not await net.reaches(*link)}

        assert await silent() == set()
        await net.cut([("n1", "n2"), ("n1", "n3")])
        assert await silent() == {("n1", "n2"), ("n1", "n3")}
        await net.cut([("n2", "n3")])
        assert await silent() == {("n2", "n3")}
        await net.heal()
        await net.heal()
        assert await silent() == set()

    check_contract(contract)


@pytest.mark.parametrize("check_contract", [SIM, DOCKER, SSH], indirect=True)
def test_process_commands_set_the_state_and_are_idempotent(
    check_contract: Callable[[Contract], None],
) -> None:
    async def contract(cluster: Cluster) -> None:
        processes = cluster.processes
        assert processes is not None
        steps = [
            (processes.pause, "paused"),
            (processes.resume, "running"),
            (processes.kill, "stopped"),
            (processes.start, "running"),
            (processes.pause, "paused"),
            (processes.kill, "stopped"),
            (processes.start, "running"),
        ]
        for step, state in steps:
            for _ in range(2):
                await step("n2")
                assert await processes.state("n2") == state
        assert [await processes.state(node) for node in ("n1", "n3")] == ["running", "running"]

    check_contract(contract)


@pytest.mark.parametrize("check_contract", [SIM, DOCKER, SSH], indirect=True)
def test_a_shaped_link_is_slow_or_lossy_until_it_is_reset(check_contract: Callable[[Contract], None]) -> None:
    async def contract(cluster: Cluster) -> None:
        net = cluster.net
        assert isinstance(net, ShapesLinks)
        bad = LinkShape(delay_ms=150) if "delay_ms" in net.shapes() else LinkShape(loss=1.0)

        async def is_bad(source: str, destination: str) -> bool:
            trips = [math.inf if trip is None else trip for trip in await net.round_trip_ms(source, destination, 5)]
            return sorted(trips)[len(trips) // 2] >= 150

        await net.shape({("n1", "n2"): bad})
        assert [await is_bad("n1", "n2"), await is_bad("n1", "n3")] == [True, False]
        await net.shape({("n1", "n3"): bad})
        assert [await is_bad("n1", "n2"), await is_bad("n1", "n3")] == [False, True]
        await net.shape({})
        assert [await is_bad("n1", "n2"), await is_bad("n1", "n3")] == [False, False]

    check_contract(contract)


@pytest.mark.parametrize("check_contract", [SIM, DOCKER], indirect=True)
@pytest.mark.real_time
def test_one_clock_jumps_and_no_other(check_contract: Callable[[Contract], None]) -> None:
    async def contract(cluster: Cluster) -> None:
        clocks = cluster.clocks
        assert clocks is not None
        for asked in (5_000_000_000, -3_000_000_000, 0):
            await clocks.set_offset_ns("n2", asked)
            offsets = [await clocks.offset_ns(node) for node in NODES]
            for offset, wanted in zip(offsets, (0, asked, 0), strict=True):
                assert abs(offset - wanted) < TOLERANCE_NS

    check_contract(contract)


@pytest.mark.parametrize("check_contract", [SIM, DOCKER], indirect=True)
def test_power_off_ends_the_process_and_a_start_recovers_the_synced_data(
    check_contract: Callable[[Contract], None],
) -> None:
    async def contract(cluster: Cluster) -> None:
        disks = cluster.disks
        processes = cluster.processes
        assert disks is not None and processes is not None
        assert await disks.power_off("n3") >= 0
        assert await processes.state("n3") == "stopped"
        await processes.start("n3")
        assert await processes.state("n3") == "running"
        await SYSTEM.wait_ready(cluster, STORE, TIMEOUT_S)

    check_contract(contract)


def test_each_environment_declares_its_fault_interfaces() -> None:
    offered = {"net", "processes", "clocks", "disks"}
    assert {
        environment.name: environment.faults & offered
        for environment in (SimEnvironment, DockerEnvironment, SshEnvironment)
    } == {
        "sim": offered,
        "docker": offered,
        "ssh": {"net", "processes"},
    }
