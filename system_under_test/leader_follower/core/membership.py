"""Derives the members of the cluster from the log.

An entry ["add-node", name] or ["remove-node", name] changes one member. It takes effect as soon as it is in a node's
log, committed or not, and is undone if the entry is replaced (Ongaro 2014, 4.1). Any majority of the old members
overlaps any majority of the new ones, so the two cannot elect different leaders.

`changes.py` starts such changes. A snapshot stores the `membership_at` its index, and `begin` restores it.

Limits: every node has an address from the start (`--peers`); `--members` names those that the cluster begins with.
"""

from __future__ import annotations

from collections.abc import Iterable

from .commands import CHANGES
from .messages import NOTHING, Command, Entry
from .roles import become_follower
from .state import MembershipChange, State


def begin(state: State, index: int = 0, known: MembershipChange | None = None) -> None:
    """Reset `state` to the membership `known` at `index` (default: the configured one); replay the log after it."""
    state.memberships = [known or MembershipChange(NOTHING, state.configuration.first_members)]
    on_appended(state, [state.log.entry(i) for i in range(max(index, state.log.base[1]) + 1, state.log.last_index + 1)])


def on_appended(state: State, entries: Iterable[Entry]) -> None:
    """Adopt the membership changes in new entries."""
    for entry in entries:
        if is_change(entry.command):
            state.memberships.append(MembershipChange(entry.version(), _apply_change(state.members, entry.command)))
            state.note(f"members from entry {entry.index} on: {', '.join(state.members)}")


def on_truncated(state: State, index: int) -> None:
    """Undo the membership changes after `index`."""
    while state.memberships[-1].version[1] > index:
        state.memberships.pop()


def on_applied(state: State) -> None:
    """Once a removal is committed, stop replicating to the removed node. A leader that removed itself steps down."""
    if state.role != "leader" or state.is_changing():
        return
    members = state.members
    joining = state.joining
    for name in [name for name in state.followers if name not in members]:
        if joining is None or name != joining.name:
            del state.followers[name]
    if not state.is_member():
        state.note("no member any more")
        become_follower(state, state.generation, None)


def membership_at(state: State, index: int) -> MembershipChange:
    """The members as the log up to `index` says."""
    return next(membership for membership in reversed(state.memberships) if membership.version[1] <= index)


def is_change(command: Command) -> bool:
    """Whether this entry changes the membership."""
    return command is not None and command[0] in CHANGES


def _apply_change(members: tuple[str, ...], command: Command) -> tuple[str, ...]:
    assert command is not None
    f, name = command[:2]
    others = tuple(member for member in members if member != name)
    return (*others, str(name)) if f == "add-node" else others
