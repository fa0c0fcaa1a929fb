"""Autopilot: the leader removes silent members and adds them again when they return (`--autopilot-ms`).

It makes one change at a time (`changes.py`). It first removes the member that has been silent longest, if that is more
than `autopilot_ms`. If none is silent, it invites a node that is not a member. So a cluster of five that loses two
nodes in turn continues as three, and can lose one more.

Safety rests on `changes.py` alone. An isolated leader may try to remove all other members, but it cannot commit the
first removal, which blocks the rest.

Limitations: the cluster can shrink to a single node, where a cautious operator would stop at three.
"""

from __future__ import annotations

from . import changes
from .messages import NO_CLIENT, Request
from .state import NEVER_NS, State


def begin(state: State) -> None:
    """Schedule a new leader's first check, leaving every member time to respond."""
    period_ns = state.configuration.autopilot_ns
    state.autopilot_due_ns = state.now_ns + period_ns if period_ns else NEVER_NS


def tick(state: State) -> None:
    """Remove a silent member or invite a node, if a check is due."""
    if state.role != "leader" or state.now_ns < state.autopilot_due_ns:
        return
    period_ns = state.configuration.autopilot_ns
    state.autopilot_due_ns = state.now_ns + period_ns // 2
    # `on_change` rejects a change while another is under way, so normally only the first of these takes effect.
    for name in _find_silent_members(state, period_ns):
        changes.on_change(state, Request(reference=NO_CLIENT, f="remove-node", key=name))
    non_members = [node for node in state.configuration.nodes if node not in state.members]
    if non_members:
        # Choose at random, so that a dead node cannot keep another one out forever.
        invited = non_members[int(state.random.random() * len(non_members))]
        changes.on_change(state, Request(reference=NO_CLIENT, f="add-node", key=invited))


def _find_silent_members(state: State, period_ns: int) -> list[str]:
    """Return the members that have been silent for more than `period_ns`, longest first."""
    heard_ns = {name: state.followers[name].heard_ns for name in state.other_members()}
    silent = [name for name in heard_ns if state.now_ns - heard_ns[name] > period_ns]
    return sorted(silent, key=lambda name: (heard_ns[name], name))
