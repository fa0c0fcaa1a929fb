"""Stores the messages of a simulated run, and packs them for the page.

    messages = pair_messages(recording.events)      one Message for each send, with its arrival
    content = encode_messages(messages)             what the run keeps as messages.json.gz

On the page they are arrows between the rows of the nodes, once the window is short enough to tell them apart.
"""

from __future__ import annotations

import gzip
import heapq
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from splitbrain.reports.html.packing import Blobs
from splitbrain.reports.text import sanitize

if TYPE_CHECKING:
    from splitbrain.harness.environments.simulation.recording import RecordedEvent

FILE: Final = "messages.json.gz"
SHOWN_MAX: Final = 20_000
TEXT_MAX: Final = 80
_FRAME: Final = re.compile(r"^[^\[{]{0,8}(?=[\[{])")
"""The length prefix before a JSON message."""


class NetworkMessage(NamedTuple):
    """One message. `arrived_ns` is None for one that never did; times are those of the simulation's clock."""

    sent_ns: int
    arrived_ns: int | None
    source: str
    target: str
    text: str = ""


def pair_messages(events: Iterable[RecordedEvent]) -> Iterator[NetworkMessage]:
    """Pair each delivery that has content with its send. Dropped messages are included."""
    sent: dict[int, int] = {}
    for event in events:
        if event.kind == "send":
            sent[event.message] = event.time_ns
        elif event.kind == "drop":
            yield NetworkMessage(event.time_ns, None, event.node, event.peer)
        elif event.kind == "deliver" and event.content and event.message in sent:
            text = _FRAME.sub("", event.content)[:TEXT_MAX]
            yield NetworkMessage(sent.pop(event.message), event.time_ns, event.peer, event.node, text)


def encode_messages(messages: Iterable[NetworkMessage]) -> bytes:
    """The content of a run's file FILE."""
    return gzip.compress(msgspec.json.encode(list(messages)), 3, mtime=0)


def decode_messages(content: bytes, origin_ns: int, about_ns: int) -> list[NetworkMessage]:
    """The SHOWN_MAX messages nearest to a moment, on the clock of the history, in the order in which they were sent.

    Args:
        content: The stored messages, as gzipped JSON.
        origin_ns: The simulation's clock when the history began.
        about_ns: The moment, on the history's clock.
    """
    messages = msgspec.json.decode(gzip.decompress(content), type=list[NetworkMessage])
    nearest = heapq.nsmallest(SHOWN_MAX, messages, key=lambda message: abs(message.sent_ns - origin_ns - about_ns))
    return [
        message._replace(
            sent_ns=message.sent_ns - origin_ns,
            arrived_ns=None if message.arrived_ns is None else message.arrived_ns - origin_ns,
        )
        for message in sorted(nearest, key=lambda message: message.sent_ns)
    ]


def pack_messages(blobs: Blobs, messages: Sequence[NetworkMessage]) -> None:
    """Pack the messages for the page."""
    names = list(dict.fromkeys(name for message in messages for name in (message.source, message.target)))
    codes = {name: code for code, name in enumerate(names)}
    took = [0 if item.arrived_ns is None else (item.arrived_ns - item.sent_ns) // 1000 + 1 for item in messages]
    blobs.add("message.sent", [message.sent_ns // 1000 for message in messages], by_difference=True)
    blobs.add("message.took", took)  # 0: dropped
    blobs.add("message.source", [codes[message.source] for message in messages])
    blobs.add("message.target", [codes[message.target] for message in messages])
    blobs.add_texts("message.texts", [sanitize(message.text, 2 * TEXT_MAX) for message in messages])
    blobs.add_texts("message.names", [sanitize(name, 60) for name in names])
