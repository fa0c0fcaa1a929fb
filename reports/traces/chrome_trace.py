"""Renders a run as a Chrome trace, for Perfetto (ui.perfetto.dev) and chrome://tracing.

Each client, each node and the faults are tracks. Operations and faults are asynchronous slices, because ordinary slices
must nest. Log lines are instant events. With a full recording, each node also becomes a process with its messages, disk
calls, timers and tasks (`full_trace.py`). Times are microseconds on the nodes' clock.

Format: "Trace Event Format", the Chromium project. The field "ph" is the type of an event: "M" names a process or a
thread, "b" and "e" begin and end an asynchronous slice, and "i" is an instant.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.faults import fault_windows
from splitbrain.reports.traces import full_trace

if TYPE_CHECKING:
    from splitbrain.interfaces.recording import RecordedEvent

CLIENTS: Final = 1
NODES: Final = 2
FAULTS: Final = 3
"""The process ids of the three groups of tracks."""


def build_chrome_trace(
    events: Sequence[Op],
    logs: Mapping[str, Sequence[str]],
    started_ns: int,
    recording: Sequence[RecordedEvent] = (),
) -> dict[str, Any]:
    """Return the trace as JSON data.

    Args:
        events: The history.
        logs: Each node's log lines, which begin with the time in seconds.
        started_ns: The nodes' clock when the history began.
        recording: The full recording, if there is one.
    """
    entries: list[dict[str, Any]] = []
    for pid, name in ((CLIENTS, "clients"), (NODES, "nodes"), (FAULTS, "faults")):
        entries.append({"ph": "M", "name": "process_name", "pid": pid, "tid": 0, "args": {"name": name}})
    entries += _list_operation_slices(events, started_ns)
    entries += _list_fault_slices(events, started_ns)
    entries += _list_log_instants(logs)
    entries += full_trace.list_chrome_events(recording)
    return {"traceEvents": entries}


def _list_operation_slices(events: Sequence[Op], started_ns: int) -> Iterator[dict[str, Any]]:
    invocations: dict[int | str, Op] = {}  # the open one of each process
    for op in events:
        if op.process == NEMESIS:
            continue
        if op.type == "invoke":
            invocation = invocations[op.process] = op
            phase = "b"
        else:
            invocation = invocations.pop(op.process)
            phase = "e"
        key = "" if invocation.key is None else invocation.key
        yield {
            "ph": phase,
            "cat": "operation",
            "id": invocation.index,
            "name": f"{invocation.f} {key}".strip(),
            "pid": CLIENTS,
            "tid": op.process,
            "ts": ((op.time or 0) + started_ns) / 1000,
            "args": {"type": op.type, "value": op.value, "node": op.node, "error": op.error},
        }


def _list_fault_slices(events: Sequence[Op], started_ns: int) -> Iterator[dict[str, Any]]:
    if not events:
        return
    end_ns = events[-1].time or 0
    for number, window in enumerate(fault_windows(events)):
        facts = {"cat": "fault", "id": number, "name": f"{window.id}: {window.detail}", "pid": FAULTS, "tid": number}
        stop_ns = end_ns if window.stop_ns is None else window.stop_ns
        evidence = {"evidence": list(window.evidence)}
        yield {**facts, "ph": "b", "ts": (window.start_ns + started_ns) / 1000, "args": evidence}
        yield {**facts, "ph": "e", "ts": (stop_ns + started_ns) / 1000}


def _list_log_instants(logs: Mapping[str, Sequence[str]]) -> Iterator[dict[str, Any]]:
    for number, (node, lines) in enumerate(logs.items()):
        yield {"ph": "M", "name": "thread_name", "pid": NODES, "tid": number, "args": {"name": node}}
        for line in lines:
            stamp, _, text = line.partition(" ")
            try:
                at_ns = round(float(stamp) * 1e9)
            except ValueError:
                continue
            yield {"ph": "i", "s": "t", "name": text, "pid": NODES, "tid": number, "ts": at_ns / 1000}
