"""Runs on every node: records which probes reached it, which distinguishes a one-way partition from a two-way one.

    python3 probe_listener.py 7999 /run/splitbrain/heard

A probe is a UDP datagram of 16 hexadecimal digits. The listener creates an empty file of that name in the directory,
and the harness removes it. There is no reply, because a probe tests one direction. Other datagrams are ignored. The
file `listening` next to the directory shows that the listener is ready.

Limitations: with more than FILES_MAX files left over, probes are no longer recorded.
"""

from __future__ import annotations

import re
import socket
import sys
from pathlib import Path

FILES_MAX = 10_000


def listen(port: int, directory: Path) -> None:
    """Record probes until the process is killed."""
    with open_socket(port) as receiver:
        (directory.parent / "listening").touch()
        while True:
            record_probe(receiver.recv(64), directory)


def open_socket(port: int) -> socket.socket:
    """Bind a UDP socket, dual-stack if the node has IPv6."""
    if not socket.has_dualstack_ipv6():
        receiver = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    else:
        receiver = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
        receiver.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    receiver.bind(("", port))
    return receiver


def record_probe(datagram: bytes, directory: Path) -> bool:
    """Create the file for a probe, and return whether the datagram was recorded."""
    text = datagram.decode("ascii", errors="replace")
    if re.fullmatch("[0-9a-f]{16}", text) is None:
        return False
    if len(list(directory.iterdir())) >= FILES_MAX:
        return False
    (directory / text).touch()
    return True


if __name__ == "__main__":
    listen(int(sys.argv[1]), Path(sys.argv[2]))
