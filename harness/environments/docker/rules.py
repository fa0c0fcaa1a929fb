"""Translates link faults into rules for each node's packet filter.

    *filter
    :SPLITBRAIN - [0:0]
    -A SPLITBRAIN -s 172.18.0.2 -j DROP
    COMMIT

The chain is called from INPUT and holds only these rules. iptables-restore replaces it atomically, which activates
exactly the requested faults. Filtering on arrival makes a fault one-way, and affects open connections too.

Queue rules are in a chain of the same name in the raw table, before connection tracking. Otherwise, several queued
packets of one new connection would each count as new, and all but the first would be dropped.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from splitbrain.harness.environments.docker.node_image import CHAIN, QUEUE
from splitbrain.harness.interfaces.protocols import Cut, Traffic

SAVE: Final = ("iptables-save", "--counters")
"""Prints what `packets` reads."""


@dataclass(frozen=True)
class LinkFaults:
    """The active link faults.

    Attributes:
        cut: Links that drop everything.
        reset: Links that answer TCP with a reset, and drop everything else.
        ports: (link, blocked TCP port of the destination, whether to answer with a reset).
        queued: Links whose packets go through the packet queue.
        is_counted: Whether the packets that pass are counted, by a last rule for each peer.
    """

    cut: frozenset[Cut] = frozenset()
    reset: frozenset[Cut] = frozenset()
    ports: frozenset[tuple[Cut, int, bool]] = frozenset()
    queued: frozenset[Cut] = frozenset()
    is_counted: bool = False

    def links(self) -> frozenset[Cut]:
        """Every link that has a fault."""
        return self.cut | self.reset | self.queued | {cut for cut, _, _ in self.ports}


class CountsPackets:
    """The evidence texts for packets that match these rules (see `harness.faults.encounters`)."""

    encounter = "packets from server to server that met it: {}"
    no_encounter = "no packet from server to server met it (they may use other ports or addresses)"


def packets(saved: str) -> int:
    """Sum the packet counters of our faults' rules in the output of SAVE.

    >>> packets("[12:720] -A SPLITBRAIN -s 172.18.0.2/32 -j DROP")
    12
    """
    return sum(map(int, re.findall(rf"^\[(\d+):\d+\] -A {CHAIN} (?!.* -j RETURN$)", saved, re.MULTILINE)))


def find_blocked(saved: str) -> set[str]:
    """The source addresses that our rules block, in the output of SAVE; none if nothing calls our chain.

    >>> find_blocked("[9:540] -A INPUT -j SPLITBRAIN\\n[0:0] -A SPLITBRAIN -s 172.18.0.2/32 -j DROP")
    {'172.18.0.2'}
    """
    if not re.search(rf" -A INPUT .*-j {CHAIN}$", saved, re.MULTILINE):
        return set()
    return set(re.findall(rf" -A {CHAIN} -s ([\d.]+)\S* .*-j (?:DROP|REJECT)", saved))


def find_traffic(saved: str) -> dict[str, Traffic]:
    """What has passed our rules, by source address, in the output of SAVE.

    >>> find_traffic("[12:720] -A SPLITBRAIN -s 172.18.0.2/32 -j RETURN")
    {'172.18.0.2': Traffic(packets=12, bytes=720)}
    """
    counters = re.findall(rf"^\[(\d+):(\d+)\] -A {CHAIN} -s ([\d.]+)\S* -j RETURN$", saved, re.MULTILINE)
    return {address: Traffic(packets=int(count), bytes=int(size)) for count, size, address in counters}


def connection_packets(saved: str) -> int:
    """Sum the counters of the rules that drop or queue packets of established connections.

    >>> connection_packets("[3:180] -A SPLITBRAIN -s 172.18.0.2/32 -p tcp -m tcp ! --tcp-flags SYN,ACK SYN -j DROP")
    3
    """
    return sum(map(int, re.findall(rf"^\[(\d+):\d+\] -A {CHAIN} .* ! --tcp-flags ", saved, re.MULTILINE)))


def rules(faults: LinkFaults, node: str, addresses: Mapping[str, Sequence[str]]) -> bytes:
    """Input of iptables-restore for one node: both of its chains as a whole.

    Args:
        faults: The faults of all links.
        node: The receiving node.
        addresses: All IPv4 addresses of each node.
    """
    queue = f"NFQUEUE --queue-num {QUEUE} --queue-bypass"
    links = [source for source, destination in sorted(faults.queued) if destination == node]
    queued = []
    for source in links:
        for address in addresses[source]:
            queued.append(f"-s {address} -p tcp ! --syn -j {queue}")  # only for its counter, as with a cut
            queued.append(f"-s {address} -j {queue}")
    chain = list(_blocking_rules(faults, node, addresses))
    if faults.is_counted:
        chain += [f"-s {address} -j RETURN" for peer in addresses if peer != node for address in addresses[peer]]
    return _format_table("filter", chain) + _format_table("raw", queued)


def rules_ipv6(faults: LinkFaults, node: str, addresses: Mapping[str, Sequence[str]]) -> bytes:
    """Like `rules` for these `faults` and this `node`, but with IPv6 `addresses` and without queue rules."""
    return _format_table("filter", _blocking_rules(faults, node, addresses))


def _format_table(name: str, chain: Iterable[str]) -> bytes:
    lines = [f"-A {CHAIN} {rule}" for rule in chain]
    return "\n".join([f"*{name}", f":{CHAIN} - [0:0]", *lines, "COMMIT", ""]).encode()


def _blocking_rules(faults: LinkFaults, node: str, addresses: Mapping[str, Sequence[str]]) -> Iterator[str]:
    for source, destination in sorted(faults.cut):
        for address in addresses[source] if destination == node else ():
            yield f"-s {address} -p tcp ! --syn -j DROP"  # only for its counter: no probe matches it
            yield f"-s {address} -j DROP"
    for source, destination in sorted(faults.reset):
        for address in addresses[source] if destination == node else ():
            yield f"-s {address} -p tcp -j REJECT --reject-with tcp-reset"
            yield f"-s {address} -j DROP"
    for (source, destination), port, reset in sorted(faults.ports):
        for address in addresses[source] if destination == node else ():
            answer = "REJECT --reject-with tcp-reset" if reset else "DROP"
            yield f"-s {address} -p tcp --dport {port} -j {answer}"
