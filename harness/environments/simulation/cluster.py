"""The nodes of one simulated run.

Faults behave as in a real cluster: connections must detect a partition themselves, written data survives a kill, and a
restarted server sees what is on its disk.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from splitbrain.harness.environments.simulation.fault_interfaces import SimClocks, SimDisks, SimNet, SimProcesses
from splitbrain.harness.environments.simulation.loop import SimLoop
from splitbrain.harness.environments.simulation.node import SimNode
from splitbrain.interfaces.protocols import Clocks, Cluster, Disks, Link, Net, Processes, Simulated
from splitbrain.interfaces.system import Deployment
from splitbrain.observations.servers import ServerExit

START_SPREAD_NS: Final = 20_000_000
"""Nodes start at random times within this interval."""


class SimCluster(Cluster):
    """Simulated hosts. Also implements `ObservesNodes` of `splitbrain.interfaces.protocols`."""

    def __init__(self, loop: SimLoop, system: Simulated, names: Sequence[str], options: Mapping[str, Any]) -> None:
        self.nodes = tuple(names)
        self._port = system.port
        addresses = {name: self.address(name) for name in names}

        def program(machine: Any) -> Any:
            return system.program(machine, addresses, options)

        self._hosts = {name: SimNode(loop, name, program) for name in names}
        for host in self._hosts.values():
            host.normal_exits = system.lifecycle.normal_exits if isinstance(system, Deployment) else ()
        self._loop = loop
        self.net: Net | None = SimNet(loop)
        self.processes: Processes | None = SimProcesses(self._hosts)
        self.disks: Disks | None = SimDisks(self._hosts)
        self.clocks: Clocks | None = SimClocks(self._hosts)

    def address(self, node: str) -> tuple[str, int]:
        return (node, self._port)

    def start(self) -> None:
        """Start every node, at slightly different times."""
        random = self._loop.streams.stream("start")
        for host in self._hosts.values():
            delay_ns = int(random.random() * START_SPREAD_NS)
            self._loop.call_at_ns(self._loop.virtual_ns + delay_ns, host.start, ())

    def listen(self, listener: Callable[[str, str, str], None]) -> None:
        """See `interfaces.protocols.ObservesNodes`. Also reports "append done" and so on after each disk call."""
        for host in self._hosts.values():
            host.listen(listener)

    def crash_now(self, node: str, *, power: bool) -> None:
        self._hosts[node].crash_now(power=power)

    def block_links_now(self, links: Iterable[Link]) -> None:
        self._loop.network.add_partitioned(links)

    def list_exits(self) -> list[ServerExit]:
        return [server_exit for host in self._hosts.values() for server_exit in host.exits]

    def log_tail(self, node: str) -> str:
        lines = self._hosts[node].lines
        return lines[-1] if lines else ""

    async def collect_logs(self, directory: Path) -> None:
        """Write `directory/<node>/server.log`. Its last line gives the node's current state."""
        for name, host in self._hosts.items():
            path = directory / name / "server.log"
            path.parent.mkdir(parents=True, exist_ok=True)
            lines = [*host.lines, f"{self._loop.time():.6f} now {host.state()}"]
            path.write_text("\n".join(lines) + "\n", encoding="utf-8")

    def remove(self) -> None:
        """Stop all nodes and heal the network, so that the loop can host another cluster."""
        network = self._loop.network
        network.set_partitioned(())
        network.set_resets(())
        network.set_blocked_ports((), 0, reset=False)
        network.set_shapes({})
        for host in self._hosts.values():
            host.limit_cpu(0)
            host.tear_down()
        network.set_clogs(())
