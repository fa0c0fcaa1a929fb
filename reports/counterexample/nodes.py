"""Derives each node's roles over time from its log, and its outages from the verified faults.

A node is the leader from "elected" until it steps down, follows another node or restarts. Once another node leads a
newer generation, it counts as "replaced": it still acts as leader, and both may serve clients.

Limitations: a node whose log names no election has only the leaderships that the harness saw. It is "replaced"
while the harness saw it claim to be the leader beside its successor.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace as replace_field
from itertools import zip_longest
from types import MappingProxyType
from typing import Final

from msgspec.structs import replace

from splitbrain.observations.upgrades import UPGRADE, NodeUpgrade
from splitbrain.reports.counterexample.faults import find_sides
from splitbrain.reports.counterexample.sources import LogEvent
from splitbrain.reports.counterexample.structure import LogMark, NodeFault, NodeRow, RoleSpan, State, VersionSpan
from splitbrain.reports.text import NAME_LIMIT, WORD_LIMIT, sanitize
from splitbrain.verdicts.result import FaultEvidence

_STATE_AFTER: Final[dict[str, State]] = {
    "elected": "leader",
    "deposed": "follower",
    "following": "follower",
    "up": "follower",
}
NO_UPGRADES: Final[Mapping[str, NodeUpgrade]] = MappingProxyType({})
_MARK_FORMS: Final = {"dropped": "deleted", "standing": "candidate", "up": "started", "error": "error"}
CONDITION_LABELS: Final = {"cut off": "partitioned", "paused": "paused", "off": "down"}
"""How reports word the values of `NodeFault.condition`."""


def label_condition(condition: str) -> str:
    """Return the label that reports show for a `NodeFault.condition`."""
    return CONDITION_LABELS.get(condition, condition)


def find_condition(fault: FaultEvidence) -> str:
    """Return the condition of a fault's nodes: "cut off", "paused", "off", or else the fault's kind."""
    if fault.facts.effect == "pauses" and not fault.program:
        return "paused"
    if fault.facts.crashes and not fault.program:
        return "off"
    if fault.facts.effect == "partitions" and find_sides(fault):
        return "cut off"
    return sanitize(fault.kind, WORD_LIMIT)


def build_node_rows(
    names: Iterable[str],
    events: Sequence[LogEvent],
    faults: Sequence[FaultEvidence],
    end_ns: int,
    upgrades: Mapping[str, NodeUpgrade] = NO_UPGRADES,
) -> tuple[NodeRow, ...]:
    """Return the roles, faults, log events and versions of each of the named nodes.

    Args:
        events: The log events of all nodes, by time.
        faults: The faults of the run. Only verified ones count.
        end_ns: The end of the run, from the start of the history.
        upgrades: By node, if the run has a rolling upgrade.
    """
    return tuple(_build_row(name, events, faults, end_ns, upgrades.get(name)) for name in names)


def _build_row(
    node: str, events: Sequence[LogEvent], faults: Sequence[FaultEvidence], end_ns: int, upgrade: NodeUpgrade | None
) -> NodeRow:
    own_events = [event for event in events if event.node == node]
    shards = {event.shard for event in own_events if event.kind == "elected"}
    elections = [event for event in events if event.kind == "elected" and event.shard in shards]
    competing_elections = [election for election in elections if election.node != node]
    fault_spans = _find_fault_spans(node, faults, upgrade)
    outages = [span for span in fault_spans if span.condition == "off"]
    changes = _with_retained_leadership(_with_restarts(node, own_events, outages), elections)
    roles = _find_roles(changes, outages, end_ns)
    has_log = any(event.kind == "elected" and event.log is not None for event in own_events)
    marks = [
        LogMark(form=_MARK_FORMS[event.kind], time_ns=event.time_ns, count=event.count, log=event.log)
        for event in own_events
        if event.kind in _MARK_FORMS
    ]
    return NodeRow(
        node=node,
        roles=tuple(_split_replaced(roles, competing_elections, has_log=has_log)),
        troubles=tuple(fault_spans),
        marks=tuple(marks),
        versions=() if upgrade is None else _find_versions(upgrade, end_ns),
    )


def _find_fault_spans(node: str, faults: Sequence[FaultEvidence], upgrade: NodeUpgrade | None) -> list[NodeFault]:
    spans = []
    for fault in faults:
        if fault.proven and node in fault.nodes:
            span = NodeFault(
                condition=find_condition(fault),
                start_ns=fault.start_ns,
                stop_ns=fault.stop_ns,
                fault=sanitize(fault.fault, NAME_LIMIT),
                family=fault.facts.find_family(),
            )
            spans.append(span)
    if upgrade is not None and upgrade.stopping_ns is not None:
        spans.append(
            NodeFault("off", start_ns=upgrade.stopping_ns, stop_ns=upgrade.started_ns, fault=UPGRADE, family="crash")
        )
    return spans


def describe_versions(row: NodeRow) -> str:
    """Describe which versions a node ran in a run with an upgrade, as in "3.6.17 until 6.1 s, then 3.7.4"."""
    old = row.versions[0]
    if len(row.versions) == 1:
        return f"{old.version} throughout"
    new = row.versions[1]
    suffix = "" if new.is_proven else " (unverified)"
    return f"{old.version} until {new.start_ns / 1e9:.1f} s, then {new.version}{suffix}"


def with_fault_starts(row: NodeRow, starts_ns: Mapping[str, int]) -> NodeRow:
    """Move the starts of a node's faults to `starts_ns`, by their id, and let its roles last until then.

    A kill takes time, during which its victim may still respond. The counterexample then places the kill after that
    response.
    """
    faults = []
    roles = list(row.roles)
    for fault in row.troubles:
        start_ns = starts_ns.get(fault.fault, fault.start_ns)
        faults.append(replace(fault, start_ns=start_ns))
        for position, role in enumerate(roles):
            if fault.condition == "off" and role.stop_ns == fault.start_ns:
                roles[position] = replace(role, stop_ns=start_ns)
    return replace(row, roles=tuple(roles), troubles=tuple(faults))


def with_stale_claims(row: NodeRow, intervals_ns: Sequence[tuple[int, int]]) -> NodeRow:
    """Show a node as "replaced" instead of "follower" in these (start, stop) intervals, which must be sorted."""
    roles = []
    for role in row.roles:
        from_ns = role.start_ns
        for claim_start_ns, claim_stop_ns in intervals_ns if role.state == "follower" else ():
            start_ns = max(claim_start_ns, from_ns)
            stop_ns = min(claim_stop_ns, role.stop_ns)
            if start_ns < stop_ns:
                roles.append(replace(role, start_ns=from_ns, stop_ns=start_ns))
                roles.append(replace(role, state="replaced", start_ns=start_ns, stop_ns=stop_ns))
                from_ns = stop_ns
        roles.append(replace(role, start_ns=from_ns))
    return replace(row, roles=tuple(role for role in roles if role.start_ns < role.stop_ns))


def role_at(row: NodeRow | None, time_ns: int) -> RoleSpan | None:
    """Return a node's role at this time; None if it is unknown, or the node was off."""
    if row is None:
        return None
    return next((role for role in row.roles if role.start_ns <= time_ns < role.stop_ns), None)


def fault_at(row: NodeRow | None, time_ns: int) -> NodeFault | None:
    """Return the first fault that affected a node at this time."""
    if row is None:
        return None
    for fault in row.troubles:
        if fault.start_ns <= time_ns and (fault.stop_ns is None or time_ns <= fault.stop_ns):
            return fault
    return None


def _find_versions(upgrade: NodeUpgrade, end_ns: int) -> tuple[VersionSpan, ...]:
    old = VersionSpan(
        version=sanitize(upgrade.old, NAME_LIMIT), start_ns=0, stop_ns=upgrade.started_ns or end_ns, is_proven=True
    )
    if upgrade.started_ns is None:
        return (old,)
    has_responded = upgrade.step != "started"
    new = VersionSpan(
        version=sanitize(upgrade.new, NAME_LIMIT), start_ns=upgrade.started_ns, stop_ns=end_ns, is_proven=has_responded
    )
    return old, new


def _with_restarts(node: str, events: Sequence[LogEvent], outages: Sequence[NodeFault]) -> Sequence[LogEvent]:
    """Add an "up" event at the end of each outage if the log never announces a start, or the node would seem dead."""
    if not events or any(event.kind == "up" for event in events):
        return events
    ends_ns = [outage.stop_ns for outage in outages if outage.stop_ns is not None]
    restarts = [LogEvent(time_ns=end_ns, node=node, kind="up", log=None) for end_ns in ends_ns]
    return sorted([*events, *restarts], key=lambda event: event.time_ns)


def _with_retained_leadership(events: Sequence[LogEvent], elections: Sequence[LogEvent]) -> Sequence[LogEvent]:
    """Let the leader of a shard lead again after a restart, if no other node has taken its place meanwhile."""
    resumed = []
    for restart in (event for event in events if event.kind == "up"):
        earlier = [election for election in elections if election.shard and election.time_ns <= restart.time_ns]
        is_deposed = any(event.kind == "deposed" and event.time_ns <= restart.time_ns for event in events)
        if earlier and earlier[-1].node == restart.node and not is_deposed:
            resumed.append(replace_field(earlier[-1], time_ns=restart.time_ns + 1))
    return sorted([*events, *resumed], key=lambda event: event.time_ns)


def _find_roles(events: Sequence[LogEvent], outages: Sequence[NodeFault], end_ns: int) -> Iterator[RoleSpan]:
    """Yield the spans of leading and following, according to the node's own log."""
    changes = [event for event in events if event.kind in _STATE_AFTER]
    final_outages_ns = [outage.start_ns for outage in outages if outage.stop_ns is None]
    alive_until_ns = min([end_ns, *final_outages_ns])
    generation = 0
    # Each change begins a role, which lasts until the next change unless an outage ends it sooner.
    for change, next_change in zip_longest(changes, changes[1:]):
        state = _STATE_AFTER[change.kind]
        if change.generation or change.kind != "deposed":  # a leader that steps down stays in its generation
            generation = change.generation
        stop_ns = alive_until_ns if next_change is None else next_change.time_ns
        if next_change is not None and next_change.kind == "up":
            stop_ns = _find_end_of_process(outages, change.time_ns, stop_ns)
        elif state == "leader":
            stop_ns = _find_end_of_leadership(outages, change.time_ns, stop_ns)
        start_ns = max(0, change.time_ns)
        if stop_ns > start_ns:
            is_ambiguous = change.is_time_ambiguous or (next_change is not None and next_change.is_time_ambiguous)
            yield RoleSpan(
                state=state,
                start_ns=start_ns,
                stop_ns=stop_ns,
                generation=generation,
                is_time_ambiguous=is_ambiguous,
                is_inferred=change.is_inferred,
            )


def _find_end_of_leadership(outages: Sequence[NodeFault], since_ns: int, until_ns: int) -> int:
    """Return when a leader was first turned off, or else `until_ns`. Not every product's log announces a restart."""
    starts_ns = []
    for outage in outages:
        if outage.stop_ns and since_ns <= outage.start_ns <= outage.stop_ns < until_ns:
            starts_ns.append(outage.start_ns)
    return min(starts_ns, default=until_ns)


def _find_end_of_process(outages: Sequence[NodeFault], since_ns: int, restart_ns: int) -> int:
    """Return when the process that was running at `since_ns` ended. At the latest, that was at the restart."""
    ends_ns = []
    for outage in outages:
        if outage.start_ns <= restart_ns and (outage.stop_ns is None or outage.stop_ns >= since_ns):
            ends_ns.append(max(since_ns, outage.start_ns))
    return max(ends_ns, default=restart_ns)


def _split_replaced(
    roles: Iterable[RoleSpan], competing_elections: Sequence[LogEvent], *, has_log: bool
) -> Iterator[RoleSpan]:
    """Split each leadership at the election of a newer leader. The second part is "replaced"."""
    # Without a log, nothing says when a leader learned of its successor.
    state_afterwards: State = "replaced" if has_log else "follower"
    for role in roles:
        replaced_ns = _find_replacement_ns(role, competing_elections)
        if replaced_ns is None:
            yield role
        else:
            yield replace(role, stop_ns=replaced_ns)
            yield replace(role, state=state_afterwards, start_ns=replaced_ns)


def _find_replacement_ns(role: RoleSpan, competing_elections: Sequence[LogEvent]) -> int | None:
    if role.state != "leader":
        return None
    for election in competing_elections:
        may_be_newer = election.generation > role.generation or election.generation == 0  # 0 means unknown
        if may_be_newer and role.start_ns < election.time_ns < role.stop_ns:
            return election.time_ns
    return None
