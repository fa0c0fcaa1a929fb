"""Reduces a cluster to an abstract state, so that an exploration can tell whether a run reached anything new.

For each node, the state holds its role, how many generations it is behind, and how many log entries it lacks or has not
committed, in powers of four. It also holds the kinds of the active faults. Node names, values and times are left out.
The state is sampled whenever a node logs a line, and at every 16th disk sync.

This module also finds the circumstances of each fault, as `harness.history.circumstances` defines them.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Mapping, Sequence
from typing import Any, Final

from splitbrain.harness.history.circumstances import (
    ELECTING,
    FOLLOWER,
    LEADER,
    RECOVERING,
    STEADY,
    Circumstance,
    struck,
)
from splitbrain.harness.history.faults import FaultWindow, fault_windows
from splitbrain.harness.history.op import Op
from splitbrain.harness.interfaces.protocols import Cluster, ObservesNodes
from splitbrain.harness.runs.observer import Observer

SYNCS_PER_SNAPSHOT: Final = 16
SNAPSHOTS_MAX: Final = 4000

Snapshot = tuple[int, dict[str, Mapping[str, Any]]]
"""A virtual time in nanoseconds, and the state that each node exposed then."""


class Sampler(Observer):
    """Takes snapshots of a cluster's nodes while they run."""

    def __init__(self) -> None:
        self.snapshots: list[Snapshot] = []
        self._syncs = 0

    def on_cluster(self, cluster: Cluster) -> None:
        if not isinstance(cluster, ObservesNodes):
            return
        observe = cluster.observe
        nodes = cluster.nodes

        def on_node_event(_node: str, event: str, _text: str) -> None:
            if event == "sync":
                self._syncs += 1
            is_due = event == "log" or (event == "sync" and self._syncs % SYNCS_PER_SNAPSHOT == 0)
            if is_due and len(self.snapshots) < SNAPSHOTS_MAX:
                self.snapshots.append((now_ns(), {node: dict(observe(node)) for node in nodes}))

        cluster.listen(on_node_event)


def now_ns() -> int:
    """Virtual time of the simulation that runs now."""
    return round(asyncio.get_running_loop().time() * 1e9)


def abstract_states(snapshots: Sequence[Snapshot], events: Sequence[Op], started_ns: int) -> frozenset[str]:
    """Return the distinct abstract states of a run, each as 12 hexadecimal digits.

    Args:
        snapshots: What the `Sampler` collected.
        events: The history, which says when faults were active.
        started_ns: The virtual time at which the history began.
    """
    windows = fault_windows(events)
    return frozenset(_hash_state(states, _active_faults(windows, at_ns - started_ns)) for at_ns, states in snapshots)


def circumstances(
    snapshots: Sequence[Snapshot], events: Sequence[Op], started_ns: int, recovering_ns: int
) -> frozenset[Circumstance]:
    """Return (kind, role of the target, phase) for each fault: from the history, or else from the snapshots.

    Args:
        snapshots: What the `Sampler` collected.
        events: The history.
        started_ns: The virtual time at which the history began.
        recovering_ns: How long the cluster counts as recovering after a fault is lifted.
    """
    windows = fault_windows(events)
    covered = set(struck(windows))
    for window in (each for each in windows if not each.phase):
        before = [states for at_ns, states in snapshots if at_ns - started_ns <= window.start_ns]
        states = before[-1] if before else {}
        just_lifted = any(
            other.stop_ns is not None and 0 <= window.start_ns - other.stop_ns < recovering_ns for other in windows
        )
        has_leader = any(state.get("role") == "leader" for state in states.values())
        phase = RECOVERING if just_lifted else STEADY if has_leader else ELECTING
        roles = {states.get(node, {}).get("role", "down") for node in window.nodes}
        covered |= {(window.kind, LEADER if role == LEADER else FOLLOWER, phase) for role in roles}
    return frozenset(covered)


def _active_faults(windows: Sequence[FaultWindow], at_ns: int) -> tuple[str, ...]:
    return tuple(
        sorted(
            f"{window.kind}/{len(window.nodes)}"
            for window in windows
            if window.start_ns <= at_ns and (window.stop_ns is None or at_ns <= window.stop_ns)
        )
    )


def _hash_state(states: Mapping[str, Mapping[str, Any]], active_faults: tuple[str, ...]) -> str:
    generations = [state["generation"] for state in states.values() if "generation" in state]
    ends = [state["last_index"] for state in states.values() if "last_index" in state]
    newest, longest = max(generations, default=0), max(ends, default=0)
    nodes = sorted(
        (
            str(state.get("role", "down")),
            min(newest - state.get("generation", newest), 3),
            _bucket(longest - state.get("last_index", longest)),
            _bucket(state.get("last_index", 0) - state.get("commit_index", 0)),
        )
        for state in states.values()
    )
    return hashlib.sha256(repr((nodes, active_faults)).encode()).hexdigest()[:12]


def _bucket(count: int) -> int:
    """Group counts by powers of four: 0 → 0, 1 to 3 → 1, 4 to 15 → 2, and so on."""
    return (max(0, count).bit_length() + 1) // 2
