"""Prepares the machines of one run, copies our helper programs to them, and cleans them, all in parallel.

The machines download nothing, so everything else must be installed there already.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Final

from splitbrain.archive.store import MISSING_LOG
from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments import server
from splitbrain.harness.environments.archive import pack_files
from splitbrain.harness.environments.linux.control import Control
from splitbrain.harness.environments.linux.network import IptablesNet
from splitbrain.harness.environments.linux.node_image import CHAIN, PROBE_PORT
from splitbrain.harness.environments.linux.node_image import DIRECTORY as NODE_DIRECTORY
from splitbrain.harness.environments.ssh.login import SshSettings
from splitbrain.harness.environments.ssh.machines import SshMachine, key_by_name
from splitbrain.harness.environments.ssh.node import SshNode
from splitbrain.harness.environments.ssh_connection import SshConnection
from splitbrain.harness.environments.supervised import SupervisedCluster, start_nodes
from splitbrain.interfaces.system import Deployment

MACHINE_SCRIPT: Final = Path(__file__).parent / "machine.sh"
HELPERS: Final = ("probe_listener.py", "connect.py", "link_queue.py")
"""The programs of the node image that a machine needs, besides `server.py`."""
SETUP_S: Final = 60.0
CLEAN_S: Final = 20.0
EXIT_REJECTED: Final = 3
"""The exit status with which `machine.sh prepare` rejects a machine. It has left nothing there to clean."""


class Fleet:
    """The machines of one run, or of a cleanup."""

    def __init__(self, machines: Mapping[str, SshMachine], settings: SshSettings, threads: ThreadPoolExecutor) -> None:
        logins = {node: settings.login(machine) for node, machine in machines.items()}
        self.nodes = tuple(machines)
        self.remotes = {
            node: SshConnection(node, login, threads=threads, sudo=settings.sudo) for node, login in logins.items()
        }
        self._logins = logins
        self._prepared: set[str] = set()
        self._supervision = AsyncExitStack()

    async def up(self, system: Deployment, options: Mapping[str, Any], run_id: str) -> SshCluster:
        """Claim every machine for `run_id`, and start the programs of `system` with `options`."""
        addresses = {node: await self._resolve_host(node) for node in self.nodes}
        control = Control(self.remotes, addresses)
        packed = await asyncio.to_thread(_pack_helpers)
        await self._on_all_nodes(lambda node: self._install(node, run_id, packed))
        nodes = {name: SshNode(system, options, name, control, remote) for name, remote in self.remotes.items()}
        await control.on_nodes(self.nodes, lambda node: nodes[node].require_installed(system.executables))
        members = await self._supervision.enter_async_context(start_nodes(list(nodes.values())))
        net = IptablesNet(control, tuple(system.ports.values()))
        return SshCluster(nodes, members, net, system.find_faulty_port())

    async def down(self) -> list[str]:
        """Clean every prepared machine. Returns the error of each that could not be cleaned."""
        await self._supervision.aclose()
        results = await asyncio.gather(*(self.clean(node) for node in self._prepared), return_exceptions=True)
        self.disconnect()
        return [str(error) for error in results if error is not None]

    def disconnect(self) -> None:
        """Close all connections."""
        for remote in self.remotes.values():
            remote.close()

    async def clean(self, node: str) -> None:
        """Stop and remove everything that a run created on a machine. Idempotent; retried once."""
        command = ["sh", "-s", "--", "clean", CHAIN]
        script = MACHINE_SCRIPT.read_bytes()
        try:
            await self.remotes[node].check(command, timeout_s=CLEAN_S, stdin=script)
        except RemoteError:
            await self.remotes[node].check(command, timeout_s=CLEAN_S, stdin=script)

    async def _install(self, node: str, run_id: str, packed: bytes) -> None:
        """Claim a machine, unpack our helpers there, and start its probe listener.

        This is never retried: a second `prepare` would find the machine in use by this very run.
        """
        remote = self.remotes[node]
        script = MACHINE_SCRIPT.read_bytes()
        prepare = ["sh", "-s", "--", "prepare", run_id, CHAIN, str(PROBE_PORT)]
        result = await remote.run(prepare, timeout_s=SETUP_S, stdin=script)
        if result.status == EXIT_REJECTED:
            reason = result.errors.strip() or "it cannot be prepared"
            raise InfrastructureError(f"{node} ({self._format_address(node)}): {reason}.")
        self._prepared.add(node)
        if result.status != 0:
            raise RemoteError(node, "prepare", result.status, result.errors)
        await remote.check(["tar", "-x", "-f", "-", "-C", "/", "--no-same-owner"], timeout_s=SETUP_S, stdin=packed)
        await remote.check(["sh", "-s", "--", "listen", str(PROBE_PORT)], timeout_s=SETUP_S, stdin=script)

    async def _on_all_nodes(self, work: Callable[[str], Awaitable[object]]) -> None:
        """Run `work` for all nodes concurrently, and join their InfrastructureErrors into one."""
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
        *_, socket_address = addresses[0]
        return str(socket_address[0])

    def _format_address(self, node: str) -> str:
        host, port = self._logins[node].address
        return f"{host}:{port}"


def _pack_helpers() -> bytes:
    """Build a tar of the helpers, to be unpacked at the root."""
    paths = [Path(server.__file__), *(NODE_DIRECTORY / name for name in HELPERS)]
    return pack_files({path.name: path for path in paths}, prefix="opt/splitbrain/node/")


class SshCluster(SupervisedCluster[SshNode]):
    """Other machines, without clock or disk faults."""

    async def collect_logs(self, directory: Path) -> None:
        """Write the end of each log to `directory/<node>/<program>.log`, or the error to `missing.txt`."""
        await asyncio.gather(*(self._collect(node, directory / node) for node in self.nodes))

    async def _collect(self, node: str, directory: Path) -> None:
        await asyncio.to_thread(directory.mkdir, parents=True, exist_ok=True)
        try:
            for program in self.by_name[node].programs:
                text = await self.by_name[node].read_log(program)
                (directory / f"{program}.log").write_text(text, encoding="utf-8")
        except InfrastructureError as error:
            (directory / MISSING_LOG).write_text(f"The logs of {node} could not be read: {error}\n", encoding="utf-8")


def clean_machines(machines: Sequence[SshMachine], settings: SshSettings) -> list[str]:
    """Remove from machines what a killed harness left there; one sentence for each machine that responds.

    Raises:
        InfrastructureError: Some machines could not be cleaned. The others are clean.
    """

    async def clean() -> list[str]:
        with ThreadPoolExecutor(len(machines), thread_name_prefix="ssh-clean") as threads:
            fleet = Fleet(key_by_name(machines), settings, threads)
            results = await asyncio.gather(*(fleet.clean(node) for node in fleet.nodes), return_exceptions=True)
            fleet.disconnect()
        failures = [str(result) for result in results if isinstance(result, BaseException)]
        if failures:
            raise InfrastructureError(" ".join(failures))
        return [f"{node} is clean" for node in fleet.nodes]

    return asyncio.run(clean())
