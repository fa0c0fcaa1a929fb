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
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from splitbrain.harness.environments.linux.node_image import CHAIN, QUEUE
from splitbrain.interfaces.protocols import Link, Traffic

SAVE: Final = ("iptables-save", "--counters")
"""Prints all rules, each with its counters in front: "[packets:bytes] -A CHAIN ..."."""
SAVE_FILTER: Final = (*SAVE, "--table", "filter")
"""Prints only the filter table, which is faster. It lacks the queue's rules."""


@dataclass(frozen=True)
class LinkFaults:
    """The active link faults.

    Attributes:
        cut: Links that drop everything.
        reset: Links that reject TCP with a reset, and drop everything else.
        ports: (link, blocked TCP port of the destination, whether to send a reset).
        queued: Links whose packets go through the packet queue.
        is_counted: Whether the packets that pass are counted, by a last rule for each peer.
    """

    cut: frozenset[Link] = frozenset()
    reset: frozenset[Link] = frozenset()
    ports: frozenset[tuple[Link, int, bool]] = frozenset()
    queued: frozenset[Link] = frozenset()
    is_counted: bool = False

    def links(self) -> frozenset[Link]:
        """Every link that has a fault."""
        return self.cut | self.reset | self.queued | {cut for cut, _, _ in self.ports}


class CountsPackets:
    """The evidence texts for packets that match these rules (see `harness.faults.encounters`)."""

    encounter = "server-to-server packets affected: {}"
    no_encounter = "no server-to-server packet was affected (they may use other ports or addresses)"


def count_fault_packets(saved: str) -> int:
    """Sum the packet counters of our faults' rules in the output of SAVE.

    >>> count_fault_packets("[12:720] -A SPLITBRAIN -s 172.18.0.2/32 -j DROP")
    12
    """
    # A RETURN rule belongs to no fault: it only counts the traffic that passes. REDIRECT leads to a proxy.
    counters = re.findall(rf"^\[(\d+):\d+\] -A {CHAIN} (?!.* -j (?:RETURN$|REDIRECT))", saved, re.MULTILINE)
    return sum(map(int, counters))


def drop_rules_for(saved: str, addresses: Collection[str]) -> str:
    """Remove the rules for these source addresses from the output of SAVE.

    >>> drop_rules_for("[12:720] -A SPLITBRAIN -s 172.18.0.2/32 -j DROP", ["172.18.0.2"])
    ''
    """
    return "\n".join(line for line in saved.splitlines() if not any(f" -s {each}/" in line for each in addresses))


def find_blocked(saved: str) -> set[str]:
    """The source addresses that our rules block, in the output of SAVE; none if nothing calls our chain.

    >>> find_blocked("[9:540] -A INPUT -j SPLITBRAIN\\n[0:0] -A SPLITBRAIN -s 172.18.0.2/32 -j DROP")
    {'172.18.0.2'}
    """
    if not re.search(rf" -A INPUT .*-j {CHAIN}$", saved, re.MULTILINE):
        return set()
    return set(re.findall(rf" -A {CHAIN} -s ([\d.]+)\S* .*-j (?:DROP|REJECT)", saved))


def find_traffic(saved: str) -> dict[str, Traffic]:
    """The traffic that has passed our rules, by source address, in the output of SAVE.

    >>> find_traffic("[12:720] -A SPLITBRAIN -s 172.18.0.2/32 -j RETURN")
    {'172.18.0.2': Traffic(packets=12, bytes=720)}
    """
    counters = re.findall(rf"^\[(\d+):(\d+)\] -A {CHAIN} -s ([\d.]+)\S* -j RETURN$", saved, re.MULTILINE)
    return {address: Traffic(packets=int(count), bytes=int(size)) for count, size, address in counters}


def count_established_packets(saved: str) -> int:
    """Sum the counters of the rules that drop or queue packets of established connections.

    >>> saved = "[3:180] -A SPLITBRAIN -s 172.18.0.2/32 -p tcp -m tcp ! --tcp-flags SYN,ACK SYN -j DROP"
    >>> count_established_packets(saved)
    3
    """
    counters = re.findall(rf"^\[(\d+):\d+\] -A {CHAIN} .* ! --tcp-flags ", saved, re.MULTILINE)
    return sum(map(int, counters))


def format_rules(faults: LinkFaults, node: str, addresses: Mapping[str, Sequence[str]]) -> bytes:
    """Input of iptables-restore for one node: both of its chains as a whole.

    Args:
        faults: The faults of all links.
        node: The receiving node.
        addresses: All IPv4 addresses of each node.
    """
    filter_rules = list(_generate_blocking_rules(faults, node, addresses))
    if faults.is_counted:
        for peer, peer_addresses in addresses.items():
            if peer != node:
                filter_rules += [f"-s {address} -j RETURN" for address in peer_addresses]

    queue = f"NFQUEUE --queue-num {QUEUE} --queue-bypass"
    queue_rules = []
    for address in _list_sources(faults.queued, node, addresses):
        queue_rules.append(f"-s {address} -p tcp ! --syn -j {queue}")  # only for its counter, as with a partition
        queue_rules.append(f"-s {address} -j {queue}")
    return _format_table("filter", filter_rules) + _format_table("raw", queue_rules)


def format_ipv6_rules(faults: LinkFaults, node: str, addresses: Mapping[str, Sequence[str]]) -> bytes:
    """Like `format_rules`, but with IPv6 `addresses` and without queue rules."""
    return _format_table("filter", _generate_blocking_rules(faults, node, addresses))


def _format_table(name: str, chain: Iterable[str]) -> bytes:
    lines = [f"-A {CHAIN} {rule}" for rule in chain]
    return "\n".join([f"*{name}", f":{CHAIN} - [0:0]", *lines, "COMMIT", ""]).encode()


def _generate_blocking_rules(faults: LinkFaults, node: str, addresses: Mapping[str, Sequence[str]]) -> Iterator[str]:
    for address in _list_sources(faults.cut, node, addresses):
        yield f"-s {address} -p tcp ! --syn -j DROP"  # only for its counter: no probe matches it
        yield f"-s {address} -j DROP"
    for address in _list_sources(faults.reset, node, addresses):
        yield f"-s {address} -p tcp -j REJECT --reject-with tcp-reset"
        yield f"-s {address} -j DROP"
    for link, port, resets in sorted(faults.ports):
        target = "REJECT --reject-with tcp-reset" if resets else "DROP"
        for address in _list_sources([link], node, addresses):
            yield f"-s {address} -p tcp --dport {port} ! --syn -j {target}"  # only for its counter, as above
            yield f"-s {address} -p tcp --dport {port} -j {target}"


def _list_sources(links: Iterable[Link], node: str, addresses: Mapping[str, Sequence[str]]) -> list[str]:
    """The source addresses of those links that end at `node`."""
    sources: list[str] = []
    for source, destination in sorted(links):
        if destination == node:
            sources += addresses[source]
    return sources
