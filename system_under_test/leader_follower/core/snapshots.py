"""Snapshots replace the beginning of the log, on a node's own disk and for followers that fell behind.

- A node takes one every `snapshot_entries` applied entries. It holds the state machine, the sessions and the
  membership. The log in memory is kept back to the previous snapshot, so slightly lagging followers still get entries.
- A follower that needs discarded entries gets the leader's snapshot, one acknowledged chunk at a time. Heartbeats
  resend the current chunk. The complete snapshot replaces log and state atomically, and is acknowledged once durable.
- A snapshot covers only committed entries, so it is normally never rolled back. In unsafe configurations it can be:
  the node then resets to the initial state and copies everything from the leader.

Limits: the state is encoded in one step, between two events, and the node answers nothing meanwhile.
"""

from __future__ import annotations

import json

from . import membership
from .log import Log
from .messages import NOTHING, SaveSnapshot, Snapshot, SnapshotAnswer, SnapshotRequest
from .state import Incoming, MembershipChange, Progress, State
from .store import StateMachine

PART_CHARACTERS = 128 * 1024
"""Characters of state per message. Escaping JSON within JSON may double the size."""


def begin(state: State, snapshot: Snapshot) -> None:
    """Load a snapshot, and replay the membership changes that follow it in the log."""
    state.snapshot = snapshot
    state.commit_index = snapshot.version[1]
    restore(state)
    if state.has_bug("snapshot-wrong-generation"):
        state.store.applied = state.log.base = (state.generation, snapshot.version[1])
    known = MembershipChange(snapshot.members_version, snapshot.members) if snapshot.members else None
    membership.begin(state, snapshot.version[1], known)


def restore(state: State) -> None:
    """Reset the state machine to the latest snapshot."""
    state.store = StateMachine()
    if state.snapshot.state:
        state.store.load(json.loads(state.snapshot.state))


def take_if_due(state: State) -> None:
    """Take a snapshot if enough entries were applied since the last one."""
    interval, (_, previous_index) = state.configuration.snapshot_entries, state.snapshot.version
    if interval == 0 or state.applied()[1] - previous_index < interval:
        return
    members = membership.membership_at(state, state.applied()[1])
    data = state.store.dump()
    if state.has_bug("snapshot-loses-last-entry") and state.log.last_index > state.applied()[1]:
        data["applied"] = [*state.log.entry(state.applied()[1] + 1).version()]
    text = json.dumps(data, separators=(",", ":"))
    state.snapshot = Snapshot(tuple(data["applied"]), members.version, members.members, text)
    state.log.release(previous_index)
    state.effects.append(SaveSnapshot(state.snapshot, False))


def replace_by(state: State, snapshot: Snapshot) -> None:
    """Replace log and state with a snapshot. Nothing counts as durable until it is saved."""
    lost = state.applied()[1] - snapshot.version[1]
    if lost > 0:
        state.rolled_back += lost
        state.note(f"{lost} applied entries after {snapshot.version[1]} are not in the leader's log: taken back")
    state.log = Log(base=snapshot.version)
    begin(state, snapshot)
    state.incoming = None
    state.durable_index = 0
    state.verified_index = snapshot.version[1]
    state.answer_due = True
    state.effects.append(SaveSnapshot(snapshot, True))
    state.note(f"log and state replaced by a snapshot at {snapshot.version}")


def start_over(state: State) -> None:
    """Reset to the initial state, because the leader may lack entries that this node's snapshot covers."""
    replace_by(state, Snapshot(NOTHING, NOTHING, state.configuration.first_members, ""))


def may_roll_back(state: State) -> bool:
    """Whether, in this configuration, a leader may lack what was committed."""
    configuration = state.configuration
    unsafe = configuration.replication == "async" or not configuration.fences
    return unsafe or configuration.fsync != "always" or configuration.bug != ""


def request(state: State, progress: Progress) -> SnapshotRequest:
    """Build the message with the next chunk for a follower."""
    if progress.sending is None:
        progress.sending = state.snapshot
        progress.snapshot_offset = 0
    snapshot = progress.sending
    start = progress.snapshot_offset
    end = start + PART_CHARACTERS
    members = list(snapshot.members)
    last = end >= len(snapshot.state)
    part = snapshot.state[start:end]
    return SnapshotRequest(
        state.generation, *snapshot.version, *snapshot.members_version, members, start, part, last, state.round
    )


def on_part(state: State, source: str, message: SnapshotRequest) -> None:
    """Store a chunk from `source` and ask for the next one. After the last chunk, install the snapshot.

    Args:
        state: This node; changed in place.
        source: The sender's name.
        message: The chunk; it is stored only if its offset is the next one.
    """
    version = (message.at_generation, message.at_index)
    if state.incoming is None or state.incoming.version != version:
        state.incoming = Incoming(version)
    incoming = state.incoming
    if message.offset == incoming.received:
        incoming.parts.append(message.data)
        incoming.received += len(message.data)
        if message.last:
            members_version = (message.members_generation, message.members_index)
            replace_by(state, Snapshot(version, members_version, tuple(message.members), "".join(incoming.parts)))
            return
    state.send(source, SnapshotAnswer(state.generation, message.at_index, incoming.received, message.round))
