"""Runs on a node with --capture: records its network traffic in a pcap file.

    python3 capture.py /var/log/splitbrain/packets.pcap 33554432

The file is collected with the node's logs. SSH traffic is left out, because it would drown everything else.

Limitations: only the first SNAP_BYTES of each packet are kept, and the capture stops at the given file size.
"""

from __future__ import annotations

import socket
import struct
import sys
import time  # noqa: TID251 - runs on a node, where there is no harness
from pathlib import Path

ETH_P_ALL = 3
LINK_ETHERNET = 1
SNAP_BYTES = 256
SSH_PORT = 22
HEADER = struct.pack("=IHHiIII", 0xA1B2C3D4, 2, 4, 0, 0, SNAP_BYTES, LINK_ETHERNET)
"""The pcap file header: magic number, version 2.4, two unused fields, the snap length and the link type."""
ETHERNET_HEADER_BYTES = 14
IP_HEADER_BYTES_MIN = 20
ETHERTYPE_IPV4 = b"\x08\x00"


def encode_record(packet: bytes, size: int, now_ns: int) -> bytes:
    """Encode a pcap record for a `packet` that had `size` bytes and arrived at `now_ns` (Unix time)."""
    kept = packet[:SNAP_BYTES]
    seconds, microseconds = divmod(now_ns // 1000, 1_000_000)
    return struct.pack("=IIII", seconds, microseconds, len(kept), size) + kept


def is_ssh(packet: bytes) -> bool:
    """Whether an Ethernet frame holds a TCP segment to or from the SSH port."""
    ethertype = packet[12:14]
    ip_packet = packet[ETHERNET_HEADER_BYTES:]
    if ethertype != ETHERTYPE_IPV4 or len(ip_packet) < IP_HEADER_BYTES_MIN:
        return False
    protocol = ip_packet[9]
    if protocol != socket.IPPROTO_TCP:
        return False
    tcp_start = (ip_packet[0] & 0x0F) * 4  # the length of the IP header, in 32-bit words
    ports = ip_packet[tcp_start : tcp_start + 4].ljust(4, b"\x00")
    return SSH_PORT in struct.unpack("!HH", ports)


def main(path: Path, max_bytes: int) -> None:
    """Capture until the process is killed or the file has `max_bytes` bytes."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL)) as wire, path.open("wb") as file:
        file.write(HEADER)
        while file.tell() < max_bytes:
            packet = wire.recv(1 << 16)
            if not is_ssh(packet):
                file.write(encode_record(packet, len(packet), time.time_ns()))
                file.flush()


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
