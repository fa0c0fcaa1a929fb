"""Lists everything that happened in a small run, in order of time and in the sentences of its report.

0.000 s  n1 leads.
0.102 s  A partition isolates n1, the leader, from the other two.
0.120 s  p0 writes 1 to k0, acknowledged by n1.
0.391 s  n2 is elected.
So: ...
"""

from __future__ import annotations

from collections.abc import Iterator

from splitbrain.reports.counterexample.calls import describe_call, read_call
from splitbrain.reports.counterexample.faults import backdate_fault_ends, describe_fault_end, describe_fault_start
from splitbrain.reports.counterexample.sources import CounterexampleSources
from splitbrain.verdicts.result import Result
from splitbrain.verdicts.verdict import Anomaly

_ROLE_CHANGES = {"elected": "is elected", "deposed": "steps down"}


def list_run(result: Result, sources: CounterexampleSources, anomaly: Anomaly | None) -> str:
    """Return a line for each fault, operation and leader change, and last the sentence of `anomaly`."""
    entries = sorted(_list_entries(result, sources), key=lambda entry: entry[0])
    lines = [f"{time_ns / 1e9:8.3f} s  {sentence}\n" for time_ns, sentence in entries]
    if anomaly is not None:
        lines.append(f"So: {anomaly.sentence}\n")
    return "".join(lines)


def _list_entries(result: Result, sources: CounterexampleSources) -> Iterator[tuple[int, str]]:
    """Yield (time in nanoseconds, sentence), in no particular order."""
    earlier = [event for event in sources.events if event.kind == "elected" and event.time_ns < 0]
    for shard, leader in {event.shard: event.node for event in earlier}.items():
        yield 0, f"{leader} leads a shard." if shard else f"{leader} leads."
    for event in sources.events:
        if event.kind in _ROLE_CHANGES and event.time_ns >= 0:
            yield event.time_ns, f"{event.node} {_ROLE_CHANGES[event.kind]}."
    history = sources.history
    if history is None:
        return
    has_shards = any(event.shard for event in sources.events)
    for fault in backdate_fault_ends(result.faults, history.fault_events):
        yield fault.start_ns, describe_fault_start(fault, has_shards=has_shards)
        if fault.stop_ns is not None:
            yield fault.stop_ns, describe_fault_end(fault)
    for row in range(len(history.operations)):
        call = read_call(history.operations, row)
        yield call.start_ns or 0, describe_call(call)
