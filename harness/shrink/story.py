"""Describes a small run in plain words: its faults and operations in order of time, and then the anomaly.

    0.000 s  n1 leads
    0.102 s  the network is cut: n1 | n2 n3 (partition-1)
    0.120 s  client 0 asks: write 1 to k0 at n1              → done, says n1 after 3 ms
    0.391 s  n2 is elected
    ...
    So: ...

Limits: every event is listed, so this suits runs with a few dozen events.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from splitbrain.harness.history.faults import fault_windows
from splitbrain.harness.history.op import NEMESIS, Op
from splitbrain.harness.history.verdict import Anomaly

Line = tuple[int, str]
"""Nanoseconds since the run's start, and what happened then."""

FAULT_STARTS: Final = {
    "partition": "the network is cut",
    "kill": "is killed",
    "pause": "stands still",
    "power": "loses power",
    "clock": "gets a wrong clock",
}
FAULT_ENDS: Final = {"partition": "the network is whole again", "kill": "starts again", "power": "starts again"}
OUTCOMES: Final = {"ok": "done", "fail": "not done", "info": "unknown"}


def tell(
    events: Sequence[Op],
    anomaly: Anomaly | None,
    logs: Mapping[str, Sequence[str]],
    patterns: Mapping[str, str],
    started_ns: int,
    *,
    everything: bool = False,
) -> str:
    """Format the story of a run.

    Args:
        events: The history.
        anomaly: What the story is meant to explain; None for the whole run.
        logs: Each node's log lines, which begin with a time in seconds.
        patterns: A regular expression for each event that logs can show, such as "elected".
        started_ns: The nodes' clock when the history began.
        everything: Whether to include every log line, also from before the history began.
    """
    logged = list(_all_log_lines(logs, started_ns)) if everything else list(_node_events(logs, patterns, started_ns))
    lines = sorted([*_describe_faults(events), *_describe_operations(events), *logged])
    leader = "" if everything else _leader_before(logs, patterns, started_ns)
    story = [f"{0:8.3f} s  {leader} leads"] if leader else []
    story += [f"{time_ns / 1e9:8.3f} s  {text}" for time_ns, text in lines if time_ns >= 0 or everything]
    if anomaly is not None:
        story.append(f"So: {anomaly.sentence}")
    return "\n".join(story) + "\n"


def _describe_faults(events: Sequence[Op]) -> Iterator[Line]:
    for window in fault_windows(events):
        nodes = " ".join(window.nodes)
        cut = window.kind == "partition"
        what = FAULT_STARTS.get(window.kind, f"suffers {window.kind}")
        yield window.start_ns, f"{what if cut else f'{nodes} {what}'}: {window.detail} ({window.id})"
        if window.stop_ns is not None:
            undone = FAULT_ENDS.get(window.kind, "goes on as before")
            yield window.stop_ns, f"{undone if cut else f'{nodes} {undone}'} ({window.id})"


def _describe_operations(events: Sequence[Op]) -> Iterator[Line]:
    """Yield a line for each operation, with its outcome, at the time of its call."""
    pending: dict[int | str, Op] = {}
    for op in events:
        if op.process == NEMESIS:
            continue
        if op.type == "invoke":
            pending[op.process] = op
            continue
        call = pending.pop(op.process)
        yield call.time or 0, f"client {call.process} asks: {_describe_call(call):<32} → {_describe_outcome(call, op)}"
    for call in pending.values():
        yield call.time or 0, f"client {call.process} asks: {_describe_call(call):<32} → no answer"


def _describe_call(op: Op) -> str:
    at = f" at {op.node}" if op.node else ""
    match op.f:
        case "write":
            return f"write {op.value} to {op.key}{at}"
        case "read":
            return f"read {op.key}{at}"
        case "cas" if isinstance(op.value, list | tuple) and len(op.value) >= 2:
            return f"change {op.key} from {op.value[0]} to {op.value[1]}{at}"
    value = "" if op.value is None else f" {op.value}"
    return f"{op.f} {op.key}{value}{at}"


def _describe_outcome(call: Op, op: Op) -> str:
    took_ms = ((op.time or 0) - (call.time or 0)) / 1e6
    source = f", says {op.node}" if op.node else ""
    value = f" {op.value}" if op.type == "ok" and (op.f == "read" or op.value != call.value) else ""
    return f"{OUTCOMES[op.type]}{value}{source}{f' ({op.error})' if op.error else ''} after {took_ms:.0f} ms"


def _node_events(logs: Mapping[str, Sequence[str]], patterns: Mapping[str, str], started_ns: int) -> Iterator[Line]:
    for node, time_ns, event in _parse_logs(logs, patterns):
        if event in ("elected", "deposed"):
            yield time_ns - started_ns, f"{node} is {event}"


def _all_log_lines(logs: Mapping[str, Sequence[str]], started_ns: int) -> Iterator[Line]:
    for node, time_ns, text in _parse_logs(logs, {}):
        yield time_ns - started_ns, f"{node}: {text}"


def _leader_before(logs: Mapping[str, Sequence[str]], patterns: Mapping[str, str], started_ns: int) -> str:
    before = [
        (time_ns, node)
        for node, time_ns, event in _parse_logs(logs, patterns)
        if event == "elected" and time_ns < started_ns
    ]
    return max(before, default=(0, ""))[1]


def _parse_logs(logs: Mapping[str, Iterable[str]], patterns: Mapping[str, str]) -> Iterator[tuple[str, int, str]]:
    compiled = {event: re.compile(pattern) for event, pattern in patterns.items()}
    for node, lines in logs.items():
        for line in lines:
            stamp, _, text = line.partition(" ")
            if not compiled:
                yield node, _parse_time_ns(stamp), text
            for event, pattern in compiled.items():
                if pattern.search(text):
                    yield node, _parse_time_ns(stamp), event


def _parse_time_ns(stamp: str) -> int:
    try:
        return round(float(stamp) * 1e9)
    except ValueError:
        return 0
