"""tc accepts all our commands. On a kernel without netem, it rejects only the netem qdisc."""

from __future__ import annotations

import asyncio
import os

import pytest

from splitbrain.harness.environments.docker import netem
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.interfaces.protocols import LinkShape
from tests.support.counting_system import CountingSystem

pytestmark = [pytest.mark.docker, pytest.mark.loop]

EVERYTHING = LinkShape(delay_ms=30, jitter_ms=1, loss=0.01, duplicate=0.2, reorder=0.2, corrupt=0.01, rate_kbit=50_000)


@pytest.mark.real_time
def test_tc_understands_every_command() -> None:
    async def scenario() -> tuple[str, list[float | None]]:
        run_id = f"test-netem-{os.getpid()}"
        async with DockerEnvironment(None).cluster(CountingSystem(), ("n1", "n2"), {}, run_id) as cluster:
            control = cluster.net._control  # type: ignore[union-attr]  # it has one on docker
            commands = netem.format_batch({control.addresses["n2"]: EVERYTHING})
            done = await control.run("n1", ["tc", "-force", "-batch", "-"], stdin=commands)
            return done.errors, await cluster.net.round_trip_ms("n1", "n2", 9)  # type: ignore[union-attr]  # it has one on docker

    errors, trips = asyncio.run(scenario())
    answered = sorted(trip for trip in trips if trip is not None)
    if netem.why_no_netem() is None:
        assert errors == ""
        assert answered[len(answered) // 2] == pytest.approx(30, abs=10)
    else:
        [first, *others] = [line for line in errors.splitlines() if line.startswith("Error: ")]
        assert (first, others) == ("Error: Specified qdisc kind is unknown.", [])
        assert answered[len(answered) // 2] < 10
