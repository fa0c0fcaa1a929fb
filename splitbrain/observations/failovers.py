"""Reads the failovers of a run, and the times in which two nodes claimed to be the leader, from its fault events."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from splitbrain.history.op import CLAIMS, Op
from splitbrain.observations.profile import list_leader_observations, read_shard_leaders


class Failover(NamedTuple):
    """One leader change of one shard.

    Attributes:
        start_index: The event at which `new` was first seen as the leader.
        end_index: The same for the shard's next failover; None if there is none.
    """

    old: str
    new: str
    start_index: int
    end_index: int | None = None


def list_failovers(events: Iterable[Op]) -> list[Failover]:
    """List the leader changes that the harness saw or inferred, in order."""
    failovers: list[Failover] = []
    leaders: dict[int, str] = {}  # by shard
    positions: dict[int, int] = {}  # by shard, that of its latest failover in `failovers`
    for event in list_leader_observations(events):
        if not isinstance(event.value.get("node"), str):
            continue
        for node, shard in (read_shard_leaders(event) or {event.value["node"]: 0}).items():
            old = leaders.get(shard, node)
            leaders[shard] = node
            if old == node:
                continue
            if shard in positions:
                failovers[positions[shard]] = failovers[positions[shard]]._replace(end_index=event.index)
            positions[shard] = len(failovers)
            failovers.append(Failover(old, node, event.index))
    return failovers


def list_stale_claims(events: Iterable[Op], node: str, end_ns: int) -> list[tuple[int, int]]:
    """List the intervals, in nanoseconds, in which a node claimed to be the leader although it had been replaced."""
    intervals = []
    since_ns = None
    for event in events:
        if event.f != CLAIMS or not isinstance(event.value, dict):
            continue
        replaced = event.value.get("replaced")
        is_stale = isinstance(replaced, list) and node in replaced
        if is_stale and since_ns is None:
            since_ns = event.time or 0
        elif not is_stale and since_ns is not None:
            intervals.append((since_ns, event.time or 0))
            since_ns = None
    return intervals if since_ns is None else [*intervals, (since_ns, end_ns)]
