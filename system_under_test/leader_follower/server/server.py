"""The server: drives the pure node on an asyncio loop, real or simulated, over sockets and a disk.

It runs on one thread. Each incoming frame is an event, whose effects are executed immediately, in order. All entries
appended during one iteration of the loop are written and synced together (group commit). Only then does the node learn
that they are durable, and acknowledge them.

On a full disk, the node rejects new writes and keeps retrying the pending ones. Any other disk error stops the server,
because it is unknown what a failed sync has lost.

Limitations: everything is bounded (connections, buffers, frames, waiting requests); a client that does not read its
responses is disconnected.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from ..configuration import Configuration
from ..core.commands import BadRequest
from ..core.messages import (
    NO_VERSION,
    Append,
    DiskFull,
    Effect,
    Event,
    Flush,
    Message,
    Note,
    Persisted,
    Received,
    Reply,
    SaveHardState,
    SaveSnapshot,
    Send,
    Started,
    Tick,
    Version,
    fast_tuple,
)
from ..core.node import StoreNode
from ..core.requests import parse_request, request_id
from ..core.state import NEVER_NS
from .peers import PeerLink
from .state_files import load_hard_state, load_snapshot, save_hard_state, save_snapshot
from .wal import WriteAheadLog
from .wire import BadFrame, Decoder, decode_message, encode, encode_message

if TYPE_CHECKING:
    from splitbrain.interfaces.protocols import Machine

CONNECTIONS_MAX = 1024
REPLY_BUFFER_BYTES_MAX = 4 << 20
DISK_RETRY_S = 0.1
DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
FLUSH = Flush()
TICK = Tick()


async def serve(machine: Machine, addresses: Mapping[str, tuple[str, int]], configuration: Configuration) -> None:
    """Run one node until it is cancelled or fails.

    Args:
        machine: Its disk, clocks and randomness.
        addresses: (host, port) of every node, including this one.

    Raises:
        CorruptLog: the disk is damaged; the node does not start.
        OSError: the address is taken, or the disk failed.
    """
    await NodeServer(machine, addresses, configuration).run()


def _recover(machine: Machine, configuration: Configuration) -> tuple[WriteAheadLog, StoreNode]:
    """Rebuild a node from its disk: the snapshot, the log after it, and the generation and vote."""
    checked = not configuration.has_bug("checksum-ignored")
    snapshot, first_segment = load_snapshot(machine.disk, checked=checked)
    base = NO_VERSION if snapshot is None else snapshot.version
    wal, entries = WriteAheadLog.open(
        machine.disk,
        configuration.segment_bytes,
        first=first_segment,
        base=base,
        keep_torn=configuration.has_bug("torn-tail-accepted"),
        checked=checked,
    )
    if configuration.fsync != "never":
        # After a kill, the log's tail may be only in the page cache. The node is about to count it as durable.
        wal.sync()
    generation, vote = load_hard_state(machine.disk)
    if configuration.has_bug("vote-not-persisted"):
        generation = 0
        vote = None
    return wal, StoreNode(configuration, machine.random, generation, vote, entries, snapshot)


class NodeServer:
    """Runs one `StoreNode`: turns frames and timers into its events, and executes its effects."""

    def __init__(
        self, machine: Machine, addresses: Mapping[str, tuple[str, int]], configuration: Configuration
    ) -> None:
        self._machine = machine
        self._configuration = configuration
        self._address = addresses[configuration.name]

        self._wal, self._node = _recover(machine, configuration)
        self._syncs_each_write = configuration.fsync == "always" and not configuration.has_bug("ack-before-fsync")
        self._unsaved_hard_state: SaveHardState | None = None
        self._unsaved_snapshot: SaveSnapshot | None = None
        self._disk_is_full = False
        self._retry_due = False
        self._flush_due = False

        link_timeout_ns = 2 * configuration.election_timeout_ns
        self._links = {peer: PeerLink(addresses[peer], link_timeout_ns) for peer in configuration.peers}
        self._connections: dict[int, InboundConnection] = {}
        self._last_connection_number = 0
        self._last_message: Message | None = None
        self._last_frame = b""

        self._loop = asyncio.get_running_loop()
        self._failed: asyncio.Future[None] = self._loop.create_future()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ns = 0
        self._monotonic_ns = machine.monotonic_ns
        self._wall_ns = machine.wall_ns if configuration.uses_wall_clock else _zero_clock

        state = self._node.state
        machine.log(
            f"up as {configuration.name}, generation {state.generation}, log ends at {state.log.last_version()}"
        )

    async def run(self) -> None:
        """Listen and serve until cancelled or failed."""
        listener = await self._loop.create_server(lambda: InboundConnection(self), *self._address)
        links = [self._loop.create_task(link.run()) for link in self._links.values()]
        try:
            self._handle(Started())
            self._sync_at_intervals()
            await self._failed
        finally:
            self._stop(listener, links)

    def _stop(self, listener: asyncio.Server, links: list[asyncio.Task[None]]) -> None:
        """Close the listener, the timer and all connections. Correctness does not depend on this cleanup."""
        listener.close()
        if self._timer is not None:
            self._timer.cancel()
        for link in links:
            link.cancel()
        for connection in list(self._connections.values()):
            connection.abort()
        if not self._failed.done():
            self._failed.cancel()

    # ── events in, effects out ───────────────────────────────────────────────────────────────────────────────────────

    def _handle(self, event: Event) -> None:
        """Pass an event to the node and execute its effects. Any error stops the node, whose state is suspect."""
        if self._failed.done():
            return
        try:
            for effect in self._node.handle(event, self._monotonic_ns(), self._wall_ns()):
                self._execute_effect(effect)
        except Exception as error:
            self._fail(error)
            return
        self._arm_timer()
        if self._flush_due:
            return
        has_data_to_write = self._has_unwritten() and not self._disk_is_full
        if has_data_to_write or self._node.wants_flush():
            # The flush runs after the events that are already waiting, so that one sync covers all of them.
            self._flush_due = True
            self._loop.call_soon(self._flush)

    def _execute_effect(self, effect: Effect) -> None:
        """Execute one effect. The cases are ordered by frequency."""
        if isinstance(effect, Send):
            # Send nothing while a vote or generation is not durable yet.
            if self._unsaved_hard_state is None:
                to, message = effect
                self._links[to].send(self._encode_cached(message), self._monotonic_ns())
        elif isinstance(effect, Append):
            self._wal.append(effect.entries)
        elif isinstance(effect, Reply):
            (connection, number), response = effect
            self._reply(connection, {"id": number, **response})
        elif isinstance(effect, SaveHardState):
            self._unsaved_hard_state = effect
            self._save_hard_state()
        elif isinstance(effect, SaveSnapshot):
            self._queue_snapshot(effect)
        elif isinstance(effect, Note):
            self._machine.log(effect.text)

    def _queue_snapshot(self, effect: SaveSnapshot) -> None:
        """Keep a snapshot for the next flush. It supersedes an older one that is still waiting."""
        if effect.replaces:
            self._wal.forget_pending()
        elif self._unsaved_snapshot is not None and self._unsaved_snapshot.replaces:
            effect = effect._replace(replaces=True)  # the log on disk still has to be replaced
        self._unsaved_snapshot = effect

    def _encode_cached(self, message: Message) -> bytes:
        """Encode a message. Consecutive equal messages, as in a broadcast, are encoded once."""
        # Named tuples of different classes are equal if their fields are.
        if message != self._last_message or type(message) is not type(self._last_message):
            self._last_frame = encode_message(self._configuration.name, message)
            self._last_message = message
        return self._last_frame

    def _reply(self, connection: int, response: dict[str, object]) -> None:
        client = self._connections.get(connection)
        if client is not None:
            client.reply(encode(response))

    # ── disk ─────────────────────────────────────────────────────────────────────────────────────────────────────────

    def _flush(self) -> None:
        """End a batch: send what was held back, write and sync what was appended, report it durable."""
        self._flush_due = False
        if self._node.wants_flush():
            self._handle(FLUSH)
        if self._failed.done():
            return
        try:
            written = self._write_pending()
        except Exception as error:
            self._fail(error)
            return
        if written is not None:
            self._handle(Persisted(*written))

    def _has_unwritten(self) -> bool:
        return self._wal.has_pending() or self._unsaved_snapshot is not None

    def _write_pending(self) -> Version | None:
        """Write all pending data, and return the version to report as persisted, if any.

        Raises:
            OSError: Any disk error other than a full disk.
        """
        if not self._save_hard_state():
            return None
        try:
            written = self._replace_log()
            if self._wal.has_pending():
                written = self._wal.write()
        except OSError as error:
            self._handle_disk_error(error)
            return None
        if written is not None and self._syncs_each_write:
            self._wal.sync()
        self._save_snapshot()
        if self._disk_is_full:
            self._disk_is_full = False
            self._machine.log("the disk takes data again")
            self._handle(DiskFull(False))
        return written

    def _replace_log(self) -> Version | None:
        """Save a snapshot in place of the whole log, if that is due, and return the entry that it ends with."""
        if self._unsaved_snapshot is None or not self._unsaved_snapshot.replaces:
            return None
        snapshot = self._unsaved_snapshot.snapshot
        save_snapshot(self._machine.disk, snapshot, self._wal.next_segment())
        self._wal.start_over()
        self._unsaved_snapshot = None
        return snapshot.version

    def _save_snapshot(self) -> None:
        """Save a pending snapshot, and remove the segments that it covers.

        On a full disk, skip it: the old snapshot and the log still hold everything.
        """
        if self._unsaved_snapshot is None or self._wal.has_pending():
            return
        snapshot = self._unsaved_snapshot.snapshot
        self._unsaved_snapshot = None
        segment = self._wal.segment_after(snapshot.last_index)
        try:
            save_snapshot(self._machine.disk, snapshot, segment)
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:
                raise
            self._machine.log("the disk is full: no snapshot taken")
            return
        self._wal.remove_before(segment)

    def _save_hard_state(self) -> bool:
        """Save generation and vote if they changed. Returns whether they are durable."""
        if self._unsaved_hard_state is None:
            return True
        try:
            save_hard_state(self._machine.disk, *self._unsaved_hard_state)
        except OSError as error:
            self._handle_disk_error(error)
            return False
        self._unsaved_hard_state = None
        return True

    def _handle_disk_error(self, error: OSError) -> None:
        """Schedule a retry if the disk is full; raise any other error."""
        if error.errno not in DISK_FULL_ERRNOS:
            raise error
        if not self._disk_is_full:
            self._disk_is_full = True
            self._machine.log("the disk is full: rejecting writes")
            self._loop.call_soon(self._handle, DiskFull(True))
        if not self._retry_due:
            self._retry_due = True
            self._loop.call_later(DISK_RETRY_S, self._retry_disk)

    def _retry_disk(self) -> None:
        self._retry_due = False
        self._flush()

    def _sync_at_intervals(self) -> None:
        if self._configuration.fsync != "interval" or self._failed.done():
            return
        try:
            self._wal.sync()
        except OSError as error:
            self._fail(error)
        self._loop.call_later(self._configuration.fsync_interval_ms / 1000, self._sync_at_intervals)

    def _fail(self, error: BaseException) -> None:
        if not self._failed.done():
            self._failed.set_exception(error)

    # ── time ─────────────────────────────────────────────────────────────────────────────────────────────────────────

    def _arm_timer(self) -> None:
        """Schedule the node's next tick. An existing earlier timer is kept, since an early tick does no harm."""
        deadline_ns = self._node.next_deadline_ns()
        if deadline_ns >= NEVER_NS:
            return
        if self._timer is not None:
            if deadline_ns >= self._timer_ns:
                return
            self._timer.cancel()
        self._timer_ns = deadline_ns
        delay_ns = max(0, deadline_ns - self._monotonic_ns())
        # The extra microsecond keeps rounding from firing the timer just before the deadline.
        self._timer = self._loop.call_later(delay_ns / 1e9 + 1e-6, self._tick)

    def _tick(self) -> None:
        self._timer = None
        self._handle(TICK)

    # ── connections ──────────────────────────────────────────────────────────────────────────────────────────────────

    def accept(self, connection: InboundConnection) -> int:
        """Register a connection so that `_stop` closes it. Returns its number, or 0 if it is refused."""
        if len(self._connections) >= CONNECTIONS_MAX or self._failed.done():
            return 0
        self._last_connection_number += 1
        self._connections[self._last_connection_number] = connection
        return self._last_connection_number

    def forget(self, number: int) -> None:
        """Unregister a closed connection."""
        self._connections.pop(number, None)

    def reject(self, number: int, reason: str) -> None:
        """Unregister a connection that sent a malformed frame, and log why."""
        self.forget(number)
        self._machine.log(f"connection {number} closed: {reason}")

    def dispatch(self, number: int, value: object) -> None:
        """Dispatch a frame as a peer's message or a client's request. Raises BadFrame if it is neither."""
        if isinstance(value, list):
            self._on_message(value)
        elif isinstance(value, dict):
            self._on_request(number, value)
        else:
            raise BadFrame("neither a request nor a message")

    def _on_message(self, value: list[object]) -> None:
        source, message = decode_message(value)
        if source not in self._links:
            raise BadFrame("a message of no node of this cluster")
        self._links[source].on_heard()
        self._handle(fast_tuple(Received, (source, message)))

    def _on_request(self, connection: int, frame: dict[str, object]) -> None:
        try:
            request = parse_request(connection, frame)
        except BadRequest as error:
            response = {"status": "refused", "error": f"bad-request: {error}", "node": self._configuration.name}
            self._reply(connection, {"id": request_id(frame), **response})
            return
        self._handle(request)


class InboundConnection(asyncio.Protocol):
    """A connection that a client or another node opened to this one.

    It is a plain protocol, not a stream: frames are handled where they arrive, so no task has to be woken for them.
    """

    def __init__(self, server: NodeServer) -> None:
        self._server = server
        self._decoder = Decoder()
        self._transport: Any = None
        self._number = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register with the server, which may reject."""
        self._transport = transport
        self._number = self._server.accept(self)
        if not self._number:
            self.abort()

    def data_received(self, data: bytes) -> None:
        """Handle every complete frame. A malformed one closes the connection, but those before it are handled."""
        if not self._number:
            return
        try:
            for value in self._decoder.feed(data):
                self._server.dispatch(self._number, value)
        except BadFrame as error:
            self._server.reject(self._number, str(error))
            self._number = 0
            self._transport.close()

    def connection_lost(self, _error: Exception | None) -> None:
        """Tell the server that the connection has ended, whichever side closed it."""
        self._server.forget(self._number)
        self._number = 0

    def reply(self, frame: bytes) -> None:
        """Send a response. A client that does not read its responses is disconnected."""
        transport = self._transport
        if transport.is_closing():
            return
        if transport.get_write_buffer_size() > REPLY_BUFFER_BYTES_MAX:
            transport.abort()
            return
        transport.write(frame)

    def abort(self) -> None:
        """Close immediately, without sending what is buffered."""
        self._transport.abort()


def _zero_clock() -> int:
    """Stand in for the wall clock where nothing uses it."""
    return 0
