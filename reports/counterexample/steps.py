"""Builds the steps of a counterexample: the operations of its example, and its context (`context.py`).

    1  11.83 s  A partition isolates n2, the leader, from the other four.
    2  12.15 s  The others elect n4. n2 still acknowledges 287 writes.
    3  15.00 s  The partition heals.
    4  15.18 s  p5 writes 1543 to k8, acknowledged by n2.
    5  15.20 s  n2 follows n4, and deletes 324 log entries, 1543 among them.
    6  15.22 s  p5 reads k8 from n4: not found.

The operations always get their own steps. If the context is long, only the faults and the leaders of the times at which
the operations ran keep theirs. The other events are grouped by type, and none is dropped:

    2  12.15 s  4 kills on n1 and n3; the last at 19.40 s.

If there is no room for the end of a fault, the step of its start says how long it lasts.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

import numpy as np

from splitbrain.base.words import format_count, join_words
from splitbrain.history import Operations
from splitbrain.history.operations import OK
from splitbrain.observations.servers import ServerExit
from splitbrain.observations.upgrades import NEW, OLD
from splitbrain.reports.counterexample.calls import ClientCall, describe_call, format_call_value, read_call
from splitbrain.reports.counterexample.context import Context, is_active_during
from splitbrain.reports.counterexample.examples import AnomalyExample, written_value
from splitbrain.reports.counterexample.faults import count_by_type, describe_fault_end, describe_fault_start
from splitbrain.reports.counterexample.nodes import fault_at, role_at
from splitbrain.reports.counterexample.sources import LogEvent
from splitbrain.reports.counterexample.structure import Form, LogLine, NodeRow, RoleSpan, Step
from splitbrain.reports.text import format_pause, format_time, sanitize
from splitbrain.verdicts.result import FaultEvidence

STEPS_MAX: Final = 9
"""The pictures have room for one digit."""
CONTEXT_STEPS_MAX: Final = 5
SHORT_STEPS_MAX: Final = 6
"""The end of a fault gets its own step only while the counterexample has at most this many."""
_GROUP_PHRASES: Final = {  # the noun for one event of a form, and the word before its nodes
    "election": ("leader change", "to"),
    "deletion": ("log truncation", "on"),
    "snapshot": ("snapshot transfer", "to"),
    "exit": ("exit", "on"),
    "restart": ("restart", "of"),
    "upgrade": ("upgrade", "of"),
}
_WRITES: Final = frozenset({"write", "cas", "put", "append", "add"})


@dataclass(frozen=True, kw_only=True)
class _DraftStep:
    """A `Step` that has no number yet. If it `stands_alone`, it is grouped only as a last resort."""

    time_ns: int | None
    form: Form
    text: str
    stands_alone: bool = False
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
        context: None if the operations have no times.
        events: All log events, by time.
        names: The names of the example's transactions, by invocation index.
        injected_ns: When the injection of each fault was complete, by its id.
        verifies_faults: False for the history of another tool.
    """

    operations: Operations
    example: AnomalyExample
    context: Context | None
    events: Sequence[LogEvent]
    exits: Sequence[ServerExit]
    nodes: Mapping[str, NodeRow]
    names: Mapping[int, str]
    injected_ns: Mapping[str, int]
    verifies_faults: bool

    def build_steps(self) -> tuple[Step, ...]:
        """Return at most STEPS_MAX steps, by time."""
        drafts = [self._draft_operation(call) for call in self.example.shown_calls]
        if self.example.audit is not None:
            time_ns, text = self.example.audit
            drafts.append(_DraftStep(time_ns=time_ns, form="audit", text=text, decisive=True))
        if self.context is not None:
            room = min(CONTEXT_STEPS_MAX, STEPS_MAX - len(drafts))
            context = self._fit(sorted(self._draft_context(self.context), key=_DraftStep.sort_key), room)
            drafts += self._add_fault_ends(context, SHORT_STEPS_MAX - len(drafts) - len(context))
        drafts.sort(key=_DraftStep.sort_key)
        return tuple(draft.to_step(number) for number, draft in enumerate(drafts, 1))

    @cached_property
    def _faults(self) -> dict[str, FaultEvidence]:
        """The faults of the context, by id."""
        return {} if self.context is None else {fault.fault: fault for fault in self.context.faults}

    @cached_property
    def _elections(self) -> list[LogEvent]:
        return [event for event in self.events if event.kind == "elected"]

    def _draft_context(self, context: Context) -> Iterator[_DraftStep]:
        """Yield the faults, exits, upgrades and elections, and the log events of the nodes that responded."""
        for fault in context.faults:
            yield self._draft_fault(fault)
        for server_exit in self.exits:
            noticed_ns = round(server_exit.noticed_s * 1e9)
            if context.includes(noticed_ns) and server_exit.code is not None:
                node = sanitize(server_exit.node)
                text = f"The {sanitize(server_exit.program)} on {node} has exited."
                yield _DraftStep(time_ns=noticed_ns, form="exit", text=text, nodes=(node,))
        for row in self.nodes.values():
            if len(row.versions) > 1 and context.includes(row.versions[1].start_ns):
                yield _draft_upgrade(row)
        responders = {call.node for call in self.example.calls}
        for event in self.events:
            if event.is_inferred or not context.includes(event.time_ns):  # a leader that was guessed is not a fact
                continue
            if event.kind == "elected":
                yield self._draft_election(event)
            elif event.node not in responders:
                continue
            elif event.kind == "dropped":
                yield self._draft_deletion(event)
            elif event.kind == "restored":
                yield _draft_log_event(event, "snapshot", f"{event.node} installs a snapshot from another node.")
            elif event.kind == "up" and not self._was_restarted_by_us(event):
                yield _draft_log_event(event, "restart", f"{event.node} starts again.")

    def _was_restarted_by_us(self, start: LogEvent) -> bool:
        row = self.nodes.get(start.node)
        crashes = [] if row is None else [fault for fault in row.troubles if fault.family == "crash"]
        starts_ns = [event.time_ns for event in self.events if event.kind == "up" and event.node == start.node]
        previous_ns = max((time_ns for time_ns in starts_ns if time_ns < start.time_ns), default=-math.inf)
        # A crash explains the first start after it, and any start while it lasts, as in a crash loop.
        return any(
            crash.start_ns <= start.time_ns and (previous_ns < crash.start_ns or start.time_ns <= (crash.stop_ns or 0))
            for crash in crashes
        )

    # ── grouping ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _fit(self, drafts: list[_DraftStep], room: int) -> list[_DraftStep]:
        """Group the events of the context, no more than necessary, until they take at most `room` steps."""
        if len(drafts) <= room:
            return drafts
        alone = [draft for draft in drafts if draft.stands_alone]
        others = [draft for draft in drafts if not draft.stands_alone]
        by_type: dict[tuple[str, str], list[_DraftStep]] = {}
        for draft in others:
            kind = self._faults[draft.fault].kind if draft.fault else ""
            by_type.setdefault((draft.form, kind), []).append(draft)
        if len(alone) + len(by_type) <= room:
            return alone + [self._group(same_type) for same_type in by_type.values()]
        if len(alone) < room:
            return [*alone, self._group(others)]
        return [*alone[: room - 1], self._group([*alone[room - 1 :], *others])]

    def _group(self, drafts: Sequence[_DraftStep]) -> _DraftStep:
        """Return one step that counts these events by type, and names their nodes."""
        if len(drafts) == 1:
            return drafts[0]
        phrases = count_by_type(self._faults[draft.fault] for draft in drafts if draft.fault)
        for form, (noun, preposition) in _GROUP_PHRASES.items():
            if nodes := [draft.nodes[0] for draft in drafts if draft.form == form]:
                phrases.append(f"{format_count(len(nodes), noun)} {preposition} {join_words(sorted(set(nodes)))}")
        times_ns = [draft.time_ns or 0 for draft in drafts]
        text = f"{'; '.join(phrases)}; the last at {format_time(max(times_ns))}."
        return _DraftStep(time_ns=min(times_ns), stop_ns=max(times_ns), form="group", text=text)

    # ── operations ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _draft_operation(self, call: ClientCall) -> _DraftStep:
        is_decisive = self.example.is_decisive(call)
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
        """Return when an operation was sent, or when it completed if an event in between may explain its result.

        Its node may have resumed or become the leader. For the decisive read, a fault may also have begun.
        """
        if call.start_ns is None or call.stop_ns is None or call.status != "ok":
            return call.start_ns
        event_times_ns = []
        for fault in self._faults.values():
            if fault.facts.interrupts and call.node in fault.nodes:
                if fault.stop_ns is not None:
                    event_times_ns.append(fault.stop_ns)
            elif call is self.example.decisive and call.is_read:
                event_times_ns.append(self._place_fault_ns(fault))
        event_times_ns += [election.time_ns for election in self._elections if election.node == call.node]
        spans_event = any(call.start_ns < time_ns < call.stop_ns for time_ns in event_times_ns)
        return call.stop_ns if spans_event else call.start_ns

    @cached_property
    def _origin(self) -> ClientCall | None:
        """The operation that made or showed the change which the decisive one contradicts."""
        decisive = self.example.decisive
        earlier = [call for call in self.example.calls if call.status == "ok" and call.response < decisive.response]
        return self.example.missed or max(earlier, key=lambda call: call.response, default=None)

    @property
    def _origin_value(self) -> str:
        """The value that the origin wrote or read; "" if there is no single one."""
        origin = self._origin
        if origin is None or self.example.missed is not None:
            return self.example.value
        if origin.f == "read" and isinstance(origin.result, int | str):
            return format_call_value(origin.result)
        if origin.f in ("write", "cas"):
            return format_call_value(written_value(origin))
        return ""

    # ── faults ───────────────────────────────────────────────────────────────────────────────────────────────────────

    def _draft_fault(self, fault: FaultEvidence) -> _DraftStep:
        has_shards = any(election.shard for election in self._elections)
        text = describe_fault_start(fault, has_shards=has_shards)
        if self.verifies_faults and not fault.proven:
            text = _extend_first_sentence(text, " (unverified)")
        elif fault.sides and self._ends_during_injection(fault):
            text = _extend_first_sentence(text, " (confirmed only after these steps)")
        return _DraftStep(
            time_ns=self._place_fault_ns(fault),
            form="fault",
            text=text,
            stands_alone=is_active_during(fault, self.example),
            nodes=fault.nodes,
            stop_ns=fault.stop_ns,
            fault=fault.fault,
        )

    def _ends_during_injection(self, fault: FaultEvidence) -> bool:
        """Whether the example's last operation completed while a fault may not yet have been in effect."""
        last_ns = max((call.response_ns for call in self.example.calls), default=0)
        return self.example.audit is None and fault.start_ns < last_ns < self.injected_ns.get(fault.fault, 0)

    def _place_fault_ns(self, fault: FaultEvidence) -> int:
        """Return when a fault begins in the counterexample.

        A kill or a pause takes time. If its victim still served an operation, the fault took effect after that.
        """
        start_ns = fault.start_ns
        if not fault.facts.interrupts or fault.stop_ns is None:
            return start_ns
        for call in self.example.calls:
            completed_meanwhile = fault.start_ns <= (call.start_ns or 0) and call.response_ns < fault.stop_ns
            if call.node in fault.nodes and call.status == "ok" and completed_meanwhile:
                start_ns = max(start_ns, call.response_ns)
        if fault.facts.loses_unsynced or fault.facts.crashes:
            # A power loss waits for unsynced data, and a container's kill can take seconds. Until the fault takes
            # effect, its targets still help other nodes to serve requests.
            injection_ns = self.injected_ns.get(fault.fault, 0)
            for call in self.example.calls:
                if call.status == "ok" and fault.start_ns <= (call.start_ns or 0) <= injection_ns:
                    start_ns = max(start_ns, min(injection_ns, call.response_ns))
        return start_ns

    def _add_fault_ends(self, context: Sequence[_DraftStep], room: int) -> list[_DraftStep]:
        """Add the end of each fault that ends before the last operation, or a dead node would appear to respond.

        The first `room` ends get their own lines.
        """
        end_ns = max(self._place_operation_ns(call) or 0 for call in self.example.calls)
        if self.example.audit is not None:
            end_ns = self.example.audit.time_ns
        drafts = []
        for draft in context:
            if draft.form != "fault" or draft.stop_ns is None or draft.stop_ns > end_ns:
                drafts.append(draft)
            elif room > 0:
                room -= 1
                text = describe_fault_end(self._faults[draft.fault])
                end = replace(draft, time_ns=draft.stop_ns, stop_ns=None, form="healed", text=text)
                drafts += [draft, end]
            else:
                duration = format_pause(draft.stop_ns - (draft.time_ns or 0))
                drafts.append(replace(draft, text=_extend_first_sentence(draft.text, f", for {duration}")))
        return drafts

    # ── elections and deletions ──────────────────────────────────────────────────────────────────────────────────────

    def _draft_election(self, election: LogEvent) -> _DraftStep:
        old_leader = self._find_old_leader(election)
        draft = _draft_log_event(election, "election", self._describe_election(election, old_leader))
        draft = replace(draft, stands_alone=self._led_during_example(election))
        if old_leader is None:
            return draft
        aftermath = self._describe_old_leader(old_leader, election)
        return replace(draft, text=draft.text + aftermath, nodes=(election.node, old_leader.node))

    def _led_during_example(self, election: LogEvent) -> bool:
        """Whether this was the latest election when one of the operations completed."""
        same_shard = [other for other in self._elections if other.shard == election.shard]
        later_ns = [other.time_ns for other in same_shard if other.time_ns > election.time_ns]
        until_ns = min(later_ns, default=math.inf)
        return any(election.time_ns <= call.response_ns < until_ns for call in self.example.calls)

    def _describe_election(self, election: LogEvent, old_leader: NodeRow | None) -> str:
        winner = election.node
        if election.shard:
            predecessor = self._find_predecessor(election)
            return f"{winner} takes over {f'the shard of {predecessor}' if predecessor else 'a shard'}."
        for twin in self._elections[: self._elections.index(election)]:
            if election.generation and twin.generation == election.generation and twin.node != winner:
                return f"{winner} is elected for the same generation as {twin.node}."
        is_old_leader_targeted = fault_at(old_leader, election.time_ns) is not None
        text = f"The others elect {winner}" if is_old_leader_targeted else f"{winner} is elected"
        if self._lacks_origin(election) and self._origin_value:
            return f"{text}; its log lacks {self._origin_value}."
        return f"{text}."

    def _lacks_origin(self, election: LogEvent) -> bool:
        """Whether an election came after the origin, and the winner's log ended before the origin's change."""
        origin = self._origin
        if origin is None or origin.version is None or election.log_end is None:
            return False
        return origin.response_ns <= election.time_ns and election.log_end < origin.version

    def _find_predecessor(self, election: LogEvent) -> str:
        """Return the node that led the same shard before this election; "" if none is known."""
        same_shard = [other for other in self._elections if other.shard == election.shard]
        earlier = [other for other in same_shard if other.time_ns < election.time_ns]
        return earlier[-1].node if earlier else ""

    def _find_old_leader(self, election: LogEvent) -> NodeRow | None:
        """Return the row of another node that was leading just before this election."""
        if election.shard:
            return self.nodes.get(self._find_predecessor(election))
        for row in self.nodes.values():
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
        node = deletion.node
        value = self._origin_value
        if self._origin is None or not value or find_deletion(self._origin, self.events) is not deletion:
            return _draft_log_event(deletion, "deletion", f"{node} rolls its log back.")
        following = [event for event in self.events if event.kind == "following" and event.node == node]
        leaders = [event.leader for event in following if event.time_ns <= deletion.time_ns]
        subject = f"{node} follows {leaders[-1]}, and" if leaders and leaders[-1] else node
        entries = format_count(deletion.count, "log entry", "log entries")
        which = f"{value} among them" if deletion.count > 1 else f"that of {value}"
        draft = _draft_log_event(deletion, "deletion", f"{subject} deletes {entries}, {which}.")
        return replace(draft, stands_alone=True)


def _extend_first_sentence(text: str, words: str) -> str:
    first, separator, rest = text.removesuffix(".").partition(". ")
    return f"{first}{words}{separator}{rest}."


def _draft_log_event(event: LogEvent, form: Form, text: str) -> _DraftStep:
    return _DraftStep(time_ns=event.time_ns, form=form, text=text, nodes=(event.node,), log=event.log)


def _draft_upgrade(row: NodeRow) -> _DraftStep:
    old, new = row.versions
    if old.version == OLD and new.version == NEW:  # the system does not report its version
        text = f"{row.node} is upgraded, and starts the new version on its old files."
    else:
        text = f"{row.node} is upgraded from version {old.version} to {new.version}."
    return _DraftStep(time_ns=new.start_ns, form="upgrade", text=text, nodes=(row.node,))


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


def find_deletion(change: ClientCall, events: Iterable[LogEvent]) -> LogEvent | None:
    """Return the log event by which the node that acknowledged a change deleted it; None if no log shows that."""
    if change.version is None or change.stop_ns is None:
        return None
    _, log_index = change.version
    for event in events:
        if event.kind != "dropped" or event.node != change.node or event.time_ns < change.stop_ns:
            continue
        if event.after is not None and event.after < log_index <= event.after + event.count:
            return event
    return None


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
