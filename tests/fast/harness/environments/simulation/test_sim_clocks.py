"""Each node sleeps, waits and measures by its own clock; harness and clients use virtual time."""

import asyncio
import random
import time
from types import SimpleNamespace

import pytest

from splitbrain.harness.environments.simulation.clock import MonotonicClock
from splitbrain.harness.environments.simulation.world import World
from tests.support.simulation import NO_DRIFT, simulate

FAST_AND_SLOW = World(drift_ppm=100_000)
"""10 %: unrealistic, but easy to measure."""


def sleeping_program(notes, seconds=10.0, rounds=3):
    """Sleeps by its own clock, and records what that clock and virtual time showed."""

    async def program(machine, addresses):
        loop = asyncio.get_running_loop()
        for _ in range(rounds):
            began = loop.time()
            began_ns = loop.now_ns()
            await asyncio.sleep(seconds)
            notes.append((machine.name, loop.time() - began, (loop.now_ns() - began_ns) / 1e9))
        await asyncio.sleep(10**6)

    return program


async def measure_drift(cluster, loop):
    began = loop.time()
    await asyncio.sleep(60)
    assert loop.time() - began == pytest.approx(60)
    assert loop.time() == loop.now_ns() / 1e9
    return {node: host.monotonic.now_ns() / loop.now_ns() - 1 for node, host in cluster._hosts.items()}


def test_a_node_sleeps_by_its_own_clock():
    notes = []
    drifts = simulate(sleeping_program(notes), measure_drift, world=FAST_AND_SLOW)
    assert len(notes) == 9
    assert len(set(drifts.values())) == 3
    assert all(0.001 < abs(drift) <= 0.1 for drift in drifts.values())
    for node, own_s, virtual_s in notes:
        assert own_s == pytest.approx(10, abs=1e-6)
        assert virtual_s == pytest.approx(10 / (1 + drifts[node]), abs=1e-6)


def test_without_drift_all_clocks_show_virtual_time():
    notes = []
    assert set(simulate(sleeping_program(notes), measure_drift, world=NO_DRIFT).values()) == {0}
    assert all(own_s == pytest.approx(virtual_s, abs=1e-9) for _, own_s, virtual_s in notes)


def test_clocks_drift_a_little_in_an_ordinary_world():
    drifts = simulate(sleeping_program([]), measure_drift)
    assert all(0 < abs(drift) <= 51e-6 for drift in drifts.values())
    assert len(set(drifts.values())) == 3


def test_timeouts_and_all_time_functions_use_the_same_clock():
    spreads = []

    async def program(machine, addresses):
        loop = asyncio.get_running_loop()
        handle = loop.call_later(5, spreads.append, "never")
        assert handle.when() == pytest.approx(loop.time() + 5, abs=1e-8)
        handle.cancel()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(2):
                await asyncio.sleep(100)
        readings = loop.time(), machine.monotonic_ns() / 1e9, time.monotonic(), time.perf_counter_ns() / 1e9
        spreads.append((machine.name, max(readings) - min(readings)))
        await asyncio.sleep(10**6)

    simulate(program, measure_drift, world=FAST_AND_SLOW)
    assert sorted(name for name, _ in spreads) == ["n1", "n2", "n3"]
    assert all(spread < 1e-6 for _, spread in spreads)


def test_a_deadline_has_expired_when_its_timer_fires_whatever_the_drift():
    lateness_s = []

    async def program(machine, addresses):
        loop = asyncio.get_running_loop()
        rng = random.Random(machine.name)
        for _ in range(200):
            due = loop.time() + rng.choice((1e-9, 1e-6, 0.1, 3.7)) * rng.random()
            fired = loop.create_future()
            loop.call_at(due, fired.set_result, None)
            await fired
            lateness_s.append(loop.time() - due)
        await asyncio.sleep(10**6)

    async def wait_long(cluster, loop):
        await asyncio.sleep(1000)

    simulate(program, wait_long, world=FAST_AND_SLOW)
    assert len(lateness_s) == 600
    assert all(0 <= delay_s < 1e-6 for delay_s in lateness_s)


def test_virtual_ns_is_the_first_time_at_which_a_clock_shows_a_time():
    rng = random.Random(1)
    for _ in range(2000):
        virtual = SimpleNamespace(virtual_ns=0)
        clock = MonotonicClock(virtual, rng.choice((0, 50, -50, 1000, -100_000, 100_000, 0.3)))
        reading_ns = rng.randrange(10 ** rng.randrange(1, 18))
        first_ns = clock.virtual_ns(reading_ns)
        assert clock.reading_at(first_ns) >= reading_ns
        assert first_ns == 0 or clock.reading_at(first_ns - 1) < reading_ns
        virtual.virtual_ns = first_ns
        assert clock.now_ns() == clock.reading_at(first_ns)
