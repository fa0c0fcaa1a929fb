"""An optional list of all events of a simulated run, for reading or comparing.

    environment = SimEnvironment(7, record=True)
    ...
    environment.recording().events[0]  # RecordedEvent(time_ns=0, node="n1", kind="task", what="n1-1", peer="", size=0)

| kind      | what                                     | peer                | size  |
|-----------|------------------------------------------|---------------------|-------|
| `task`    | which task or callback ran               |                     |       |
| `timer`   | which timer fired                        |                     |       |
| `send`    | `data`, `open`, `end`, `reset`, `datagram` | where to          | bytes |
| `deliver` | the same                                 | where from          | bytes |
| `drop`    | what was sent and did not leave          | where to            | bytes |
| `disk`    | the call and the path                    |                     | bytes |
| `process` | `started`, `killed`, `paused`, ...       |                     |       |
| `log`     | a line of the node's log                 |                     |       |
| `clock`   | what was done to the wall clock          |                     |       |
| `net`     | what was done to the network             |                     |       |
| `client`  | an event of the history                  |                     |       |

`node` is the host, or `control` for the harness and the clients. A send and its delivery share a `message` number,
which starts at 1. `content` holds the first bytes of delivered data.

Limitations: events beyond EVENTS_MAX are counted but not stored. Recording does not change the run. Its overhead is
about 12%, or 6% for MESSAGES only.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Final, NamedTuple

EVENTS_MAX: Final = 5_000_000
CONTENT_BYTES_MAX: Final = 160
MESSAGES_MAX: Final = 400_000
"""The limit when only messages are recorded, as in every run. It covers a few minutes of a small cluster."""
MESSAGES: Final = frozenset({"send", "deliver", "drop"})


class RecordedEvent(NamedTuple):
    """One row of the table in the module docstring."""

    time_ns: int
    node: str
    kind: str
    what: str
    peer: str
    size: int
    message: int = 0
    content: str = ""


class Recording:
    """A bounded list of events.

    Attributes:
        kinds: The kinds to record; None for all.
        left_out: The number of events beyond the limit.
    """

    def __init__(self, kinds: Container[str] | None = None, limit: int = EVENTS_MAX) -> None:
        self.kinds = kinds
        self.limit = limit
        self._events: list[RecordedEvent] = []
        self.left_out = 0
        self._messages = 0

    @property
    def events(self) -> tuple[RecordedEvent, ...]:
        return tuple(self._events)

    def next_message(self) -> int:
        """A number for a message that is about to be sent."""
        self._messages += 1
        return self._messages

    def add(
        self,
        time_ns: int,
        node: str,
        kind: str,
        what: str,
        peer: str = "",
        size: int = 0,
        message: int = 0,
        content: bytes = b"",
    ) -> None:
        """Record an event at a virtual time, unless its kind is excluded or the list is full."""
        if self.kinds is not None and kind not in self.kinds:
            return
        if len(self._events) < self.limit:
            # Positional, because every run records each of its messages.
            self._events.append(RecordedEvent(time_ns, node, kind, what, peer, size, message, _format_content(content)))
        else:
            self.left_out += 1


def _format_content(content: bytes) -> str:
    """Decode the first bytes, with a dot for each unprintable character."""
    text = content[:CONTENT_BYTES_MAX].decode("latin-1")
    printable = "".join(char if char.isprintable() else "·" for char in text)
    if len(content) > CONTENT_BYTES_MAX:
        return printable + "…"
    return printable
