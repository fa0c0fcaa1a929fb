"""Clock faults with libfaketime, as on processors other than x86-64. The servers themselves say what time it is."""

from __future__ import annotations

import asyncio
import os
import time

import pytest

from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.interfaces.system import System
from splitbrain.system_under_test import etcd, postgres

pytestmark = [pytest.mark.docker, pytest.mark.extended]
DAY_S = 86_400


def force_faketime(system: System):
    """A cluster of one node."""
    environment = DockerEnvironment(None)
    environment.needs = frozenset({"clocks"})
    options = {option.name: option.default for option in system.options} | {"clock_method": "libfaketime"}
    return environment.cluster(system, ("n1",), options, f"test-faketime-{os.getpid()}"), options


def test_postgresql_reports_the_shifted_time_itself() -> None:
    async def scenario() -> None:
        context, options = force_faketime(postgres.SYSTEM)
        async with context as cluster:
            await postgres.SYSTEM.wait_ready(cluster, options, 600)
            assert await cluster.clocks.why_missed() == ""
            for days in (2, -1, 0):
                await cluster.clocks.set_offset_ns("n1", days * DAY_S * 10**9)
                query = "SELECT extract(epoch FROM clock_timestamp())::float"
                (shown_s,) = postgres.run_query(cluster.members["n1"], query, timeout_s=60)
                assert round((shown_s - time.time()) / DAY_S) == days
                assert round(await cluster.clocks.offset_ns("n1") / 1e9) == days * DAY_S

    asyncio.run(scenario())


def test_a_paused_server_has_the_offset_with_which_it_resumes() -> None:
    async def scenario() -> None:
        context, options = force_faketime(postgres.SYSTEM)
        async with context as cluster:
            await postgres.SYSTEM.wait_ready(cluster, options, 600)
            await cluster.processes.pause("n1")
            await cluster.clocks.set_offset_ns("n1", DAY_S * 10**9)
            assert await cluster.clocks.offset_ns("n1") == DAY_S * 10**9
            await cluster.processes.resume("n1")
            assert round(await cluster.clocks.offset_ns("n1") / 1e9) == DAY_S

    asyncio.run(scenario())


def test_etcd_is_found_to_be_unaffected() -> None:
    async def scenario() -> str:
        context, options = force_faketime(etcd.SYSTEM)
        async with context as cluster:
            await etcd.SYSTEM.wait_ready(cluster, options, 600)
            return await cluster.clocks.why_missed()

    # Our recipe's image has a C library, and the official one has none.
    reason = asyncio.run(scenario())
    assert "etcd is a Go program" in reason or "its image has no C library" in reason
