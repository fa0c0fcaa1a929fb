"""Membership changes: one node is added or removed at a time, through the log (see `membership.py`).

    {"id": 1, "f": "add-node", "key": "n4"}        ok once the entry is committed; the value is the node

Three rules apply:

- A change is rejected while another one is uncommitted. Two concurrent changes could leave two majorities without a
  common node (Raft thesis, 4.1).
- A change is rejected until the leader has committed an entry of its own generation. Before that, another node may hold
  an uncommitted change of an earlier leader, and win an election with it (Ongaro, raft-dev mailing list, 2015).
- A new node first catches up as a follower that does not count towards a majority. Otherwise commits could have to wait
  until it has copied the whole log (Raft thesis, 4.2.1).

The leader may remove itself. It keeps leading, without counting itself, until the removal is committed.
The last member cannot be removed.
"""

from __future__ import annotations

from . import replication, responses
from .messages import Reference, Request
from .state import Joining, Progress, State, WaitingWrite

CAUGHT_UP_ENTRIES = 64
"""A joining node that lacks at most this many entries counts as up to date."""


def on_change(state: State, request: Request) -> None:
    """Begin to add or remove a node, or reject it."""
    rejection = _find_rejection(state, request)
    if rejection is not None:
        responses.reject(state, request.reference, rejection)
    elif request.f == "remove-node":
        _append_change(state, "remove-node", request.key, request.reference)
    else:
        deadline_ns = state.now_ns + state.configuration.wait_ns
        state.joining = Joining(name=request.key, deadline_ns=deadline_ns, reference=request.reference)
        state.followers[request.key] = Progress(state.log.last_index + 1, heard_ns=state.now_ns)
        state.note(f"bringing {request.key} up to date")
        replication.broadcast(state)


def on_progress(state: State) -> None:
    """Add the joining node once it is up to date."""
    joining = state.joining
    if joining is None or state.role != "leader":
        return
    progress = state.followers[joining.name]
    if not progress.probing and state.log.last_index - progress.match_index <= CAUGHT_UP_ENTRIES:
        state.joining = None
        _append_change(state, "add-node", joining.name, joining.reference)


def expire(state: State) -> None:
    """Give up on a joining node that has not caught up in time."""
    if state.joining is not None and state.now_ns >= state.joining.deadline_ns:
        joining = state.joining
        state.joining = None
        del state.followers[joining.name]
        responses.reject(state, joining.reference, "not-caught-up")


def _find_rejection(state: State, request: Request) -> str | None:
    """Return the error code for rejecting the change; None if it is allowed."""
    name = request.key
    if state.role != "leader":
        return "not-leader"
    if state.disk_full:
        return "disk-full"
    if not state.is_ready_leader():
        return "not-ready"
    if state.joining is not None or (state.is_changing() and not state.has_bug("changes-overlap")):
        return "change-in-progress"
    if request.f == "add-node":
        if name not in state.configuration.nodes:
            return f"no-address: {name}"
        if name in state.members:
            return f"member-already: {name}"
        return None
    if name not in state.members:
        return f"no-member: {name}"
    if len(state.members) == 1:
        return "last-member"
    return None


def _append_change(state: State, f: str, name: str, reference: Reference) -> None:
    entry = replication.append_as_leader(state, [f, name])
    deadline_ns = state.now_ns + state.configuration.wait_ns
    state.writes[entry.index] = WaitingWrite(deadline_ns, entry.generation, reference)
