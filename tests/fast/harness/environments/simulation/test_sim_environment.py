"""The capabilities and the life cycle of the simulated environment."""

import asyncio
import gc

import pytest

from splitbrain.base.errors import InfrastructureError
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.interfaces.protocols import CAPABILITIES
from tests.support.simulation import ProgramSystem, ask, echo


class Product:
    """A system without a program."""

    name = "product"
    operations = frozenset()
    options = ()


def test_the_environment_lists_its_capabilities():
    environment = SimEnvironment(1)
    assert environment.name == "sim"
    assert environment.faults == {"net", "processes", "disks", "clocks", "crash-points", *CAPABILITIES} - {
        "connections"
    }
    assert environment.now_ns() == 0
    assert environment.digest() == ""
    assert environment.explain_unusable({}) is None
    assert set(environment.find_unavailable({})) == {"memory limit"}


def test_a_new_loop_starts_fresh():
    environment = SimEnvironment(1)
    digests = []
    for _ in range(2):
        loop = environment.new_event_loop()
        assert environment.now_ns() == 0

        async def main():
            async with environment.cluster(ProgramSystem(echo), ("n1", "n2"), {}, "run") as cluster:
                await asyncio.sleep(1)
                return await ask(cluster, "n2")

        assert loop.run_until_complete(main()) == b"hello\n"
        assert environment.now_ns() > 10**9
        loop.close()
        digests.append(environment.digest())
    assert digests[0] == digests[1]
    assert len(digests[0]) == 32


def test_a_system_without_a_program_cannot_be_simulated():
    with pytest.raises(InfrastructureError, match=r"'product' cannot be simulated.*--on"):
        asyncio.run(SimEnvironment(1).cluster(Product(), ("n1",), {}, "run").__aenter__())


def test_a_cluster_lives_on_its_environments_own_loop():
    environment = SimEnvironment(1)

    async def main():
        async with environment.cluster(ProgramSystem(echo), ("n1",), {}, "run"):
            pass

    with pytest.raises(InfrastructureError, match="new_event_loop"):
        asyncio.run(main())
    other = SimEnvironment(1).new_event_loop()
    with pytest.raises(InfrastructureError, match="new_event_loop"):
        other.run_until_complete(main())
    other.close()


@pytest.mark.parametrize("how", ["orderly", "failing", "cancelled"])
def test_closing_stops_every_node_and_leaves_nothing_behind(how):
    environment = SimEnvironment(1)
    loop = environment.new_event_loop()
    cleaned = []

    async def wait():
        try:
            await asyncio.sleep(1000)
        finally:
            cleaned.append(asyncio.get_running_loop().call_soon(cleaned.append, "ran"))

    async def program(machine, addresses):
        await asyncio.gather(wait(), wait())

    async def main():
        async with environment.cluster(ProgramSystem(program), ("n1", "n2"), {}, "run") as cluster:
            await cluster.net.cut([("n1", "n2")])
            await cluster.processes.kill("n1")
            await asyncio.sleep(1)
            if how == "failing":
                raise KeyError("of the test")
            if how == "cancelled":
                asyncio.current_task().cancel()
                await asyncio.sleep(1)

    async def outer():
        expected = {"failing": KeyError, "cancelled": asyncio.CancelledError}.get(how)
        if expected is None:
            await main()
        else:
            with pytest.raises(expected):
                await asyncio.create_task(main())
        assert all(link.plain for link in loop.network._links.values())
        await asyncio.sleep(10)
        async with environment.cluster(ProgramSystem(echo), ("n1", "n2"), {}, "again") as cluster:
            await asyncio.sleep(1)
            return await ask(cluster, "n1")

    assert loop.run_until_complete(outer()) == b"hello\n"
    assert len(cleaned) == 4
    assert "ran" not in cleaned
    loop.close()
    gc.collect()  # leaked objects warn here, not in a later test
