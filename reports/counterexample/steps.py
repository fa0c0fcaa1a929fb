"""Builds the steps of a counterexample, at most seven: faults, elections, log truncations and client operations.

The lines come from the operations of the example, and from the faults and log events that relate to them
(`relations.py`):

    1  11.83 s  A partition isolates n2, the leader, from the other four.
    2  12.15 s  The others elect n4. n2 still acknowledges 287 writes.
    3  15.00 s  The partition heals.
    4  15.18 s  p5 writes 1543 to k8, acknowledged by n2.
    5  15.20 s  n2 follows n4, and deletes 324 log entries, 1543 among them.
    6  15.22 s  p5 reads k8 from n4: not found.

The operations always get their lines. If the others don't all fit, those with the lowest weight are dropped. If there
is no room for the end of a fault, the line of its start says how long it lasts.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from splitbrain.base.words import format_count
from splitbrain.history import Operations
from splitbrain.history.operations import OK
from splitbrain.history.upgrades import NEW, OLD
from splitbrain.reports.counterexample.calls import ClientCall, describe_call, format_call_value, read_call
from splitbrain.reports.counterexample.examples import AnomalyExample, written_value
from splitbrain.reports.counterexample.faults import describe_fault_end, describe_fault_start
from splitbrain.reports.counterexample.nodes import fault_at, role_at
from splitbrain.reports.counterexample.relations import (
    EXPLAINS,
    POSSIBLE,
    TOUCHES,
    Relations,
    find_followed_leader,
    response_ns,
)
from splitbrain.reports.counterexample.sources import LogEvent
from splitbrain.reports.counterexample.structure import Form, LogLine, NodeRow, RoleSpan, Step
from splitbrain.reports.text import format_pause
from splitbrain.verdicts.result import FaultEvidence

LINES_MAX: Final = 7
DELETION_WEIGHT: Final = 90
"""Higher than all weights of `relations.py`: a log line that deletes the missing value is the best evidence."""
_WRITES: Final = frozenset({"write", "cas", "append", "add"})


@dataclass(frozen=True, kw_only=True)
class _DraftStep:
    """A `Step` that has no number yet, and may still be dropped if its `weight` is low."""

    time_ns: int | None
    form: Form
    text: str
    weight: int = 0
    nodes: tuple[str, ...] = ()
    stop_ns: int | None = None
    operation: int | None = None
    fault: str = ""
    decisive: bool = False
    log: LogLine | None = None

    def sort_key(self) -> tuple[int, bool, int]:
        """Order by time. At equal times, operations come first, in the order of their invocations."""
        return self.time_ns or 0, self.operation is None, self.operation or 0

    def to_step(self, number: int) -> Step:
        return Step(
            number=number,
            time_ns=self.time_ns,
            form=self.form,
            text=self.text,
            stop_ns=self.stop_ns,
            nodes=self.nodes,
            operation=self.operation,
            fault=self.fault,
            decisive=self.decisive,
            log=self.log,
        )


@dataclass(frozen=True)
class StepBuilder:
    """Builds the numbered steps of a counterexample.

    Attributes:
        operations: All client operations of the history.
        relations: The example, and the events that have to do with it.
        names: The names of the example's transactions, by invocation index.
        injected_ns: When the injection of each fault was complete, by its id.
    """

    operations: Operations
    relations: Relations
    names: Mapping[int, str]
    injected_ns: Mapping[str, int]

    @property
    def example(self) -> AnomalyExample:
        return self.relations.example

    def build_steps(self) -> tuple[Step, ...]:
        """Return at most LINES_MAX steps, by time."""
        calls = self.example.shown_calls
        room = LINES_MAX - len(calls)
        context = sorted(self._draft_context(), key=lambda draft: -draft.weight)[:room]
        context = self._add_fault_ends(context, room - len(context))
        drafts = [self._draft_operation(call) for call in calls] + context
        drafts.sort(key=_DraftStep.sort_key)
        return tuple(draft.to_step(number) for number, draft in enumerate(drafts, 1))

    def _draft_context(self) -> Iterator[_DraftStep]:
        """Yield the elections, faults, deletions, upgrades and restarts that relate to the operations."""
        if any(call.start_ns is None for call in self.example.calls):
            return
        relations = self.relations
        for election, weight in relations.elections.items():
            yield self._draft_election(election, weight)
        for fault, weight in relations.weigh_faults().items():
            yield self._draft_fault(fault, weight)
        if relations.deletion is not None and self._origin_value:
            yield self._draft_deletion(relations.deletion)
        elif (rollback := relations.rollback) is not None:
            yield _draft_log_event(rollback, "deletion", f"{rollback.node} rolls its log back.", EXPLAINS)
        if (snapshot := relations.snapshot) is not None:
            text = f"{snapshot.node} installs a snapshot from another node."
            yield _draft_log_event(snapshot, "snapshot", text, TOUCHES)
        for row in relations.upgrades:
            yield _draft_upgrade(row)
        if (restart := relations.restart) is not None:
            yield _draft_log_event(restart, "restart", f"{restart.node} starts again.", POSSIBLE)

    # ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _draft_operation(self, call: ClientCall) -> _DraftStep:
        is_decisive = call is self.example.decisive
        ending = self.example.ending if is_decisive else self.example.endings.get(call.index, "")
        return _DraftStep(
            time_ns=self._place_operation_ns(call),
            form="operation",
            text=describe_call(call, ending, name=self.names.get(call.index, ""), keys=self.example.keys),
            nodes=(call.node,) if call.node else (),
            stop_ns=call.stop_ns,
            operation=call.index,
            decisive=is_decisive,
        )

    def _place_operation_ns(self, call: ClientCall) -> int | None:
        """Return when an operation was sent or, if it waited for its node or its leader, when it completed."""
        if call.start_ns is None or call.stop_ns is None or call.status != "ok":
            return call.start_ns
        if self.example.repeated is not None and call.index < self.example.repeated.index:
            return call.stop_ns  # it shows a change that was sent later
        awaited_ns = []
        for fault in self.relations.faults:
            if fault.facts.interrupts and call.node in fault.nodes and fault.stop_ns is not None:
                awaited_ns.append(fault.stop_ns)
        election = self.relations.find_leader(call)
        if election is not None and election in self.relations.elections:
            awaited_ns.append(election.time_ns)
        has_waited = any(call.start_ns < time_ns < call.stop_ns for time_ns in awaited_ns)
        return call.stop_ns if has_waited else call.start_ns

    @property
    def _origin_value(self) -> str:
        """The value that the origin wrote or read; "" if there is no single one."""
        origin = self.relations.origin
        if origin is None or self.example.missed is not None:
            return self.example.value
        if origin.f == "read" and isinstance(origin.result, int | str):
            return format_call_value(origin.result)
        if origin.f in ("write", "cas"):
            return format_call_value(written_value(origin))
        return ""

    # ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _draft_fault(self, fault: FaultEvidence, weight: int) -> _DraftStep:
        return _DraftStep(
            time_ns=self._place_fault_ns(fault),
            form="fault",
            text=describe_fault_start(fault, has_shards=self.relations.has_shards),
            weight=weight,
            nodes=fault.nodes,
            stop_ns=fault.stop_ns,
            fault=fault.fault,
        )

    def _place_fault_ns(self, fault: FaultEvidence) -> int:
        """Return when a fault begins in the counterexample.

        A kill or a pause takes time. If its victim still served an operation, the fault took effect after that.
        """
        start_ns = fault.start_ns
        if not fault.facts.interrupts or fault.stop_ns is None:
            return start_ns
        for call in self.example.calls:
            completed_meanwhile = fault.start_ns <= (call.start_ns or 0) and response_ns(call) < fault.stop_ns
            if call.node in fault.nodes and call.status == "ok" and completed_meanwhile:
                start_ns = max(start_ns, response_ns(call))
        if fault.facts.loses_unsynced or fault.facts.crashes:
            # A power loss waits for unsynced data, and a container's kill can take seconds. Until the fault takes
            # effect, its targets still help other nodes to serve requests.
            injection_ns = self.injected_ns.get(fault.fault, 0)
            for call in self.example.calls:
                if call.status == "ok" and fault.start_ns <= (call.start_ns or 0) <= injection_ns:
                    start_ns = max(start_ns, min(injection_ns, response_ns(call)))
        return start_ns

    def _add_fault_ends(self, context: Sequence[_DraftStep], room: int) -> list[_DraftStep]:
        """Add the end of each fault that ends before the last operation, or a dead node would appear to respond.

        The first `room` ends get their own lines.
        """
        faults = {fault.fault: fault for fault in self.relations.faults}
        last_operation_ns = max(self._place_operation_ns(call) or 0 for call in self.example.calls)
        drafts = []
        for draft in context:
            if draft.form != "fault" or draft.stop_ns is None or draft.stop_ns > last_operation_ns:
                drafts.append(draft)
            elif room > 0:
                room -= 1
                text = describe_fault_end(faults[draft.fault])
                end = replace(draft, time_ns=draft.stop_ns, stop_ns=None, form="healed", text=text)
                drafts += [draft, end]
            else:
                duration = format_pause(draft.stop_ns - (draft.time_ns or 0))
                drafts.append(replace(draft, text=f"{draft.text.removesuffix('.')}, for {duration}."))
        return drafts

    # ── elections and deletions ──────────────────────────────────────────────────────────────────────────────────────

    def _draft_election(self, election: LogEvent, weight: int) -> _DraftStep:
        old_leader = self._find_old_leader(election)
        draft = _draft_log_event(election, "election", self._describe_election(election, old_leader), weight)
        if old_leader is None:
            return draft
        aftermath = "" if election.is_inferred else self._describe_old_leader(old_leader, election)
        return replace(draft, text=draft.text + aftermath, nodes=(election.node, old_leader.node))

    def _describe_election(self, election: LogEvent, old_leader: NodeRow | None) -> str:
        winner = election.node
        if election.is_inferred:
            return f"{winner} is probably the leader now."
        if election.shard:
            predecessor = self.relations.find_predecessor(election)
            return f"{winner} takes over {f'the shard of {predecessor}' if predecessor else 'a shard'}."
        twin = self.relations.find_duplicate_election(election)
        if twin is not None and twin.time_ns <= election.time_ns:
            return f"{winner} is elected for the same generation as {twin.node}."
        is_old_leader_targeted = fault_at(old_leader, election.time_ns) is not None
        text = f"The others elect {winner}" if is_old_leader_targeted else f"{winner} is elected"
        if election is self.relations.election_without_change and self._origin_value:
            return f"{text}; its log lacks {self._origin_value}."
        return f"{text}."

    def _find_old_leader(self, election: LogEvent) -> NodeRow | None:
        """Return the row of another node that was leading just before this election."""
        if election.shard:
            return self.relations.nodes.get(self.relations.find_predecessor(election))
        for row in self.relations.nodes.values():
            role = role_at(row, election.time_ns - 1)
            if row.node != election.node and role is not None and role.state == "leader":
                return row
        return None

    def _describe_old_leader(self, row: NodeRow, election: LogEvent) -> str:
        """Describe what a replaced leader still served, after a space; "" if it served nothing."""
        role = role_at(row, election.time_ns)
        if role is None or role.state != "replaced":
            return ""
        calls = _list_served_calls(self.operations, row.node, role)
        reads = [call for call in calls if call.is_read]
        changes = [call for call in calls if not call.is_read]
        if role.generation:
            # After it stepped down, the node may have passed requests on to the next leader. Those don't count.
            changes = [call for call in changes if call.version is None or call.version[0] == role.generation]
        if changes:
            return f" {row.node} still acknowledges {format_count(len(changes), _choose_noun(changes))}."
        if reads:
            return f" {row.node} still serves {format_count(len(reads), 'read')}."
        return ""

    def _draft_deletion(self, deletion: LogEvent) -> _DraftStep:
        leader = find_followed_leader(self.relations.events, deletion.node, deletion.time_ns)
        subject = f"{deletion.node} follows {leader}, and" if leader else deletion.node
        entries = format_count(deletion.count, "log entry", "log entries")
        value = self._origin_value
        which = f"{value} among them" if deletion.count > 1 else f"that of {value}"
        return _draft_log_event(deletion, "deletion", f"{subject} deletes {entries}, {which}.", DELETION_WEIGHT)


def _draft_log_event(event: LogEvent, form: Form, text: str, weight: int) -> _DraftStep:
    return _DraftStep(time_ns=event.time_ns, form=form, text=text, weight=weight, nodes=(event.node,), log=event.log)


def _draft_upgrade(row: NodeRow) -> _DraftStep:
    old, new = row.versions
    if old.version == OLD and new.version == NEW:  # the system does not report its version
        text = f"{row.node} is upgraded, and starts the new version on its old files."
    else:
        text = f"{row.node} is upgraded from version {old.version} to {new.version}."
    return _DraftStep(time_ns=new.start_ns, form="upgrade", text=text, weight=TOUCHES, nodes=(row.node,))


def _list_served_calls(operations: Operations, node: str, role: RoleSpan) -> list[ClientCall]:
    """Return the successful operations that were sent to a node while it had a role."""
    if node not in operations.names:
        return []
    is_served = (operations.node == operations.names.index(node)) & (operations.status == OK)
    is_during_role = (operations.invoke_ns >= role.start_ns) & (operations.invoke_ns <= role.stop_ns)
    return [read_call(operations, int(row)) for row in np.flatnonzero(is_served & is_during_role)]


def _choose_noun(changes: Sequence[ClientCall]) -> str:
    functions = {call.f for call in changes}
    if functions == {"txn"}:
        return "transaction"
    return "write" if functions <= _WRITES else "request"


def find_deleted_changes(operations: Operations, events: Iterable[LogEvent]) -> set[int]:
    """Return the invocation indices of all changes that a node first acknowledged and later deleted."""
    read_codes = [code for code, f in enumerate(operations.fs) if f == "read"]
    is_acknowledged_change = (operations.status == OK) & ~np.isin(operations.f, read_codes)
    deleted: set[int] = set()
    for event in events:
        if event.kind != "dropped" or event.after is None or event.node not in operations.names:
            continue
        is_on_node = operations.node == operations.names.index(event.node)
        is_in_range = (operations.log_index > event.after) & (operations.log_index <= event.after + event.count)
        is_earlier = operations.response_ns <= event.time_ns
        deleted.update(operations.invoke[is_acknowledged_change & is_on_node & is_in_range & is_earlier].tolist())
    return deleted
