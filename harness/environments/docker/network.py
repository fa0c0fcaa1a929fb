"""Network faults: cuts are packet filter rules on each node, and shapes and clogs use a packet queue.

`rules.py` translates faults into rules. For slow, lossy and clogged links, the receiving node's filter hands packets to
`link_queue.py`; with `--links netem`, the sending node's kernel shapes them (`netem.py`). Only traffic between nodes is
affected, so clients and the harness always reach every node. Rules belong to the node, and survive restarts of its
server.

A probe is a single datagram. The destination reports its arrival over the control connection, so a probe tests only one
direction.

Limits: a fault reaches the nodes one after another, within about 20 ms. Injected loss adds to the network's own loss.
"""

from __future__ import annotations

import asyncio
import json
import re
import secrets
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, Literal

import msgspec

from splitbrain.harness.base.errors import InfrastructureError, RemoteError
from splitbrain.harness.environments.docker import netem
from splitbrain.harness.environments.docker.control import Control
from splitbrain.harness.environments.docker.node_image import CONNECT, HEARD_FOLDER, PROBE_PORT, TELL_LINKS
from splitbrain.harness.environments.docker.rules import (
    SAVE,
    CountsPackets,
    LinkFaults,
    connection_packets,
    find_blocked,
    find_traffic,
    packets,
    rules,
    rules_ipv6,
)
from splitbrain.harness.interfaces.protocols import Cut, LinkShape, Traffic

LISTEN_S: Final = (0.0, 0.03, 0.1, 0.4)
"""Pauses before each check for a probe. The first check usually finds it."""
SEND_PROBE: Final = f'for address do printf %s "$0" >"/dev/udp/$address/{PROBE_PORT}" || true; done'
"""A bash script: /dev/udp needs no other program."""
CONNECT_S: Final = "0.5"
SHOW_ADDRESSES: Final = ("ip", "-o", "address", "show", "scope", "global")
PING_EVERY_S: Final = 0.02
PING_WAIT_S: Final = 1
BURST_EVERY_S: Final = 0.002
SHAPES: Final = frozenset(LinkShape.__struct_fields__)
UNSHAPED: Final = LinkShape()


class IptablesNet(CountsPackets):
    """Implements `Net` and its capabilities: `ShapesLinks`, `ClogsLinks`, `CutsPorts`, `ProbesPorts`, `ReadsFilters`.

    Args:
        control: Runs commands on the nodes.
        ports: TCP ports on which the product listens; a link that is cut is probed there, too.
        by_netem: Whether the sending node's kernel makes links slow, instead of the queue.

    Attributes:
        renumbered: By node and usual number of a port, the number that it has on that node.
    """

    def __init__(self, control: Control, ports: Sequence[int] = (), *, by_netem: bool = False) -> None:
        self._control, self._ports, self._by_netem = control, tuple(ports), by_netem
        self.renumbered: dict[tuple[str, int], int] = {}
        self._addresses: dict[str, tuple[str, ...]] = {}
        self._faults = LinkFaults()
        self._shapes: dict[Cut, LinkShape] = {}
        self._clogged: frozenset[Cut] = frozenset()
        self._shaped: frozenset[Cut] = frozenset()

    async def cut(self, cuts: Iterable[Cut]) -> None:
        """Replace the cuts on every node.

        Raises:
            InfrastructureError: A node rejected its rules. The other nodes were updated.
        """
        await self._enforce(replace(self._faults, cut=frozenset(cuts)))

    async def heal(self) -> None:
        await self.cut(())

    async def resets(self, cuts: Iterable[Cut]) -> None:
        await self._enforce(replace(self._faults, reset=frozenset(cuts)))

    async def cut_port(self, cuts: Iterable[Cut], port: int, *, reset: bool = False) -> None:
        ports = frozenset((cut, self._find_port(cut[1], port), reset) for cut in cuts)
        await self._enforce(replace(self._faults, ports=ports))

    def shapes(self) -> frozenset[str]:
        return SHAPES

    async def shape(self, links: Mapping[Cut, LinkShape]) -> None:
        shapes = {cut: shape for cut, shape in links.items() if shape != UNSHAPED}
        await (self._apply_netem(shapes) if self._by_netem else self._queue(shapes, self._clogged))

    async def clog(self, links: Iterable[Cut]) -> None:
        await self._queue(self._shapes, frozenset(links))

    async def reaches(self, source: str, destination: str) -> bool:
        """Whether anything from the source arrives: a datagram at any address, or a connection to the product."""
        addresses = (await self._find_addresses())[destination]
        probe = secrets.token_hex(8)
        await self._control.check(source, send_probe(probe, addresses), repeatable=True)
        for pause_s in LISTEN_S:
            await asyncio.sleep(pause_s)
            result = await self._control.run(destination, ["test", "-e", f"{HEARD_FOLDER}/{probe}"], repeatable=True)
            if result.status == 0:
                await self._control.run(destination, ["rm", "--force", f"{HEARD_FOLDER}/{probe}"], repeatable=True)
                return True
        ports = [self._find_port(destination, port) for port in self._ports]
        answers = await self._connect(source, [(address, port) for address in addresses for port in ports])
        return "open" in answers

    async def round_trip_ms(self, source: str, destination: str, count: int) -> list[float | None]:
        """Ping; None for each ping that was not answered within PING_WAIT_S.

        -U makes ping use its own clock, because the kernel timestamps packets before they enter the queue.
        """
        return parse_round_trips(await self._ping(source, destination, count, PING_EVERY_S), count)

    async def echoes(self, source: str, destination: str, count: int, over_ms: float = 0.0) -> list[int]:
        every_s = max(BURST_EVERY_S, round(over_ms / 1e3 / count, 3))
        return answered(await self._ping(source, destination, count, every_s))

    async def _ping(self, source: str, destination: str, count: int, every_s: float) -> str:
        address = self._control.addresses[destination]
        command = ["ping", "-n", "-U", "-c", str(count), "-i", str(every_s), "-W", str(PING_WAIT_S), address]
        result = await self._control.run(source, command, repeatable=True)
        if result.status not in (0, 1):  # 1: some were not answered
            raise RemoteError(source, " ".join(command), result.status, result.errors)
        return result.output

    async def connects(self, source: str, destination: str, port: int) -> Literal["open", "refused", "silent"]:
        """Try TCP connections from inside the source to every address of the destination."""
        addresses = (await self._find_addresses())[destination]
        answers = await self._connect(source, [(address, self._find_port(destination, port)) for address in addresses])
        return "open" if "open" in answers else "refused" if "refused" in answers else "silent"

    def _find_port(self, node: str, port: int) -> int:
        return self.renumbered.get((node, port), port)

    async def _connect(self, source: str, targets: Sequence[tuple[str, int]]) -> list[str]:
        if not targets:
            return []
        arguments = [word for host, port in targets for word in (host, str(port))]
        return (await self._control.check(source, [*CONNECT, CONNECT_S, *arguments], repeatable=True)).split()

    async def _find_addresses(self) -> dict[str, tuple[str, ...]]:
        """Every address at which the nodes can reach each other, including IPv6. The result is cached."""
        if not self._addresses:
            nodes = self._control.nodes
            outputs = await asyncio.gather(
                *(self._control.check(node, SHOW_ADDRESSES, repeatable=True) for node in nodes)
            )
            by_node = dict(zip(nodes, map(find_addresses, outputs), strict=True))
            counts = Counter(address for addresses in by_node.values() for address in addresses)
            for node, addresses in by_node.items():
                # An address that several nodes have, such as that of a bridge, is private to each.
                unique = [address for address in addresses if counts[address] == 1]
                self._addresses[node] = tuple(dict.fromkeys([self._control.addresses[node], *unique]))
        return self._addresses

    async def count_encounters(self, nodes: Sequence[str]) -> int:
        """The number of packets that matched one of our rules on any node."""
        queries = (self._control.check(node, SAVE, repeatable=True) for node in self._control.nodes)
        return sum(map(packets, await asyncio.gather(*queries)))

    async def read_cuts(self, destinations: Iterable[str]) -> frozenset[Cut]:
        nodes = sorted(destinations)
        outputs = await asyncio.gather(*(self._control.check(node, SAVE, repeatable=True) for node in nodes))
        cuts = set()
        for node, saved in zip(nodes, outputs, strict=True):
            blocked = find_blocked(saved)
            cuts |= {(source, node) for source, address in self._control.addresses.items() if address in blocked}
        return frozenset(cuts)

    async def count_traffic(self) -> Mapping[Cut, Traffic]:
        if not self._faults.is_counted:
            await self._enforce(replace(self._faults, is_counted=True))
        addresses = await self._find_addresses()
        links = {}

        async def read(node: str) -> None:
            with suppress(InfrastructureError):
                counted = find_traffic(await self._control.check(node, SAVE))
                for source, own in addresses.items():
                    if parts := [counted[address] for address in own if address in counted]:
                        links[source, node] = Traffic(
                            packets=sum(part.packets for part in parts), bytes=sum(part.bytes for part in parts)
                        )

        await self._control.everywhere(self._control.nodes, read)
        return links

    async def count_connection_packets(self) -> int:
        queries = (self._control.check(node, SAVE, repeatable=True) for node in self._control.nodes)
        return sum(map(connection_packets, await asyncio.gather(*queries)))

    async def _apply_netem(self, shapes: dict[Cut, LinkShape]) -> None:
        """Replace the netem shapes on all affected senders."""
        concerned = sorted({source for source, _ in {*shapes, *self._shaped}})
        for node in concerned:
            peers = {self._control.addresses[cut[1]]: shape for cut, shape in shapes.items() if cut[0] == node}
            await self._control.run(node, netem.DROP_ALL, repeatable=True)
            await self._control.check(node, netem.BATCH, stdin=netem.batch(peers))
        self._shaped = frozenset(shapes)

    async def _queue(self, shapes: dict[Cut, LinkShape], clogged: frozenset[Cut]) -> None:
        """Configure the queue daemons first, and only then route packets to them."""
        queued = frozenset(shapes) | clogged
        faults = replace(self._faults, queued=queued)
        self._check(faults)
        concerned = {destination for _, destination in queued | self._faults.queued}
        links = {
            node: encode_queue_settings(
                {self._control.addresses[cut[0]]: (shapes.get(cut), cut in clogged) for cut in queued if cut[1] == node}
            )
            for node in concerned
        }
        await self._control.everywhere(
            sorted(concerned),
            lambda node: self._control.check(node, TELL_LINKS, stdin=links[node], repeatable=True),
        )
        self._shapes = shapes
        self._clogged = clogged
        await self._enforce(faults)

    async def _enforce(self, faults: LinkFaults) -> None:
        self._check(faults)
        self._faults = faults
        await self._control.everywhere(self._control.nodes, self._filter)

    async def _filter(self, node: str) -> None:
        """Write the active faults to one node's packet filter."""
        addresses = await self._find_addresses()
        ipv4 = {name: [address for address in own if ":" not in address] for name, own in addresses.items()}
        ipv6 = {name: [address for address in own if ":" in address] for name, own in addresses.items()}
        restore = ["iptables-restore", "--noflush", "--wait", "5"]
        await self._control.check(node, restore, stdin=rules(self._faults, node, ipv4), repeatable=True)
        if any(ipv6.values()):
            restore[0] = "ip6tables-restore"
            await self._control.check(node, restore, stdin=rules_ipv6(self._faults, node, ipv6), repeatable=True)

    def _check(self, faults: LinkFaults) -> None:
        known = set(self._control.nodes)
        for source, destination in sorted(faults.links()):
            if not {source, destination} <= known:
                raise InfrastructureError(f"The link {source}→{destination} cannot be cut: there are no such nodes.")


def send_probe(probe: str, addresses: Sequence[str]) -> list[str]:
    """The command that sends a probe to a node's listener, at each of its addresses."""
    return ["bash", "-c", SEND_PROBE, probe, *addresses]


def find_addresses(shown: str) -> list[str]:
    """The addresses that other machines can use, from what `ip` printed.

    >>> find_addresses("2: eth0    inet 10.0.0.2/24 brd 10.0.0.255 scope global eth0")
    ['10.0.0.2']
    """
    return re.findall(r"inet6? ([0-9a-f.:]+)(?:/\d+)? .*scope global", shown)


def encode_queue_settings(links: Mapping[str, tuple[LinkShape | None, bool]]) -> bytes:
    """The input of link_queue.py: for each address, the link's shape and whether it is clogged."""
    settings: dict[str, dict[str, Any]] = {}
    for address, (shape, hold) in links.items():
        fields = msgspec.structs.asdict(shape or UNSHAPED)
        settings[address] = {name: value for name, value in fields.items() if value} | ({"hold": True} if hold else {})
    return json.dumps({"seed": len(settings), "links": settings}, sort_keys=True).encode()


def parse_round_trips(output: str, count: int) -> list[float | None]:
    """Parse ping's output into each probe's round-trip time in ms; None for a lost probe."""
    replies = re.findall(r"icmp_seq=(\d+) .*time=([\d.]+) ms", output)
    times = {int(number): float(ms) for number, ms in reversed(replies)}  # the first of duplicate replies wins
    return [times.get(number) for number in range(1, count + 1)]


def answered(output: str) -> list[int]:
    """Parse ping's output into the sequence numbers of the replies, in order of arrival."""
    return [int(number) for number in re.findall(r"bytes from .* icmp_seq=(\d+) ", output)]
