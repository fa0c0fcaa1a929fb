"""Stores the messages of a simulated run, and packs them for the HTML report.

    messages = pair_messages(recording.events)      one for each send, with its arrival
    content = encode_messages(messages)             what the run keeps as messages.json.gz

On the HTML report they are arrows between the rows of the nodes, once the window is short enough to tell them apart.
"""

from __future__ import annotations

import gzip
import heapq
import re
import zlib
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from splitbrain.reports.html.packing import Blobs
from splitbrain.reports.text import NAME_LIMIT, sanitize

if TYPE_CHECKING:
    from splitbrain.interfaces.recording import RecordedEvent

FILE: Final = "messages.json.gz"
BYTES_MAX: Final = 64 << 20
SHOWN_MAX: Final = 20_000
TEXT_MAX: Final = 80
_FRAME: Final = re.compile(r"^[^\[{]{0,8}(?=[\[{])")
"""The length prefix before a JSON message."""


class NetworkMessage(NamedTuple):
    """One message. `arrived_ns` is None for one that never did; times are on the simulation's clock."""

    sent_ns: int
    arrived_ns: int | None
    source: str
    target: str
    text: str = ""


def pair_messages(events: Iterable[RecordedEvent]) -> Iterator[NetworkMessage]:
    """Pair each delivery that has content with its send. Dropped messages are included."""
    sent_ns: dict[int, int] = {}  # by the number of the message
    for event in events:
        if event.kind == "send":
            sent_ns[event.message] = event.time_ns
        elif event.kind == "drop":
            yield NetworkMessage(sent_ns=event.time_ns, arrived_ns=None, source=event.node, target=event.peer)
        elif event.kind == "deliver" and event.content and event.message in sent_ns:
            yield NetworkMessage(
                sent_ns=sent_ns.pop(event.message),
                arrived_ns=event.time_ns,
                source=event.peer,
                target=event.node,
                text=_FRAME.sub("", event.content)[:TEXT_MAX],
            )


def encode_messages(messages: Iterable[NetworkMessage]) -> bytes:
    """Return the content of FILE. It has no timestamp, so equal runs give equal bytes."""
    return gzip.compress(msgspec.json.encode(list(messages)), compresslevel=3, mtime=0)


def decode_messages(content: bytes, origin_ns: int, about_ns: int) -> list[NetworkMessage]:
    """Return the SHOWN_MAX messages nearest to a point in time, with times on the history's clock, in order of sending.

    Args:
        content: The stored messages, as gzipped JSON.
        origin_ns: The simulation's clock when the history began.
        about_ns: That time, on the history's clock.

    Raises:
        ValueError: The content is damaged, or expands to more than BYTES_MAX.
    """
    try:
        text = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS).decompress(content, BYTES_MAX)
        messages = msgspec.json.decode(text, type=list[NetworkMessage])
    except (zlib.error, msgspec.MsgspecError) as error:
        raise ValueError(f"it is damaged, or expands to more than {BYTES_MAX >> 20} MiB") from error
    nearest = heapq.nsmallest(SHOWN_MAX, messages, key=lambda message: abs(message.sent_ns - origin_ns - about_ns))
    return [
        message._replace(
            sent_ns=message.sent_ns - origin_ns,
            arrived_ns=None if message.arrived_ns is None else message.arrived_ns - origin_ns,
        )
        for message in sorted(nearest, key=lambda message: message.sent_ns)
    ]


def pack_messages(blobs: Blobs, messages: Sequence[NetworkMessage]) -> None:
    """Pack the messages for the HTML report."""
    names = list(dict.fromkeys(name for message in messages for name in (message.source, message.target)))
    codes = {name: code for code, name in enumerate(names)}
    took = [_encode_travel_time(message) for message in messages]
    blobs.add("message.sent", [message.sent_ns // 1000 for message in messages], by_difference=True)
    blobs.add("message.took", took)
    blobs.add("message.source", [codes[message.source] for message in messages])
    blobs.add("message.target", [codes[message.target] for message in messages])
    blobs.add_texts("message.texts", [sanitize(message.text, 2 * TEXT_MAX) for message in messages])
    blobs.add_texts("message.names", [sanitize(name, NAME_LIMIT) for name in names])


def _encode_travel_time(message: NetworkMessage) -> int:
    """Return the microseconds until a message arrived, plus 1; 0 if it was dropped."""
    if message.arrived_ns is None:
        return 0
    return (message.arrived_ns - message.sent_ns) // 1000 + 1
