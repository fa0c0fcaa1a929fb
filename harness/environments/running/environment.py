"""Uses a cluster by its addresses alone: `--on running --addresses 10.0.0.1:2379,10.0.0.2:2379`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from splitbrain.archive.store import NO_ACCESS_TO_LOGS
from splitbrain.base.errors import UsageError
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.interfaces.product_protocol import members_at
from splitbrain.interfaces.protocols import CLIENTS, Cluster, Option
from splitbrain.interfaces.system import Deployment


class RunningEnvironment(Environment):
    """Attaches to servers that are already running, by address."""

    name = "running"
    faults = frozenset({CLIENTS})
    options = (
        Option("addresses", default="", help="running: comma-separated HOST:PORT of each server", separator=","),
    )

    def count_machines(self, options: Mapping[str, Any]) -> int:
        return len(parse_addresses(options["addresses"]))

    def explain_unusable(self, options: Mapping[str, Any]) -> str | None:
        if self.count_machines(options) == 0:
            return "no servers; specify them with --addresses HOST:PORT,HOST:PORT"
        return None

    def list_targets(self, options: Mapping[str, Any]) -> Sequence[str]:
        addresses = parse_addresses(options["addresses"].lower())
        return [f"{'127.0.0.1' if host == 'localhost' else host}:{port}" for host, port in addresses]

    @asynccontextmanager
    async def cluster(
        self, system: Deployment, nodes: Sequence[str], options: Mapping[str, Any], run_id: str
    ) -> AsyncIterator[Cluster]:
        addresses = dict(zip(nodes, parse_addresses(options["addresses"]), strict=True))
        yield RunningCluster(addresses, system.ports, key_prefix=f"{run_id}-")


class RunningCluster(Cluster):
    """Servers of which only the addresses are known."""

    def __init__(self, addresses: Mapping[str, tuple[str, int]], ports: Mapping[str, int], key_prefix: str) -> None:
        self.nodes = tuple(addresses)
        self.key_prefix = key_prefix
        self._addresses = addresses
        self.members = members_at(addresses, ports)

    def address(self, node: str) -> tuple[str, int]:
        return self._addresses[node]

    async def collect_logs(self, directory: Path) -> None:
        """Leave an empty marker for each node: this environment has no access to logs."""
        for node in self.nodes:
            (directory / node).mkdir(parents=True, exist_ok=True)
            (directory / node / NO_ACCESS_TO_LOGS).touch()


def parse_addresses(text: str) -> list[tuple[str, int]]:
    """Parse a list of HOST:PORT, separated by commas.

    Raises:
        UsageError: An entry has another form.

    >>> parse_addresses("db1:80,[fd00::2]:80")
    [('db1', 80), ('fd00::2', 80)]
    """
    addresses = []
    for part in filter(None, text.split(",")):
        host, _, port = part.strip().rpartition(":")
        is_host_valid = bool(host) and "/" not in host
        is_port_valid = port.isdecimal() and 1 <= int(port) <= 65535
        if not is_host_valid or not is_port_valid:
            raise UsageError(f"--addresses: {part!r} is not HOST:PORT, such as 10.0.0.1:2379.")
        addresses.append((host.strip("[]"), int(port)))
    return addresses
