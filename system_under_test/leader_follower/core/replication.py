"""Replication: the leader's log is sent to the followers, agreed on, committed and applied.

The rules are Raft's (Ongaro and Ousterhout 2014, section 5.3), with these of our own:

- Messages are pipelined: the leader sends without waiting for answers. If a follower reports a gap, the leader probes
  for their last common entry, one message at a time (`Progress.probing`). Heartbeats run the same consistency check, so
  a lost message costs at most one heartbeat.
- A follower acknowledges entries when they are on its disk, one answer for all that one sync covered.
- The commit point depends on the mode: it is the last entry that is durable on the leader (`async`), on a majority
  (`quorum`) or on all nodes (`sync`). It only moves to an entry of the leader's own generation (5.4.2). A follower's
  commit point is the leader's, as far as its log is known to equal the leader's.
- In `async` a committed and applied entry may exist on the leader alone. When another node leads, such entries are
  rolled back: cut from the log, and the state rebuilt without them. The same happens with fencing off, or when disks
  forgot what they had acknowledged. `State.rolled_back` counts these entries; a safe configuration has none.
- Fencing: a message of an older generation is refused, and a leader that meets a newer one resigns. With fencing off
  neither happens: followers take whatever any leader sends, and a leader ignores the messages of others.
"""

from __future__ import annotations

from . import answers, lease, membership, reads, rounds, snapshots
from .messages import Append, AppendAnswer, AppendRequest, Entry, SnapshotAnswer, SnapshotRequest, fast_tuple
from .roles import become_follower, follow, restart_election_timer
from .state import Progress, State

BATCH_ENTRIES = 256
BATCH_BYTES = 256 * 1024
WINDOW_ENTRIES = 4096
"""How far the leader runs ahead of a follower's acknowledgements."""

# ── the leader's side ────────────────────────────────────────────────────────────────────────────────────────────────


def append_as_leader(state: State, command: list[object] | None) -> Entry:
    """Put a command at the end of the leader's log."""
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
        if not progress.probing and progress.next_index <= state.log.last_index and _has_room(progress):
            _send_append(state, name, progress)


def on_answer(state: State, source: str, message: AppendAnswer) -> None:
    """Update the progress of the follower `source` from its answer.

    Args:
        state: This node; changed in place.
        source: The sender's name.
        message: Whether its log matched, and up to where.
    """
    fencing = state.configuration.fences
    if fencing and message.generation > state.generation:
        become_follower(state, message.generation, None)
        return
    if state.role != "leader" or (fencing and message.generation != state.generation):
        return
    progress = state.followers.get(source)
    if progress is None:  # it was removed, and does not know it yet
        return
    progress.heard_ns = state.now_ns
    rounds.on_answer(state, progress, message.round)
    lease.renew(state)
    if message.matched:
        _on_matched(state, source, progress, min(message.index, state.log.last_index))
    else:
        _on_mismatched(state, source, progress, message.index)
    if state.reads_in_round:
        reads.confirm(state)


def on_snapshot_answer(state: State, source: str, message: SnapshotAnswer) -> None:
    """Send `source` the next chunk of the snapshot, unless its answer is a duplicate.

    Args:
        state: This node; changed in place.
        source: The sender's name.
        message: How much of which snapshot it has received.
    """
    fenced = state.configuration.fences and message.generation != state.generation
    if fenced or state.role != "leader" or source not in state.followers:
        return
    progress = state.followers[source]
    progress.heard_ns = state.now_ns
    rounds.on_answer(state, progress, message.round)
    lease.renew(state)
    sending = progress.sending
    if sending is not None and message.at_index == sending.version[1] and message.received != progress.snapshot_offset:
        progress.snapshot_offset = message.received
        _send_append(state, source, progress)
    reads.confirm(state)


def advance_commit(state: State) -> None:
    """Advance the leader's commit index to the last entry that enough nodes have stored."""
    index = state.durable_index
    if state.configuration.replication != "async":
        own = state.configuration.name
        followers = state.followers
        held = [index if member == own else followers[member].match_index for member in state.members]
        # Sorted, the nth from the end is held by n members: of 7, 9, 10, 12 and 12, entry 10 is held by three of five.
        held.sort()
        index = held[-state.configuration.acknowledgements(len(held))]
    if index <= state.commit_index:
        return
    # An entry of an earlier leader is only committed together with one of this generation, because another leader could
    # still replace it otherwise (Ongaro and Ousterhout 2014, figure 8).
    if state.log.generation_at(index) == state.generation or state.has_bug("old-generation-counted"):
        state.commit_index = index
        apply_committed(state)


def _on_matched(state: State, source: str, progress: Progress, index: int) -> None:
    progress.probing = False
    progress.sending = None
    progress.match_index = max(progress.match_index, index)
    progress.next_index = max(progress.next_index, progress.match_index + 1)
    advance_commit(state)
    if progress.next_index <= state.log.last_index and _has_room(progress):
        _send_append(state, source, progress)


def _on_mismatched(state: State, source: str, progress: Progress, index: int) -> None:
    """Back up and probe. The match index may decrease, because a follower's disk can lose acknowledged entries."""
    progress.match_index = min(progress.match_index, index)
    next_index = min(progress.next_index, index + 1)
    if progress.probing and next_index == progress.next_index:
        return
    progress.probing = True
    progress.next_index = next_index
    _send_append(state, source, progress)


def _has_room(progress: Progress) -> bool:
    return progress.next_index - progress.match_index <= WINDOW_ENTRIES


def _send_append(state: State, to: str, progress: Progress) -> None:
    previous = progress.next_index - 1
    if previous < state.log.base[1]:
        progress.probing = True
        state.send(to, snapshots.request(state, progress))
        return
    entries = state.log.batch(progress.next_index, BATCH_ENTRIES, BATCH_BYTES) if _has_room(progress) else []
    previous_generation = state.log.generation_at(previous)
    vouched = progress.vouched_round
    fields = (state.generation, previous_generation, previous, entries, state.commit_index, state.round, vouched)
    state.send(to, fast_tuple(AppendRequest, fields))
    if not progress.probing:
        progress.next_index += len(entries)


# ── the follower's side ──────────────────────────────────────────────────────────────────────────────────────────────


def on_append(state: State, source: str, message: AppendRequest) -> None:
    """Handle entries or a heartbeat from the leader `source`.

    Args:
        state: This node; changed in place.
        source: The sender's name.
        message: The entries, and the version of the entry before them.
    """
    if not _accept_leader(state, source, message.generation):
        return
    rounds.on_question(state, message.round)
    message = _trim_to_base(state, message)
    if not state.log.matches(message.previous_generation, message.previous_index):
        state.send(source, AppendAnswer(state.generation, False, _retry_after(state, message), message.round))
        return
    state.round_seen = max(state.round_seen, message.round)
    appended = _append_new_entries(state, message)
    commit_index = min(message.commit_index, state.verified_index)
    if state.has_bug("apply-before-commit"):
        commit_index = state.verified_index
    if commit_index > state.commit_index:
        state.commit_index = commit_index
        apply_committed(state)
    rounds.on_vouched(state, message)
    if not appended or state.has_bug("ack-on-receive"):
        acknowledge(state)


def on_snapshot(state: State, source: str, message: SnapshotRequest) -> None:
    """Handle a snapshot chunk from `source`. A node that has the snapshot's last entry doesn't need the snapshot.

    Args:
        state: This node; changed in place.
        source: The sender's name.
        message: The chunk and its offset in the snapshot.
    """
    if not _accept_leader(state, source, message.generation):
        return
    rounds.on_question(state, message.round)
    known = state.verified_index >= message.at_index or state.log.matches(message.at_generation, message.at_index)
    if not known and message.at_index > state.log.base[1] and state.disk_full:
        return
    if not known and (message.at_index > state.log.base[1] or snapshots.may_roll_back(state)):
        snapshots.on_part(state, source, message)
        return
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
    state.send(state.leader, fast_tuple(AppendAnswer, (state.generation, True, index, state.round_seen)))


def _accept_leader(state: State, source: str, generation: int) -> bool:
    """Follow the sender and return True, unless fencing rejects its generation or this node keeps leading."""
    if state.configuration.fences:
        if generation < state.generation:
            state.send(source, AppendAnswer(state.generation, False, 0, 0))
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
    generation, base = state.log.base
    skipped = base - message.previous_index
    if skipped < 0 or state.log.matches(message.previous_generation, message.previous_index):
        return message
    confirms_base = 0 < skipped <= len(message.entries) and message.entries[skipped - 1].generation == generation
    if not confirms_base and state.verified_index < base and snapshots.may_roll_back(state):
        snapshots.start_over(state)
        return message
    state.verified_index = max(state.verified_index, base)
    return message._replace(previous_generation=generation, previous_index=base, entries=message.entries[skipped:])


def _retry_after(state: State, message: AppendRequest) -> int:
    """Return where to look for the last common entry: at the log's end, or before the generation that disagrees.

    Skipping a whole generation saves a message for each of its entries (Ongaro and Ousterhout 2014, 5.3):

        index       1  2  3  4  5  6
        leader      1  1  1  4  4  4      the leader asks about (4, 5)
        follower    1  1  1  2  2         the follower answers 3, the entry before its generation 2
    """
    if state.log.last_index < message.previous_index:
        return state.log.last_index
    return state.log.first_of_generation(message.previous_index) - 1


def _append_new_entries(state: State, message: AppendRequest) -> bool:
    """Append the new entries, replacing the log from the first conflict on. Returns whether the log changed."""
    known = message.previous_index
    for entry in message.entries:
        if state.log.generation_at(entry.index) != entry.generation and not _keeps_own(state, entry):
            break
        known = entry.index
    new = message.entries[known - message.previous_index :]
    state.verified_index = max(state.verified_index, known)
    if not new or state.disk_full:
        return False
    if known < state.snapshot.version[1]:
        snapshots.start_over(state)
        return True
    if known < state.log.last_index:
        _truncate_after(state, known)
    state.log.extend(new)
    state.effects.append(Append(new))
    membership.on_appended(state, new)
    state.verified_index = state.log.last_index
    state.answer_due = True
    return True


def _keeps_own(state: State, entry: Entry) -> bool:
    """Whether a planted bug lets an entry stand that disagrees with the leader's."""
    return state.has_bug("divergent-tail-kept") and entry.index <= state.log.last_index


def _truncate_after(state: State, index: int) -> None:
    """Drop the divergent tail, and roll back any of it that was applied (see the module docstring)."""
    lost = state.log.last_index - index
    state.log.truncate_after(index)
    membership.on_truncated(state, index)
    state.durable_index = min(state.durable_index, index)
    state.verified_index = min(state.verified_index, index)
    state.commit_index = min(state.commit_index, index)
    applied = state.applied()[1]
    if applied > index:
        state.rolled_back += applied - index
        state.note(f"{applied - index} applied entries after {index} are not in the leader's log: taken back")
        snapshots.restore(state)
        apply_committed(state)
    state.note(f"dropped {lost} entries after {index} that the leader does not have")


# ── both ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def apply_committed(state: State) -> None:
    """Apply the committed entries in order, and answer the clients that wait for them."""
    first = state.applied()[1] + 1
    reordered = state.role != "leader" and state.has_bug("reordered-apply")
    state.store.tears_transactions = state.has_bug("partial-transaction")
    for index in range(first, state.commit_index + 1):
        entry = state.log.entry(index)
        if reordered:
            entry = entry._replace(command=state.log.entry(state.commit_index - (index - first)).command)
        outcome = state.store.apply(entry)
        waiting = state.writes.pop(entry.index, None)
        if waiting is None:
            continue
        assert waiting.generation == entry.generation, f"a client waits for another entry at {entry.index}"
        answers.decided(state, waiting.reference, outcome)
    rounds.on_applied(state)
    reads.on_applied(state)
    membership.on_applied(state)
    snapshots.take_if_due(state)
