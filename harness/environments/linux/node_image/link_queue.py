"""Runs on a node: holds, delays, drops, duplicates and corrupts packets from its peers.

    python3 link_queue.py 7 /run/splitbrain/links.sock < links.json       configure the daemon, starting it first

    {"seed": 1, "links": {"10.0.0.2": {"delay_ms": 20, "jitter_ms": 5, "loss": 0.1, "rate_kbit": 0, "hold": false}}}

The node's packet filter hands packets from peers to a queue (NFQUEUE), and this daemon decides when each one continues.
Faults are per peer and one-way. The rule has --queue-bypass, so all packets pass if the daemon dies. The command prints
the packet counts since the previous configuration.

- delay, jitter: a uniformly distributed delay that keeps packets in order.
- reorder: probability that a packet skips the delay, and so overtakes others.
- loss, corrupt: probability that a packet is dropped, or has one payload bit flipped.
- duplicate: probability that a copy is sent over loopback, with the peer's address as its source.
- rate_kbit: a bandwidth limit before the delay. Packets that would wait longer than BACKLOG_MAX_S are dropped.
- hold: packets are held until this is healed, and then released in order.

Limitations: IPv4 only. Peers are identified by source address. Packets beyond HELD_MAX waiting ones are dropped. Lost,
corrupted and held packets are never duplicated.
"""

from __future__ import annotations

import contextlib
import heapq
import json
import os
import random  # noqa: TID251 - runs on a node, where there is no harness
import select
import socket
import struct
import sys
import time  # noqa: TID251 - as above
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

# These names come from the kernel's netlink.h and nfnetlink_queue.h.
NETLINK_NETFILTER = 12
NLM_F_REQUEST = 1
NLM_F_ACK = 4
NLA_TYPE_MASK = 0x3FFF
NFNL_SUBSYS_QUEUE = 3
NFQNL_MSG_PACKET = 0
NFQNL_MSG_VERDICT = 1
NFQNL_MSG_CONFIG = 2
NFQA_CFG_CMD = 1
NFQA_CFG_PARAMS = 2
NFQA_CFG_QUEUE_MAXLEN = 3
NFQNL_CFG_CMD_BIND = 1
NFQNL_COPY_PACKET = 2
NFQA_PACKET_HDR = 1
NFQA_VERDICT_HDR = 2
NFQA_IFINDEX_INDEV = 5
NFQA_PAYLOAD = 10
NF_DROP = 0
NF_ACCEPT = 1

SO_RCVBUFFORCE = getattr(socket, "SO_RCVBUFFORCE", 33)
QUEUE_MESSAGE = NFNL_SUBSYS_QUEUE << 8
"""A message's type has the subsystem in its high byte."""
NETLINK_HEADER = struct.Struct("=IHHII")
"""Length, type, flags, sequence number and port."""
NETFILTER_HEADER = struct.Struct("!BBH")
"""Address family, version and the queue's number. The attributes follow it."""
ATTRIBUTE_HEADER = struct.Struct("=HH")
"""Length, including this header, and type."""

HELD_MAX = 8192
COPIED_BYTES = 0xFFFF
BUFFER_BYTES = 8 << 20
PACKETS_PER_ROUND = 64
BACKLOG_MAX_S = 0.3
START_S = 5.0
IP_HEADER_BYTES = 20
UDP_HEADER_BYTES = 8
SOURCE_ADDRESS = slice(12, 16)
DESTINATION_ADDRESS = slice(16, 20)
"""Where an IPv4 header has these fields."""
LOOPBACK_INDEX = 1
"""The interface index of loopback in every network namespace."""
LinkSettings = dict[str, Any]


class PacketVerdict(NamedTuple):
    """The verdict for the queued packet with this number. A `payload` replaces its bytes."""

    number: int
    is_accepted: bool
    payload: bytes | None = None


SendVerdicts = Callable[[list[PacketVerdict]], None]


def encode_attribute(kind: int, data: bytes) -> bytes:
    """Encode one netlink attribute, padded to a multiple of four bytes."""
    padding = bytes(-len(data) % 4)
    return ATTRIBUTE_HEADER.pack(ATTRIBUTE_HEADER.size + len(data), kind) + data + padding


def encode_message(kind: int, queue: int, flags: int, *attributes: bytes) -> bytes:
    """Encode a netlink message about a queue. `kind` is one of NFQNL_MSG_*, and the attributes are encoded already."""
    body = NETFILTER_HEADER.pack(0, 0, queue) + b"".join(attributes)
    return NETLINK_HEADER.pack(NETLINK_HEADER.size + len(body), QUEUE_MESSAGE | kind, flags, 0, 0) + body


def parse_attributes(data: bytes) -> dict[int, bytes]:
    """The attributes of a message, by kind."""
    by_kind = {}
    offset = 0
    while offset + ATTRIBUTE_HEADER.size <= len(data):
        length, kind = ATTRIBUTE_HEADER.unpack_from(data, offset)
        if length < ATTRIBUTE_HEADER.size:
            break
        by_kind[kind & NLA_TYPE_MASK] = data[offset + ATTRIBUTE_HEADER.size : offset + length]
        padding = -length % 4
        offset += length + padding
    return by_kind


def bind(queue: int) -> socket.socket:
    """Open a netlink socket that receives the queue's packets; raises OSError if the kernel rejects it."""
    netlink = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
    netlink.bind((0, 0))
    with contextlib.suppress(OSError):
        netlink.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
    for command in (
        encode_attribute(NFQA_CFG_CMD, struct.pack("=BBH", NFQNL_CFG_CMD_BIND, 0, 0)),
        encode_attribute(NFQA_CFG_PARAMS, struct.pack("!IB", COPIED_BYTES, NFQNL_COPY_PACKET)),
        encode_attribute(NFQA_CFG_QUEUE_MAXLEN, struct.pack("!I", HELD_MAX)),
    ):
        netlink.send(encode_message(NFQNL_MSG_CONFIG, queue, NLM_F_REQUEST | NLM_F_ACK, command))
        acknowledgement = netlink.recv(BUFFER_BYTES)
        (error,) = struct.unpack_from("=i", acknowledgement, NETLINK_HEADER.size)
        if error:
            raise OSError(-error, os.strerror(-error))
    return netlink


class LinkShaper:
    """The active faults and the waiting packets. Does no I/O, so that it can be tested without a kernel."""

    def __init__(self) -> None:
        self.links: dict[str, LinkSettings] = {}
        self.counts = {"seen": 0, "lost": 0, "damaged": 0, "overtook": 0, "doubled": 0}
        self._delayed: list[tuple[int, int, str]] = []  # a heap of (due time, packet number, source address)
        self._copies: list[tuple[int, int, str, bytes]] = []  # a heap of (due time, order, source address, packet)
        # The following are by source address.
        self._held: dict[str, list[int]] = {}  # the numbers of the held packets
        self._last_due_ns: dict[str, int] = {}  # when the latest delayed packet is due
        self._busy_until_ns: dict[str, int] = {}  # when a link with limited bandwidth has sent its backlog
        self._random = random.Random(0)  # noqa: S311 - it is not for secrets

    def configure(self, links: dict[str, LinkSettings], seed: int) -> list[PacketVerdict]:
        """Replace all link settings. Packets that wait on a changed link are released, unless it still holds them."""
        addresses = {*self.links, *links}
        changed = {address for address in addresses if self.links.get(address) != links.get(address)}
        self.links = links
        self._random = random.Random(seed)  # noqa: S311 - as above
        self.counts = dict.fromkeys(self.counts, 0)

        released = [number for _, number, address in sorted(self._delayed) if address in changed]
        self._delayed = [(due, number, address) for due, number, address in self._delayed if address not in changed]
        heapq.heapify(self._delayed)
        self._copies = [
            (due, order, source, data) for due, order, source, data in self._copies if source not in changed
        ]
        heapq.heapify(self._copies)
        for address in changed:
            self._last_due_ns.pop(address, None)
            self._busy_until_ns.pop(address, None)
            if not links.get(address, {}).get("hold"):
                released += self._held.pop(address, [])
        return [PacketVerdict(number, is_accepted=True) for number in released]

    def count_waiting(self) -> int:
        """Packets that are held or delayed now."""
        return len(self._delayed) + sum(map(len, self._held.values()))

    def arrive(self, number: int, packet: bytes, now_ns: int) -> list[PacketVerdict]:
        """Handle a new packet, and return its verdict unless it has to wait.

        Args:
            number: The packet's id in the queue.
            packet: Its bytes, starting with the IP header.
            now_ns: The monotonic clock.
        """
        self.counts["seen"] += 1
        address = ""
        if len(packet) >= IP_HEADER_BYTES:
            address = socket.inet_ntoa(packet[SOURCE_ADDRESS])
        link = self.links.get(address)
        if link is None:
            return [PacketVerdict(number, is_accepted=True)]
        if self._random.random() < link.get("loss", 0.0):
            self.counts["lost"] += 1
            return [PacketVerdict(number, is_accepted=False)]
        if link.get("hold"):
            self._held.setdefault(address, []).append(number)
            return []
        if self._random.random() < link.get("corrupt", 0.0) and len(packet) > IP_HEADER_BYTES + UDP_HEADER_BYTES:
            self.counts["damaged"] += 1
            return [PacketVerdict(number, is_accepted=True, payload=self._corrupt(packet))]

        sent_ns = self._reserve_bandwidth(address, link, len(packet), now_ns)
        if sent_ns is None:
            self.counts["lost"] += 1
            return [PacketVerdict(number, is_accepted=False)]
        due_ns = self._sample_due_ns(address, link, sent_ns, now_ns)
        if self._random.random() < link.get("duplicate", 0.0):
            self.counts["doubled"] += 1
            heapq.heappush(self._copies, (due_ns, self.counts["doubled"], address, packet))
        if due_ns == now_ns:
            return [PacketVerdict(number, is_accepted=True)]
        self._last_due_ns[address] = due_ns
        heapq.heappush(self._delayed, (due_ns, number, address))
        return []

    def _reserve_bandwidth(self, address: str, link: LinkSettings, size: int, now_ns: int) -> int | None:
        """Return when the packet's last bit is sent; None if the link's backlog is too long to take it."""
        if not link.get("rate_kbit"):
            return now_ns
        sending_ns = int(size * 8e6 / link["rate_kbit"])  # 1 kbit/s is 1 bit per millisecond
        sent_ns = max(now_ns, self._busy_until_ns.get(address, 0)) + sending_ns
        if sent_ns - now_ns > BACKLOG_MAX_S * 1e9:
            return None
        self._busy_until_ns[address] = sent_ns
        return sent_ns

    def _sample_due_ns(self, address: str, link: LinkSettings, sent_ns: int, now_ns: int) -> int:
        """Sample a packet's arrival time: not before `now_ns`, and after the earlier ones unless it is reordered."""
        if self._random.random() < link.get("reorder", 0.0):
            self.counts["overtook"] += 1
            return now_ns
        delay_ms = link.get("delay_ms", 0.0)
        jitter_ms = link.get("jitter_ms", 0.0)
        if jitter_ms:
            delay_ms += self._random.uniform(-jitter_ms, jitter_ms)
        delay_ns = int(max(0.0, delay_ms) * 1e6)
        return max(sent_ns + delay_ns, self._last_due_ns.get(address, 0))

    def _corrupt(self, packet: bytes) -> bytes:
        """Flip one bit after the IP header, so that the TCP or UDP checksum fails."""
        header_bytes = (packet[0] & 0x0F) * 4
        position = self._random.randrange(header_bytes, len(packet))
        damaged = bytearray(packet)
        damaged[position] ^= 1 << self._random.randrange(8)
        return bytes(damaged)

    def release_due(self, now_ns: int) -> list[PacketVerdict]:
        """Release the packets whose delay has passed."""
        released = []
        while self._delayed and self._delayed[0][0] <= now_ns:
            _, number, _ = heapq.heappop(self._delayed)
            released.append(PacketVerdict(number, is_accepted=True))
        return released

    def pause_s(self, now_ns: int) -> float | None:
        """Seconds until the next packet or duplicate is due; None if nothing is waiting."""
        due_times = [heap[0][0] for heap in (self._delayed, self._copies) if heap]
        if not due_times:
            return None
        return max(0.0, (min(due_times) - now_ns) / 1e9)

    def take_copies(self, now_ns: int) -> list[bytes]:
        """Take the duplicates that are due."""
        packets = []
        while self._copies and self._copies[0][0] <= now_ns:
            *_, packet = heapq.heappop(self._copies)
            packets.append(packet)
        return packets


def serve(queue: int, path: str) -> None:
    """Run the daemon: handle packets from the kernel and requests from the harness."""
    netlink = bind(queue)
    netlink.setblocking(False)
    Path(path).unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    listener.bind(path)
    listener.listen(8)
    links = LinkShaper()
    raw = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)

    def send_verdicts(verdicts: list[PacketVerdict]) -> None:
        for number, is_accepted, payload in verdicts:
            action = NF_ACCEPT if is_accepted else NF_DROP
            attributes = [encode_attribute(NFQA_VERDICT_HDR, struct.pack("!II", action, number))]
            if payload is not None:
                attributes.append(encode_attribute(NFQA_PAYLOAD, payload))
            with contextlib.suppress(OSError):  # a packet that is gone needs no verdict
                netlink.send(encode_message(NFQNL_MSG_VERDICT, queue, NLM_F_REQUEST, *attributes))

    while True:
        now_ns = time.monotonic_ns()
        send_verdicts(links.release_due(now_ns))
        for packet in links.take_copies(now_ns):
            with contextlib.suppress(OSError):  # skip a duplicate that the kernel rejects
                raw.sendto(packet, (socket.inet_ntoa(packet[DESTINATION_ADDRESS]), 0))
        ready, _, _ = select.select([netlink, listener], [], [], links.pause_s(now_ns))
        if listener in ready:
            handle_request(listener, links, send_verdicts)
        if netlink in ready:
            read_packets(netlink, links, send_verdicts)


def read_packets(netlink: socket.socket, links: LinkShaper, send_verdicts: SendVerdicts) -> None:
    """Handle the packets that the kernel has queued: at most PACKETS_PER_ROUND, so that delayed ones leave on time."""
    for _ in range(PACKETS_PER_ROUND):
        try:
            data = netlink.recv(1 << 17)
        except BlockingIOError:
            return
        except OSError:  # ENOBUFS: the kernel had more than its buffer holds; those are lost
            links.counts["lost"] += 1
            continue
        length, kind, *_ = NETLINK_HEADER.unpack_from(data)
        if kind != QUEUE_MESSAGE | NFQNL_MSG_PACKET:
            continue
        attributes = parse_attributes(data[NETLINK_HEADER.size + NETFILTER_HEADER.size : length])
        if NFQA_PACKET_HDR not in attributes:
            continue
        (number,) = struct.unpack_from("!I", attributes[NFQA_PACKET_HDR])
        (interface,) = struct.unpack("!I", attributes.get(NFQA_IFINDEX_INDEV, bytes(4)))
        if interface == LOOPBACK_INDEX:  # one of our own duplicates
            send_verdicts([PacketVerdict(number, is_accepted=True)])
        else:
            packet = attributes.get(NFQA_PAYLOAD, b"")
            send_verdicts(links.arrive(number, packet, time.monotonic_ns()))


def receive_all(connection: socket.socket) -> bytes:
    """Read until the other side stops sending."""
    received = b""
    while part := connection.recv(1 << 16):
        received += part
    return received


def handle_request(listener: socket.socket, links: LinkShaper, send_verdicts: SendVerdicts) -> None:
    """Apply one request of the harness, and reply with the packet counts."""
    with contextlib.suppress(OSError, ValueError), listener.accept()[0] as connection:
        connection.settimeout(1.0)
        request = json.loads(receive_all(connection))
        counts = links.counts | {"waiting": links.count_waiting()}
        if "links" in request:
            send_verdicts(links.configure(request["links"], request.get("seed", 0)))
        connection.sendall(json.dumps(counts).encode())


def send_request(path: str, request: bytes) -> bytes:
    """Send a request to the daemon and return its reply; raises OSError if it is not running."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(5.0)
        connection.connect(path)
        connection.sendall(request)
        connection.shutdown(socket.SHUT_WR)
        return receive_all(connection)


def start_daemon(queue: int, path: str) -> None:
    """Fork the daemon in a new session."""
    bind(queue).close()  # fail here, where the error is visible, rather than in the daemon
    if os.fork() == 0:
        os.setsid()
        devnull = os.open("/dev/null", os.O_RDWR)
        for descriptor in range(3):
            os.dup2(devnull, descriptor)
        try:
            serve(queue, path)
        finally:
            os._exit(1)


def main(queue: int, path: str) -> int:
    """Pass standard input on to the daemon, which is started if there is none; prints its response."""
    request = sys.stdin.buffer.read()
    with contextlib.suppress(OSError):
        sys.stdout.write(send_request(path, request).decode() + "\n")
        return 0
    try:
        start_daemon(queue, path)
    except OSError as error:
        sys.stderr.write(f"the kernel will not queue packets: {error.strerror}\n")
        return 1
    deadline = time.monotonic() + START_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            sys.stdout.write(send_request(path, request).decode() + "\n")
            return 0
        time.sleep(0.02)
    sys.stderr.write("the queue's daemon did not come up\n")
    return 1


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), sys.argv[2]))
