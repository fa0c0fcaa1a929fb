"""Prepares, installs and cleans the machines of one run, all in parallel."""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from splitbrain.harness.archive.store import MISSING_LOG
from splitbrain.harness.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments.docker.control import Control
from splitbrain.harness.environments.docker.network import IptablesNet
from splitbrain.harness.environments.docker.node_image import CHAIN, LOG_FOLDER, PROBE_PORT
from splitbrain.harness.environments.ssh.connection import Connection
from splitbrain.harness.environments.ssh.installation import MACHINE_SCRIPT, archive
from splitbrain.harness.environments.ssh.login import Access
from splitbrain.harness.environments.ssh.machines import Machine, named
from splitbrain.harness.environments.ssh.servers import ServerProcesses
from splitbrain.harness.interfaces.protocols import Clocks, Disks, Installable, Net, Processes

SETUP_S: Final = 60.0
CLEAN_S: Final = 20.0
LOG: Final = "server.log"
LOG_BYTES_MAX: Final = 4_000_000
"""How much of the end of each log is collected."""


class Fleet:
    """The machines of one run, or of a clean-up."""

    def __init__(self, machines: Mapping[str, Machine], access: Access, threads: ThreadPoolExecutor) -> None:
        logins = {node: access.login(machine) for node, machine in machines.items()}
        self.nodes = tuple(machines)
        self.remotes = {
            node: Connection(node, login, threads=threads, sudo=access.sudo) for node, login in logins.items()
        }
        self._logins = logins
        self._prepared: set[str] = set()

    async def up(self, system: Installable, options: Mapping[str, Any], run_id: str) -> SshCluster:
        """Claim every machine for `run_id`, install `system`, and start its servers with `options`."""
        addresses = {node: (await self._resolve_host(node), system.port) for node in self.nodes}
        control = Control(self.remotes, {node: host for node, (host, _) in addresses.items()})
        packed = await asyncio.to_thread(archive, system.files())
        await self._everywhere(lambda node: self._install(node, run_id, packed))
        processes = ServerProcesses(control, {node: system.command(node, addresses, options) for node in self.nodes})
        await self._everywhere(processes.start)
        return SshCluster(addresses, IptablesNet(control, (system.port,)), processes, self.remotes)

    async def down(self) -> None:
        """Clean every prepared machine, and warn about failures. An error would hide the result of the run."""
        results = await asyncio.gather(*(self.clean(node) for node in self._prepared), return_exceptions=True)
        for remote in self.remotes.values():
            remote.close()
        for node, error in zip(self._prepared, results, strict=True):
            if error is not None:
                logging.getLogger("splitbrain").warning(
                    "%s could not be cleaned; run `splitbrain cleanup --on ssh`. %s", node, error
                )

    async def clean(self, node: str) -> None:
        """Stop and remove everything that a run created on a machine. Idempotent; retried once."""
        command = ["sh", "-s", "--", "clean", CHAIN]
        script = MACHINE_SCRIPT.read_bytes()
        for attempt in (1, 2):
            try:
                await self.remotes[node].check(command, timeout_s=CLEAN_S, stdin=script)
                return
            except RemoteError:
                if attempt == 2:
                    raise

    async def _install(self, node: str, run_id: str, packed: bytes) -> None:
        """Never retried: a second `prepare` would find the machine in use by this very run."""
        remote, script = self.remotes[node], MACHINE_SCRIPT.read_bytes()
        prepare = ["sh", "-s", "--", "prepare", run_id, CHAIN, str(PROBE_PORT)]
        result = await remote.run(prepare, timeout_s=SETUP_S, stdin=script)
        if result.status == 3:
            raise InfrastructureError(
                f"{node} ({self._address(node)}): {result.errors.strip() or 'it cannot be prepared'}."
            )
        self._prepared.add(node)
        if result.status != 0:
            raise RemoteError(node, "prepare", result.status, result.errors)
        await remote.check(["tar", "-x", "-f", "-", "-C", "/", "--no-same-owner"], timeout_s=SETUP_S, stdin=packed)
        await remote.check(["sh", "-s", "--", "listen", str(PROBE_PORT)], timeout_s=SETUP_S, stdin=script)

    async def _everywhere(self, work: Callable[[str], Awaitable[object]]) -> None:
        results = await asyncio.gather(*(work(node) for node in self.nodes), return_exceptions=True)
        failures = [result for result in results if isinstance(result, BaseException)]
        for failure in failures:
            if not isinstance(failure, InfrastructureError):
                raise failure
        if failures:
            raise InfrastructureError(" ".join(map(str, failures)))

    async def _resolve_host(self, node: str) -> str:
        host, _ = self._logins[node].address
        try:
            return str(ipaddress.ip_address(host))
        except ValueError:
            pass
        try:
            addresses = await asyncio.get_running_loop().getaddrinfo(host, None, family=socket.AF_INET)
        except OSError as error:
            raise InfrastructureError(f"{node}: the name {host!r} has no address: {error}.") from error
        return str(addresses[0][4][0])

    def _address(self, node: str) -> str:
        host, port = self._logins[node].address
        return f"{host}:{port}"


class SshCluster:
    """Implements `harness.interfaces.protocols.Cluster`, without clock or disk faults."""

    def __init__(
        self,
        addresses: Mapping[str, tuple[str, int]],
        net: Net,
        processes: Processes,
        remotes: Mapping[str, Connection],
    ) -> None:
        self.nodes = tuple(addresses)
        self.net: Net | None = net
        self.processes: Processes | None = processes
        self.clocks: Clocks | None = None
        self.disks: Disks | None = None
        self._addresses, self._remotes = dict(addresses), dict(remotes)

    def address(self, node: str) -> tuple[str, int]:
        return self._addresses[node]

    async def collect_logs(self, folder: Path) -> None:
        """Write the end of each node's log to `folder/<node>/server.log`, or the error to `missing.txt`."""
        await asyncio.gather(*(self._collect(node, folder / node) for node in self.nodes))

    async def _collect(self, node: str, folder: Path) -> None:
        await asyncio.to_thread(folder.mkdir, parents=True, exist_ok=True)
        try:
            command = ["tail", "-c", str(LOG_BYTES_MAX), f"{LOG_FOLDER}/{LOG}"]
            text = await self._remotes[node].check(command, timeout_s=30.0)
            (folder / LOG).write_text(text, encoding="utf-8")
        except InfrastructureError as error:
            (folder / MISSING_LOG).write_text(f"The logs of {node} could not be read: {error}\n", encoding="utf-8")


def clean_machines(machines: Sequence[Machine], access: Access) -> list[str]:
    """Remove from machines what a killed harness left there; one sentence for each machine that answers.

    Raises:
        InfrastructureError: Some machines could not be cleaned. The others are clean.
    """

    async def clean() -> list[str]:
        with ThreadPoolExecutor(len(machines), thread_name_prefix="ssh-clean") as threads:
            fleet = Fleet(named(machines), access, threads)
            results = await asyncio.gather(*(fleet.clean(node) for node in fleet.nodes), return_exceptions=True)
            for remote in fleet.remotes.values():
                remote.close()
        failures = [str(result) for result in results if isinstance(result, BaseException)]
        if failures:
            raise InfrastructureError(" ".join(failures))
        return [f"{node} is clean" for node in fleet.nodes]

    return asyncio.run(clean())
