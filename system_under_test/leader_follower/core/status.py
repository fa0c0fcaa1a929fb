"""Builds the answer to `{"f": "status"}`.

role, generation, leader, ready     who leads, and whether this node does and has committed something itself
members, commit_index, ...          the members according to this node's log, and its log positions
lag_ms                              an upper bound on the staleness of its reads; null if unknown
lease_ms                            as leader: the time left on its lease
followers                           as leader, by node: match_index (up to there its log is known to be equal and
                                    durable), lag (entries that it lacks), lag_ms (how long ago, at most, the log
                                    ended where the follower is), heard_ms (how long ago it was heard), member
"""

from __future__ import annotations

from typing import Any

from ..configuration import MILLISECOND_NS
from . import lease, rounds
from .state import State


def of(state: State) -> dict[str, Any]:
    """Return the full status as JSON data."""
    known = state.fresh_ns >= 0
    held_ns = state.lease_until_ns - state.lease_clock_ns() if lease.holds(state) else 0
    return {
        "role": state.role,
        "generation": state.generation,
        "leader": state.leader,
        "ready": state.is_ready_leader(),
        "applied": state.applied(),
        "commit_index": state.commit_index,
        "durable_index": state.durable_index,
        "last_index": state.log.last_index,
        "snapshot_index": state.snapshot.version[1],
        "disk_full": state.disk_full,
        "rolled_back": state.rolled_back,
        "members": state.members,
        "lag_ms": (state.now_ns - state.fresh_ns) // MILLISECOND_NS if known else None,
        "lease_ms": held_ns // MILLISECOND_NS,
        "transferring_to": None if state.transfer is None else state.transfer.target,
        "joining": None if state.joining is None else state.joining.name,
        "followers": {name: _describe_follower(state, name) for name in state.followers},
    }


def summary(state: State) -> dict[str, Any]:
    """Return the fields of a node that the digest of a simulated run covers."""
    return {
        "role": state.role,
        "generation": state.generation,
        "last_index": state.log.last_index,
        "commit_index": state.commit_index,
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
