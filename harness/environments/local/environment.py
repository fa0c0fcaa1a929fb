"""The `local` environment: each node is a directory, installed programs and, if we are root, a network namespace.

    async with LocalEnvironment().cluster(system, ("n1", "n2", "n3"), options, run_id) as cluster:
        await cluster.processes.kill("n2")

Without namespaces, all nodes listen on different ports of 127.0.0.1, and plans with network faults are rejected.
"""

from __future__ import annotations

import asyncio
import platform
import shutil
import socket
from collections.abc import AsyncIterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from splitbrain.archive.store import MISSING_LOG
from splitbrain.base import commands
from splitbrain.base.errors import InfrastructureError
from splitbrain.base.undo_log import UndoLog
from splitbrain.harness.environments.clock_methods import CLOCK_METHOD, uses_faketime
from splitbrain.harness.environments.linux.network import IptablesNet
from splitbrain.harness.environments.linux.packet_queue import NEED_QUEUE, why_no_queue
from splitbrain.harness.environments.linux.traced_disks import ONE_TRACER
from splitbrain.harness.environments.linux.volume import Volume, plan_volumes
from splitbrain.harness.environments.local.clocks import (
    LocalClocks,
    LocalFaketimeClocks,
    compile_clock_functions,
    find_unsupported_local_clocks,
)
from splitbrain.harness.environments.local.disks import ONLY_ON_DOCKER, LocalDisks, why_no_disks
from splitbrain.harness.environments.local.namespaces import (
    NodeNamespaces,
    enter_user_namespace,
    make_control,
    why_no_namespaces,
)
from splitbrain.harness.environments.local.node import LocalNode, require_installed
from splitbrain.harness.environments.local.threads import run_to_completion
from splitbrain.harness.environments.server import read_tail
from splitbrain.harness.environments.supervised import NodeProcesses, SupervisedCluster, start_nodes
from splitbrain.harness.environments.traced_files import TracedFiles, why_no_tracing
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.protocols import CLIENTS, CRASH_POINTS, POWER_OFF, TRACER, Cluster, list_capabilities
from splitbrain.interfaces.system import Deployment

LOOPBACK = "127.0.0.1"


class LocalEnvironment(Environment):
    """Runs servers as processes of this machine."""

    name = "local"
    options = (CLOCK_METHOD,)
    outlasts_crashes = frozenset(f"disk {failure}" for failure in LocalDisks.lasting_failures)

    def __init__(self) -> None:
        self.no_net = why_no_namespaces()
        """Why partitions are unavailable here; "" if they are available."""

    @property
    def faults(self) -> frozenset[str]:
        """Network faults need namespaces. `find_unavailable` reports which others this machine does not allow."""
        faults = frozenset({"processes", "clocks", "disks", CRASH_POINTS, CLIENTS}) | list_capabilities(
            NodeProcesses, LocalClocks, LocalDisks
        )
        if self.no_net:
            return faults
        return faults | {"net"} | list_capabilities(IptablesNet)

    def find_unavailable(self, options: Mapping[str, Any]) -> Mapping[str, str]:
        reasons = dict(self._find_unsupported_link_faults())
        if reason := why_no_tracing():
            reasons[CRASH_POINTS] = reason
            reasons[TRACER] = reason
            reasons["disk slow"] = reason
        elif CRASH_POINTS in self.needs:
            reasons[TRACER] = ONE_TRACER
        reasons |= find_unsupported_local_clocks(options, self.system)
        if reason := why_no_disks():
            reasons[POWER_OFF] = reason
            reasons["disk-failures"] = reason
        reasons |= dict.fromkeys(ONLY_ON_DOCKER, "its disks cannot fail in this way; use --on docker --disk loop")
        return reasons

    def _find_unsupported_link_faults(self) -> Mapping[str, str]:
        """All network faults without namespaces; only shapes and clogs without a packet queue or ping."""
        if self.no_net:
            return {"net": self.no_net}
        if reason := why_no_queue():
            return dict.fromkeys(NEED_QUEUE, reason)
        if not commands.find_program("ping"):
            return dict.fromkeys(NEED_QUEUE, "there is no 'ping' on this machine; install iputils-ping")
        return {}

    def preloads_clocks(self, options: Mapping[str, Any]) -> bool:
        return uses_faketime(options, platform.machine())

    def enter_namespace(self) -> None:
        """Become root of a namespace, if that is possible and needed."""
        enter_user_namespace()

    def preflight(self, system: Deployment) -> None:
        """Raise SetupError if an executable of the system is not installed."""
        require_installed(system, system.executables)

    @asynccontextmanager
    async def cluster(
        self, system: Deployment, nodes: Sequence[str], options: Mapping[str, Any], run_id: str
    ) -> AsyncIterator[Cluster]:
        """Start every program on entry; kill them and clean up on exit.

        Raises:
            InfrastructureError: An executable is missing, or a program or a namespace could not be created.
        """
        self.preflight(system)
        async with AsyncExitStack() as stack:
            undo_log = stack.enter_context(UndoLog(run_id))
            directory = undo_log.make_directory()

            # Create the network and the disks.
            namespaces = None
            net = None
            if not self.no_net:
                namespaces = NodeNamespaces(run_id, nodes, directory)
                stack.callback(namespaces.down)
                await run_to_completion(namespaces.up, undo_log)
                namespaces.listen()
                threads = stack.enter_context(ThreadPoolExecutor(thread_name_prefix="namespaces"))
                net = IptablesNet(make_control(namespaces, threads), tuple(system.ports.values()))
            volumes: dict[str, Volume] = {}
            if "disks" in self.needs:
                volumes = plan_volumes(undo_log, nodes)
            for volume in volumes.values():
                volume.make()  # not on a thread, which could mount the disk after the cleanup
                stack.callback(volume.close)

            # Start the nodes. libfaketime must be set up first, because programs load it when they start.
            is_traced = CRASH_POINTS in self.needs
            local_nodes = _build_nodes(system, nodes, options, directory, namespaces, volumes, is_traced=is_traced)
            for node in local_nodes.values():
                stack.callback(node.kill_all)
            faketime = None
            if "clocks" in self.needs and self.preloads_clocks(options):
                faketime = LocalFaketimeClocks(local_nodes, directory)
                await run_to_completion(faketime.preload)
            members = await stack.enter_async_context(start_nodes(list(local_nodes.values())))

            # Attach the fault interfaces that the plan needs.
            cluster = LocalCluster(local_nodes, members, net, system.find_faulty_port())
            if is_traced:
                cluster.files = TracedFiles(cluster.call_tracer)
            if volumes:
                cluster.disks = LocalDisks(local_nodes, volumes, cluster.call_tracer if is_traced else None)
            if faketime is not None:
                cluster.clocks = faketime
            elif "clocks" in self.needs:
                code = await run_to_completion(compile_clock_functions, directory)
                clocks = LocalClocks(local_nodes, code)
                cluster.clocks = clocks
                follower = asyncio.create_task(clocks.follow_new_processes())
                stack.callback(follower.cancel)
            yield cluster


class LocalCluster(SupervisedCluster[LocalNode]):
    """Processes of this machine."""

    async def call_tracer(self, node: str, verb: str, request: bytes) -> str:
        return self.by_name[node].call_tracer(verb, request)

    def log_tail(self, node: str) -> str:
        first_log, *_ = self.by_name[node].logs.values()
        return read_tail(first_log)

    async def collect_logs(self, directory: Path) -> None:
        """Copy each log to `directory/<node>/<program>.log`; one that cannot be read is named in `missing.txt`."""
        for name, node in self.by_name.items():
            (directory / name).mkdir(parents=True, exist_ok=True)
            for log in node.logs.values():
                try:
                    shutil.copyfile(log, directory / name / log.name)
                except OSError as error:
                    reason = f"The logs of {name} could not be read: {error}\n"
                    (directory / name / MISSING_LOG).write_text(reason, encoding="utf-8")


def _build_nodes(
    system: Deployment,
    names: Sequence[str],
    options: Mapping[str, Any],
    directory: Path,
    namespaces: NodeNamespaces | None,
    volumes: Mapping[str, Volume],
    *,
    is_traced: bool,
) -> dict[str, LocalNode]:
    """Give each node an address and a directory."""
    free_ports = []
    if namespaces is None:
        free_ports = _find_free_ports(len(names) * len(system.ports))
    nodes = {}
    for name in names:
        if namespaces is None:
            host = LOOPBACK
            ports = {port_name: free_ports.pop() for port_name in system.ports}
            prefix = []
        else:
            host = namespaces.addresses[name]
            ports = dict(system.ports)
            prefix = namespaces.wrap_command(name, [])
        nodes[name] = LocalNode(
            system,
            options,
            name=name,
            host=host,
            ports=ports,
            directory=directory / name,
            prefix=prefix,
            volume=volumes.get(name),
            is_traced=is_traced,
        )
    return nodes


def _find_free_ports(count: int) -> list[int]:
    """Free ports of 127.0.0.1. They are reserved together, so that they differ."""
    with ExitStack() as stack:
        try:
            sockets = [stack.enter_context(socket.create_server((LOOPBACK, 0))) for _ in range(count)]
        except OSError as error:
            raise InfrastructureError(f"{LOOPBACK} has no free port: {error}.") from error
        return [listener.getsockname()[1] for listener in sockets]
