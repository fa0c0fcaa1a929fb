"""Starts the cluster of a run, collects its logs, and removes it."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, nullcontext

from splitbrain.archive.store import Run
from splitbrain.base.errors import InfrastructureError, SplitbrainError
from splitbrain.harness.faults.client_proxy import ClientProxy
from splitbrain.harness.planning.test import Test
from splitbrain.harness.runs.deadlines import PHASE_TIMEOUTS_S, deadline
from splitbrain.harness.runs.node_files import copy_directories, storing_redacted
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import CLIENTS, Cluster, StopsProcesses


@asynccontextmanager
async def provision(test: Test, environment: Environment, run_id: str) -> AsyncIterator[Cluster]:
    """Start a cluster, with a proxy for its clients if the faults need one. Start and teardown each have a deadline."""
    system = test.system
    cluster_context = environment.cluster(system, test.plan.node_names(), test.settings, run_id)
    async with deadline("provision", PHASE_TIMEOUTS_S["provision"]):
        cluster = await cluster_context.__aenter__()
    try:
        cluster.undo_log = environment.undo_log
        if CLIENTS in environment.needs:
            async with ClientProxy.open(cluster, system.members_of(cluster), system.list_needed_ports(is_called=True)):
                yield cluster
        else:
            yield cluster
    finally:
        async with deadline("tear down", PHASE_TIMEOUTS_S["tear down"]):
            await cluster_context.__aexit__(*sys.exc_info())


async def collect_logs(test: Test, cluster: Cluster, directory: Run, timeout_s: float) -> None:
    """Copy the nodes' logs to the run directory. A failure is only logged, so that it hides no error of the run."""
    has_secrets = not test.environment.is_simulated
    try:
        with storing_redacted(directory) if has_secrets else nullcontext(directory.path / "nodes") as target:
            async with asyncio.timeout(timeout_s):
                await cluster.collect_logs(target)
                if test.system.saved_directories and cluster.members is not None:
                    await copy_directories(cluster.members.nodes, test.system.saved_directories, target)
    except (SplitbrainError, OSError, TimeoutError) as error:
        directory.log("logs-missing", reason=str(error) or type(error).__name__)


@contextmanager
def reporting_host_failure(cluster: Cluster) -> Iterator[None]:
    """Raise InfrastructureError if the host failed meanwhile, as with a full disk. That replaces any other error."""
    try:
        yield
    except Exception:
        if not cluster.find_host_failure():
            raise
    if failure := cluster.find_host_failure():
        raise InfrastructureError(failure)


def restart_servers(test: Test, nodes: Sequence[str], run_id: str) -> None:
    """Between two runs, stop and start some servers of a cluster that we attach to, one after another.

    Raises:
        InfrastructureError: That failed. The undo log has started what was stopped.
    """

    async def restart() -> None:
        environment = test.build_environment()
        async with environment.cluster(test.system, test.plan.node_names(), test.settings, run_id) as cluster:
            processes = cluster.processes
            assert processes is not None
            stop = processes.stop if isinstance(processes, StopsProcesses) else processes.kill
            for node in nodes:
                await stop(node)
                await processes.start(node)

    asyncio.run(restart())
