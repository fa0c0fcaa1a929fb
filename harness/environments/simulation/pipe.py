"""One direction of a simulated TCP connection.

Bytes arrive in order: each segment has its own delay, but never overtakes an earlier one. All writes of one instant
form one segment. A partitioned link causes no immediate error. Segments are held and retransmitted after 0.2 s, 0.4 s,
0.8 s, ... up to two minutes, and the connection dies after fifteen attempts. So held data does not flow as soon as a
link heals, which is why long-lived connections recover slowly.

A link that responds with a reset closes the sender's side immediately, and leaves the other side half-open.

Acknowledgements use the opposite link. If only that link is partitioned, data arrives until the first timeout, and then
the sender stalls, too.

    quiet ──sent, unacknowledged──▶ waiting ──timeout──▶ stalled ──both ways open at a timeout──▶ quiet

Limitations: the sender's buffer limits are the only flow control. Acknowledgements take no time on open links.
"""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import Callable
from contextvars import Context
from typing import Final, Literal, Protocol

from splitbrain.harness.environments.simulation.base_loop import BaseLoop
from splitbrain.harness.environments.simulation.handles import SimTimer
from splitbrain.harness.environments.simulation.link import RETRANSMIT_MIN_NS
from splitbrain.harness.environments.simulation.process import Process
from splitbrain.harness.environments.simulation.topology import Topology

RETRANSMIT_MAX_NS: Final = 120_000_000_000
RETRANSMISSIONS_MAX: Final = 15
"""Linux' tcp_retries2: a connection times out after about 15 minutes."""

HEADER_BYTES: Final = 64
"""Overhead per segment on a bandwidth-limited link."""

SegmentKind = Literal["open", "data", "end", "reset"]


class Segment:
    """Data or a control message that arrives as one event.

    Attributes:
        kind: "open" completes the handshake, "end" is a FIN, and "reset" is a RST.
        parts: The data, one element per write.
        sent_ns: The virtual time of sending.
        message: The segment's number in the recording.
        accept: For an "open": makes the listener accept the connection.
    """

    __slots__ = ("accept", "kind", "message", "parts", "sent_ns")

    def __init__(
        self, kind: SegmentKind, parts: list[bytes], sent_ns: int, accept: Callable[[], None] | None = None
    ) -> None:
        self.kind = kind
        self.parts = parts
        self.sent_ns = sent_ns
        self.accept = accept
        self.message = 0


class Endpoint(Protocol):
    """A pipe's interface to the socket at either end. `SimTransport` explains each member."""

    host: str
    port: int
    process: Process | None
    context: Context
    gone: bool
    writing_paused: bool

    def receive(self, segment: Segment) -> None: ...

    def resume_if_drained(self) -> None: ...

    def on_connection_error(self, error: int) -> None: ...


class Pipe:
    """Carries segments from one end of a connection to the other.

    Attributes:
        queued_bytes: Bytes that were written, but not yet read by the receiving process.
    """

    __slots__ = (
        "_arrival_ns", "_back", "_delay_ns", "_forward", "_held", "_loop", "_port", "_process", "_receiver",
        "_retransmissions", "_sender", "_stalled", "_tail", "_timeout_ns", "_timer", "queued_bytes",
    )  # fmt: skip

    def __init__(self, loop: BaseLoop, topology: Topology, sender: Endpoint, receiver: Endpoint) -> None:
        self.queued_bytes = 0
        self._loop = loop
        self._sender = sender
        self._receiver = receiver
        self._process = sender.process
        self._port = receiver.port
        self._forward = topology.link(sender.host, receiver.host)
        self._back = topology.link(receiver.host, sender.host)
        self._delay_ns = self._forward.delay_ns
        self._arrival_ns = 0  # when the latest segment arrives; no later one may arrive before that
        self._tail: Segment | None = None  # the latest data segment, which further writes of its instant join
        self._held: deque[Segment] = deque()  # segments that wait for a retransmission
        self._stalled = False
        self._timer: SimTimer | None = None  # the retransmission timer; None while the pipe is quiet
        self._timeout_ns = RETRANSMIT_MIN_NS
        self._retransmissions = 0

    @property
    def destination(self) -> str:
        """The receiver's host."""
        return self._receiver.host

    # ── the sender's side ────────────────────────────────────────────────────────────────────────────────────────────

    def open(self, accept: Callable[[], None]) -> None:
        """Send the last message of the handshake, whose arrival calls `accept`."""
        self._send(Segment("open", parts=[], sent_ns=self._loop.virtual_ns, accept=accept))

    def write(self, data: bytes) -> None:
        """Send bytes."""
        self.queued_bytes += len(data)
        tail = self._tail
        now_ns = self._loop.virtual_ns
        if tail is not None and tail.sent_ns == now_ns:
            tail.parts.append(data)
            return
        segment = Segment("data", [data], now_ns)
        # Hot path: the first case of _send, inlined.
        if self._timer is None and self._forward.plain and self._back.plain:
            self._launch(segment)
        else:
            self._send(segment)
        self._tail = segment

    def end(self) -> None:
        """Send a FIN."""
        self._send(Segment("end", parts=[], sent_ns=self._loop.virtual_ns))

    def reset(self) -> None:
        """Discard held segments and send a reset. It is not retransmitted, so a partitioned link loses it."""
        self.silence()
        if self._process is not None and self._process.blocked:
            self._process.outbox.append(self._reset_now)
        else:
            self._reset_now()

    def _reset_now(self) -> None:
        if self._forward.passage(self._port) == "open":
            self._launch(Segment("reset", parts=[], sent_ns=self._loop.virtual_ns))

    def silence(self) -> None:
        """Discard held segments and stop retransmitting."""
        self._tail = None
        self._held.clear()
        self._reset_timer()

    def _send(self, segment: Segment) -> None:
        self._tail = None
        if self._timer is None and self._forward.plain and self._back.plain:
            self._launch(segment)
        elif self._process is not None and self._process.blocked:
            self._process.outbox.append(lambda: self._transmit(segment))
        else:
            self._transmit(segment)

    def _transmit(self, segment: Segment) -> None:
        """Send a segment over a link that may have a fault."""
        passage = self._forward.passage(self._port)
        if self._forward.cut:
            self._forward.dropped += 1
        if passage == "reset":
            self._note("drop", segment)
            self.reject(segment, self._loop.virtual_ns)
        elif passage == "open" and not self._held and not self._stalled:
            self._launch(segment)
            # The segment arrives, but its acknowledgement may not.
            if self._timer is None and self._back.passage(self._sender.port) != "open":
                self._start_timer()
        else:
            self._note("drop", segment)
            self._held.append(segment)
            if self._timer is None:
                self._start_timer()

    def _launch(self, segment: Segment) -> None:
        """Schedule the segment's arrival, after all segments in flight."""
        loop = self._loop
        if loop.recording is not None:
            segment.message = loop.recording.next_message()
            self._note("send", segment)
        if not self._forward.plain:
            size = sum(map(len, segment.parts)) + HEADER_BYTES
            self._forward.transmit(
                loop.virtual_ns, size, lambda arrival_ns: self._schedule_arrival(segment, arrival_ns)
            )
            return
        # Hot path: the same as _schedule_arrival, inlined.
        arrival_ns = loop.virtual_ns + self._delay_ns()
        if arrival_ns < self._arrival_ns:
            arrival_ns = self._arrival_ns
        self._arrival_ns = arrival_ns
        receiver = self._receiver
        if receiver.gone:
            self.reject(segment, arrival_ns)
        else:
            loop.call_at_ns(arrival_ns, receiver.receive, (segment,), receiver.context)

    def _schedule_arrival(self, segment: Segment, arrival_ns: int) -> None:
        arrival_ns = max(arrival_ns, self._arrival_ns, self._loop.virtual_ns)
        self._arrival_ns = arrival_ns
        if self._receiver.gone:
            self.reject(segment, arrival_ns)
        else:
            self._loop.call_at_ns(arrival_ns, self._receiver.receive, (segment,), self._receiver.context)

    def _note(self, kind: str, segment: Segment) -> None:
        sender = self._sender
        receiver = self._receiver
        size = sum(map(len, segment.parts))
        self._loop.note(kind, sender.host, segment.kind, receiver.host, size, segment.message)

    # ── retransmission ───────────────────────────────────────────────────────────────────────────────────────────────

    def _start_timer(self) -> None:
        """Start the retransmission timer. It belongs to the kernel, so it fires even if the process is paused."""
        when_ns = self._loop.virtual_ns + self._timeout_ns
        self._timer = self._loop.call_at_ns(when_ns, self._retransmit, (), self._loop.kernel_context)

    def _reset_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._stalled = False
        self._timeout_ns = RETRANSMIT_MIN_NS
        self._retransmissions = 0

    def _retransmit(self) -> None:
        """Send the held segments if both directions are open again. Otherwise back off, and finally give up."""
        passages = {self._forward.passage(self._port), self._back.passage(self._sender.port)}
        if "silent" not in passages:
            self._reset_timer()
            held = self._held
            self._held = deque()
            for segment in held:
                self._transmit(segment)
            return
        self._stalled = True
        self._retransmissions += 1
        if self._retransmissions > RETRANSMISSIONS_MAX:
            self.silence()
            self._sender.on_connection_error(errno.ETIMEDOUT)
            return
        self._timeout_ns = min(2 * self._timeout_ns, RETRANSMIT_MAX_NS)
        self._start_timer()

    # ── the receiver's side ──────────────────────────────────────────────────────────────────────────────────────────

    def free_buffer(self, size: int) -> None:
        """Free buffer space after the receiving process has read `size` bytes."""
        self.queued_bytes -= size
        if self._sender.writing_paused:
            self._sender.resume_if_drained()

    def reject(self, segment: Segment, arrival_ns: int) -> None:
        """Reset a segment for a closed port, if the return link is open."""
        if segment.kind in ("open", "data") and self._back.passage(self._sender.port) == "open":
            back_ns = arrival_ns + self._back.delay_ns()
            self._loop.call_at_ns(
                back_ns, self._sender.on_connection_error, (errno.ECONNRESET,), self._loop.kernel_context
            )
