"""Replication: the leader sends its log to the followers, commits what enough of them have stored, and applies it.

    leader                                         follower
    appends a client's command to its log
    AppendRequest(previous entry, entries)  ──▶    has the previous entry? Then appends the entries, and syncs.
                                            ◀──    AppendResponse(matched up to this index)
    commits, applies, responds to the client
    AppendRequest(…, commit_index)          ──▶    applies up to the commit index

The rules are Raft's (Raft paper, 5.3). A leader only ever appends to its own log. A follower accepts entries only if it
has the entry before them, so by induction its log equals the leader's up to the last entry that it accepted. Where the
two logs disagree, the leader's wins.

This store adds:

- Pipelining. The leader sends without waiting for responses (Raft thesis, 10.2.2). If a follower reports a gap, the
  leader probes for their last common entry, one message at a time. Heartbeats run the same consistency check, so a lost
  message costs at most one heartbeat.
- Group acknowledgement. A follower responds once for all the entries that one sync has put on its disk.
- Replication modes. An entry is committed once it is durable on the leader (`async`), on a majority (`quorum`) or on
  all nodes (`sync`).
- Rollback. Under `async`, an applied entry may exist only on the leader. When another node becomes the leader, that
  entry is truncated from the log, and the state is rebuilt without it. The same happens with fencing off, or when disks
  lose what they had acknowledged. `State.rolled_back` counts these entries; a safe configuration has none.
- A switch for fencing. With fencing, a node rejects messages of an older generation, and a leader that meets a newer
  one steps down. Without it, followers accept whatever any leader sends, and a leader ignores other leaders.
"""

from __future__ import annotations

from . import lease, membership, reads, responses, rounds, snapshots
from .messages import Append, AppendRequest, AppendResponse, Entry, SnapshotRequest, SnapshotResponse, fast_tuple
from .roles import become_follower, follow, restart_election_timer
from .state import Progress, State

BATCH_ENTRIES = 256
BATCH_BYTES = 256 * 1024
WINDOW_ENTRIES = 4096
"""How far the leader runs ahead of a follower's acknowledgements."""

# ── the leader's side ────────────────────────────────────────────────────────────────────────────────────────────────


def append_as_leader(state: State, command: list[object] | None) -> Entry:
    """Append a command to the leader's log. The next flush sends it, together with the others of its batch."""
    entry = Entry(state.generation, state.log.last_index + 1, command)
    state.log.extend([entry])
    state.effects.append(Append([entry]))
    membership.on_appended(state, [entry])
    state.replication_due = True
    return entry


def broadcast(state: State) -> None:
    """Start a new round: send every follower its missing entries, or a heartbeat."""
    rounds.begin(state)
    lease.renew(state)
    for name, progress in state.followers.items():
        _send_append(state, name, progress)
    state.replication_due = False
    state.heartbeat_deadline_ns = state.now_ns + state.configuration.heartbeat_ns


def flush(state: State) -> None:
    """Send new entries to the followers that are keeping up."""
    state.replication_due = False
    for name, progress in state.followers.items():
        if not progress.probing and progress.next_index <= state.log.last_index and _has_window_capacity(progress):
            _send_append(state, name, progress)


def on_response(state: State, source: str, message: AppendResponse) -> None:
    """Update the progress of the follower `source` from its response."""
    if state.configuration.fences and message.generation != state.generation:
        if message.generation > state.generation:  # this leader has been replaced
            become_follower(state, message.generation, leader=None)
        return
    if state.role != "leader":
        return
    progress = state.followers.get(source)
    if progress is None:  # it was removed, and does not know it yet
        return
    progress.heard_ns = state.now_ns
    rounds.on_response(state, progress, message.round)
    lease.renew(state)
    if message.matched:
        _on_matched(state, source, progress, min(message.index, state.log.last_index))
    else:
        _on_mismatched(state, source, progress, message.index)
    if state.reads_in_round:
        reads.confirm(state)


def on_snapshot_response(state: State, source: str, message: SnapshotResponse) -> None:
    """Send `source` the next chunk of the snapshot, unless its response is a duplicate."""
    if state.configuration.fences and message.generation != state.generation:
        return
    if state.role != "leader" or source not in state.followers:
        return
    progress = state.followers[source]
    progress.heard_ns = state.now_ns
    rounds.on_response(state, progress, message.round)
    lease.renew(state)
    is_current_snapshot = progress.sending is not None and message.at_index == progress.sending.last_index
    if is_current_snapshot and message.received != progress.snapshot_offset:
        progress.snapshot_offset = message.received
        _send_append(state, source, progress)
    reads.confirm(state)


def advance_commit(state: State) -> None:
    """Advance the leader's commit index to the last entry that enough nodes have stored."""
    index = state.durable_index
    if state.configuration.replication != "async":
        own_name = state.configuration.name
        followers = state.followers
        stored = [state.durable_index if name == own_name else followers[name].match_index for name in state.members]
        # Once sorted, the nth index from the end is stored on n members. Of 7, 9, 10, 12 and 12, three have entry 10.
        stored.sort()
        index = stored[-state.configuration.acknowledgements(len(stored))]
    if index <= state.commit_index:
        return
    # An entry of an earlier generation is not safe even on a majority: a node without it, but whose last entry has a
    # later generation, can still win an election and overwrite it. Once an entry of the current generation is on a
    # majority, no such node can win, and all entries before it are committed too (Raft paper, 5.4.2 and figure 8).
    if state.log.generation_at(index) == state.generation or state.has_bug("old-generation-counted"):
        state.commit_index = index
        apply_committed(state)


def _on_matched(state: State, source: str, progress: Progress, index: int) -> None:
    """Record that the follower has stored the log up to `index`, and send it more."""
    progress.probing = False
    progress.sending = None
    # Responses can arrive out of order, so a success never moves the indexes back.
    progress.match_index = max(progress.match_index, index)
    progress.next_index = max(progress.next_index, progress.match_index + 1)
    advance_commit(state)
    if progress.next_index <= state.log.last_index and _has_window_capacity(progress):
        _send_append(state, source, progress)


def _on_mismatched(state: State, source: str, progress: Progress, index: int) -> None:
    """Back up and probe. The match index may decrease, because a follower's disk can lose acknowledged entries."""
    progress.match_index = min(progress.match_index, index)
    next_index = min(progress.next_index, index + 1)
    if progress.probing and next_index == progress.next_index:
        return  # this probe is already on its way
    progress.probing = True
    progress.next_index = next_index
    _send_append(state, source, progress)


def _has_window_capacity(progress: Progress) -> bool:
    return progress.next_index - progress.match_index <= WINDOW_ENTRIES


def _send_append(state: State, to: str, progress: Progress) -> None:
    """Send a follower the entries from its `next_index` on, or a snapshot if the leader has discarded them."""
    previous_index = progress.next_index - 1
    if previous_index < state.log.base_index:
        progress.probing = True
        state.send(to, snapshots.build_chunk(state, progress))
        return
    entries = []
    if _has_window_capacity(progress):
        entries = state.log.batch(progress.next_index, BATCH_ENTRIES, BATCH_BYTES)
    fields = (
        state.generation,
        state.log.generation_at(previous_index),
        previous_index,
        entries,
        state.commit_index,
        state.round,
        progress.vouched_round,
    )
    state.send(to, fast_tuple(AppendRequest, fields))
    if not progress.probing:
        # Pipelining: assume that the entries arrive, and continue after them.
        progress.next_index += len(entries)


# ── the follower's side ──────────────────────────────────────────────────────────────────────────────────────────────


def on_append(state: State, source: str, message: AppendRequest) -> None:
    """Handle entries or a heartbeat from the leader `source`."""
    if not _accept_leader(state, source, message.generation):
        return
    rounds.on_round_heard(state, message.round)
    message = _trim_to_base(state, message)

    # The consistency check: without the previous entry, the new ones would leave a gap or continue a divergent log.
    if not state.log.matches(message.previous_generation, message.previous_index):
        retry_after = _find_retry_index(state, message)
        state.send(source, AppendResponse(state.generation, matched=False, index=retry_after, round=message.round))
        return
    state.round_seen = max(state.round_seen, message.round)
    appended = _append_new_entries(state, message)

    # Beyond the verified index, this log may still hold entries of an old leader, which must not be applied.
    commit_index = min(message.commit_index, state.verified_index)
    if state.has_bug("apply-before-commit"):
        commit_index = state.verified_index
    if commit_index > state.commit_index:
        state.commit_index = commit_index
        apply_committed(state)
    rounds.on_vouched(state, message)

    # New entries are acknowledged later, when the `Persisted` event says that they are on disk.
    if not appended or state.has_bug("ack-on-receive"):
        acknowledge(state)


def on_snapshot(state: State, source: str, message: SnapshotRequest) -> None:
    """Handle a snapshot chunk from the leader `source` (Raft paper, 7)."""
    if not _accept_leader(state, source, message.generation):
        return
    rounds.on_round_heard(state, message.round)
    has_last_entry = state.log.matches(message.at_generation, message.at_index)
    if state.verified_index < message.at_index and not has_last_entry:
        is_newer = message.at_index > state.log.base_index
        if is_newer and state.disk_full:
            return
        if is_newer or snapshots.may_roll_back(state):
            snapshots.on_chunk(state, source, message)
            return

    # This node already has what the snapshot covers. It only learns that all of that is committed.
    state.round_seen = max(state.round_seen, message.round)
    state.verified_index = max(state.verified_index, message.at_index)
    if message.at_index > state.commit_index:
        state.commit_index = message.at_index
        apply_committed(state)
    acknowledge(state)


def acknowledge(state: State) -> None:
    """Tell the leader the last index that is on this node's disk and matches the leader's log."""
    if state.leader is None or state.role != "follower":
        return
    index = min(state.verified_index, state.durable_index)
    if state.has_bug("ack-on-receive"):
        index = state.verified_index
    state.send(state.leader, fast_tuple(AppendResponse, (state.generation, True, index, state.round_seen)))


def _accept_leader(state: State, source: str, generation: int) -> bool:
    """Follow the sender and return True, unless fencing rejects its generation or this node keeps leading."""
    if state.configuration.fences:
        if generation < state.generation:
            # The newer generation in this response makes the old leader step down.
            state.send(source, AppendResponse(state.generation, matched=False, index=0, round=0))
            return False
        if generation == state.generation and state.role == "leader":
            assert state.configuration.bug, f"two leaders in generation {generation}"
            return False
    elif state.role == "leader":
        return False
    if generation > state.generation or state.role != "follower":
        become_follower(state, max(generation, state.generation), source)
    elif source != state.leader:
        follow(state, source)
    state.leader_heard_ns = state.now_ns
    lease.promise(state)
    restart_election_timer(state)
    return True


def _trim_to_base(state: State, message: AppendRequest) -> AppendRequest:
    """Drop the entries of the message that this node's snapshot already covers.

    Those entries are committed, so every leader has them. In an unsafe configuration that may be false: unless the
    message confirms the base, the node discards its state and starts over.
    """
    base_generation, base_index = state.log.base
    covered = base_index - message.previous_index  # how many entries after the previous one the snapshot covers
    if covered < 0 or state.log.matches(message.previous_generation, message.previous_index):
        return message
    contains_base = 0 < covered <= len(message.entries)
    confirms_base = contains_base and message.entries[covered - 1].generation == base_generation
    if not confirms_base and state.verified_index < base_index and snapshots.may_roll_back(state):
        snapshots.start_over(state)
        return message
    state.verified_index = max(state.verified_index, base_index)
    return message._replace(
        previous_generation=base_generation, previous_index=base_index, entries=message.entries[covered:]
    )


def _find_retry_index(state: State, message: AppendRequest) -> int:
    """Return where to look for the last common entry: at the log's end, or before the generation that disagrees.

    Skipping a whole generation saves a message for each of its entries (Raft paper, 5.3):

        index       1  2  3  4  5  6
        leader      1  1  1  4  4  4      the leader asks about (4, 5)
        follower    1  1  1  2  2         the follower returns 3, the entry before its generation 2
    """
    if state.log.last_index < message.previous_index:
        return state.log.last_index
    return state.log.first_of_generation(message.previous_index) - 1


def _append_new_entries(state: State, message: AppendRequest) -> bool:
    """Append the new entries, replacing the log from the first conflict on. Returns whether the log changed."""
    # Skip the entries that this log already has. A delayed or duplicated message must not truncate the log, because the
    # entries after it may have been acknowledged.
    common_index = message.previous_index
    for entry in message.entries:
        if state.log.generation_at(entry.index) != entry.generation and not _retains_divergent_entry(state, entry):
            break
        common_index = entry.index
    new_entries = message.entries[common_index - message.previous_index :]
    state.verified_index = max(state.verified_index, common_index)
    if not new_entries or state.disk_full:
        return False
    if common_index < state.snapshot.last_index:  # the conflict is inside the snapshot: only in unsafe configurations
        snapshots.start_over(state)
        return True
    if common_index < state.log.last_index:
        _truncate_after(state, common_index)
    state.log.extend(new_entries)
    state.effects.append(Append(new_entries))
    membership.on_appended(state, new_entries)
    state.verified_index = state.log.last_index
    state.response_due = True
    return True


def _retains_divergent_entry(state: State, entry: Entry) -> bool:
    """Whether a seeded bug keeps this node's own entry, although the leader's entry at that index differs."""
    return state.has_bug("divergent-tail-kept") and entry.index <= state.log.last_index


def _truncate_after(state: State, index: int) -> None:
    """Drop the divergent tail, and roll back any of it that was applied (see the module docstring)."""
    dropped = state.log.last_index - index
    state.log.truncate_after(index)
    membership.on_truncated(state, index)
    state.durable_index = min(state.durable_index, index)
    state.verified_index = min(state.verified_index, index)
    state.commit_index = min(state.commit_index, index)
    rolled_back = state.applied_index - index
    if rolled_back > 0:
        # An entry cannot be undone, so rebuild the state from the snapshot and the rest of the log.
        state.rolled_back += rolled_back
        state.note(f"{rolled_back} applied entries after {index} are not in the leader's log: taken back")
        snapshots.restore(state)
        apply_committed(state)
    state.note(f"dropped {dropped} entries after {index} that the leader does not have")


# ── both ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def apply_committed(state: State) -> None:
    """Apply the committed entries in order, and respond to the clients that wait for them."""
    first_index = state.applied_index + 1
    applies_backwards = state.role != "leader" and state.has_bug("reordered-apply")
    state.store.tears_transactions = state.has_bug("partial-transaction")
    for index in range(first_index, state.commit_index + 1):
        entry = state.log.entry(index)
        if applies_backwards:
            mirrored_index = state.commit_index - (index - first_index)
            entry = entry._replace(command=state.log.entry(mirrored_index).command)
        result = state.store.apply(entry)
        waiting = state.writes.pop(entry.index, None)
        if waiting is None:
            continue
        assert waiting.generation == entry.generation, f"a client waits for another entry at {entry.index}"
        responses.send_result(state, waiting.reference, result)
    rounds.on_applied(state)
    reads.on_applied(state)
    membership.on_applied(state)
    snapshots.take_if_due(state)
