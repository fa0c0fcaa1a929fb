"""Derives each node's roles over time from its log, and its outages from the proven faults.

A node leads from "elected" until it steps down, follows another node or restarts. Once another node leads a newer
generation, it counts as "replaced": it still acts as leader, and both may answer clients.

Limits: a node whose log names no election has only the leaderships that the harness saw, and is never "replaced".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Final

from msgspec.structs import replace

from splitbrain.harness.history.fault_families import CRASHING, PAUSING
from splitbrain.harness.history.result import FaultProof
from splitbrain.harness.history.upgrades import UPGRADE, NodeUpgrade
from splitbrain.reports.story.faults import find_sides
from splitbrain.reports.story.logs import LogEvent
from splitbrain.reports.story.structure import FaultSpan, LogMark, NodeRow, RoleSpan, State, VersionSpan
from splitbrain.reports.text import sanitize

_STATE_AFTER: Final[dict[str, State]] = {
    "elected": "leader",
    "deposed": "follower",
    "following": "follower",
    "up": "follower",
}
NO_UPGRADES: Final[Mapping[str, NodeUpgrade]] = MappingProxyType({})
MARKS: Final = {"dropped": "deleted", "standing": "candidate", "up": "started", "error": "error"}


def find_condition(fault: FaultProof) -> str:
    """Return the condition of a fault's nodes: "cut off", "paused", "off", or else the fault's kind."""
    if fault.kind in PAUSING and not fault.program:
        return "paused"
    if fault.kind in CRASHING and not fault.program:
        return "off"
    return "cut off" if fault.kind == "partition" and find_sides(fault) else sanitize(fault.kind, 24)


def build_node_rows(
    names: Iterable[str],
    events: Sequence[LogEvent],
    faults: Sequence[FaultProof],
    end_ns: int,
    upgrades: Mapping[str, NodeUpgrade] = NO_UPGRADES,
) -> tuple[NodeRow, ...]:
    """A row for each node.

    Args:
        names: the nodes.
        events: the log events, by time.
        faults: the faults of the run; only proven ones count.
        end_ns: the end of the run, from the start of the history.
        upgrades: by node, if the run has a rolling upgrade.
    """
    rows = []
    for name in names:
        own = [event for event in events if event.node == name]
        troubles = tuple(
            FaultSpan(find_condition(fault), fault.start_ns, fault.stop_ns, sanitize(fault.fault, 60))
            for fault in faults
            if fault.proven and name in fault.nodes
        )
        upgrade = upgrades.get(name)
        if upgrade is not None and upgrade.stopping_ns is not None:
            troubles += (FaultSpan("off", upgrade.stopping_ns, upgrade.started_ns, UPGRADE),)
        marks = tuple(
            LogMark(MARKS[event.kind], event.time_ns, event.count, event.log) for event in own if event.kind in MARKS
        )
        roles = _find_roles(_with_restarts(name, own, troubles), troubles, end_ns)
        others = [event for event in events if event.node != name]
        has_log = any(event.kind == "elected" and event.log is not None for event in own)
        spans = _split_replaced(roles, others, has_log=has_log)
        versions = () if upgrade is None else _find_versions(upgrade, end_ns)
        rows.append(NodeRow(node=name, roles=tuple(spans), troubles=troubles, marks=marks, versions=versions))
    return tuple(rows)


def describe_versions(row: NodeRow) -> str:
    """Say which versions a node ran in a run with an upgrade, as in "3.6.17 until 6.1 s, then 3.7.4"."""
    old = row.versions[0]
    if len(row.versions) == 1:
        return f"{old.version} throughout"
    new = row.versions[1]
    doubt = "" if new.is_proven else " (unproven)"
    return f"{old.version} until {new.start_ns / 1e9:.1f} s, then {new.version}{doubt}"


def with_fault_starts(row: NodeRow, starts_ns: Mapping[str, int]) -> NodeRow:
    """Let faults begin when the story says, by their id. A kill takes a moment, in which its victim may answer."""
    troubles = []
    roles = list(row.roles)
    for trouble in row.troubles:
        start_ns = starts_ns.get(trouble.fault, trouble.start_ns)
        troubles.append(replace(trouble, start_ns=start_ns))
        for position, span in enumerate(roles):
            if trouble.condition == "off" and span.stop_ns == trouble.start_ns:
                roles[position] = replace(span, stop_ns=start_ns)
    return replace(row, roles=tuple(roles), troubles=tuple(troubles))


def role_at(row: NodeRow | None, time_ns: int) -> RoleSpan | None:
    """The role of a node at a moment; None when it is unknown, or the node was off."""
    for span in row.roles if row else ():
        if span.start_ns <= time_ns < span.stop_ns:
            return span
    return None


def trouble_at(row: NodeRow | None, time_ns: int) -> FaultSpan | None:
    """Return the first fault that affected a node at this time."""
    for trouble in row.troubles if row else ():
        if trouble.start_ns <= time_ns and (trouble.stop_ns is None or time_ns <= trouble.stop_ns):
            return trouble
    return None


def _find_versions(upgrade: NodeUpgrade, end_ns: int) -> tuple[VersionSpan, ...]:
    old = VersionSpan(
        version=sanitize(upgrade.old, 60), start_ns=0, stop_ns=upgrade.started_ns or end_ns, is_proven=True
    )
    if upgrade.started_ns is None:
        return (old,)
    has_answered = upgrade.step != "started"
    new = VersionSpan(
        version=sanitize(upgrade.new, 60), start_ns=upgrade.started_ns, stop_ns=end_ns, is_proven=has_answered
    )
    return old, new


def _with_restarts(node: str, events: Sequence[LogEvent], troubles: Sequence[FaultSpan]) -> Sequence[LogEvent]:
    """Add an event "up" for each restart, if the log has events but announces no start. Or the node would stay dead."""
    if not events or any(event.kind == "up" for event in events):
        return events
    ends_ns = [trouble.stop_ns for trouble in troubles if trouble.condition == "off" and trouble.stop_ns is not None]
    restarts = [LogEvent(time_ns, node, "up", None) for time_ns in ends_ns]
    return sorted([*events, *restarts], key=lambda event: event.time_ns)


def _find_roles(events: Sequence[LogEvent], troubles: Sequence[FaultSpan], end_ns: int) -> Iterator[RoleSpan]:
    """Yield the spans of leading and following, according to the node's own log."""
    state: State | None = None
    since_ns = 0
    generation = 0
    for event in events:
        if event.kind not in _STATE_AFTER:
            continue
        until_ns = event.time_ns
        if event.kind == "up":  # the previous role ended with the previous process
            until_ns = _end_of_process(troubles, since_ns, event.time_ns)
        elif state == "leader":
            until_ns = _end_of_leadership(troubles, since_ns, until_ns)
        if state is not None and until_ns > max(0, since_ns):
            yield RoleSpan(state, max(0, since_ns), until_ns, generation)
        state = _STATE_AFTER[event.kind]
        since_ns = event.time_ns
        generation = event.generation or (generation if event.kind == "deposed" else 0)
    gone = [trouble.start_ns for trouble in troubles if trouble.condition == "off" and trouble.stop_ns is None]
    until_ns = min([end_ns, *gone])
    if state == "leader":
        until_ns = _end_of_leadership(troubles, since_ns, until_ns)
    if state is not None and until_ns > max(0, since_ns):
        yield RoleSpan(state, max(0, since_ns), until_ns, generation)


def _end_of_leadership(troubles: Sequence[FaultSpan], since_ns: int, until_ns: int) -> int:
    """When a leader was first turned off, or else `until_ns`. Not every product's log announces a restart."""
    off_ns = [
        trouble.start_ns
        for trouble in troubles
        if trouble.condition == "off" and trouble.stop_ns and since_ns <= trouble.start_ns <= trouble.stop_ns < until_ns
    ]
    return min(off_ns, default=until_ns)


def _end_of_process(troubles: Sequence[FaultSpan], since_ns: int, started_ns: int) -> int:
    """When the process that ran from `since_ns` on ended, at the latest when the next one started."""
    ended_ns = [
        max(since_ns, trouble.start_ns)
        for trouble in troubles
        if trouble.condition == "off"
        and trouble.start_ns <= started_ns
        and (trouble.stop_ns is None or trouble.stop_ns >= since_ns)
    ]
    return max(ended_ns, default=started_ns)


def _split_replaced(spans: Iterable[RoleSpan], others: Sequence[LogEvent], *, has_log: bool) -> Iterator[RoleSpan]:
    """Split each leader's span at the election of a newer leader. The second part is "replaced"."""
    for span in spans:
        newer_ns = [
            event.time_ns
            for event in others
            if event.kind == "elected"
            and span.start_ns < event.time_ns < span.stop_ns
            and (event.generation > span.generation or not event.generation)
        ]
        if span.state != "leader" or not newer_ns:
            yield span
            continue
        yield RoleSpan("leader", span.start_ns, newer_ns[0], span.generation)
        # Without a log, nothing says when a leader learned of its successor.
        yield RoleSpan("replaced" if has_log else "follower", newer_ns[0], span.stop_ns, span.generation)
