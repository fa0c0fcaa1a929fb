"""The schedulers fifo, random and pct, and the parsing of a world."""

import asyncio
import itertools

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.harness.environments.simulation.environment import SimEnvironment
from splitbrain.harness.environments.simulation.loop import SimLoop
from splitbrain.harness.environments.simulation.world import DelayDistribution, World, read_world
from splitbrain.randomness.streams import Streams
from tests.support.simulation import ProgramSystem, ask, echo


def run(main, scheduler, seed=1, depth=3):
    loop = SimLoop(Streams(seed), World(scheduler=scheduler, pct_depth=depth, pct_steps=100))
    try:
        return loop.run_until_complete(main(loop)), loop
    finally:
        loop.close()


async def race(loop):
    """The order in which the steps of three tasks run."""
    steps = []

    async def work(name):
        for step in range(4):
            steps.append((name, step))
            await asyncio.sleep(0)

    await asyncio.gather(*(work(name) for name in "abc"))
    return steps


def list_orders(scheduler, seeds=range(40)):
    return [tuple(run(race, scheduler, seed)[0]) for seed in seeds]


def test_fifo_is_the_same_for_every_seed():
    assert len(set(list_orders("fifo"))) == 1


@pytest.mark.parametrize("scheduler", ["random", "pct"])
def test_other_schedulers_depend_on_the_seed_and_only_on_it(scheduler):
    assert list_orders(scheduler) == list_orders(scheduler)
    assert len(set(list_orders(scheduler))) > 10


@pytest.mark.parametrize("scheduler", ["random", "pct"])
def test_the_steps_of_one_task_stay_in_order(scheduler):
    for order in list_orders(scheduler):
        for name in "abc":
            assert [step for task_name, step in order if task_name == name] == [0, 1, 2, 3]


def count_switches(order):
    names = [name for name, _ in order]
    return sum(before != after for before, after in itertools.pairwise(names))


def test_pct_switches_tasks_only_when_priorities_change():
    """At depth 1, priorities never change, so each task runs to its end."""
    for seed in range(20):
        order, _ = run(race, "pct", seed, depth=1)
        assert count_switches(order) == 2
    assert max(map(count_switches, list_orders("pct"))) > 2


def hit_rate(depth, seeds=400, steps=24):
    """The fraction of runs in which all of b falls between two given steps of a. It takes two ordering constraints."""
    matches = 0
    for seed in range(seeds):
        order = []

        async def work(name, count, order=order):
            for step in range(count):
                order.append((name, step))
                await asyncio.sleep(0)

        async def main(_loop, work=work):
            await asyncio.gather(work("a", 8), work("b", 3))

        loop = SimLoop(Streams(seed), World(scheduler="pct", pct_depth=depth, pct_steps=steps))
        loop.run_until_complete(main(loop))
        assert loop.steps <= steps
        loop.close()
        matches += order.index(("a", 4)) < order.index(("b", 0)) < order.index(("b", 2)) < order.index(("a", 5))
    return matches / seeds


def test_pct_finds_a_bug_of_depth_two_as_often_as_guaranteed_and_never_at_depth_one():
    owners = 4
    steps = 24
    assert hit_rate(depth=1, steps=steps) == 0
    assert hit_rate(depth=2, steps=steps) >= 1 / (owners * steps)


@pytest.mark.parametrize("scheduler", ["random", "pct"])
def test_connections_stay_in_order_whatever_the_scheduler(scheduler):
    environment = SimEnvironment(3, World(scheduler=scheduler))
    loop = environment.new_event_loop()

    async def main():
        async with environment.cluster(ProgramSystem(echo), ("n1", "n2"), {}, "run") as cluster:
            await asyncio.sleep(1)
            reader, writer = await asyncio.open_connection(*cluster.address("n1"))
            for number in range(200):
                writer.write(b"%d\n" % number)
                if number % 3 == 0:
                    await asyncio.sleep(0.0001)
            lines = [int(await reader.readline()) for _ in range(200)]
            writer.close()
            return lines, await ask(cluster, "n2")

    assert loop.run_until_complete(main()) == (list(range(200)), b"hello\n")
    loop.close()


def test_an_order_that_fifo_never_takes_is_taken_by_the_others():
    async def main(loop):
        total = [0]

        async def add():
            total[0] += 1

        async def reset():
            total[0] = 10

        await asyncio.gather(add(), reset())
        return total[0]

    assert {run(main, "fifo", seed)[0] for seed in range(30)} == {10}
    assert {run(main, "random", seed)[0] for seed in range(30)} == {10, 11}
    assert {run(main, "pct", seed)[0] for seed in range(30)} == {10, 11}


def test_a_world_is_parsed_from_strings():
    assert read_world({}) == World()
    world = read_world({"scheduler": "pct", "pct_depth": "4", "loss": "0.1", "delay": "lognormal"})
    assert world == World(scheduler="pct", pct_depth=4, loss=0.1, delay=DelayDistribution("lognormal"))


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"schedular": "fifo"}, "no 'schedular'. Did you mean 'scheduler'"),
        ({"scheduler": "lifo"}, "lifo"),
        ({"loss": 2}, "loss must be from 0 to 1, found 2"),
        ({"loss": "much"}, "loss"),
        ({"pct_depth": 0}, "pct_depth must be above zero"),
    ],
)
def test_an_invalid_world_is_rejected(fields, message):
    with pytest.raises(PlanError, match=message):
        read_world(fields)
