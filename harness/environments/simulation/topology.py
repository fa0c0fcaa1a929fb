"""The hosts of a simulation, the links between them, and the faults on those links.

There is one `Link` for each ordered pair of hosts, so a partition applies equally to connections, handshakes, datagrams
and probes. A partition drops messages that are sent while it is active; those already in flight arrive. Each link has
its own random stream, so traffic on one link does not shift the delays of another.

Limitations: a blocked port affects traffic to the port, but not replies from it.
"""

from __future__ import annotations

import itertools
import socket
from collections.abc import Iterable, Mapping
from typing import Final

from splitbrain.harness.environments.simulation.link import PLAIN_SHAPE, Link
from splitbrain.harness.environments.simulation.process import CONTROL, current_host
from splitbrain.harness.environments.simulation.world import World
from splitbrain.interfaces.protocols import LinkShape
from splitbrain.randomness.streams import Streams

Address = tuple[str, int]
HostPair = tuple[str, str]
"""(source, destination)."""

LOCAL_NAMES: Final = frozenset({"", "localhost", "127.0.0.1", "0.0.0.0", "::", "::1"})  # noqa: S104 - no real socket


class Topology:
    """Hosts and links, without the sockets that use them. `Network` adds those."""

    def __init__(self, streams: Streams, world: World) -> None:
        self._streams = streams
        self._world = world
        self._links: dict[HostPair, Link] = {}
        self._hosts = {CONTROL}
        self._dead_hosts: set[str] = set()  # hosts that are powered off or frozen
        self._blocked_counts: dict[str, int] = {}  # by host, the number of blocked processes; never 0

    def add_host(self, name: str) -> None:
        """Make a host name resolvable."""
        self._hosts.add(name)

    def resolve_host(self, name: str) -> str:
        """Resolve a name, such as "localhost", from the caller's host; raises gaierror if it is unknown."""
        if name in LOCAL_NAMES:
            return current_host()
        if name not in self._hosts:
            raise socket.gaierror(socket.EAI_NONAME, f"{name!r} is not a host in this simulation")
        return name

    def link(self, source: str, destination: str) -> Link:
        """Return the link from one host to another, creating it on first use."""
        link = self._links.get((source, destination))
        if link is None:
            link = Link(source, destination, self._world, self._streams)
            self._links[source, destination] = link
            link.stalled = source in self._blocked_counts
            link.refresh(is_endpoint_down=source in self._dead_hosts or destination in self._dead_hosts)
        return link

    def set_partitioned(self, pairs: Iterable[HostPair]) -> None:
        """Partition exactly these links."""
        self._set_on_all_links("cut", dict.fromkeys(pairs, True), False)

    def add_partitioned(self, pairs: Iterable[HostPair]) -> None:
        """Partition these links in addition, until the next `set_partitioned`."""
        for pair in pairs:
            self.link(*pair).cut = True
        self._refresh_links()

    def set_resets(self, pairs: Iterable[HostPair]) -> None:
        """Send resets on exactly these links."""
        self._set_on_all_links("reset", dict.fromkeys(pairs, True), False)

    def set_clogs(self, pairs: Iterable[HostPair]) -> None:
        """Clog exactly these links. Messages that were held on other links are released."""
        self._set_on_all_links("clogged", dict.fromkeys(pairs, True), False)

    def set_blocked_ports(self, pairs: Iterable[HostPair], port: int, *, reset: bool) -> None:
        """Block the destination's `port` on exactly the links in `pairs`, silently or with a `reset`."""
        self._set_on_all_links("ports", {pair: {port: reset} for pair in pairs}, {})

    def set_shapes(self, shapes: Mapping[HostPair, LinkShape]) -> None:
        """Shape exactly these links."""
        # Links compare their shape with PLAIN_SHAPE by identity.
        wanted = dict(shapes)
        for pair, shape in shapes.items():
            if shape == PLAIN_SHAPE:
                wanted[pair] = PLAIN_SHAPE
        self._set_on_all_links("shape", wanted, PLAIN_SHAPE)

    def _set_on_all_links(self, attribute: str, wanted: Mapping[HostPair, object], default: object) -> None:
        """Set an attribute of every link: to its value in `wanted`, or else to `default`."""
        for host in set(itertools.chain.from_iterable(wanted)):
            if host == CONTROL or host not in self._hosts:
                raise ValueError(f"{host!r} is not a node, so its links cannot be partitioned.")
        for pair in wanted:
            self.link(*pair)  # creates it if necessary
        for pair, link in self._links.items():
            setattr(link, attribute, wanted.get(pair, default))
        self._refresh_links()

    def set_power(self, host: str, on: bool) -> None:
        """A host without power, or frozen, neither sends nor responds."""
        is_on = host not in self._dead_hosts
        if on == is_on:
            return
        if on:
            self._dead_hosts.remove(host)
        else:
            self._dead_hosts.add(host)
        self._refresh_links()

    def set_stalled(self, host: str, on: bool) -> None:
        """Take a host's links off the fast path while one of its processes is blocked. Calls must be paired."""
        change = 1 if on else -1
        self._blocked_counts[host] = self._blocked_counts.get(host, 0) + change
        if not self._blocked_counts[host]:
            del self._blocked_counts[host]
        for (source, _), link in self._links.items():
            link.stalled = source in self._blocked_counts
        self._refresh_links()

    def _refresh_links(self) -> None:
        for (source, destination), link in self._links.items():
            link.refresh(is_endpoint_down=source in self._dead_hosts or destination in self._dead_hosts)

    def count_encounters(self) -> int:
        """Count the messages that a link fault has affected so far."""
        return sum(link.encounters for link in self._links.values())

    def count_dropped_segments(self) -> int:
        """Count the TCP segments that the current partitions have dropped. Probes are not counted."""
        return sum(link.dropped for link in self._links.values())
