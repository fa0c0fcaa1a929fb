"""Network faults: partitions are packet filter rules on each node; slow, lossy and clogged links use a packet queue.

`rules.py` translates faults into rules. For slow, lossy and clogged links, the receiving node's filter hands packets to
`link_queue.py`. Only traffic between nodes is affected, so clients and the harness always reach every node. Rules
belong to the node, and survive restarts of its server.

A probe is a single datagram. The destination reports its arrival over the control connection, so a probe tests only one
direction.

Limitations: a fault reaches the nodes one after another, within about 20 ms. Injected loss adds to the network's own
loss.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import re
import secrets
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from typing import Any, Final, Literal

import msgspec

from splitbrain.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments.linux.control import Control
from splitbrain.harness.environments.linux.node_image import (
    CONFIGURE_LINKS,
    CONNECT,
    PROBE_PORT,
    RECEIVED_PROBES_DIRECTORY,
)
from splitbrain.harness.environments.linux.rules import (
    SAVE,
    SAVE_FILTER,
    CountsPackets,
    LinkFaults,
    count_established_packets,
    count_fault_packets,
    drop_rules_for,
    find_blocked,
    find_traffic,
    format_ipv6_rules,
    format_rules,
)
from splitbrain.interfaces.protocols import Link, LinkShape, Traffic

LISTEN_S: Final = (0.0, 0.03, 0.1, 0.4)
"""Pauses before each check for a probe. The first check usually finds it."""
SEND_PROBE: Final = f'for address do printf %s "$0" >"/dev/udp/$address/{PROBE_PORT}" || true; done'
"""A bash script: /dev/udp needs no other program."""
CONNECT_S: Final = "0.5"
SHOW_ADDRESSES: Final = ("ip", "-o", "address", "show", "scope", "global")
RESTORE_OPTIONS: Final = ("--noflush", "--wait", "5")
PING_EVERY_S: Final = 0.02
PING_WAIT_S: Final = 1
BURST_EVERY_S: Final = 0.002
SHAPES: Final = frozenset(LinkShape.__struct_fields__)
UNSHAPED: Final = LinkShape()


class IptablesNet(CountsPackets):
    """Implements `Net` and its capabilities: `ShapesLinks`, `ClogsLinks`, `BlocksPorts`, `ReadsFilters`.

    Args:
        ports: TCP ports on which the product listens; a partitioned link is probed there, too.

    Attributes:
        renumbered: By node and usual number of a port, the number that it has on that node.
    """

    def __init__(self, control: Control, ports: Sequence[int] = ()) -> None:
        self._control = control
        self._ports = tuple(ports)
        self.renumbered: dict[tuple[str, int], int] = {}
        self._addresses: dict[str, tuple[str, ...]] = {}
        self._faults = LinkFaults()
        self._shapes: dict[Link, LinkShape] = {}
        self._clogged: frozenset[Link] = frozenset()

    async def cut(self, links: Iterable[Link]) -> None:
        """Replace the partitions on every node.

        Raises:
            InfrastructureError: A node rejected its rules. The other nodes were updated.
        """
        await self._apply_faults(replace(self._faults, cut=frozenset(links)))

    async def heal(self) -> None:
        await self.cut(())

    async def resets(self, links: Iterable[Link]) -> None:
        await self._apply_faults(replace(self._faults, reset=frozenset(links)))

    async def cut_port(self, links: Iterable[Link], port: int, *, reset: bool = False) -> None:
        ports = set()
        for source, destination in links:
            ports.add(((source, destination), self._find_port(destination, port), reset))
        await self._apply_faults(replace(self._faults, ports=frozenset(ports)))

    def shapes(self) -> frozenset[str]:
        return SHAPES

    async def shape(self, links: Mapping[Link, LinkShape]) -> None:
        shapes = {cut: shape for cut, shape in links.items() if shape != UNSHAPED}
        await self._apply_queue_faults(shapes, self._clogged)

    async def clog(self, links: Iterable[Link]) -> None:
        await self._apply_queue_faults(self._shapes, frozenset(links))

    async def reaches(self, source: str, destination: str) -> bool:
        """Whether anything from the source arrives: a datagram at any address, or a connection to the product."""
        addresses = (await self._find_addresses())[destination]
        probe = secrets.token_hex(8)
        probe_file = f"{RECEIVED_PROBES_DIRECTORY}/{probe}"
        await self._control.check(source, ["bash", "-c", SEND_PROBE, probe, *addresses], repeatable=True)
        for pause_s in LISTEN_S:
            await asyncio.sleep(pause_s)
            result = await self._control.run(destination, ["test", "-e", probe_file], repeatable=True)
            if result.status == 0:
                await self._control.run(destination, ["rm", "--force", probe_file], repeatable=True)
                return True

        # No datagram arrived. Check that no connection gets through either.
        ports = [self._find_port(destination, port) for port in self._ports]
        results = await self._try_connections(source, list(itertools.product(addresses, ports)))
        return "open" in results

    async def round_trip_ms(self, source: str, destination: str, count: int) -> list[float | None]:
        """Ping; None for each ping without a reply within PING_WAIT_S."""
        output = await self._ping(source, destination, count, PING_EVERY_S)
        return parse_round_trips(output, count)

    async def echoes(self, source: str, destination: str, count: int, over_ms: float = 0.0) -> list[int]:
        every_s = max(BURST_EVERY_S, round(over_ms / 1e3 / count, 3))
        return parse_reply_numbers(await self._ping(source, destination, count, every_s))

    async def _ping(self, source: str, destination: str, count: int, every_s: float) -> str:
        address = self._control.addresses[destination]
        # -U makes ping use its own clock, because the kernel timestamps packets before they enter the queue.
        command = ["ping", "-n", "-U", "-c", str(count), "-i", str(every_s), "-W", str(PING_WAIT_S), address]
        result = await self._control.run(source, command, repeatable=True)
        if result.status not in (0, 1):  # 1: some got no reply
            raise RemoteError(source, " ".join(command), result.status, result.errors)
        return result.output

    async def connects(self, source: str, destination: str, port: int) -> Literal["open", "refused", "silent"]:
        """Try TCP connections from inside the source to every address of the destination."""
        addresses = (await self._find_addresses())[destination]
        actual_port = self._find_port(destination, port)
        results = await self._try_connections(source, [(address, actual_port) for address in addresses])
        if "open" in results:
            return "open"
        if "refused" in results:
            return "refused"
        return "silent"

    def _find_port(self, node: str, port: int) -> int:
        return self.renumbered.get((node, port), port)

    async def _try_connections(self, source: str, targets: Sequence[tuple[str, int]]) -> list[str]:
        """Connect from `source` to each (address, port), and return "open", "refused" or "silent" for each."""
        if not targets:
            return []
        command = [*CONNECT, CONNECT_S]
        for address, port in targets:
            command += [address, str(port)]
        output = await self._control.check(source, command, repeatable=True)
        return output.split()

    async def _find_addresses(self) -> dict[str, tuple[str, ...]]:
        """Every address at which the nodes can reach each other, including IPv6. The result is cached."""
        if not self._addresses:
            nodes = self._control.nodes
            outputs = await self._check_on_all(nodes, SHOW_ADDRESSES)
            by_node = {node: parse_ip_addresses(output) for node, output in zip(nodes, outputs, strict=True)}
            counts = Counter(address for addresses in by_node.values() for address in addresses)
            for node, addresses in by_node.items():
                # An address that several nodes have, such as a bridge's, is private to each.
                unique = [address for address in addresses if counts[address] == 1]
                main_address = self._control.addresses[node]
                self._addresses[node] = tuple(dict.fromkeys([main_address, *unique]))
        return self._addresses

    async def _check_on_all(self, nodes: Iterable[str], command: Sequence[str]) -> list[str]:
        """Run an idempotent command on these nodes concurrently, and return their outputs in order."""
        return await asyncio.gather(*(self._control.check(node, command, repeatable=True) for node in nodes))

    async def _read_rules(self, nodes: Iterable[str]) -> list[str]:
        return await self._check_on_all(nodes, SAVE if self._faults.queued else SAVE_FILTER)

    async def count_encounters(self, nodes: Sequence[str]) -> int:
        """The number of packets that matched one of our rules on any node."""
        outputs = await self._read_rules(self._control.nodes)
        return sum(map(count_fault_packets, outputs))

    def counting_without(self, nodes: Set[str]) -> FilteredPacketCounter:
        return FilteredPacketCounter(self, nodes)

    async def read_rules_without(self, nodes: Set[str]) -> list[str]:
        """Return what SAVE prints on each of the other nodes, without the rules for packets from these."""
        addresses = await self._find_addresses()
        left_out = [address for node in nodes for address in addresses[node]]
        outputs = await self._read_rules(node for node in self._control.nodes if node not in nodes)
        return [drop_rules_for(saved, left_out) for saved in outputs]

    async def read_blocked_links(self, destinations: Iterable[str]) -> frozenset[Link]:
        nodes = sorted(destinations)
        outputs = await self._check_on_all(nodes, SAVE_FILTER)
        links = set()
        for node, saved in zip(nodes, outputs, strict=True):
            blocked = find_blocked(saved)
            for source, address in self._control.addresses.items():
                if address in blocked:
                    links.add((source, node))
        return frozenset(links)

    async def count_traffic(self) -> Mapping[Link, Traffic]:
        if not self._faults.is_counted:
            await self._apply_faults(replace(self._faults, is_counted=True))
        addresses = await self._find_addresses()
        links = {}

        async def read(node: str) -> None:
            try:
                saved = await self._control.check(node, SAVE_FILTER)
            except InfrastructureError:
                return  # leave out the links to a node that does not respond
            traffic_by_address = find_traffic(saved)
            for source, source_addresses in addresses.items():
                parts = [traffic_by_address[address] for address in source_addresses if address in traffic_by_address]
                if parts:
                    links[source, node] = Traffic(
                        packets=sum(part.packets for part in parts),
                        bytes=sum(part.bytes for part in parts),
                    )

        await self._control.on_nodes(self._control.nodes, read)
        return links

    async def count_connection_packets(self) -> int:
        outputs = await self._read_rules(self._control.nodes)
        return sum(map(count_established_packets, outputs))

    async def _apply_queue_faults(self, shapes: dict[Link, LinkShape], clogged: frozenset[Link]) -> None:
        """Configure the queue daemons first, and only then route packets to them."""
        queued = frozenset(shapes) | clogged
        faults = replace(self._faults, queued=queued)
        self._require_known_nodes(faults)

        # A node that loses its last queued link gets empty settings, which release its packets.
        receivers = sorted({destination for _, destination in queued | self._faults.queued})
        settings: dict[str, dict[str, dict[str, Any]]] = {node: {} for node in receivers}
        for link in queued:
            source, destination = link
            address = self._control.addresses[source]
            settings[destination][address] = _build_queue_settings(shapes.get(link, UNSHAPED), link in clogged)

        async def configure(node: str) -> None:
            request = json.dumps({"seed": len(settings[node]), "links": settings[node]}, sort_keys=True)
            await self._control.check(node, CONFIGURE_LINKS, stdin=request.encode(), repeatable=True)

        await self._control.on_nodes(receivers, configure)
        self._shapes = shapes
        self._clogged = clogged
        await self._apply_faults(faults)

    async def _apply_faults(self, faults: LinkFaults) -> None:
        self._require_known_nodes(faults)
        self._faults = faults
        await self._find_addresses()  # once, instead of concurrently for each node
        await self._control.on_nodes(self._control.nodes, self._write_rules)

    async def _write_rules(self, node: str) -> None:
        """Write the active faults to one node's packet filter."""
        ipv4 = {}
        ipv6 = {}
        for name, addresses in (await self._find_addresses()).items():
            ipv4[name] = [address for address in addresses if ":" not in address]
            ipv6[name] = [address for address in addresses if ":" in address]

        rules = format_rules(self._faults, node, ipv4)
        await self._control.check(node, ["iptables-restore", *RESTORE_OPTIONS], stdin=rules, repeatable=True)
        if any(ipv6.values()):
            rules = format_ipv6_rules(self._faults, node, ipv6)
            await self._control.check(node, ["ip6tables-restore", *RESTORE_OPTIONS], stdin=rules, repeatable=True)

    def _require_known_nodes(self, faults: LinkFaults) -> None:
        known = set(self._control.nodes)
        for source, destination in sorted(faults.links()):
            if not {source, destination} <= known:
                raise InfrastructureError(
                    f"The link {source}→{destination} cannot be partitioned: there are no such nodes."
                )


@dataclass(frozen=True)
class FilteredPacketCounter(CountsPackets):
    """Counts packets like `IptablesNet`, except those from or to the nodes in `left_out`."""

    net: IptablesNet
    left_out: Set[str]

    async def count_encounters(self, nodes: Sequence[str]) -> int:
        return sum(map(count_fault_packets, await self.net.read_rules_without(self.left_out)))

    async def count_connection_packets(self) -> int:
        return sum(map(count_established_packets, await self.net.read_rules_without(self.left_out)))


def parse_ip_addresses(output: str) -> list[str]:
    """The addresses that other machines can use, from what `ip` printed.

    >>> parse_ip_addresses("2: eth0    inet 10.0.0.2/24 brd 10.0.0.255 scope global eth0")
    ['10.0.0.2']
    """
    return re.findall(r"inet6? ([0-9a-f.:]+)(?:/\d+)? .*scope global", output)


def _build_queue_settings(shape: LinkShape, is_clogged: bool) -> dict[str, Any]:
    """One link's settings for link_queue.py, such as {"delay_ms": 20, "hold": True}."""
    settings = {name: value for name, value in msgspec.structs.asdict(shape).items() if value}
    if is_clogged:
        settings["hold"] = True
    return settings


def parse_round_trips(output: str, count: int) -> list[float | None]:
    """Parse ping's output into each probe's round-trip time in ms; None for a lost probe."""
    replies = re.findall(r"icmp_seq=(\d+) .*time=([\d.]+) ms", output)
    times = {int(number): float(ms) for number, ms in reversed(replies)}  # the first of duplicate replies wins
    return [times.get(number) for number in range(1, count + 1)]


def parse_reply_numbers(output: str) -> list[int]:
    """Parse ping's output into the sequence numbers of the replies, in order of arrival."""
    return [int(number) for number in re.findall(r"bytes from .* icmp_seq=(\d+) ", output)]
