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
- rate_kbit: a bandwidth limit before the delay. Packets that would wait longer than WIRE_S are dropped.
- hold: packets are held until this is lifted, and then released in order.

Limits: IPv4 only. Peers are identified by source address. Packets beyond HELD_MAX waiting ones are dropped. Lost,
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
from pathlib import Path
from typing import Any

NETFILTER = 12
QUEUE = 3 << 8
PACKET = QUEUE
VERDICT = QUEUE | 1
CONFIG = QUEUE | 2
DROP = 0
ACCEPT = 1
HELD_MAX = 8192
COPIED = 0xFFFF
BUFFER_BYTES = 8 << 20
WIRE_S = 0.3
START_S = 5.0
IP_HEADER = 20
LOOPBACK = 1
"""The interface index of loopback in every network namespace."""
Link = dict[str, Any]
Verdict = tuple[int, bool, bytes | None]
"""(packet id, whether to accept it, its new payload or None)."""


def attribute(kind: int, data: bytes) -> bytes:
    """One netlink attribute, padded."""
    return struct.pack("=HH", 4 + len(data), kind) + data + bytes(-len(data) % 4)


def message(kind: int, queue: int, flags: int, *attributes: bytes) -> bytes:
    """Encode a netlink message of type `kind` about `queue`, with header `flags` and encoded `attributes`."""
    body = struct.pack("=BBH", 0, 0, socket.htons(queue)) + b"".join(attributes)
    return struct.pack("=IHHII", 16 + len(body), kind, flags, 0, 0) + body


def attributes(data: bytes) -> dict[int, bytes]:
    """The attributes of a message, by kind."""
    by_kind = {}
    offset = 0
    while offset + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, offset)
        if length < 4:
            break
        by_kind[kind & 0x3FFF] = data[offset + 4 : offset + length]
        offset += (length + 3) & ~3
    return by_kind


def bind(queue: int) -> socket.socket:
    """Open a netlink socket that receives the queue's packets; raises OSError if the kernel refuses."""
    wire = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETFILTER)
    wire.bind((0, 0))
    with contextlib.suppress(OSError):
        wire.setsockopt(socket.SOL_SOCKET, getattr(socket, "SO_RCVBUFFORCE", 33), BUFFER_BYTES)
    request_and_answer = 1 | 4  # NLM_F_REQUEST | NLM_F_ACK
    for command in (
        attribute(1, struct.pack("=BBH", 1, 0, 0)),  # NFQA_CFG_CMD: bind
        attribute(2, struct.pack("!IB", COPIED, 2)),  # NFQA_CFG_PARAMS: copy whole packets
        attribute(3, struct.pack("!I", HELD_MAX)),  # NFQA_CFG_QUEUE_MAXLEN
    ):
        wire.send(message(CONFIG, queue, request_and_answer, command))
        (error,) = struct.unpack_from("=i", wire.recv(BUFFER_BYTES), 16)
        if error:
            raise OSError(-error, os.strerror(-error))
    return wire


class Links:
    """The active faults and the waiting packets. Does no I/O, so that it can be tested without a kernel."""

    def __init__(self) -> None:
        self.links: dict[str, Link] = {}
        self.counts = {"seen": 0, "lost": 0, "damaged": 0, "overtook": 0, "doubled": 0}
        self._waiting: list[tuple[int, int, str]] = []
        self._copies: list[tuple[int, int, str, bytes]] = []
        self._held: dict[str, list[int]] = {}
        self._last: dict[str, int] = {}
        self._wire_free: dict[str, int] = {}
        self._random = random.Random(0)  # noqa: S311 - it is not for secrets

    def tell(self, links: dict[str, Link], seed: int) -> list[Verdict]:
        """Replace all link settings. Packets that wait on a changed link are released, unless it still holds them."""
        changed = {address for address in {*self.links, *links} if self.links.get(address) != links.get(address)}
        self.links, self._random = links, random.Random(seed)  # noqa: S311 - as above
        self.counts = dict.fromkeys(self.counts, 0)
        released = [number for _, number, address in sorted(self._waiting) if address in changed]
        self._waiting = [entry for entry in self._waiting if entry[2] not in changed]
        heapq.heapify(self._waiting)
        self._copies = [entry for entry in self._copies if entry[2] not in changed]
        heapq.heapify(self._copies)
        for address in changed:
            self._last.pop(address, None)
            self._wire_free.pop(address, None)
            if not links.get(address, {}).get("hold"):
                released += self._held.pop(address, [])
        return [(number, True, None) for number in released]

    def waiting(self) -> int:
        """Packets that are held or delayed now."""
        return len(self._waiting) + sum(map(len, self._held.values()))

    def arrive(self, number: int, packet: bytes, now: int) -> list[Verdict]:
        """Handle a new packet, and return its verdict unless it has to wait.

        Args:
            number: The packet's id in the queue.
            packet: Its bytes, starting with the IP header.
            now: Monotonic nanoseconds.
        """
        self.counts["seen"] += 1
        address = socket.inet_ntoa(packet[12:16]) if len(packet) >= IP_HEADER else ""
        link = self.links.get(address)
        if link is None:
            return [(number, True, None)]
        if self._random.random() < link.get("loss", 0.0):
            self.counts["lost"] += 1
            return [(number, False, None)]
        if link.get("hold"):
            self._held.setdefault(address, []).append(number)
            return []
        if self._random.random() < link.get("corrupt", 0.0) and len(packet) > IP_HEADER + 8:
            self.counts["damaged"] += 1
            return [(number, True, self._corrupt(packet))]
        verdicts = self._delay(number, address, link, len(packet), now)
        if verdicts[:1] != [(number, False, None)] and self._random.random() < link.get("duplicate", 0.0):
            self.counts["doubled"] += 1
            due_ns = now if verdicts else self._last[address]
            heapq.heappush(self._copies, (due_ns, self.counts["doubled"], address, packet))
        return verdicts

    def _delay(self, number: int, address: str, link: Link, size: int, now: int) -> list[Verdict]:
        sent_ns = now
        if link.get("rate_kbit"):
            sent_ns = max(now, self._wire_free.get(address, 0)) + int(size * 8e6 / link["rate_kbit"])
            if sent_ns - now > WIRE_S * 1e9:
                self.counts["lost"] += 1
                return [(number, False, None)]
            self._wire_free[address] = sent_ns
        if self._random.random() < link.get("reorder", 0.0):
            self.counts["overtook"] += 1
            return [(number, True, None)]
        jitter = link.get("jitter_ms", 0.0)
        delay_ms = link.get("delay_ms", 0.0) + (self._random.uniform(-jitter, jitter) if jitter else 0.0)
        due_ns = max(sent_ns + int(max(0.0, delay_ms) * 1e6), self._last.get(address, 0))
        if due_ns <= now:
            return [(number, True, None)]
        self._last[address] = due_ns
        heapq.heappush(self._waiting, (due_ns, number, address))
        return []

    def _corrupt(self, packet: bytes) -> bytes:
        """Flip one bit after the IP header, so that the TCP or UDP checksum fails."""
        damaged = bytearray(packet)
        damaged[self._random.randrange((packet[0] & 15) * 4, len(packet))] ^= 1 << self._random.randrange(8)
        return bytes(damaged)

    def due(self, now: int) -> list[Verdict]:
        """Release the packets whose delay has passed."""
        released: list[Verdict] = []
        while self._waiting and self._waiting[0][0] <= now:
            released.append((heapq.heappop(self._waiting)[1], True, None))
        return released

    def pause_s(self, now: int) -> float | None:
        """Seconds until the next packet or duplicate is due; None if nothing is waiting."""
        heads = [heap[0][0] for heap in (self._waiting, self._copies) if heap]
        return max(0.0, (min(heads) - now) / 1e9) if heads else None

    def copies(self, now: int) -> list[bytes]:
        """Take the duplicates that are due."""
        packets = []
        while self._copies and self._copies[0][0] <= now:
            packets.append(heapq.heappop(self._copies)[3])
        return packets


def serve(queue: int, path: str) -> None:
    """Run the daemon: handle packets from the kernel and requests from the harness."""
    wire = bind(queue)
    wire.setblocking(False)
    Path(path).unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    listener.bind(path)
    listener.listen(8)
    links = Links()
    raw = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)

    def pass_on(verdicts: list[Verdict]) -> None:
        for number, accept, payload in verdicts:
            verdict = attribute(2, struct.pack("!II", ACCEPT if accept else DROP, number))
            changed = b"" if payload is None else attribute(10, payload)
            with contextlib.suppress(OSError):  # a packet that is gone needs no verdict
                wire.send(message(VERDICT, queue, 1, verdict, changed))

    while True:
        now = time.monotonic_ns()
        pass_on(links.due(now))
        for packet in links.copies(now):
            with contextlib.suppress(OSError):  # skip a duplicate that the kernel rejects
                raw.sendto(packet, (socket.inet_ntoa(packet[16:20]), 0))
        ready, _, _ = select.select([wire, listener], [], [], links.pause_s(now))
        if listener in ready:
            listen_once(listener, links, pass_on)
        if wire in ready:
            read_packets(wire, links, pass_on)


def read_packets(wire: socket.socket, links: Links, pass_on: Any) -> None:
    """Feed packets from `wire` to `links`, and their verdicts to `pass_on`.

    Stops after 64, so that delayed packets are released on time.
    """
    for _ in range(64):
        try:
            data = wire.recv(1 << 17)
        except BlockingIOError:
            return
        except OSError:  # ENOBUFS: the kernel had more than its buffer holds; those are lost
            links.counts["lost"] += 1
            continue
        length, kind = struct.unpack_from("=IH", data)
        fields = attributes(data[20:length]) if kind == PACKET else {}
        # Attribute 1 is NFQA_PACKET_HDR, 5 is NFQA_IFINDEX_INDEV, and 10 is NFQA_PAYLOAD.
        if 1 in fields:
            (number,) = struct.unpack_from("!I", fields[1])
            (interface,) = struct.unpack("!I", fields.get(5, bytes(4)))
            packet = fields.get(10, b"")
            now = time.monotonic_ns()
            pass_on([(number, True, None)] if interface == LOOPBACK else links.arrive(number, packet, now))


def listen_once(listener: socket.socket, links: Links, pass_on: Any) -> None:
    """Apply one request from `listener` to `links`, and reply with the counts.

    Verdicts for released packets go to `pass_on`.
    """
    with contextlib.suppress(OSError, ValueError), listener.accept()[0] as connection:
        connection.settimeout(1.0)
        received = b""
        while part := connection.recv(1 << 16):
            received += part
        request = json.loads(received)
        counts = links.counts | {"waiting": links.waiting()}
        if "links" in request:
            pass_on(links.tell(request["links"], request.get("seed", 0)))
        connection.sendall(json.dumps(counts).encode())


def ask(path: str, request: bytes) -> bytes:
    """Send a request to the daemon and return its reply; raises OSError if it is not running."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(5.0)
        connection.connect(path)
        connection.sendall(request)
        connection.shutdown(socket.SHUT_WR)
        answer = b""
        while part := connection.recv(1 << 16):
            answer += part
        return answer


def start(queue: int, path: str) -> None:
    """Fork the daemon in a new session."""
    bind(queue).close()  # fail here, where the error is visible, rather than in the daemon
    if os.fork() == 0:
        os.setsid()
        quiet = os.open("/dev/null", os.O_RDWR)
        for descriptor in range(3):
            os.dup2(quiet, descriptor)
        try:
            serve(queue, path)
        finally:
            os._exit(1)


def main(queue: int, path: str) -> int:
    """Pass standard input on to the daemon, which is started if there is none; prints its answer."""
    request = sys.stdin.buffer.read()
    with contextlib.suppress(OSError):
        sys.stdout.write(ask(path, request).decode() + "\n")
        return 0
    try:
        start(queue, path)
    except OSError as error:
        sys.stderr.write(f"the kernel will not queue packets: {error.strerror}\n")
        return 1
    deadline = time.monotonic() + START_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            sys.stdout.write(ask(path, request).decode() + "\n")
            return 0
        time.sleep(0.02)
    sys.stderr.write("the queue's daemon did not come up\n")
    return 1


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), sys.argv[2]))
