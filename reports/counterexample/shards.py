"""Corrects the times at which the leaders of a sharded system changed.

The harness notices a new leader only when it polls, but the history says when that node first responded. This shows
nothing if followers pass requests on. That is noticed before the first fault, when followers appear to serve requests.
"""

from __future__ import annotations

from bisect import bisect_right, insort
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from splitbrain.history import History
from splitbrain.history.op import NEMESIS, Op
from splitbrain.observations.faults import fault_windows
from splitbrain.reports.counterexample.sources import LogEvent

BEFORE_RESPONSE_NS: Final = 1_000_000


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
