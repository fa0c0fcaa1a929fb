"""A cluster of three nodes that the tests of one file share, since most of them leave it as they found it."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator

import pytest

from splitbrain.harness.environments.docker.cluster import DockerCluster
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from tests.support.containers import NODES, OPTIONS, Up
from tests.support.counting_system import CountingSystem


@pytest.fixture(scope="module")
def shared() -> Iterator[Up]:
    run_id = f"test-shared-{os.getpid()}"
    system = CountingSystem()
    with asyncio.Runner() as runner:
        context = DockerEnvironment(None).cluster(system, NODES, OPTIONS, run_id)
        cluster = runner.run(context.__aenter__())
        try:
            assert isinstance(cluster, DockerCluster)
            runner.run(system.wait_ready(cluster, OPTIONS, 60.0))
            yield Up(runner, cluster, run_id)
        finally:
            runner.run(context.__aexit__(None, None, None))


@pytest.fixture
def up(shared: Up) -> Iterator[Up]:
    """The shared cluster, healed and with every server running, before and after."""
    yield shared
    shared.do(shared.net.heal())
    for node in NODES:
        shared.do(shared.processes.resume(node))
        shared.do(shared.processes.start(node))
    shared.do(CountingSystem().wait_ready(shared.cluster, OPTIONS, 60.0))
