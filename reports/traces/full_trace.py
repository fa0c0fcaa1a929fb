"""Renders the full recording of a simulated run as text or for Perfetto: messages, disks, timers, tasks.

As text, one line for each event of a recording (`harness/environments/simulation/recording.py`):

    1.204113 s  n2       deliver  data from n1, 96 bytes  #841  ···\\["n1","append?",1,...

In a Chrome trace, each node is a process with threads for sending, receiving, disk and tasks. A delivered message is a
flow arrow from its send to its arrival.

Format: "Trace Event Format", the Chromium project. Slices of one thread must nest, so each ends before the next begins.

Limits: an event takes no time in a simulation; its slice is drawn a microsecond long, or less where the next is nearer.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from splitbrain.harness.environments.simulation.recording import RecordedEvent

FIRST_PID: Final = 10
THREADS: Final = {"send": 1, "drop": 1, "deliver": 2, "disk": 3, "timer": 4, "task": 4, "process": 5, "log": 5,
                  "clock": 5, "net": 5, "client": 5}  # fmt: skip
NAMES: Final = {1: "sent", 2: "received", 3: "disk", 4: "timers and tasks", 5: "reported"}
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
    pids = {node: pid for pid, node in enumerate(sorted({event.node for event in events}), FIRST_PID)}
    for node, pid in pids.items():
        yield {"ph": "M", "name": "process_name", "pid": pid, "tid": 0, "args": {"name": node}}
        for tid, name in NAMES.items():
            yield {"ph": "M", "name": "thread_name", "pid": pid, "tid": tid, "args": {"name": name}}
    arrived = {event.message for event in events if event.kind == "deliver"}
    for event, length_us in zip(events, _lengths_us(events), strict=True):
        where = {"pid": pids[event.node], "tid": THREADS[event.kind], "ts": event.time_ns / 1000}
        facts = {"bytes": event.size, "message": event.message, "content": event.content}
        slice_args = {name: value for name, value in facts.items() if value}
        yield {**where, "ph": "X", "dur": length_us, "cat": event.kind, "name": _describe(event), "args": slice_args}
        if event.message and event.message in arrived and event.kind in ("send", "deliver"):
            flow = {**where, "cat": "message", "name": "message", "id": event.message}
            yield {**flow, "ph": "s"} if event.kind == "send" else {**flow, "ph": "f", "bp": "e"}


def _describe(event: RecordedEvent) -> str:
    size = f", {event.size} bytes" if event.size else ""
    way = {"send": " to ", "drop": " to ", "deliver": " from "}.get(event.kind, "  ")
    return f"{event.what}{way + event.peer if event.peer else ''}{size}"


def _lengths_us(events: Sequence[RecordedEvent]) -> list[float]:
    """Return each slice's length: SLICE_US, or less if the next slice on its thread starts sooner."""
    lengths: list[float] = [SLICE_US] * len(events)
    later: dict[tuple[str, int], tuple[int, float]] = {}
    for index in range(len(events) - 1, -1, -1):
        event = events[index]
        thread = (event.node, THREADS[event.kind])
        next_ns, length_us = later.get(thread, (event.time_ns + 2000, SLICE_US))
        if next_ns > event.time_ns:
            length_us = min(SLICE_US, (next_ns - event.time_ns) / 1000)
        later[thread] = (event.time_ns, length_us)
        lengths[index] = length_us
    return lengths
