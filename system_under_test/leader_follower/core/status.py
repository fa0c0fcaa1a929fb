"""Builds the response to `{"f": "status"}`. These fields need an explanation:

ready       whether this node is the leader, and has committed an entry of its own generation
members     the members according to this node's log
lag_ms      an upper bound on the staleness of its reads; null if unknown
lease_ms    on the leader: the time left on its lease
followers   on the leader: for each follower, `match_index` (see `Progress`), `lag` (how many entries it lacks),
            `lag_ms` (for how long, at most, it has lacked one), and `heard_ms` (how long ago its last message came)
"""

from __future__ import annotations

from typing import Any

from ..configuration import MILLISECOND_NS
from . import lease, rounds
from .state import State


def describe_node(state: State) -> dict[str, Any]:
    """Return the full status as JSON data."""
    lag_ms = None
    if state.fresh_ns >= 0:
        lag_ms = (state.now_ns - state.fresh_ns) // MILLISECOND_NS
    lease_ms = 0
    if lease.holds(state):
        lease_ms = (state.lease_until_ns - state.lease_clock_ns()) // MILLISECOND_NS
    return {
        "role": state.role,
        "generation": state.generation,
        "leader": state.leader,
        "ready": state.is_ready_leader(),
        "applied": state.applied(),
        "commit_index": state.commit_index,
        "durable_index": state.durable_index,
        "last_index": state.log.last_index,
        "snapshot_index": state.snapshot.last_index,
        "disk_full": state.disk_full,
        "rolled_back": state.rolled_back,
        "members": state.members,
        "lag_ms": lag_ms,
        "lease_ms": lease_ms,
        "joining": None if state.joining is None else state.joining.name,
        "followers": {name: _describe_follower(state, name) for name in state.followers},
    }


def _describe_follower(state: State, name: str) -> dict[str, Any]:
    progress = state.followers[name]
    return {
        "match_index": progress.match_index,
        "lag": state.log.last_index - progress.match_index,
        "lag_ms": rounds.lag_ms(state, progress.match_index),
        "heard_ms": (state.now_ns - progress.heard_ns) // MILLISECOND_NS,
        "member": name in state.members,
    }
