"""The `local` environment: for each node a folder, a command line and, where root allows, a network namespace.

    async with LocalEnvironment().cluster(system, ("n1", "n2", "n3"), options, run_id) as cluster:
        await cluster.processes.kill("n2")

Without namespaces, all nodes listen on different ports of 127.0.0.1, and plans with network faults are refused.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import socket
from collections.abc import AsyncIterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from splitbrain.harness.archive.store import MISSING_LOG
from splitbrain.harness.base import clock, commands
from splitbrain.harness.base.errors import InfrastructureError, PlanError
from splitbrain.harness.environments.docker.availability import ON_QUEUE, no_queue
from splitbrain.harness.environments.docker.network import IptablesNet
from splitbrain.harness.environments.ledger import Ledger
from splitbrain.harness.environments.local.namespaces import Hosts, control_of, enter_user_namespace, missing
from splitbrain.harness.environments.local.processes import LocalProcesses
from splitbrain.harness.faults.catalogue import general_faults
from splitbrain.harness.interfaces.protocols import (
    Clocks,
    Cluster,
    Disks,
    Launchable,
    Net,
    Option,
    Processes,
    capabilities,
)
from splitbrain.harness.interfaces.system import System

LOG = "server.log"
TAIL_BYTES = 4096
LINES = 4
"""The number of log lines in an error message."""


class LocalEnvironment:
    """Implements `Environment` and `Tunable` of `harness.interfaces.protocols`."""

    name = "local"
    options: tuple[Option, ...] = ()

    def __init__(self) -> None:
        self.no_net = missing()
        """Why links cannot be cut here; "" where they can."""

    @property
    def faults(self) -> frozenset[str]:
        """Process faults, and network faults if namespaces are available."""
        return frozenset({"processes"}) if self.no_net else frozenset({"processes", "net"}) | capabilities(IptablesNet)

    def refused(self, options: Mapping[str, Any]) -> str | None:
        return None

    def lacking(self, options: Mapping[str, Any]) -> Mapping[str, str]:
        """All network faults without namespaces; only shapes and clogs without a packet queue or ping."""
        if self.no_net:
            return dict.fromkeys(
                (kind for kind, fault in general_faults().items() if "net" in fault.needs), self.no_net
            )
        no_ping = "" if commands.found("ping") else "there is no 'ping' on this machine; install iputils-ping"
        reason = no_queue() or no_ping
        return dict.fromkeys(ON_QUEUE, reason) if reason else {}

    def enter_namespace(self) -> None:
        """Become root of a namespace, if that is possible and needed."""
        enter_user_namespace()

    def new_event_loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.new_event_loop()

    def now_ns(self) -> int:
        return clock.monotonic_ns()

    def cluster(
        self, system: System, nodes: Sequence[str], options: Mapping[str, Any], run_id: str
    ) -> AbstractAsyncContextManager[Cluster]:
        """Start every server on entry; kill them and clean up on exit.

        Raises:
            PlanError: The system cannot run as a plain process.
            InfrastructureError: A server or a namespace could not be created.
        """
        if not isinstance(system, Launchable):
            raise PlanError(
                f"The system {system.name!r} does not run as a plain process; choose another environment with --on."
            )
        return self._cluster(system, nodes, options, run_id)

    @asynccontextmanager
    async def _cluster(
        self, system: Launchable, nodes: Sequence[str], options: Mapping[str, Any], run_id: str
    ) -> AsyncIterator[Cluster]:
        with ExitStack() as stack:
            ledger = stack.enter_context(Ledger(run_id))
            folder = ledger.make_folder()
            hosts = None if self.no_net else Hosts(run_id, nodes, folder)
            if hosts is not None:
                stack.callback(hosts.down)
                await asyncio.to_thread(hosts.up, ledger)
                hosts.listen()
            cluster = _build_cluster(system, nodes, options, folder, hosts)
            if hosts is not None:
                threads = stack.enter_context(ThreadPoolExecutor(thread_name_prefix="namespaces"))
                cluster.net = IptablesNet(control_of(hosts, threads), (system.port,))
            stack.callback(cluster.servers.end_all)
            for node in nodes:
                await cluster.servers.start(node)
            yield cluster


class LocalCluster:
    """Implements `interfaces.protocols.Cluster`, and `ReportsExits` of `interfaces.product_protocol`."""

    def __init__(self, addresses: Mapping[str, tuple[str, int]], servers: LocalProcesses) -> None:
        self.nodes = tuple(addresses)
        self.servers = servers
        self.processes: Processes | None = servers
        self.net: Net | None = None
        self.clocks: Clocks | None = None
        self.disks: Disks | None = None
        self._addresses = dict(addresses)

    def address(self, node: str) -> tuple[str, int]:
        return self._addresses[node]

    async def exited(self, node: str) -> str | None:
        """The last lines of a server that ended; None while it runs."""
        if await self.servers.state(node) != "stopped":
            return None
        lines = self.servers.logs[node].read_text(errors="replace").splitlines()[-LINES:]
        return f"{node}: the server exited: {' / '.join(line.strip() for line in lines) or 'its log is empty'}"

    def log_tail(self, node: str) -> str:
        """See `harness.interfaces.product_protocol.TailsLogs`."""
        with self.servers.logs[node].open("rb") as log:
            log.seek(max(0, self.servers.logs[node].stat().st_size - TAIL_BYTES))
            return log.read(TAIL_BYTES).decode(errors="replace")

    async def collect_logs(self, folder: Path) -> None:
        """Copy each node's log to `folder/<node>/server.log`; one that cannot be read is named in `missing.txt`."""
        for node, log in self.servers.logs.items():
            (folder / node).mkdir(parents=True, exist_ok=True)
            try:
                shutil.copyfile(log, folder / node / LOG)
            except OSError as error:
                reason = f"The logs of {node} could not be read: {error}\n"
                (folder / node / MISSING_LOG).write_text(reason, encoding="utf-8")


def _build_cluster(
    system: Launchable, nodes: Sequence[str], options: Mapping[str, Any], folder: Path, hosts: Hosts | None
) -> LocalCluster:
    """Give each node an address, a data folder and a command line."""
    if hosts is None:
        addresses = {node: ("127.0.0.1", port) for node, port in zip(nodes, _free_ports(len(nodes)), strict=True)}
    else:
        addresses = {node: (address, system.port) for node, address in hosts.addresses.items()}
    command_lines: dict[str, Sequence[str]] = {}
    logs: dict[str, Path] = {}
    for node in nodes:
        data = folder / node / "data"
        data.mkdir(parents=True)
        logs[node] = folder / node / LOG
        command = system.launch(node, addresses, options, data)
        command_lines[node] = command if hosts is None else hosts.inside(node, command)
    return LocalCluster(addresses, LocalProcesses(command_lines, logs))


def _free_ports(count: int) -> list[int]:
    """Free ports of 127.0.0.1. They are reserved together, so that they differ."""
    with contextlib.ExitStack() as stack:
        try:
            sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        except OSError as error:
            raise InfrastructureError(f"127.0.0.1 has no free port: {error}.") from error
        return [taken.getsockname()[1] for taken in sockets]
