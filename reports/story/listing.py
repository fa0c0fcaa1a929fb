"""Lists everything that happened in a small run, in order of time and in the sentences of its report.

0.000 s  n1 leads.
0.102 s  The network cuts n1, the leader, off from the other two.
0.120 s  p0 writes 1 to k0. n1 says "done".
0.391 s  n2 is elected.
So: ...
"""

from __future__ import annotations

from splitbrain.harness.history.result import Result
from splitbrain.harness.history.verdict import Anomaly
from splitbrain.reports.story.build import StorySources
from splitbrain.reports.story.calls import describe_call, read_call
from splitbrain.reports.story.faults import backdate_fault_ends, describe_fault_end, describe_fault_start

_ROLE_CHANGES = {"elected": "is elected", "deposed": "steps down"}


def list_run(result: Result, known: StorySources, anomaly: Anomaly | None) -> str:
    """Return a line for each fault, operation and change of leader, and last the sentence of `anomaly`."""
    lines: list[tuple[int, str]] = []
    earlier_leaders = [event.node for event in known.events if event.kind == "elected" and event.time_ns < 0]
    if earlier_leaders:
        lines.append((0, f"{earlier_leaders[-1]} leads."))
    for event in known.events:
        if event.kind in _ROLE_CHANGES and event.time_ns >= 0:
            lines.append((event.time_ns, f"{event.node} {_ROLE_CHANGES[event.kind]}."))
    if known.history is not None:
        for fault in backdate_fault_ends(result.faults, known.history.fault_events):
            lines.append((fault.start_ns, describe_fault_start(fault, known.fault_summaries.get(fault.kind, ""))))
            if fault.stop_ns is not None:
                lines.append((fault.stop_ns, describe_fault_end(fault)))
        for row in range(len(known.history.operations)):
            call = read_call(known.history.operations, row)
            lines.append((call.start_ns or 0, describe_call(call)))
    lines.sort(key=lambda line: line[0])
    text = "".join(f"{time_ns / 1e9:8.3f} s  {what}\n" for time_ns, what in lines)
    return text if anomaly is None else f"{text}So: {anomaly.sentence}\n"
