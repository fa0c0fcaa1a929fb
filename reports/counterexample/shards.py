"""Determines which shard served an operation, in a sharded system.

A history does not say which shard holds a key. But it says which node responded, and which shard that node led. This
shows nothing if followers pass requests on, or if the client does not say which node responded. Both are noticed before
the first fault, when followers appear to serve requests.
"""

from __future__ import annotations

from bisect import bisect_right, insort
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from splitbrain.history import History
from splitbrain.history.faults import fault_windows
from splitbrain.history.functions import may_write
from splitbrain.history.op import NEMESIS, Op
from splitbrain.reports.counterexample.examples import AnomalyExample
from splitbrain.reports.counterexample.relations import response_ns
from splitbrain.reports.counterexample.sources import LogEvent

BEFORE_RESPONSE_NS: Final = 1_000_000


def select_shards(events: Sequence[LogEvent], example: AnomalyExample, history: History) -> Sequence[LogEvent]:
    """Keep only the events of shards that served the example. If those are unknown, drop all shard events."""
    elections = _list_elections(events)
    if not elections or example.fault:
        return events
    shards = set()
    if not any(map(may_write, _find_follower_responses(elections, history))):
        for call in example.calls:
            own = [election for election in elections if election.node == call.node and call.status == "ok"]
            earlier = [election for election in own if election.time_ns <= response_ns(call)]
            shards |= {election.shard for election in earlier[-1:] or own[:1]}
    return [event for event in events if not event.shard or event.shard in shards]


def backdate_takeovers(events: Sequence[LogEvent], history: History) -> list[LogEvent]:
    """Move each election of a shard to the winner's first response, if that came before the harness noticed it."""
    elections = _list_elections(events)
    if not elections or any(_find_follower_responses(elections, history)):
        return list(events)
    faults = fault_windows(history.fault_events)
    responses_ns: dict[str | None, list[int]] = defaultdict(list)  # by node, in order
    for op in history.events:
        if op.type == "ok" and op.process != NEMESIS:
            insort(responses_ns[op.node], op.time or 0)
    moved = {}
    predecessors: dict[int, LogEvent] = {}  # by shard
    for election in elections:
        predecessor = predecessors.get(election.shard)
        predecessors[election.shard] = election
        if predecessor is None:
            continue
        hits_ns = [fault.start_ns for fault in faults if predecessor.node in fault.nodes]
        hits_ns = [hit_ns for hit_ns in hits_ns if predecessor.time_ns < hit_ns < election.time_ns]
        if not hits_ns:
            continue
        own_ns = responses_ns[election.node]
        first = bisect_right(own_ns, hits_ns[-1])
        if first < len(own_ns) and own_ns[first] <= election.time_ns:
            moved[election] = replace(election, time_ns=own_ns[first] - BEFORE_RESPONSE_NS)
    return sorted((moved.get(event, event) for event in events), key=lambda event: event.time_ns)


def _list_elections(events: Sequence[LogEvent]) -> list[LogEvent]:
    return [event for event in events if event.shard and event.kind == "elected"]


def _find_follower_responses(elections: Sequence[LogEvent], history: History) -> Iterator[Op]:
    """Yield the successes before the first fault whose node did not lead."""
    for op in history.events:
        if op.starts:
            return
        leaders = {election.node for election in elections if election.time_ns <= (op.time or 0)}
        if op.type == "ok" and op.node and op.node not in leaders:
            yield op
