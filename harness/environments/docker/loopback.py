"""Gives nodes loopback addresses that mean the same on this machine and on every node.

Many drivers learn addresses from the servers, so a node needs one address for clients and peers alike. Without root,
this machine can offer only its loopback. So there each node gets an address such as 127.8.15.2, where a tunnel listens
(`tunnel.py`), and the nodes translate those addresses for each other:

    on n1                            on the run's network            on n2
    127.8.15.1 → 127.8.15.2          172.18.0.2 → 172.18.0.3         127.8.15.1 → 127.8.15.2

The rules of network faults see the addresses in the middle, so they are the same with and without tunnels.

A port keeps its number unless this machine cannot listen there. Where loopback has only 127.0.0.1, all nodes share
that, and every port gets a new number.
"""

from __future__ import annotations

import fcntl
import os
import secrets
import socket
import struct
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Final

from splitbrain.base import commands
from splitbrain.base.errors import InfrastructureError

SHARED_HOST: Final = "127.0.0.1"
SPARE_PORTS: Final = range(20_000, 32_000)
"""These lie below the ephemeral ports, so that no outgoing connection can take the port of a dead server."""
TRIES: Final = 100
SIOCGIFFLAGS: Final = 0x8913
SIOCSIFFLAGS: Final = 0x8914
INTERFACE_FLAGS: Final = struct.Struct("16sH22x")
"""The `ifreq` of netdevice(7)."""
IFF_UP: Final = 1
UNSHARE: Final = ("unshare", "--user", "--map-current-user", "--keep-caps", "--net")
SET_UP: Final = """
set -e
ip link set lo mtu "$(cat /sys/class/net/eth0/mtu)"
printf '%s\\n' "$1" | iptables-restore --noflush --wait 5
if [ "$#" -gt 1 ]; then
    ip address add "$2/24" dev lo
    printf '%s\\n' "$3" >/etc/hosts
fi
"""
"""A shell script that takes rules, and optionally an address and the text of /etc/hosts.

It lowers the MTU of lo, because TCP sizes its packets for lo although they leave through eth0.
"""


@dataclass(frozen=True)
class Endpoint:
    """Where this machine and the other nodes reach a node.

    Attributes:
        host: Its address.
        ports: The ports of its programs by name.
        ssh_port: The port at which this machine reaches its sshd.
    """

    host: str
    ports: Mapping[str, int]
    ssh_port: int


def choose_hosts(nodes: Sequence[str]) -> dict[str, str]:
    """Choose a loopback address for each node; raises InfrastructureError if loopback cannot be brought up."""
    _bring_loopback_up()
    subnet = f"127.{1 + secrets.randbelow(254)}.{secrets.randbelow(256)}"
    if not _can_listen(f"{subnet}.1", 0):
        return dict.fromkeys(nodes, SHARED_HOST)
    return {node: f"{subnet}.{number}" for number, node in enumerate(nodes, 1)}


def reserve_port(reservations: ExitStack, host: str, wanted: int | None = None) -> int:
    """Return a port at which this machine can listen, if possible the `wanted` one.

    The TCP port must stay closed while its server is down. So the UDP port of the same number is held until
    `reservations` closes, which keeps other runs away.

    Raises:
        InfrastructureError: No port is free.
    """
    candidates = [secrets.choice(SPARE_PORTS) for _ in range(TRIES)]
    if wanted is not None and host != SHARED_HOST:
        candidates.insert(0, wanted)
    for port in candidates:
        if not _can_listen(host, port):
            continue
        holder = reservations.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        try:
            holder.bind((host, port))
        except OSError:
            continue
        return port
    raise InfrastructureError(f"{host} has no free port for a tunnel to the containers.")


def _can_listen(host: str, port: int) -> bool:
    with socket.socket() as trial:
        try:
            trial.bind((host, port))
        except OSError:
            return False
    return True


# ── on the nodes ─────────────────────────────────────────────────────────────────────────────────────────────────────


def format_set_up(node: str, endpoints: Mapping[str, Endpoint], addresses: Mapping[str, str]) -> list[str]:
    """Build the command that makes a node translate between `endpoints` and the containers' `addresses`."""
    command = ["sh", "-c", SET_UP, "set-up", _format_rules(node, endpoints, addresses)]
    host = endpoints[node].host
    if host == SHARED_HOST:
        return command
    names = ["127.0.0.1 localhost", *(f"{endpoint.host} {name}" for name, endpoint in endpoints.items())]
    return [*command, host, "\n".join(names)]


def _format_rules(node: str, endpoints: Mapping[str, Endpoint], addresses: Mapping[str, str]) -> str:
    rules = ["*nat", f"-A POSTROUTING -s 127.0.0.0/8 ! -o lo -j SNAT --to-source {addresses[node]}"]
    for peer, endpoint in endpoints.items():
        if peer == node:
            continue
        for match in _format_matches(endpoint):
            rules.append(f"-A OUTPUT {match} -j DNAT --to-destination {addresses[peer]}")
        rules.append(f"-A PREROUTING -s {addresses[peer]} -j DNAT --to-destination {endpoints[node].host}")
        rules.append(f"-A INPUT -s {addresses[peer]} -j SNAT --to-source {endpoint.host}")
    # A packet that connection tracking cannot place is not translated. It would get a reset.
    rules += ["COMMIT", "*filter", "-A INPUT -m conntrack --ctstate INVALID -j DROP", "COMMIT"]
    return "\n".join(rules)


def _format_matches(endpoint: Endpoint) -> list[str]:
    """The iptables matches for packets to a peer: by its address, or by its ports if all nodes share one address."""
    if endpoint.host != SHARED_HOST:
        return [f"-d {endpoint.host}"]
    matches = []
    for port in sorted(set(endpoint.ports.values())):
        for protocol in ("tcp", "udp"):
            matches.append(f"-d {SHARED_HOST} -p {protocol} --dport {port}")
    return matches


# ── a loopback that is down, as after `unshare --net` ────────────────────────────────────────────────────────────────


def enter_namespace_with_loopback() -> None:
    """If loopback is down and only root could change that, re-execute this program in a user namespace."""
    try:
        _bring_loopback_up()
    except InfrastructureError:
        # The new namespace has no network. So enter it only if this one has none to lose.
        is_offline = not any(_read_flags(name) & IFF_UP for _, name in socket.if_nameindex())
        if not is_offline or not commands.find_program("unshare"):
            return
        if commands.run([*UNSHARE, "true"]).returncode == 0:
            os.execvp(UNSHARE[0], [*UNSHARE, sys.executable, *sys.orig_argv[1:]])  # noqa: S606 (this program)


def _bring_loopback_up() -> None:
    if sys.platform != "linux" or _read_flags("lo") & IFF_UP:
        return
    with socket.socket() as any_socket:
        try:
            fcntl.ioctl(any_socket, SIOCSIFFLAGS, INTERFACE_FLAGS.pack(b"lo", _read_flags("lo") | IFF_UP))
        except PermissionError as error:
            raise InfrastructureError(
                "There is no route to the containers, and loopback is down. Run `ip link set lo up` as root."
            ) from error


def _read_flags(interface: str) -> int:
    with socket.socket() as any_socket:
        result = fcntl.ioctl(any_socket, SIOCGIFFLAGS, INTERFACE_FLAGS.pack(interface.encode(), 0))
    _name, flags = INTERFACE_FLAGS.unpack(result)
    return int(flags)
