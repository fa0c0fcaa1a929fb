"""Renders the full recording of a simulated run as text or for Perfetto: messages, disks, timers, tasks.

As text, one line for each event of a recording (`splitbrain/interfaces/recording.py`):

    1.204113 s  n2       deliver  data from n1, 96 bytes  #841  ···\\["n1","append?",1,...

In a Chrome trace, each node is a process with threads for sending, receiving, disk and tasks. A delivered message is a
flow arrow from its send to its arrival.

Format: "Trace Event Format", the Chromium project. Slices of one thread must nest, so each ends before the next begins.
The field "ph" is the type of an event: "M" names a process or a thread, "X" is a slice, and "s" and "f" start and
finish a flow arrow.

Limitations: an event takes no time in a simulation; its slice is drawn a microsecond long, or less where the next is
nearer.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from splitbrain.interfaces.recording import RecordedEvent

FIRST_PID: Final = 10
SENT, RECEIVED, DISK, TASKS, REPORTED = range(1, 6)
THREAD_NAMES: Final = {
    SENT: "sent",
    RECEIVED: "received",
    DISK: "disk",
    TASKS: "timers and tasks",
    REPORTED: "reported",
}
THREADS: Final = {
    "send": SENT,
    "drop": SENT,
    "deliver": RECEIVED,
    "disk": DISK,
    "timer": TASKS,
    "task": TASKS,
    "process": REPORTED,
    "log": REPORTED,
    "clock": REPORTED,
    "net": REPORTED,
    "client": REPORTED,
}
"""The id of the thread on which each event type is drawn."""
_BEFORE_PEER: Final = {"send": " to ", "drop": " to ", "deliver": " from "}
SLICE_US: Final = 1.0


def format_events(events: Sequence[RecordedEvent], left_out: int = 0) -> Iterator[str]:
    """Yield a line for each event, and a last one if events were left out."""
    for event in events:
        number = f"  #{event.message}" if event.message else ""
        content = f"  {event.content}" if event.content else ""
        yield f"{event.time_ns / 1e9:.6f} s  {event.node:<8} {event.kind:<8} {_describe(event)}{number}{content}"
    if left_out:
        yield f"{left_out} more events were left out."


def list_chrome_events(events: Sequence[RecordedEvent]) -> Iterator[dict[str, Any]]:
    """Yield Chrome trace events, timed in microseconds on the loop's clock."""
    nodes = sorted({event.node for event in events})
    pids = {node: pid for pid, node in enumerate(nodes, FIRST_PID)}
    for node, pid in pids.items():
        yield {"ph": "M", "name": "process_name", "pid": pid, "tid": 0, "args": {"name": node}}
        for tid, name in THREAD_NAMES.items():
            yield {"ph": "M", "name": "thread_name", "pid": pid, "tid": tid, "args": {"name": name}}

    delivered = {event.message for event in events if event.kind == "deliver" and event.message}
    for event, length_us in zip(events, _measure_slices_us(events), strict=True):
        where = {"pid": pids[event.node], "tid": THREADS[event.kind], "ts": event.time_ns / 1000}
        facts = {"bytes": event.size, "message": event.message, "content": event.content}
        slice_args = {name: value for name, value in facts.items() if value}
        yield {**where, "ph": "X", "dur": length_us, "cat": event.kind, "name": _describe(event), "args": slice_args}
        if event.message in delivered:
            flow = {**where, "cat": "message", "name": "message", "id": event.message}
            if event.kind == "send":
                yield {**flow, "ph": "s"}
            elif event.kind == "deliver":
                yield {**flow, "ph": "f", "bp": "e"}  # "bp" binds the arrow to the enclosing slice, not the next


def _describe(event: RecordedEvent) -> str:
    text = event.what
    if event.peer:
        text += _BEFORE_PEER.get(event.kind, "  ") + event.peer
    if event.size:
        text += f", {event.size} bytes"
    return text


def _measure_slices_us(events: Sequence[RecordedEvent]) -> list[float]:
    """Return each slice's length: SLICE_US, or less if the next slice on its thread starts sooner.

    Slices that start at the same time get the same length, so that they nest.
    """
    lengths_us = []
    next_slices: dict[tuple[str, int], tuple[int, float]] = {}  # (start in ns, length in µs) by node and thread
    for event in reversed(events):
        thread = (event.node, THREADS[event.kind])
        length_us = SLICE_US
        if thread in next_slices:
            next_ns, length_us = next_slices[thread]
            if next_ns > event.time_ns:
                length_us = min(SLICE_US, (next_ns - event.time_ns) / 1000)
        next_slices[thread] = (event.time_ns, length_us)
        lengths_us.append(length_us)
    return lengths_us[::-1]
