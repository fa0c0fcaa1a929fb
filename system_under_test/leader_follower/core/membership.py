"""Derives the members of the cluster from the log.

An entry ["add-node", name] or ["remove-node", name] changes one member. It takes effect as soon as it is in a node's
log, committed or not, and is undone if the entry is replaced (Raft thesis, 4.1). Any majority of the old members
overlaps any majority of the new ones, so the two cannot elect different leaders.

`changes.py` starts such changes. A snapshot stores the `membership_at` its index, and `rebuild` restores it.

Limitations: every node has an address from the start (`--peers`); `--members` lists the initial members.
"""

from __future__ import annotations

from collections.abc import Iterable

from .commands import CHANGES
from .messages import NO_VERSION, Command, Entry
from .roles import become_follower
from .state import MembershipChange, State


def rebuild(state: State, index: int = 0, known: MembershipChange | None = None) -> None:
    """Start from the membership `known` at `index`, by default the configured one, and replay the log after it."""
    state.memberships = [known or MembershipChange(NO_VERSION, state.configuration.first_members)]
    first_index = max(index, state.log.base_index) + 1
    later_entries = [state.log.entry(later) for later in range(first_index, state.log.last_index + 1)]
    on_appended(state, later_entries)


def on_appended(state: State, entries: Iterable[Entry]) -> None:
    """Adopt the membership changes in new entries."""
    for entry in entries:
        if is_change(entry.command):
            members = _apply_change(state.members, entry.command)
            state.memberships.append(MembershipChange(entry.version(), members))
            state.note(f"members from entry {entry.index} on: {', '.join(state.members)}")


def on_truncated(state: State, index: int) -> None:
    """Undo the membership changes after `index`."""
    while state.memberships[-1].log_index > index:
        state.memberships.pop()


def on_applied(state: State) -> None:
    """Once a removal is committed, stop replicating to the removed node. A leader that removed itself steps down."""
    if state.role != "leader" or state.is_changing():
        return
    joining_name = None if state.joining is None else state.joining.name
    for name in list(state.followers):
        if name not in state.members and name != joining_name:
            del state.followers[name]
    if not state.is_member():
        state.note("no member any more")
        become_follower(state, state.generation, leader=None)


def membership_at(state: State, index: int) -> MembershipChange:
    """Return the last membership change at or before `index`."""
    return next(change for change in reversed(state.memberships) if change.log_index <= index)


def is_change(command: Command) -> bool:
    """Whether this entry changes the membership."""
    return command is not None and command[0] in CHANGES


def _apply_change(members: tuple[str, ...], command: Command) -> tuple[str, ...]:
    assert command is not None
    f, name = command[:2]
    others = tuple(member for member in members if member != name)
    return (*others, str(name)) if f == "add-node" else others
