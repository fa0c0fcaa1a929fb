"""Snapshots replace the beginning of the log, on disk and for followers that fell behind (Raft paper, 7).

- A node takes one every `snapshot_entries` applied entries. It holds the state machine, the sessions and the
  membership. The log in memory is kept back to the previous snapshot, so slightly lagging followers still get entries.
- A follower that needs discarded entries gets the leader's snapshot, one acknowledged chunk at a time. Heartbeats
  resend the current chunk. The complete snapshot replaces log and state atomically, and is acknowledged once durable.
- A snapshot covers only committed entries, so it is normally never rolled back. In unsafe configurations it can be:
  the node then resets to the initial state and copies everything from the leader.

Limitations: the state is encoded in one step, between two events, and the node does not respond meanwhile.
"""

from __future__ import annotations

import json

from . import membership
from .log import Log
from .messages import NO_VERSION, SaveSnapshot, Snapshot, SnapshotRequest, SnapshotResponse
from .state import IncomingSnapshot, MembershipChange, Progress, State
from .store import StateMachine

CHUNK_CHARACTERS = 128 * 1024
"""Characters of state per message. Escaping JSON within JSON may double the size."""


def load(state: State, snapshot: Snapshot) -> None:
    """Load a snapshot, and replay the membership changes that follow it in the log."""
    state.snapshot = snapshot
    state.commit_index = snapshot.last_index
    restore(state)
    if state.has_bug("snapshot-wrong-generation"):
        state.store.applied = state.log.base = (state.generation, snapshot.last_index)
    known = None
    if snapshot.members:
        known = MembershipChange(snapshot.members_version, snapshot.members)
    membership.rebuild(state, snapshot.last_index, known)


def restore(state: State) -> None:
    """Reset the state machine to the latest snapshot."""
    state.store = StateMachine()
    if state.snapshot.state:
        state.store.load(json.loads(state.snapshot.state))


def take_if_due(state: State) -> None:
    """Take a snapshot if enough entries were applied since the last one."""
    interval = state.configuration.snapshot_entries
    previous_index = state.snapshot.last_index
    if interval == 0 or state.applied_index - previous_index < interval:
        return
    last_change = membership.membership_at(state, state.applied_index)
    data = state.store.dump()
    if state.has_bug("snapshot-loses-last-entry") and state.log.last_index > state.applied_index:
        data["applied"] = list(state.log.entry(state.applied_index + 1).version())
    state.snapshot = Snapshot(
        version=tuple(data["applied"]),
        members_version=last_change.version,
        members=last_change.members,
        state=json.dumps(data, separators=(",", ":")),
    )
    state.log.discard_up_to(previous_index)
    state.effects.append(SaveSnapshot(state.snapshot, replaces=False))


def install(state: State, snapshot: Snapshot) -> None:
    """Replace log and state with a snapshot. Nothing counts as durable until it is saved."""
    lost = state.applied_index - snapshot.last_index
    if lost > 0:
        state.rolled_back += lost
        state.note(f"{lost} applied entries after {snapshot.last_index} are not in the leader's log: taken back")
    state.log = Log(base=snapshot.version)
    load(state, snapshot)
    state.incoming = None
    state.durable_index = 0
    state.verified_index = snapshot.last_index
    state.response_due = True
    state.effects.append(SaveSnapshot(snapshot, replaces=True))
    state.note(f"log and state replaced by a snapshot at {snapshot.version}")


def start_over(state: State) -> None:
    """Reset to the initial state, because the leader may lack entries that this node's snapshot covers."""
    initial = Snapshot(
        version=NO_VERSION, members_version=NO_VERSION, members=state.configuration.first_members, state=""
    )
    install(state, initial)


def may_roll_back(state: State) -> bool:
    """Whether, in this configuration, a leader may lack what was committed."""
    configuration = state.configuration
    return (
        configuration.replication == "async"
        or not configuration.fences
        or configuration.fsync != "always"
        or configuration.bug != ""
    )


def build_chunk(state: State, progress: Progress) -> SnapshotRequest:
    """Build the message with the next chunk for a follower."""
    if progress.sending is None:
        progress.sending = state.snapshot
        progress.snapshot_offset = 0
    snapshot = progress.sending
    start = progress.snapshot_offset
    end = start + CHUNK_CHARACTERS
    at_generation, at_index = snapshot.version
    members_generation, members_index = snapshot.members_version
    return SnapshotRequest(
        generation=state.generation,
        at_generation=at_generation,
        at_index=at_index,
        members_generation=members_generation,
        members_index=members_index,
        members=list(snapshot.members),
        offset=start,
        data=snapshot.state[start:end],
        last=end >= len(snapshot.state),
        round=state.round,
    )


def on_chunk(state: State, source: str, message: SnapshotRequest) -> None:
    """Store a chunk from `source` and ask for the next one. After the last chunk, install the snapshot."""
    version = (message.at_generation, message.at_index)
    if state.incoming is None or state.incoming.version != version:
        state.incoming = IncomingSnapshot(version)
    incoming = state.incoming
    if message.offset == incoming.received:  # any other chunk is a duplicate, or follows one that was lost
        incoming.chunks.append(message.data)
        incoming.received += len(message.data)
        if message.last:
            snapshot = Snapshot(
                version=version,
                members_version=(message.members_generation, message.members_index),
                members=tuple(message.members),
                state="".join(incoming.chunks),
            )
            install(state, snapshot)
            return
    response = SnapshotResponse(
        state.generation, at_index=message.at_index, received=incoming.received, round=message.round
    )
    state.send(source, response)
